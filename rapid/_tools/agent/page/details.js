// The details of the selected member, and why it was reported or removed.

let selected = null;  // its endpoint
let explained = "";   // identifies the explanation that is shown

function drawDetails() {
  byId("member").hidden = selected === null;
  byId("in-flight").hidden = selected !== null || verdict?.client;  // the member needs the space; a client hears no reports
  if (selected === null) return;
  const index = position(selected), member = view.members[index];
  put("member-title", selected);
  const [, word, details] = member ? condition(member) : ["", "not a member now", ""];
  put("condition", `${capital(word + details)}.`);
  const facts = !member ? [] : [
    ["node id", member.node_id], view.someVote && ["votes", member.votes ? "yes" : "no"], ...Object.entries(member.metadata),
    placedOn(selected).length && ["holds", holds(selected, Infinity)], ...workOf(selected, Infinity).map(line => ["runs", line]),
  ].filter(fact => fact && fact[0] !== "rapid.exclusive");
  fill(byId("facts"), facts.flatMap(([name, value]) => [element("dt", "", name), element("dd", "", value)]));
  byId("edges").hidden = !member || size() === 1;
  for (const [id, related] of member ? [["observers", observersOf], ["subjects", subjectsOf]] : []) {
    const others = unique(related(index)).filter(other => other !== index).map(other => view.members[other]).sort(byEndpoint);
    fill(byId(id), others.map(other => element("li", "", link(other.endpoint))));
  }
  drawWhy();
}

async function drawWhy() {
  const question = JSON.stringify([selected, view.digest, view.alerts.filter(alert => alert.subject === selected)]);
  if (question === explained || !isCurrent()) return;
  explained = question;
  let content;
  try {
    const why = await ask(`why?endpoint=${encodeURIComponent(selected)}`);
    const failures = why.failures ?? [];  // from other members, since one that does not vote receives few reports
    const unseen = failures.filter(({ version }) => !why.removals.some(removal => removal.version === version));
    content = [
      ...(why.refusals ?? []).map(({ by, reason }) => element("p", "", `${by} refuses it: ${reason}.`)),
      ...(why.alerts.length ? [reportTable("Reported now", why.alerts)] : []),
      ...[...why.removals, ...unseen.map(({ version }) => ({ version, outcome: "failed", reports: [], rings: [] }))]
        .map(removal => removalTable(removal, failures.find(({ version }) => version === removal.version))),
    ];
  } catch (error) {
    content = [element("p", "quiet", error.message)];
    if (error.status !== 404) setTimeout(() => { explained = ""; }, POLL);
  }
  if (question === explained) fill(byId("why"), content);
}

function removalTable({ outcome, version, t, reports, rings, k }, failure) {
  const others = (outcome === "failed" && failure?.observers || []).filter(observer => !reports.some(alert => alert.observer === observer));
  const alerts = [...reports, ...others.map(observer => ({ observer, status: "down", reason: failure.reason, rings: [] }))];
  const by = others.length ? `by ${plural(unique(alerts.map(alert => alert.observer)).length, "observer")}` : `on ${rings.length} of ${k} rings`;
  const title = `${outcome === "failed" ? "Removed as failed" : capital(OUTCOMES[outcome])} in view ${version}${t ? ` at ${clock(t)}` : ""}`;
  return reportTable(title + (outcome === "failed" && alerts.length ? `, reported ${by}` : ""), alerts);
}

function reportTable(title, alerts) {
  const row = (kind, cells) => element("tr", "", ...cells.map(cell => element(kind, "", cell)));
  const rows = alerts.map(({ t, observer, status, reason, rings }) =>
    row("td", [t ? clock(t) : "–", observer, reason ? `${status} (${reason})` : status, rings.join(", ") || "–"]));
  const head = rows.length ? [element("thead", "", row("th", ["time", "observer", "report", "rings"]))] : [];
  return element("table", "", element("caption", "", title), ...head, element("tbody", "", ...rows));
}

function select(endpoint, moveFocus) {
  selected = endpoint === selected && !moveFocus ? null : endpoint;
  explained = "";
  fill(byId("why"), []);
  draw();
  if (selected !== null && moveFocus) byId("member-title").focus();
}

function deselect() {
  const tile = [...tiles.values()].find(one => one.dataset.endpoint === selected);
  select(selected, false);
  tile?.focus();
}
