// The members: a tile for each, in groups by one metadata key.

const COLOURS = 8;  // the last one stands for all values beyond the most common
const GAP = 4;      // pixels between the squares
const WIDEST = 30;  // characters of an address that widen a tile; longer addresses wrap
const PLACE = /(^|[^a-z])(zone|az|rack|region|dc|datacenter)$/i;  // the keys of places, whose members fail together
const MARKS = { failed: "✕", unreachable: "?", reported: "!", waiting: "…", sick: "✚", leader: "★", "this member": "●", observer: "O", subject: "S" };

const tiles = new Map();    // node id -> the element of a member
const colours = new Map();  // key and value -> number of its colour
let chosenKey = new URLSearchParams(location.search).get("key");  // null until the user chooses
let key = "";               // the metadata key that gives the groups
let arranged = "";          // identifies the groups that are shown

function drawKeys() {
  const entries = Map.groupBy([...view.members, ...recentlyFailed()].flatMap(metadataOf), ([name]) => name);
  const names = [...entries.keys()].sort();
  const countValues = name => unique(entries.get(name).map(([, value]) => value)).length;
  const dividing = names.filter(name => countValues(name) > 1 && countValues(name) <= COLOURS);
  // a key such as "url" has another value on each member, and groups nothing
  const best = dividing.find(name => PLACE.test(name)) ?? dividing.find(name => countValues(name) < entries.get(name).length);
  // the groups stay while members come and go, until a place is known
  const stays = entries.has(key) && (PLACE.test(key) || !PLACE.test(best ?? ""));
  key = chosenKey ?? (stays ? key : best) ?? "";
  fill(byId("key"), unique(["", ...names, key]).map(name => new Option(name || "nothing", name)));
  if (byId("key").value !== key) byId("key").value = key;
}

// The members by their value of the key; the rarest share a group if there are more than colours
function groups() {
  const valueOf = ({ metadata }) => !key ? "all" : Object.hasOwn(metadata, key) ? metadata[key] : `no ${isolated(key)}`;
  const common = [...Map.groupBy(view.members, valueOf)].sort((a, b) => b[1].length - a[1].length);
  const rest = common.length > COLOURS ? common.splice(COLOURS - 1) : [];
  common.sort(([a], [b]) => order.compare(a, b));
  if (rest.length) common.push([`${rest.length} other values`, rest.flatMap(([, members]) => members)]);
  return common;
}

function drawMembers() {
  const all = [["Failed and removed in the last 10 minutes", recentlyFailed()], ...groups()];
  const matches = matcher(all.flatMap(([, members]) => members));
  const shown = all.map(([value, members]) => ({ value, members: members.filter(matches.member).sort(byEndpoint) }))
    .filter(group => group.members.length);
  const members = shown.flatMap(group => group.members), related = relatives(), grid = byId("grid");
  const count = Math.min(size(), members.length);
  grid.dataset.size = count <= 12 ? "large" : count <= 60 ? "medium" : "small";
  grid.classList.toggle("focused", related.size > 0);
  grid.style.setProperty("--address", Math.min(Math.max(0, ...members.map(({ endpoint }) => endpoint.length)), WIDEST));
  fitTiles(shown);  // before anything moves, so that the browser lays the page out once
  for (const member of members) drawTile(tiles.get(member.node_id) ?? newTile(member), member, related, matches.item);
  const known = new Set(all.flatMap(([, group]) => group.map(member => member.node_id)));
  for (const id of tiles.keys()) if (!known.has(id)) tiles.delete(id);
  put("found", search() ? `${members.length} of ${known.size}${searchGap()}` : "");
  byId("empty").hidden = size() > 0;
  grid.hidden = !members.length;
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

const rolesOf = member => [member.endpoint === view.leader && "leader", member.endpoint === view.endpoint && "this member"].filter(Boolean);

const aboutMember = (member, except) => [
  view.someVote && member.votes && "voter",
  metadataOf(member).filter(([name]) => name !== except).map(([name, value]) => `${isolated(name)}=${isolated(value)}`).join(" "),
].filter(Boolean).join(", ");

function newTile(member) {
  const tile = element("div");
  tile.role = "option";
  tile.tabIndex = -1;
  tile.dataset.endpoint = member.endpoint;
  tile.fresh = arranged !== "";  // the first members are not news
  tiles.set(member.node_id, tile);
  return tile;
}

function drawTile(tile, member, related, isWanted) {
  const [kind, word, details] = condition(member);
  const roles = rolesOf(member), relation = related.get(member.index) ?? [];
  const held = holds(member.endpoint, SHOWN, isWanted), runs = workOf(member.endpoint, SHOWN, isWanted);
  const label = [member.endpoint, ...roles, word + details, ...relation, aboutMember(member), held && `holds ${held}`, ...runs]
    .filter(Boolean).join(", ");
  const density = byId("grid").dataset.size;
  const state = [label, key, density, member.endpoint === selected].join();
  if (tile.state === state) return;
  tile.state = state;
  const marks = [kind, ...roles, ...relation].map(name => MARKS[name] ?? "").join("");
  tile.className = ["tile", kind, roles.length && "role", marks.length > 1 && "several", ...relation, tile.fresh && "fresh"].filter(Boolean).join(" ");
  tile.ariaDescription = label;
  tile.ariaSelected = String(member.endpoint === selected);
  tile.tip = [member.endpoint, [...roles, word + details].join(", "), aboutMember(member), held, ...runs];
  const status = kind === "sick" && density === "large" ? word + details : kind && word;
  const more = [...roles, status, aboutMember(member, density === "medium" && !member.removed && key)].filter(Boolean).join(", ");
  const lines = [element("span", "name", member.endpoint), element("span", "more", more),
    ...(held ? [element("span", "more held", held)] : []), ...runs.map(line => element("span", "more runs", line))];
  fill(tile, [...(density === "small" ? [element("span", "unseen", member.endpoint)] : lines), element("span", "mark", marks)]);
}

function arrange(shown) {
  const grid = byId("grid"), focused = document.activeElement;
  const layout = JSON.stringify([key, shown.map(({ value, members }) => [value, members.map(member => member.node_id)])]);
  if (layout === arranged) return;
  arranged = layout;
  grid.replaceChildren(...shown.map(({ value, members }) => {
    const heading = element("div", "heading", element("span", "name", value), element("span", "count", String(members.length)));
    heading.ariaHidden = "true";
    const group = element("div", "", heading, element("div", "tiles", ...members.map(member => tiles.get(member.node_id))));
    group.lastChild.role = "presentation";
    group.role = "group";
    group.ariaLabel = `${key && !members[0].removed ? `${key} ` : ""}${value}, ${plural(members.length, "member")}`;
    group.style.setProperty("--colour", members[0].removed ? "var(--failed)" : `var(--colour-${colourOf(value)})`);
    return group;
  }));
  if (grid.contains(focused)) focused.focus({ preventScroll: true });
  else enterAt(grid.querySelector(".tile"));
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
