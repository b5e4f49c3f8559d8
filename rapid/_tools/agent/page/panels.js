// The panels of pending reports, work and placement.

function drawAlerts() {
  const all = [...reports.values()].sort((a, b) => b.rings.length - a.rings.length || order.compare(a.subject, b.subject));
  const items = all.slice(0, ROWS).map(report => {
    const reasons = unique(report.alerts.map(alert => alert.reason ?? alert.status)).join(", ");
    const filled = element("span");
    filled.style.width = `${100 * report.rings.length / view.rings.length}%`;
    // the rings show only the observers of members, so a joiner's silent observers cannot be counted here
    const words = report.joins ? `joins, verified on ${report.rings.length} of ${view.rings.length} rings` : `by ${reportedBy(report)} (${reasons})`;
    const item = element("li", "", link(report.subject), " ", element("span", "quiet", words), element("span", "bar", filled));
    item.dataset.subject = report.subject;
    return item;
  });
  fill(byId("alerts"), items.length ? items : [element("li", "quiet", "None: no observer reports a member.")]);
}

function drawWork() {
  const statuses = Object.entries(work.work).flatMap(([endpoint, blocks]) => (blocks ?? []).map(block => ({ ...block, endpoint })));
  const blocks = Map.groupBy(statuses, ({ kind, name }) => `${kind} ${name}`);
  const items = [...[...blocks.keys()].sort().map(id => workItem(blocks.get(id))), ...(work.without_worker ?? []).map(abandonedItem)];
  const silent = Object.values(work.work).filter(one => one === null).length;
  if (silent) items.push(element("li", "problem", `No answer from ${plural(silent, "member")}`));
  if (work.problem) items.push(element("li", "problem", `Unknown: ${work.problem}`));
  byId("work").hidden = !items.length;
  fill(byId("blocks"), items);
}

function workItem(statuses) {
  const sum = field => statuses.reduce((total, status) => total + status[field], 0);
  const most = field => Math.max(...statuses.map(status => status[field]));
  const owners = statuses.filter(status => status.running).map(status => status.endpoint);
  const some = endpoints => endpoints.slice(0, 5).flatMap((endpoint, at) => [at ? " " : " on ", link(endpoint)]);
  const where = statuses[0].kind === "singleton" ? (owners.length ? ["runs on ", ...owners.map(link)] : ["does not run"])
    : statuses[0].kind === "locks" ? [`${sum("running")} held`, ...some(owners), `, ${sum("owned") - sum("running")} waiting`,
      ...some(statuses.filter(status => status.owned > status.running).map(status => status.endpoint))]
    : [`${sum("running")} of ${plural(most("items"), "shard")} run on ${plural(owners.length, "member")}`];
  const problems = [most("unassigned") && `${most("unassigned")} without a worker`, sum("failing") && `${sum("failing")} failing`,
    sum("hung") && `hung on ${plural(sum("hung"), "member")}`].filter(Boolean);
  return element("li", "", element("b", "", titleOf(statuses[0])), " ", element("span", "", ...where), " ",
    element("span", "problem", problems.join(", ")));
}

function abandonedItem(block) {
  return element("li", "", element("b", "", titleOf(block)), " ", element("span", "problem", "without a worker"), " ",
    element("span", "quiet", `since ${clock(block.t)}; the last one was `, link(block.endpoint)));
}

function drawPlacement() {
  byId("placement").hidden = !("placement" in document.body.dataset);
  const { version, unplaced, moves, problem } = placement;
  const missing = unplaced.length ? ` ${unplaced.length} without a member.` : "";
  const late = isPlaced() ? "" : ` View ${view.version} is not placed yet.`;
  const words = version ? `${moves.length ? plural(moves.length, "move") : "Nothing moved"} for view ${version}.` : "";
  put("placed", problem || `${words}${missing}${late}`.trim());
  const items = moves.slice(0, ROWS).map(({ item, before, after, reason }) => element("li", "", element("b", "", isolated(item)),
    element("span", "", ...(before === null ? [] : [link(before), " → "]), link(after)), element("span", "quiet", reason)));
  byId("moves").hidden = !moves.length;
  fill(byId("moves"), items);
}
