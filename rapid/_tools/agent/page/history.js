// The history: who joined, failed, left or moved in each view, and the member's own events.

const NAMED = 4;  // members that a change names before "and N more"
const OUTCOMES = {
  failed: "failed", left: "left", stopped: "stopped", missed: "left or failed", moved: "moved to a new cluster",
  replaced: "restarted, or moved to a new cluster", behind: "did not follow to a new cluster",
};

const expanded = new Set();  // the lists that name all their members
let newest = null;           // the time of the newest change that was drawn

function drawHistory() {
  const times = new Set(past.changes.map(change => change.t));
  const removals = Map.groupBy(past.removals, one => times.has(one.t) ? one.t : `${one.cluster_id} ${one.version}`);
  // of the views from before its history began, the member remembers only the removals
  const earlier = [...removals].filter(([id]) => !times.has(id)).map(([, all]) => ({ ...all[0], view: true, parts: outcomesOf(all) }));
  const changes = past.changes.map(change => ({ ...change, parts: change.view && partsOf(change, removals.get(change.t) ?? []) }));
  const news = changes.filter(change => change.t > (newest ?? Infinity) && !isRoutine(change));
  if (news.length) put("news", news.slice(-3).map(sentence).join(" "));
  if (verdict) newest = changes.at(-1)?.t ?? 0;
  const runs = [];  // consecutive routine views share one row
  for (const change of [...earlier, ...changes]) {
    if (isRoutine(change) && isRoutine(runs.at(-1)?.[0] ?? {})) runs.at(-1).push(change);
    else runs.push([change]);
  }
  fill(byId("changes"), runs.slice(-ROWS).reverse().map(historyItem));
}

const isRoutine = change => change.view && change.skipped === undefined && !change.parts.length;
const outcomesOf = removals => [...Map.groupBy(removals, one => OUTCOMES[one.outcome])].map(([word, all]) => [word, all.map(one => one.endpoint)]);

// Return each word that applies to members in a view, with their addresses
function partsOf({ version, size, joined, removed, updated, offered = [] }, removals) {
  const moved = new Set(removals.filter(one => ["moved", "replaced"].includes(one.outcome)).map(one => one.endpoint));
  // the first change lists all members as joined, however long they have been there
  const isOpening = version > 1 && joined.length === size && !removed.length;
  return [
    [isOpening ? "present" : "joined", joined.filter(endpoint => !moved.has(endpoint))], ...outcomesOf(removals),
    ["updated", updated.filter(endpoint => !offered.includes(endpoint))], ["changed contexts", offered],
  ].filter(([, endpoints]) => endpoints.length);
}

function sentence(change) {
  if (!change.view) return `${capital(change.event)}.`;
  const words = change.parts.map(([word, endpoints]) => `${endpoints.length > 3 ? plural(endpoints.length, "member") : endpoints.join(", ")} ${word}`);
  return `View ${change.version}: ${words.join("; ")}.`;
}

function historyItem(run) {
  const change = run.at(-1), time = element("time", "", clock(change.t));
  time.dateTime = new Date(change.t * 1000).toISOString();
  if (!change.view) return element("li", "warning", time, element("strong", "", capital(change.event)), change.reason ? `: ${change.reason}` : "");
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
