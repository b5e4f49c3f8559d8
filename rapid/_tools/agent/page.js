"use strict";
// The live page of an agent. Data from members is untrusted, and is only ever inserted as text.

const CHANGES = 200;      // changes that the history shows
const NAMED = 4;          // members that a change names before "and N more"
const COLOURS = 8;        // the last one stands for all values beyond the most common
const REMEMBERED = 600;   // seconds for which a member that failed stays on the page after its removal
const LARGE = 12;         // members up to which each has a large tile
const GAP = 4;            // pixels between the squares
const SHOWN = 8;          // shards that a member's tile names before "and N more"
const WIDEST = 30;        // characters of an address that widen a tile; longer addresses wrap
const IDLE_MARK = "rapid.exclusive";  // a metadata key of the library, not of the application
const RETRY = 2000;       // milliseconds until the next attempt after the agent refused a request
const TOKEN_KEY = `rapid token ${location.pathname}`;

const HEALTH = {  // for each state of the agent: a title, a severity and advice
  joining: ["Waiting for members", "wait", "This member has no view yet: it joins through its seeds, or waits until enough"
    + " processes have found each other. If this lasts, check that the seeds run and can be reached."],
  healthy: ["Healthy", "good", ""],
  quorum_lost: ["Quorum lost", "bad", "This member cannot reach a majority, so no member can join or be removed. Restart the"
    + " failed members or repair the network. Only if they are gone for good, run “rapid force-new-cluster”."],
  evicted: ["Rejoining", "wait", "The others removed this member, and it joins again by itself. If this recurs, check"
    + " its network and load, and run “rapid why” on another one."],
  merging: ["Merging", "wait", "This member moves to a larger cluster. There is nothing to do."],
  leaving: ["Leaving", "wait", "This member leaves the cluster. There is nothing to do."],
  closed: ["Stopped", "bad", "This member is no longer in the cluster, and does not join again. Start it again."],
};

const byId = id => document.getElementById(id);
let view = { state: "joining", members: [], rings: [], alerts: [] };  // the answer to GET /view
let changes = [];                  // the answer to GET /views, the oldest first
let selected = null;               // the endpoint of the member whose details are shown
let connected = null;              // null until the event stream has opened or failed
let refusal = null;                // the status and error with which the event stream was refused for want of a token
let token = sessionStorage.getItem(TOKEN_KEY);  // lasts as long as the tab, and is sent only in a header
let answered = false;              // whether `view` comes from the agent
let placement = { members: {}, unplaced: [], moves: [] };  // the answer to GET /placement, if the agent has one
let health = {};                   // the answer to GET /livez, which can change without an event
let work = new Map();              // endpoint -> its blocks of work, or null without an answer; from GET /work
let abandoned = [];                // the blocks whose last worker has gone; from GET /work
const reports = new Map();         // node id and kind -> the reports about one process
const tiles = new Map();           // node id -> the element of a member

// -- the agent's data

const send = (path, headers = {}) =>
  fetch(path, { cache: "no-store", headers: token ? { ...headers, Authorization: `Bearer ${token}` } : headers });

// An EventSource cannot send the token.
let lastEvent = "";
async function connect() {
  const resumes = await follow().catch(() => false);
  if (resumes) return void connect();
  connected = false;
  drawSoon();
  if (refusal?.status !== 401) return void setTimeout(() => connect(), RETRY);
  byId("login").hidden = false;
  byId("token").focus();
}

// Returns true if an application has ended the stream, as it does after a few seconds so that it cannot hold up its shutdown.
async function follow() {
  refusal = null;
  const response = await send("events", lastEvent ? { "Last-Event-ID": lastEvent } : {});
  if ([401, 403].includes(response.status)) refusal = { status: response.status, ...await response.json() };
  if (!response.ok) return false;
  connected = true;
  refresh();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "", resumes = false;
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      if (line === "event: resume") resumes = true;
      else if (line.startsWith("id: ")) lastEvent = line.slice(4);
      else if (line.startsWith("data: ") && !resumes) receive(JSON.parse(line.slice(6)));
    }
  }
  return resumes;
}

function receive(event) {
  if (event.event !== "alerts") return void refresh();
  if (asking) arrived.push(...event.alerts);
  addNew(event.alerts);
  drawSoon();
}

function logIn(event) {
  event.preventDefault();
  sessionStorage.setItem(TOKEN_KEY, token = byId("token").value.trim());
  byId("login").reset();
  byId("login").hidden = true;
  connect();
}

async function ask(path) {
  const response = await send(path);
  const answer = await response.json();
  if (!response.ok) throw new Error(answer.error);
  return answer;
}

let asking = false, askAgain = false;
let arrived = [];  // alerts that arrived during a request, which its response may lack
async function refresh() {
  // one request at a time, and another if an event arrived meanwhile
  askAgain = true;
  if (asking) return;
  asking = true;
  try {
    while (askAgain) {
      askAgain = false;
      arrived = [];
      const [newView, history] = await Promise.all([ask("view"), ask("views")]);
      view = newView;
      view.members ??= [];
      view.members.forEach((member, index) => {
        member.index = index;
        delete member.metadata[IDLE_MARK];
        if (member.sick) delete member.metadata["rapid.sender"];  // "rapid.sick" shows the reason
      });
      answered = true;
      view.someVote = view.members.some(member => !member.votes);  // voters are marked only if some members do not vote
      changes = history.changes;
      reports.clear();
      view.alerts.forEach(addReport);
      addNew(arrived);
      drawSoon();
      refreshPlacement();
      refreshWork();
      refreshStatus();
    }
  } catch {
    // an agent that is gone is asked again once the stream is back; this one may only have too many connections
    if (connected) setTimeout(() => refresh(), RETRY);
  } finally {
    asking = false;
  }
}

let placementSoon = null;  // the timer of the next request
async function refreshPlacement() {
  if (!("placement" in document.body.dataset)) return;
  try {
    placement = { ...await ask("placement"), problem: "" };
  } catch (problem) {
    placement.problem = problem.message;
  }
  drawSoon();
  // the leader writes it a moment after the view, and never changes it until the next one
  if (!isPlaced()) placementSoon ??= setTimeout(() => { placementSoon = null; refreshPlacement(); }, RETRY);
}

async function refreshStatus() {
  if (!connected) return;
  const answer = await ask("livez").catch(() => health);
  if (JSON.stringify(answer) !== JSON.stringify(health)) drawSoon();
  health = answer;
}

let workRequests = 0;  // only the newest request counts, and repeats itself
async function refreshWork() {
  const request = ++workRequests;
  const answer = await ask("work").catch(() => null);
  if (request !== workRequests) return;
  if (answer) [work, abandoned] = [new Map(Object.entries(answer.work)), answer.without_worker ?? []];
  drawSoon();
  // items start and fail without a new view, while the first offer of work always brings one
  if (connected && (work.size || !answer)) setTimeout(() => request === workRequests && refreshWork(), RETRY);
}

const addNew = alerts => alerts.filter(alert => alert.version === view.version).forEach(addReport);

function addReport(alert) {
  if (alert.status === "updated") return;  // the member asks for it itself, and works
  const key = alert.status === "up" ? `${alert.node_id} joins` : alert.node_id;
  const report = reports.get(key) ?? { subject: alert.subject, joins: alert.status === "up", rings: new Map() };
  for (const ring of alert.rings) {
    if (alert.status === "withdrawn") report.rings.delete(ring);
    else report.rings.set(ring, alert);
  }
  if (report.rings.size) reports.set(key, report);
  else reports.delete(key);
}

// -- derived data

const size = () => view.members.length;
const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const capital = text => text[0].toUpperCase() + text.slice(1);
const unique = values => [...new Set(values)];
const position = endpoint => view.members.findIndex(member => member.endpoint === endpoint);
const observersOf = member => view.rings.map(ring => ring[(ring.indexOf(member) + 1) % ring.length]);
const subjectsOf = member => view.rings.map(ring => ring.at(ring.indexOf(member) - 1));
const isPlaced = () => placement.version === view.version && placement.cluster_id === view.cluster_id;
const placedOn = endpoint => placement.members[endpoint] ?? [];
const reporters = report => unique([...report.rings.values()].map(alert => alert.observer));

// Keep the direction of a name inside it, also within a line of plain text. Characters that would end the isolation are escaped.
function isolated(name) {
  if (!/[\u0590-\u08ff\u200e\u200f\u202a-\u202e\u2066-\u2069\ufb1d-\ufdff\ufe70-\ufeff\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u.test(name)) return name;
  const escape = mark => `\\u${mark.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `\u2068${name.replace(/[\n\r\x1c-\x1e\x85\u2029\u2066-\u2069]/g, escape)}\u2069`;
}

// A member works if this member observes it without reporting it, or another working member does. All others have failed,
// also those whose observers have all failed too, so that nobody is left to report them.
function failedMembers() {
  const self = position(view.endpoint);
  if (self < 0 || !reports.size) return new Set();
  const faultyTo = view.members.map(({ node_id }) => new Set([...reports.get(node_id)?.rings.values() ?? []]
    .filter(alert => alert.status === "down").map(alert => alert.observer)));
  const subjects = view.members.map(() => []);
  for (const ring of view.rings) ring.forEach((member, place) => subjects[ring[(place + 1) % ring.length]].push(member));
  const working = new Set([self]);
  for (const observer of working) {  // it grows meanwhile
    const { endpoint } = view.members[observer];
    subjects[observer].filter(member => !faultyTo[member].has(endpoint)).forEach(member => working.add(member));
  }
  return new Set(view.members.filter((_, index) => !working.has(index)).map(member => member.node_id));
}

// Members that were removed as failed a short time ago, and have not come back
function recentlyFailed() {
  const present = new Set(view.members.map(member => member.endpoint));
  const since = Date.now() / 1000 - REMEMBERED;
  const removed = new Map();
  for (const change of changes.filter(one => one.view && one.t > since)) {
    for (const endpoint of failedIn(change)) removed.set(endpoint, change.t);
  }
  return [...removed].filter(([endpoint]) => !present.has(endpoint)).map(([endpoint, t]) => (
    { endpoint, node_id: `removed ${endpoint}`, metadata: {}, removed: clock(t) }
  ));
}

const failedIn = change => change.removed.filter(endpoint => !change.left.includes(endpoint));

// Return a class for the colour, a status and its explanation
function condition(member, failed) {
  const report = reports.get(member.node_id);
  if (member.removed) return ["failed", `removed ${member.removed}`, ""];
  if (failed.has(member.node_id)) return ["failed", "failed", ": no working observer reaches it"];
  if (!report) return ["", "working", ": no observer reports it"];
  if ([...report.rings.values()].some(alert => alert.status === "leaving")) return ["reported", "leaving", ""];
  return ["reported", "reported", ` by ${reportedBy(report)}`];
}

function reportedBy(report) {
  const index = position(report.subject);
  const all = index < 0 ? reporters(report) : unique(observersOf(index));
  return `${reporters(report).length} of ${plural(all.length, "observer")}`;
}

// -- drawing

let frame = null;
function drawSoon() {
  frame ??= requestAnimationFrame(() => { frame = null; draw(); });
}

function draw() {
  const failed = failedMembers();
  drawHealth(failed);
  drawKeys();
  drawMembers(failed);
  drawAlerts();
  drawWork();
  drawPlacement();
  drawHistory();
  drawMember(failed);
}

function element(name, kind, ...content) {
  const made = document.createElement(name);
  if (kind) made.className = kind;
  made.append(...content);
  return made;
}

function put(id, text) {
  // a live region speaks whenever its text is replaced, also by the same
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

function link(endpoint) {
  const button = element("button", "link", endpoint);
  button.type = "button";
  button.dataset.endpoint = endpoint;
  return button;
}

function drawHealth(failed) {
  let [word, kind, advice] = HEALTH[view.state] ?? [view.state, "wait", ""];
  const delay = changes.at(-1);
  if (view.state === "evicted" && delay?.reason) advice += ` Last problem: ${delay.reason}`;
  if (["joining", "quorum_lost"].includes(view.state) && health.reason) advice = `${capital(health.reason)}. ${advice}`;
  if (view.state === "healthy" && health.outranked_by) {
    [word, kind, advice] = ["Second cluster", "bad", `${capital(health.reason)}. Work resumes when these members have moved`
      + " there, or the other cluster is gone."];
  }
  if (view.state === "healthy" && health.network_degraded && !health.outranked_by) {
    [word, kind, advice] = ["Network degraded", "wait", "Most members that this one probes answer late, so failures are detected later."
      + " Look for packet loss or overloaded hosts."];
  }
  if (view.state === "healthy" && health.ready === false && health.reason && !health.outranked_by) {
    [word, kind, advice] = ["Work stopped", "bad", `${capital(health.reason)}.`];
  }
  if (view.state === "healthy" && health.unreachable?.length) {
    if (kind === "good") [word, kind, advice] = ["Broken link", "wait", ""];
    advice = `${advice} This member cannot connect to ${health.unreachable.join(", ")}. Check the firewalls; “rapid status” asks all members.`.trim();
  }
  if (view.state === "healthy" && health.seats?.length) {
    if (kind === "good") [word, kind, advice] = ["Voter stopped", "wait", ""];
    advice = `${advice} Stopped, but still counted for the quorum: ${health.seats.join(", ")}.`.trim()
      + " Start each again, or run “rapid release-seat” if it will not return.";
  }
  const voters = view.members.filter(member => member.votes);
  const lost = voters.filter(member => failed.has(member.node_id) || health.seats?.includes(member.endpoint));
  if (view.state === "healthy" && kind !== "bad" && lost.length && 2 * lost.length >= voters.length) {
    [word, kind, advice] = ["No majority", "bad", `This member cannot reach ${lost.length} of ${voters.length} voters, and a removal`
      + " needs a majority. Restart them, or repair the network."];
  }
  if (!answered) [word, kind, advice] = ["Connecting", "wait", ""];
  if (connected === false) {
    [word, kind, advice] = ["No connection", "bad", "The member does not answer, and this is its last known view. Check that it"
      + " runs; the page reconnects by itself."];
  }
  if (refusal?.status === 401) [word, kind, advice] = [token ? "Wrong token" : "Token needed", "wait", "Enter this member's RAPID_ADMIN_TOKEN."];
  if (refusal?.status === 403) [word, kind, advice] = ["No access", "bad", `${capital(refusal.error)}.`];
  put("state", word);
  put("advice", advice);
  put("summary", kind === "good" ? summary(failed) : "");
  byId("health").dataset.kind = kind;
  put("version", String(view.version ?? "–"));
  put("size", String(size() || "–"));
  put("self", view.endpoint ?? "–");
  put("cluster", view.cluster_id?.slice(0, 8) ?? "–");
  byId("cluster").title = view.cluster_id ?? "";
  document.title = `${word}: ${plural(size(), "member")} – Rapid`;
}

function summary(failed) {
  if (failed.size) return `${plural(failed.size, "failed member")} will be removed. There is nothing to do.`;
  const reported = view.members.filter(member => reports.has(member.node_id)).length;
  const all = size() === 1 ? "The only member is" : `All ${size()} members are`;
  const vote = view.someVote ? `; ${plural(view.members.filter(member => member.votes).length, "voter")}` : "";
  return `${all} in view ${view.version}${vote}${reported ? `; ${reported} reported` : ""}.`;
}

// -- members

let key = new URLSearchParams(location.search).get("key");  // the metadata key that gives the colours
const colours = new Map();                                  // value of the key -> number of its colour

function drawKeys() {
  const values = new Map();
  for (const { metadata } of view.members) {
    for (const [name, value] of Object.entries(metadata)) values.set(name, (values.get(name) ?? new Set()).add(value));
  }
  const names = [...values.keys()].sort();
  if (key === null && names.length) {
    key = names.find(name => values.get(name).size > 1 && values.get(name).size <= COLOURS) ?? names[0];
  }
  if (key && !values.has(key)) names.push(key);
  const select = byId("key");
  if (JSON.stringify([...select.options].map(option => option.value)) !== JSON.stringify(["", ...names])) {
    select.replaceChildren(new Option("nothing", ""), ...names.map(name => new Option(name, name)));
  }
  select.value = key ?? "";
}

// The members by their value of the chosen key; the rarest share a group if there are more than colours
function groups() {
  const found = new Map();
  for (const member of view.members) {
    const value = key ? (Object.hasOwn(member.metadata, key) ? member.metadata[key] : `no ${isolated(key)}`) : "all";
    found.set(value, [...(found.get(value) ?? []), member]);
  }
  const common = [...found].sort((a, b) => b[1].length - a[1].length);
  const rest = common.length > COLOURS ? common.splice(COLOURS - 1) : [];
  common.sort(([a], [b]) => a.localeCompare(b, undefined, { numeric: true }));
  if (rest.length) common.push([`${rest.length} other values`, rest.flatMap(([, members]) => members)]);
  return common.map(([value, members]) => ({ value, members: members.sort(byEndpoint) }));
}

const byEndpoint = (a, b) => order.compare(a.endpoint, b.endpoint);
const order = new Intl.Collator("en", { numeric: true });

function drawMembers(failed) {
  const shown = groups();
  const removed = recentlyFailed();
  if (removed.length) shown.push({ value: "Failed and removed in the last 10 minutes", members: removed.sort(byEndpoint) });
  const wanted = byId("filter").value.trim().toLowerCase();
  const related = relatives();
  byId("grid").dataset.size = size() <= LARGE ? "large" : size() <= 60 ? "medium" : "small";
  byId("grid").classList.toggle("focused", related.size > 0);
  const longest = shown.flatMap(group => group.members).reduce((most, { endpoint }) => Math.max(most, endpoint.length), 0);
  byId("grid").style.setProperty("--address", Math.min(longest, WIDEST));
  fitTiles(shown);  // before anything moves, so that the browser lays the page out once
  let found = 0;
  for (const { members } of shown) {
    for (const member of members) {
      const tile = tiles.get(member.node_id) ?? newTile(member);
      drawTile(tile, member, failed, related);
      const known = [member.endpoint, aboutMember(member), ...placedOn(member.endpoint), ...workOf(member.endpoint, Infinity)].join(" ");
      tile.hidden = !known.replace(/[\u2068\u2069]/g, "").toLowerCase().includes(wanted);
      found += !tile.hidden;
    }
  }
  put("found", wanted ? `${found} of ${size() + removed.length}` : "");
  byId("empty").hidden = size() > 0 || !answered;
  byId("grid").hidden = size() === 0;
  arrange(shown);
  if (tipped) showTip(tipped.isConnected ? tipped : null);
}

// Return the relations of members to the selected one, by member index
function relatives() {
  const related = new Map();
  const index = position(selected);
  if (index < 0) return related;
  for (const observer of observersOf(index)) related.set(observer, ["observer"]);
  for (const subject of unique(subjectsOf(index))) related.set(subject, [...related.get(subject) ?? [], "subject"]);
  return related.set(index, ["selected"]);
}

const aboutMember = (member, except) => [
  view.someVote && member.votes && "voter",
  Object.entries(member.metadata).filter(([name]) => name !== except).map(([name, value]) => `${isolated(name)}=${isolated(value)}`).join(" "),
].filter(Boolean).join(", ");

// List the items placed on a member, shortened after `most`
function holds(endpoint, most) {
  const items = placedOn(endpoint).map(isolated);
  const rest = items.length - most;
  return rest > 1 ? `${items.slice(0, most).join(", ")} and ${rest} more` : items.join(", ");
}

const titleOf = block => isolated(block.name || block.kind);

// Return a line for each block that has items on a member, with at most `most` of them named
function workOf(endpoint, most) {
  const blocks = work.get(endpoint);
  if (blocks === null) return ["work: no answer"];
  return (blocks ?? []).filter(block => block.owned || block.running || block.hung).map(block => {
    const names = [...block.sample].sort(order.compare).slice(0, most).map(isolated);
    const rest = block.running - names.length;
    const items = block.kind === "singleton" || !names.length ? "" : `: ${names.join(", ")}${rest ? ` and ${rest} more` : ""}`;
    const waiting = block.owned - block.running - block.failing;
    return [titleOf(block) + items, waiting > 0 && `${waiting} waiting`, block.failing && `${block.failing} failing`,
      block.hung && "hung"].filter(Boolean).join(", ");
  });
}

function newTile(member) {
  const tile = element("div");
  tile.role = "option";
  tile.tabIndex = -1;
  tile.dataset.endpoint = member.endpoint;
  tile.fresh = arranged !== "";  // the first members are not news
  tiles.set(member.node_id, tile);
  return tile;
}

const MARKS = { failed: "✕", reported: "!", leader: "★", "this member": "●", observer: "O", subject: "S" };

function drawTile(tile, member, failed, related) {
  const [kind, word, details] = condition(member, failed);
  const roles = [];
  if (member.endpoint === view.leader) roles.push("leader");
  if (member.endpoint === view.endpoint) roles.push("this member");
  const relation = related.get(member.index) ?? [];
  const held = holds(member.endpoint, SHOWN);
  const runs = workOf(member.endpoint, SHOWN);
  const label = [member.endpoint, ...roles, word + details, ...relation, aboutMember(member), held && `holds ${held}`, ...runs]
    .filter(Boolean).join(", ");
  const density = byId("grid").dataset.size;
  const state = [label, key, density].join();
  if (tile.state === state) return;
  tile.state = state;
  const marks = [kind, ...roles, ...relation].map(name => MARKS[name] ?? "").join("");
  tile.className = ["tile", kind, roles.length && "role", marks.length > 1 && "several", ...relation, tile.fresh && "fresh"].filter(Boolean).join(" ");
  tile.ariaLabel = label;
  tile.ariaSelected = String(member.endpoint === selected);
  tile.tip = [member.endpoint, [...roles, word + details].join(", "), aboutMember(member), held, ...runs];
  if (density === "small") {
    tile.textContent = marks;
    return;
  }
  const more = [...roles, kind && word, aboutMember(member, density === "medium" && key)].filter(Boolean).join(", ");
  tile.replaceChildren(element("span", "name", member.endpoint), element("span", "more", more),
    ...(held ? [element("span", "more held", held)] : []), ...runs.map(line => element("span", "more runs", line)),
    element("span", "mark", marks));
}

let arranged = "";
function arrange(shown) {
  const grid = byId("grid");
  const layout = JSON.stringify([key, shown.map(({ value, members }) => [value, members.map(member => member.node_id)])]);
  if (layout === arranged) return;
  arranged = layout;
  const focused = document.activeElement;
  const kept = new Set();
  grid.replaceChildren(...shown.map(({ value, members }) => {
    members.forEach(member => kept.add(member.node_id));
    const heading = element("div", "heading", element("span", "name", value), element("span", "count", String(members.length)));
    heading.ariaHidden = "true";
    const group = element("div", "", heading, element("div", "tiles", ...members.map(member => tiles.get(member.node_id))));
    group.lastChild.role = "presentation";
    group.role = "group";
    group.ariaLabel = `${key ? `${key} ` : ""}${value}, ${plural(members.length, "member")}`;
    group.style.setProperty("--colour", members[0].removed ? "var(--failed)" : `var(--colour-${colourOf(value)})`);
    return group;
  }));
  for (const id of tiles.keys()) if (!kept.has(id)) tiles.delete(id);
  if (grid.contains(focused)) focused.focus({ preventScroll: true });
  else if (!grid.querySelector("[tabindex='0']")) enterAt(grid.querySelector(".tile"));
}

// A value keeps its colour while others come and go
function colourOf(value) {
  const name = `${key}=${value}`;
  if (!colours.has(name)) colours.set(name, [...colours.keys()].filter(other => other.startsWith(`${key}=`)).length % COLOURS);
  return colours.get(name);
}

// The largest squares with which all groups fit
function fitTiles(shown) {
  const { clientWidth: width, clientHeight: height } = byId("grid");
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  const space = Math.max(height, innerHeight / 2) - shown.length * 3.1 * rem;
  const rows = side => shown.reduce((sum, { members }) => sum + Math.ceil(members.length / Math.floor(width / (side + GAP))), 0);
  let side = 44;
  while (side > 14 && rows(side) * (side + GAP) > space) side -= 1;
  byId("grid").style.setProperty("--tile", `${side}px`);
}

// -- one member

function drawMember(failed) {
  byId("member").hidden = selected === null;
  byId("in-flight").hidden = selected !== null;  // the member needs the space
  if (selected === null) return;
  const index = position(selected);
  const member = view.members[index];
  put("member-title", selected);
  const [, word, details] = member ? condition(member, failed) : ["", "not a member now", ""];
  put("condition", `${capital(word + details)}.`);
  const vote = view.someVote ? [["votes", member?.votes ? "yes" : "no"]] : [];
  const held = placedOn(selected).length ? [["holds", holds(selected, Infinity)]] : [];
  const runs = workOf(selected, Infinity).map(line => ["runs", line]);
  const facts = member ? [["node id", member.node_id], ...vote, ...Object.entries(member.metadata), ...held, ...runs] : [];
  byId("facts").replaceChildren(...facts.flatMap(([name, value]) => [element("dt", "", name), element("dd", "", value)]));
  byId("edges").hidden = !member || size() === 1;
  if (member) {
    drawEdges("observers", observersOf(index), index);
    drawEdges("subjects", subjectsOf(index), index);
  }
  drawWhy();
}

function drawEdges(id, indices, self) {
  const others = unique(indices).filter(index => index !== self).map(index => view.members[index]).sort(byEndpoint);
  const endpoints = others.map(member => member.endpoint);
  if ([...byId(id).children].map(item => item.textContent).join() === endpoints.join()) return;
  byId(id).replaceChildren(...endpoints.map(endpoint => element("li", "", link(endpoint))));
}

let explained = "";  // identifies the explanation that is shown
async function drawWhy() {
  const about = [...reports.values()].filter(report => report.subject === selected).map(report => [...report.rings.keys()]);
  const question = JSON.stringify([selected, view.version, about]);
  if (question === explained) return;
  explained = question;
  let content;
  try {
    const why = await ask(`why?endpoint=${encodeURIComponent(selected)}`);
    const refusals = (why.refusals ?? []).map(({ by, reason }) => element("p", "", `${by} refuses it: ${reason}.`));
    content = [...refusals, ...(why.alerts.length ? [reportTable("Reported now", why.alerts)] : []), ...why.removals.map(removalTable)];
  } catch (problem) {
    content = [element("p", "quiet", problem.message)];
  }
  if (question === explained) byId("why").replaceChildren(...content);
}

function removalTable(removal) {
  const words = removal.left ? "Left" : "Removed as failed";
  const rings = removal.left ? "" : `, reported on ${removal.rings.length} of ${removal.k} rings`;
  return reportTable(`${words} in view ${removal.version} at ${clock(removal.t)}${rings}`, removal.reports);
}

function reportTable(title, alerts) {
  const row = (kind, cells) => element("tr", "", ...cells.map(cell => element(kind, "", cell)));
  const rows = alerts.map(alert => row("td", [
    clock(alert.t), alert.observer, alert.reason ? `${alert.status} (${alert.reason})` : alert.status, alert.rings.join(", "),
  ]));
  const head = rows.length ? [element("thead", "", row("th", ["time", "observer", "report", "rings"]))] : [];
  return element("table", "", element("caption", "", title), ...head, element("tbody", "", ...rows));
}

function select(endpoint, moveFocus) {
  selected = endpoint === selected && !moveFocus ? null : endpoint;
  draw();
  if (selected !== null && moveFocus) byId("member-title").focus();
}

function deselect() {
  const tile = [...tiles.values()].find(one => one.dataset.endpoint === selected);
  select(selected, false);
  tile?.focus();
}

// -- reports in flight and history

function drawAlerts() {
  const all = [...reports.values()].sort((a, b) => b.rings.size - a.rings.size || byEndpoint({ endpoint: a.subject }, { endpoint: b.subject }));
  const items = all.slice(0, CHANGES).map(report => {
    const alerts = [...report.rings.values()];
    const reasons = unique(alerts.map(alert => alert.reason ?? alert.status)).join(", ");
    const filled = element("span");
    filled.style.width = `${100 * report.rings.size / view.rings.length}%`;
    // the rings show only the observers of members, so a joiner's silent observers cannot be counted here
    const words = report.joins ? `joins, verified on ${report.rings.size} of ${view.rings.length} rings` : `by ${reportedBy(report)} (${reasons})`;
    const item = element("li", "", link(report.subject), " ", element("span", "quiet", words), element("span", "bar", filled));
    item.dataset.subject = report.subject;
    return item;
  });
  const signature = items.map(item => item.textContent).join();
  if (byId("alerts").signature === signature) return;
  byId("alerts").signature = signature;
  byId("alerts").replaceChildren(...(items.length ? items : [element("li", "quiet", "None: no observer reports a member.")]));
}

function drawWork() {
  const blocks = new Map();  // kind and name -> the block's status on each member
  for (const [endpoint, statuses] of work) {
    for (const status of statuses ?? []) {
      const id = `${status.kind} ${status.name}`;
      if (!blocks.has(id)) blocks.set(id, []);
      blocks.get(id).push({ ...status, endpoint });
    }
  }
  const items = [...blocks.keys()].sort().map(id => workItem(blocks.get(id)));
  items.push(...abandoned.map(abandonedItem));
  const silent = [...work.values()].filter(statuses => statuses === null).length;
  if (silent) items.push(element("li", "problem", `No answer from ${plural(silent, "member")}`));
  byId("work").hidden = !items.length;
  const signature = items.map(item => item.textContent).join();
  if (byId("blocks").signature === signature) return;
  byId("blocks").signature = signature;
  byId("blocks").replaceChildren(...items);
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
  const items = moves.slice(0, CHANGES).map(({ item, before, after, reason }) => element("li", "", element("b", "", isolated(item)),
    element("span", "", ...(before === null ? [] : [link(before), " → "]), link(after)), element("span", "quiet", reason)));
  const signature = JSON.stringify(moves);
  if (byId("moves").signature === signature) return;
  byId("moves").signature = signature;
  byId("moves").hidden = !moves.length;
  byId("moves").replaceChildren(...items);
}

let newest = 0;  // the time of the newest change in the list
function drawHistory() {
  const list = byId("changes");
  const added = changes.filter(change => change.t > newest);
  if (!added.length) return;
  const news = added.filter(change => !isRoutine(change));
  if (newest && news.length) put("news", news.slice(-3).map(change => sentence(change)).join(" "));
  newest = added.at(-1).t;
  for (const change of added) {
    // a run of routine views shares one row
    const run = isRoutine(change) ? list.firstChild?.run : undefined;
    if (run) list.firstChild.remove();
    list.prepend(isRoutine(change) ? routineItem(change, run ?? { first: change.version, written: new Map() }) : historyItem(change));
  }
  while (list.children.length > CHANGES) list.lastChild.remove();
}

const isRoutine = change => Boolean(change.view) && change.skipped === undefined
  && !Object.values(partsOf(change)).some(endpoints => endpoints.length);

function routineItem(change, run) {
  const item = historyItem({ ...change, written: [] });
  if (run.first !== change.version) item.querySelector("strong").textContent = `Views ${run.first} to ${change.version}`;
  for (const name of change.written ?? []) run.written.set(name, (run.written.get(name) ?? 0) + 1);
  const what = run.written.size ? `wrote ${valueNames(run.written)}` : "an epoch reset, or a restarted member";
  item.lastChild.replaceWith(element("p", "quiet", `No member changed: ${what}.`));
  item.run = run;
  return item;
}

// the names of schedules and plans, each with how often it was written
function valueNames(counts) {
  const names = [...counts].slice(0, NAMED).map(([name, count]) => count > 1 ? `${JSON.stringify(name)} ×${count}` : JSON.stringify(name));
  return names.join(", ") + (counts.size > NAMED ? ` and ${counts.size - NAMED} more` : "");
}

// the first change lists all members as joined, however long they have been there
const isOpening = change => change.version > 1 && change.joined.length === change.size && !change.removed.length;
const partsOf = change => ({ [isOpening(change) ? "present" : "joined"]: change.joined, failed: failedIn(change), left: change.left,
  updated: change.updated.filter(endpoint => !change.offered?.includes(endpoint)), "changed contexts": change.offered ?? [] });

const classOf = word => ["changed contexts", "present"].includes(word) ? "updated" : word;

function sentence(change) {
  if (!change.view) return `${capital(change.event)}.`;
  const parts = Object.entries(partsOf(change)).filter(([, endpoints]) => endpoints.length);
  const words = parts.map(([word, endpoints]) => `${endpoints.length > 3 ? plural(endpoints.length, "member") : endpoints.join(", ")} ${word}`);
  return `View ${change.version}: ${words.join("; ")}.`;
}

function historyItem(change) {
  const time = element("time", "", clock(change.t));
  time.dateTime = new Date(change.t * 1000).toISOString();
  if (!change.view) {
    const reason = change.reason ? `: ${change.reason}` : "";
    return element("li", "warning", time, element("strong", "", capital(change.event)), reason);
  }
  const parts = Object.entries(partsOf(change)).filter(([, endpoints]) => endpoints.length);
  const skipped = change.skipped ? `, after ${plural(change.skipped, "view")} that this member missed` : "";
  const lines = parts.map(([word, endpoints]) => element("li", classOf(word), element("b", "", `${word} `), element("span", "", ...named(endpoints))));
  if (change.written?.length) lines.push(element("li", "quiet", `wrote ${valueNames(new Map(change.written.map(name => [name, 1])))}`));
  const kind = parts.some(([word]) => word === "failed") ? "failed" : classOf(parts[0]?.[0] ?? "");
  const item = element("li", kind, time, element("strong", "", `View ${change.version}`),
    element("span", "quiet", ` ${plural(change.size, "member")}${skipped}`), element("ul", "", ...lines));
  item.dataset.version = change.version;
  return item;
}

function named(endpoints) {
  const links = [...endpoints].sort(order.compare).map(link);
  if (links.length <= NAMED + 1) return links;
  const more = element("button", "link", `and ${links.length - NAMED} more`);
  more.type = "button";
  more.onclick = () => more.replaceWith(...links.slice(NAMED));
  return [...links.slice(0, NAMED), more];
}

function clock(t) {
  const when = new Date(t * 1000);
  const time = when.toLocaleTimeString("en-GB");
  return when.toDateString() === new Date().toDateString() ? time : `${when.toLocaleDateString("en-CA")} ${time}`;
}

// -- pointer and keyboard

const tileOf = event => event.target.closest?.(".tile");

function enterAt(tile) {
  byId("grid").querySelectorAll("[tabindex='0']").forEach(other => { other.tabIndex = -1; });
  if (tile) tile.tabIndex = 0;
}

let tipped = null;  // the tile whose details are beside it
function showTip(tile) {
  const tip = byId("tip");
  tipped = tile;
  tip.hidden = !tile;
  if (!tile) return;
  tip.replaceChildren(...tile.tip.filter(Boolean).map(line => element("div", "", line)));
  const box = tile.getBoundingClientRect();
  const above = box.bottom + tip.offsetHeight + 8 > innerHeight;
  tip.style.left = `${Math.max(8, Math.min(box.left, innerWidth - tip.offsetWidth - 8))}px`;
  tip.style.top = `${above ? box.top - tip.offsetHeight - 8 : box.bottom + 8}px`;
}

// The tile that an arrow key leads to: the nearest in that direction
function neighbour(tile, name) {
  const all = [...byId("grid").querySelectorAll(".tile:not([hidden])")];
  const index = all.indexOf(tile);
  const next = { ArrowRight: index + 1, ArrowLeft: index - 1, Home: 0, End: all.length - 1 }[name];
  if (next !== undefined) return all[next];
  const from = tile.getBoundingClientRect();
  const down = name === "ArrowDown" ? 1 : -1;
  let nearest, least = Infinity;
  for (const other of all) {
    const to = other.getBoundingClientRect();
    const away = (to.top - from.top) * down;
    const distance = away * 1000 + Math.abs(to.left - from.left);
    if (away > 1 && distance < least) [nearest, least] = [other, distance];
  }
  return nearest;
}

function onGridKey(event) {
  const tile = tileOf(event);
  if (!tile) return;
  if (event.key === "Enter" || event.key === " ") {
    select(tile.dataset.endpoint, false);
  } else if (["ArrowRight", "ArrowLeft", "ArrowDown", "ArrowUp", "Home", "End"].includes(event.key)) {
    neighbour(tile, event.key)?.focus();
  } else {
    return;
  }
  event.preventDefault();
}

byId("grid").addEventListener("keydown", onGridKey);
byId("grid").addEventListener("animationend", event => {
  event.target.fresh = false;
  event.target.classList.remove("fresh");
});
byId("grid").addEventListener("focusin", event => { enterAt(tileOf(event)); showTip(tileOf(event)); });
byId("grid").addEventListener("focusout", () => showTip(null));
byId("grid").addEventListener("mouseover", event => showTip(tileOf(event)));
byId("grid").addEventListener("mouseleave", () => showTip(null));
byId("grid").addEventListener("scroll", () => showTip(null));
byId("grid").addEventListener("click", event => { if (tileOf(event)) select(tileOf(event).dataset.endpoint, false); });
byId("side").addEventListener("click", event => {
  const { endpoint } = event.target.dataset;
  if (endpoint) select(endpoint, true);
});
byId("login").addEventListener("submit", logIn);
byId("close").addEventListener("click", deselect);
byId("filter").addEventListener("input", draw);
byId("key").addEventListener("change", event => {
  key = event.target.value;
  history.replaceState(null, "", `?key=${encodeURIComponent(key)}`);  // a bookmark keeps the choice
  draw();
});
document.addEventListener("keydown", event => {
  if (event.key !== "Escape") return;
  showTip(null);
  if (selected !== null) deselect();
});
new ResizeObserver(() => drawSoon()).observe(document.body);
setInterval(() => drawSoon(), 30_000);  // members that failed long ago disappear
setInterval(() => refreshStatus(), RETRY);
connect();
