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
  fill(byId("alerts"), items.length ? items : [element("li", "quiet", hearsAll() ? "None: no observer reports a member." : "None has reached this member.")]);
}

function drawWork() {
  const items = listWork().map(({ name, where, problems, note }) => element("li", "", element("b", "", name), " ",
    element("span", "", ...where), " ", element("span", "problem", problems.map(({ text }) => text).join(", ")), " ", element("span", "quiet", ...note)));
  const silent = Object.values(work.work).filter(blocks => blocks === null).length;
  if (silent) items.push(element("li", "quiet", `No answer from ${plural(silent, "member")}`));
  // the header reports a lost connection, which matters here only if there was work
  if (work.problem && (work.isFromMember || Object.keys(work.last).length)) items.push(element("li", "quiet", `Unknown: ${work.problem}`));
  byId("work").hidden = !items.length;
  fill(byId("blocks"), items);
}

// Return the name of each context, where it runs, its problems with their titles for the header, and a note
function listWork() {
  const statuses = Object.entries(work.work).flatMap(([endpoint, blocks]) => (blocks ?? []).map(block => ({ ...block, endpoint })));
  const blocks = Map.groupBy(statuses, ({ kind, name }) => `${kind} ${name}`);
  return [...[...blocks.keys()].sort().map(id => describeWork(blocks.get(id))), ...(work.without_worker ?? []).map(describeAbandoned)];
}

function describeWork(statuses) {
  const sum = (field, among = statuses) => among.reduce((total, status) => total + status[field], 0);
  const most = field => Math.max(...statuses.map(status => status[field]));
  const on = among => among.slice(0, 5).flatMap((status, at) => [at ? " " : " on ", link(status.endpoint)]);
  const { kind } = statuses[0];
  // a lock stays held while its event loop hangs, but other work stands still
  const owners = statuses.filter(status => status.running && (kind === "locks" || !status.hung));
  const hung = statuses.filter(status => status.hung && status.owned), standbys = statuses.filter(status => status.hung && !status.owned);
  const where = kind === "singleton" ? (owners.length ? ["runs", ...on(owners)] : ["does not run"])
    : kind === "locks" ? [`${sum("running")} held`, ...on(owners), `, ${sum("owned") - sum("running")} waiting`,
      ...on(statuses.filter(status => status.owned > status.running))]
    : [`${sum("running", owners)} of ${plural(most("items"), "shard")} run on ${plural(owners.length, "member")}`];
  const hosts = listItems(hung.map(status => status.endpoint), hung.length, NAMED);
  const problems = [
    hung.length && { title: "Work hangs", text: `${kind === "shards" ? `${sum("owned", hung)} ` : ""}hung on ${hosts}` },
    most("unassigned") && { title: "Work without a worker", text: `${most("unassigned")} without a worker` },
    sum("failing") && { title: "Work fails", text: `${sum("failing")} failing` },
  ].filter(Boolean);
  return { name: titleOf(statuses[0]), where, problems, note: standbys.length ? ["a standby hangs", ...on(standbys)] : [] };
}

// A context is missed for as long as a failure is, and only if its last member has gone: one that stays has ended it.
function describeAbandoned(block) {
  const isMissed = block.age < RECENT && position(block.endpoint) < 0;
  return {
    name: titleOf(block), where: isMissed ? [] : ["ended"],
    problems: isMissed ? [{ title: "Work without a worker", text: "without a worker" }] : [],
    note: [`${isMissed ? "since" : "at"} ${clock(block.t)}; its last member was `, link(block.endpoint)],
  };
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
