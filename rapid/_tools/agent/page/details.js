// The details of the selected member, and why it was reported or removed.

let selected = null;  // its endpoint
let explained = "";   // identifies the explanation that is shown
let lastMetadata = null;  // of its last removal, from that explanation

function drawDetails() {
  byId("member").hidden = selected === null;
  byId("in-flight").hidden = selected !== null || verdict?.client;  // the member needs the space; a client hears no reports
  if (selected === null) return;
  const index = position(selected), member = view.members[index];
  put("member-title", selected);
  const removal = past.removals.findLast(({ endpoint }) => endpoint === selected);
  const [, word, details] = member ? condition(member) : ["", "not a member now", ""];
  // without a connection no explanation follows
  put("condition", `${capital(word + details)}.${!member && removal && !byId("why").querySelector("table") ? ` ${explainRemoval(removal)}` : ""}`);
  const facts = !member ? metadataOf({ metadata: removal?.metadata ?? lastMetadata ?? {} }) : [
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
  let content, metadata = null;
  try {
    const why = await ask(`why?endpoint=${encodeURIComponent(selected)}`);
    metadata = why.removals[0]?.metadata;
    const failures = why.failures ?? [];  // from other members, since one that does not vote receives few reports
    const unseen = failures.filter(({ version }) => !why.removals.some(removal => removal.version === version));
    content = [
      ...(why.refusals ?? []).map(({ by, reason }) => element("p", "", `${by} refuses it: ${reason}.`)),
      ...(why.alerts.length ? [reportTable("Reported now", why.alerts)] : []),
      ...[...why.removals, ...unseen.map(({ version }) => ({ version, outcome: "failed", reports: [] }))]
        .map(removal => removalTable(removal, failures.find(({ version }) => version === removal.version))),
    ];
  } catch (error) {
    content = [element("p", "quiet", error.message)];
    if (error.status !== 404) setTimeout(() => { explained = ""; }, POLL);
  }
  if (question !== explained) return;
  fill(byId("why"), content);
  lastMetadata = metadata;
  drawSoon();
}

function explainRemoval(removal) {
  const { outcome, version, t, reason } = removal;
  const because = outcome === "failed" && REASONS[reason] ? `, because ${REASONS[reason]}` : "";
  return `${outcome === "failed" ? "Removed as failed" : capital(outcomeOf(removal))} in view ${version}${t ? ` at ${clock(t)}` : ""}${because}.`;
}

function removalTable(removal, failure) {
  const { outcome, reports } = removal, reason = removal.reason ?? failure?.reason;
  const others = (outcome === "failed" && failure?.observers || []).filter(observer => !reports.some(alert => alert.observer === observer));
  const alerts = [...reports, ...others.map(observer => ({ observer, status: "down", reason: failure.reason }))];
  const by = outcome === "failed" && alerts.length ? ` ${plural(unique(alerts.map(alert => alert.observer)).length, "observer")} reported it.` : "";
  return reportTable(explainRemoval({ ...removal, reason }) + by, alerts);
}

function reportTable(title, alerts) {
  const row = (kind, cells) => element("tr", "", ...cells.map(cell => element(kind, "", cell)));
  const rows = alerts.map(({ t, observer, status, reason }) => row("td", [t ? clock(t) : "–", observer, REASONS[reason] ?? status]));
  const head = rows.length ? [element("thead", "", row("th", ["time", "observer", "report"]))] : [];
  return element("table", "", element("caption", "", title), ...head, element("tbody", "", ...rows));
}

function select(endpoint, moveFocus) {
  selected = endpoint === selected && !moveFocus ? null : endpoint;
  [explained, lastMetadata] = ["", null];
  fill(byId("why"), []);
  draw();
  if (selected !== null) byId("member").scrollIntoView({ block: "nearest" });  // on a phone it is below the tiles
  if (selected !== null && moveFocus) byId("member-title").focus();
}

function deselect() {
  const tile = [...tiles.values()].find(one => one.dataset.endpoint === selected);
  select(selected, false);
  tile?.focus();
}
