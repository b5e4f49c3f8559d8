// The history: who joined, failed, left or moved in each view, and the member's own events.

const NAMED = 4;  // members that a change names before "and N more"
const OUTCOMES = {
  failed: "failed", left: "left", stopped: "stopped", missed: "left or failed", moved: "moved to a new cluster",
  replaced: "restarted, or moved to a new cluster", behind: "did not follow to a new cluster",
};

const UPDATES = { fell_sick: "fell sick", recovered: "recovered", handing_off: "began to hand off", offered: "changed contexts" };
const REJOINED = "rejoined after an eviction";

const expanded = new Set();  // the lists that name all their members
let newest = null;           // the time of the newest change that was drawn

function drawHistory() {
  const idOf = ({ cluster_id, version }) => `${cluster_id} ${version}`;
  const views = new Set(past.changes.filter(change => change.view).map(idOf)), removals = Map.groupBy(past.removals, idOf);
  // of the views from before its history began, the member remembers only the removals
  const earlier = [...removals].filter(([id]) => !views.has(id)).map(([, all]) => ({ ...all[0], view: true, parts: outcomesOf(all) }));
  const changes = past.changes.map(change => ({ ...change, parts: change.view && partsOf(change, removals.get(idOf(change)) ?? []) }));
  const news = changes.filter(change => change.t > (newest ?? Infinity) && !isRoutine(change));
  if (news.length) put("news", news.slice(-3).map(sentence).join(" "));
  if (verdict) newest = changes.at(-1)?.t ?? 0;
  const rows = [...earlier, ...changes];
  for (const outage of past.outages) rows.splice(placeOf(outage, rows), 0, { ...outage, event: "no majority" });
  const runs = [];  // consecutive routine views share one row
  for (const change of rows) {
    if (isRoutine(change) && isRoutine(runs.at(-1)?.[0] ?? {})) runs.at(-1).push(change);
    else runs.push([change]);
  }
  fill(byId("changes"), runs.slice(-ROWS).reverse().map(historyItem));
}

// Return the index of an outage's row: after its view and before the next one, whenever this process has heard of them
function placeOf({ t, cluster_id, version }, rows) {
  const start = rows.findIndex(row => row.view && row.cluster_id === cluster_id && row.version === version);
  const next = rows.findIndex((row, index) => index > start && (row.t > t || (start >= 0 && row.view)));
  return next < 0 ? rows.length : next;
}

const isRoutine = change => change.view && change.skipped === undefined && !change.parts.length;
// This member knows its own fate: it misses its removal only when it is evicted, and it has not restarted.
const OWN_OUTCOMES = { ...OUTCOMES, missed: REJOINED, replaced: OUTCOMES.moved };
const outcomeOf = ({ outcome, endpoint }) => (endpoint === view.endpoint ? OWN_OUTCOMES : OUTCOMES)[outcome];
const outcomesOf = removals => [...Map.groupBy(removals, outcomeOf)].map(([word, all]) => [word, all.map(one => one.endpoint)]);

// Return each word that applies to members in a view, with their addresses
function partsOf(change, removals) {
  const { version, size, joined, removed, updated } = change;
  const isBack = removal => ["moved", "replaced"].includes(removal.outcome) || outcomeOf(removal) === REJOINED;
  const back = new Set(removals.filter(isBack).map(removal => removal.endpoint));
  // the first change lists all members as joined, however long they have been there
  const isOpening = version > 1 && joined.length === size && !removed.length;
  const kinds = Object.keys(UPDATES).map(kind => [UPDATES[kind], new Set(change[kind])]);
  return [
    [isOpening ? "present" : "joined", joined.filter(endpoint => !back.has(endpoint))], ...outcomesOf(removals),
    ...Map.groupBy(updated, endpoint => kinds.find(([, endpoints]) => endpoints.has(endpoint))?.[0] ?? "updated"),
  ].filter(([, endpoints]) => endpoints.length);
}

// Return the title and the details of one of the member's own events
function describeEvent({ event, reason, cluster_id, size, endpoint, merging, voters }) {
  if (event === "voters dropped") return ["Voters dropped", `: the cluster continues without ${listItems(voters, voters.length, NAMED)}`];
  if (event !== "other cluster") return [capital(event), reason ? `: ${reason}` : ""];
  return [merging ? "Moving to another cluster" : "Found another cluster", `: ${cluster_id.slice(0, 8)} with ${plural(size, "member")}, at ${endpoint}`];
}

function sentence(change) {
  if (!change.view) return `${describeEvent(change).join("")}.`;
  const words = change.parts.map(([word, endpoints]) => `${endpoints.length > 3 ? plural(endpoints.length, "member") : endpoints.join(", ")} ${word}`);
  return `View ${change.version}: ${words.join("; ")}.`;
}

function historyItem(run) {
  const change = run.at(-1), time = element("time", "", clock(change.t));
  time.dateTime = new Date(change.t * 1000).toISOString();
  if (change.suspects) return outageItem(change, time);
  if (!change.view) {
    const [title, details] = describeEvent(change);
    return element("li", "warning", time, element("strong", "", title), details);
  }
  const classOf = word => ["joined", "failed", "left", "updated"].includes(word) ? word : "other";
  const lines = change.parts.map(([word, endpoints]) =>
    element("li", classOf(word), element("b", "", `${word} `), element("span", "", ...named(endpoints, `${change.t} ${word}`))));
  const wrote = valueNames(run.flatMap(one => one.written ?? []));
  const note = isRoutine(change) ? `No member changed: ${wrote || "an epoch reset, or a restarted member"}.` : wrote;
  const skipped = change.skipped ? `, after ${plural(change.skipped, "view")} that this member missed` : "";
  const item = element("li", change.parts.some(([word]) => word === "failed") ? "failed" : classOf(change.parts[0]?.[0]), time,
    element("strong", "", run.length > 1 ? `Views ${run[0].version} to ${change.version}` : `View ${change.version}`),
    element("span", "quiet", change.size ? ` ${plural(change.size, "member")}${skipped}` : ""), element("ul", "", ...lines), element("p", "quiet", note));
  item.dataset.version = change.version;
  return item;
}

function outageItem({ cluster_id, version, suspects, voter }, time) {
  // only a refused connection shows that a process had ended
  const groups = Map.groupBy(suspects, ({ reason }) => reason === "refused" ? "down" : "unreachable");
  const lines = [...groups].map(([word, all]) => element("li", "other", element("b", "", `${word} `),
    element("span", "", ...named(all.map(({ endpoint }) => endpoint), `${cluster_id} ${version} ${word}`))));
  const source = element("span", "quiet", ` as seen by ${voter ?? "this member"}`);
  return element("li", "outage", time, element("strong", "", "No majority"), source, element("ul", "", ...lines));
}

// The names of schedules and plans, each with how often it was written
function valueNames(written) {
  const names = [...Map.groupBy(written, name => JSON.stringify(name))].map(([name, { length }]) => length > 1 ? `${name} ×${length}` : name);
  return names.length ? `wrote ${listItems(names, names.length, NAMED)}` : "";
}

function named(endpoints, id) {
  const sorted = endpoints.toSorted(order.compare);
  if (sorted.length <= NAMED + 1 || expanded.has(id)) return sorted.map(link);
  const more = element("button", "link", `and ${sorted.length - NAMED} more`);
  more.dataset.expands = id;
  return [...sorted.slice(0, NAMED).map(link), more];
}
