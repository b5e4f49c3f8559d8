// The member's data. The page polls: a browser allows six connections to a host, so event streams would starve other tabs.

const POLL = 1000;        // milliseconds between two requests for the verdict
const STALE = 5000;       // milliseconds without an answer after which the data is not current
const TIMEOUT = 15000;    // milliseconds for one request
const RECENT = 600;       // seconds for which a failure stays on the page
const TOKEN_KEY = `rapid token ${location.pathname}`;

let token = sessionStorage.getItem(TOKEN_KEY);  // lasts as long as the tab, and is sent only in a header
let verdict = null;                             // the answer to GET /verdict; null before the first
let answeredAt = Date.now();                    // when that answer came
let failure = null;                             // the error of the last request for it
let view = { members: [], rings: [], alerts: [] };              // GET /view
let past = { changes: [], removals: [], outages: [], at: 0 };   // GET /views, and when it came
let placement = { members: {}, unplaced: [], moves: [] };       // GET /placement
let work = { work: {}, last: {} };                              // GET /work
let found = { work: {}, last: {} };                             // GET /work?search=, and that text
let reports = new Map();                                        // node id and kind -> the reports about one process

async function ask(path) {
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const response = await fetch(path, { cache: "no-store", headers, signal: AbortSignal.timeout(TIMEOUT) });
  if (response.ok) return response.json();
  const { error } = await response.json().catch(() => ({}));  // a proxy answers in HTML
  const message = error ?? `the server answers with status ${response.status}`;
  throw Object.assign(new Error(message), { status: response.status, isFromMember: error !== undefined });
}

// Call a function again and again, one call at a time. Return a function that ends the pause between two calls.
function repeat(pause, refresh) {
  let wake;
  (async () => {
    while (true) {
      const woken = new Promise(resolve => { wake = resolve; });
      if (failure?.status !== 401 || refresh === refreshView) await refresh().finally(drawSoon);
      await Promise.race([woken, new Promise(resolve => setTimeout(() => resolve(), pause))]);
    }
  })();
  return () => wake();
}

async function refreshView() {
  try {
    const answer = await ask("verdict");
    if (answer.revision !== verdict?.revision) {
      const [newView, newPast] = await Promise.all([ask("view"), ask("views")]);
      [view, past, reports] = [{ members: [], ...newView }, { ...newPast, at: Date.now() }, groupAlerts(newView.alerts)];
      view.someVote = view.members.some(member => !member.votes);  // voters are marked only if some members do not vote
      view.members.forEach((member, index) => { member.index = index; });
    }
    [verdict, answeredAt, failure] = [answer, Date.now(), null];
  } catch (error) {
    failure = error;
  }
}

const askWork = path => ask(path).catch(({ message, isFromMember }) =>
  ({ work: {}, problem: isFromMember ? message : "the member does not answer", isFromMember }));
const search = () => byId("filter").value.trim();

// Add `last`: the latest answer of each member that is silent now
function withLast(answer, before) {
  const known = Object.entries({ ...before.last, ...Object.fromEntries(Object.entries(before.work).filter(([, blocks]) => blocks)) });
  return { ...answer, last: Object.fromEntries(known.filter(([endpoint]) => answer.problem || answer.work[endpoint] === null)) };
}

async function refreshWork() {
  work = withLast(await askWork("work"), work);
}

async function refreshSearch() {
  const text = search();
  if (!text) return;
  const answer = await askWork(`work?search=${encodeURIComponent(text)}`);
  found = { ...withLast(answer, found.text === text ? found : work), text };
}

async function refreshPlacement() {
  // the leader writes it a moment after the view, and never changes it until the next one
  if (!("placement" in document.body.dataset) || (verdict && isPlaced() && !placement.problem)) return;
  placement = await ask("placement").catch(error => ({ ...placement, problem: error.message }));
}

function groupAlerts(alerts) {
  const asked = alerts.filter(alert => alert.status !== "updated" && alert.rings.length);  // a member that asks for an update works
  const groups = Map.groupBy(asked, alert => alert.status === "up" ? `${alert.node_id} joins` : alert.node_id);
  return new Map([...groups].map(([id, all]) => [id, {
    subject: all[0].subject, joins: all[0].status === "up", alerts: all, rings: unique(all.flatMap(alert => alert.rings)),
  }]));
}

const isCurrent = () => !failure && Date.now() - answeredAt < STALE;
const hearsAll = () => verdict?.voter === view.endpoint;  // only voters receive all reports
const size = () => view.members.length;
const position = endpoint => view.members.findIndex(member => member.endpoint === endpoint);
const observersOf = member => view.rings.map(ring => ring[(ring.indexOf(member) + 1) % ring.length]);
const subjectsOf = member => view.rings.map(ring => ring.at(ring.indexOf(member) - 1));
const isPlaced = () => placement.version === view.version && placement.cluster_id === view.cluster_id;
const placedOn = endpoint => placement.members[endpoint] ?? [];
// The keys of the library have marks of their own.
const metadataOf = member => Object.entries(member.metadata).filter(([name]) => !name.startsWith("rapid."));

// Members that were removed as failed in the last ten minutes, and have not come back
function recentlyFailed() {
  const latest = new Map(past.removals.map(removal => [removal.endpoint, removal]));
  view.members.forEach(member => latest.delete(member.endpoint));
  return [...latest.values()].filter(({ outcome, age }) => outcome === "failed" && age + (Date.now() - past.at) / 1000 < RECENT)
    .map(({ endpoint, t, metadata = {} }) => ({ endpoint, node_id: `removed ${endpoint}`, metadata, removed: clock(t) }));
}

// Return a class for the colour, a status and its explanation
function condition(member) {
  const report = reports.get(member.node_id);
  if (member.removed) return ["failed", `removed ${member.removed}`, ""];
  const reason = verdict?.suspects[member.node_id];
  if (reason === "waiting") return ["waiting", "restarted, waiting", ": a new process runs here, and waits for the other missing voters"];
  // from here, a member that is cut off looks like one that has lost power, and one that has moved on like a new process
  if (reason === "replaced") return ["unreachable", "restarted or moved", `: ${REASONS.replaced}`];
  if (reason === null || reason === "silent") return ["unreachable", "unreachable", ": it has failed, or is cut off from this side"];
  if (reason) return ["failed", "failed", `: ${REASONS[reason] ?? reason}`];
  if (report?.alerts.some(alert => alert.status === "leaving")) return ["reported", "leaving", ""];
  if (report) return ["reported", "reported", ` by ${reportedBy(report)}`];
  if (member.sick) return ["sick", "sick", `: ${isolated(member.sick)}`];
  if (verdict?.voter === null && member.endpoint !== view.endpoint) return ["unknown", "state unknown", ": no voter says whether it runs"];
  return ["", "in the view", hearsAll() ? ": no observer reports it" : ""];
}

function reportedBy(report) {
  const index = position(report.subject), reporters = unique(report.alerts.map(alert => alert.observer));
  return `${reporters.length} of ${plural((index < 0 ? reporters : unique(observersOf(index))).length, "observer")}`;
}
