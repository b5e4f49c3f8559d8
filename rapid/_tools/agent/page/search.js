// Which members a search leaves, and which of their items a tile names.

const SHOWN = 8;  // items that a tile names before "and N more"
const LOCKS_PREFIX = "rapid.locks:";  // of the singleton that grants the locks of a context

let itemName = "";  // the search text, once it has been the whole name of an item

const titleOf = ({ name, kind }) =>
  name.startsWith(LOCKS_PREFIX) ? `grantor of ${isolated(name.slice(LOCKS_PREFIX.length) || "locks")}` : isolated(name || kind);
const contains = (text, part) => text.toLowerCase().includes(part.toLowerCase());
// A status names only some items, so the members search for the others.
const survey = () => found.text === search() ? found : work;
const isSilent = endpoint => survey().work[endpoint] === null;
const blocksOf = (endpoint, source = survey()) => source.work[endpoint] ?? source.last[endpoint] ?? [];
const itemsOf = endpoint => [...placedOn(endpoint), ...blocksOf(endpoint).flatMap(block => block.kind === "singleton" ? [] : block.sample)];

// Return a test for texts that contain this one, though not as a part of a longer number
function containing(part) {
  const escaped = part.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  const pattern = new RegExp(`${/^\d/.test(part) ? "(?<!\\d)" : ""}${escaped}${/\d$/.test(part) ? "(?!\\d)" : ""}`, "i");
  return text => pattern.test(text);
}

// Return the tests for the members and the items that the search leaves: the strictest ones that leave a member
function matcher(members) {
  const text = search();
  if (text !== itemName) itemName = "";
  if (!text) return { member: () => true, item: () => false };
  const words = member => [...rolesOf(member), condition(member)[1], member.removed ? "failed" : "", aboutMember(member),
    ...itemsOf(member.endpoint), ...blocksOf(member.endpoint).filter(isActive).map(titleOf)].map(word => word.replace(/[\u2068\u2069]/g, ""));
  const owning = item => ({ item, member: member => itemsOf(member.endpoint).some(item) });
  const mentioning = (item, address) => ({ item, member: member => [address(member.endpoint), ...words(member)].some(item) });
  const leavesSome = ({ member }) => members.some(member);
  const exact = [owning(item => item === text), owning(item => item.toLowerCase() === text.toLowerCase())];
  const silent = { item: () => false, member: member => isSilent(member.endpoint) };  // it may own an item of that name
  if (exact.some(leavesSome)) itemName = text;
  // while an item has no owner, the owners of longer names must not stand in for it
  const matchers = itemName ? [...exact, silent] : [
    // a bare number is a port, not a part of every IP address
    mentioning(containing(text), endpoint => /^\d+$/.test(text) ? endpoint.split(":").at(-1) : endpoint),
    silent, mentioning(word => contains(word, text), endpoint => endpoint),
  ];
  return matchers.find(leavesSome) ?? exact[0];
}

// Say why the search may have missed an owner
function searchGap() {
  if (found.text !== search()) return ", searching";
  const silent = Object.values(found.work).filter(blocks => blocks === null).length;
  return found.problem ? `, shards not searched: ${found.problem}` : silent ? `, no answer from ${silent}` : "";
}

const isActive = block => block.owned || block.running;

function listItems(items, total, most) {
  const names = items.toSorted(order.compare).slice(0, most).map(isolated);
  return names.join(", ") + (total > names.length ? ` and ${total - names.length} more` : "");
}

// List the items that are placed on a member: the wanted ones, if it has any
function holds(endpoint, most, isWanted = () => false) {
  const items = placedOn(endpoint), wanted = items.filter(isWanted);
  return listItems(wanted.length ? wanted : items, items.length, most);
}

// Return a line for each context that has items on a member
function workOf(endpoint, most, isWanted = () => false) {
  const wanted = blocksOf(endpoint).map(block => ({ ...block, sample: block.sample.filter(isWanted) }));
  const blocks = wanted.some(block => block.sample.length) ? wanted.filter(block => block.sample.length) : blocksOf(endpoint, work);
  const lines = blocks.filter(block => isActive(block) || block.hung).map(block => {
    const items = block.kind === "singleton" || !block.sample.length ? "" : `: ${listItems(block.sample, block.running, most)}`;
    const waiting = block.owned - block.running - block.failing;
    return [titleOf(block) + items, !isActive(block) && "standby", waiting > 0 && `${waiting} waiting`,
      block.failing && `${block.failing} failing`, block.hung && "hung"].filter(Boolean).join(", ");
  });
  if (!isSilent(endpoint)) return lines;
  return lines.length ? ["no answer; last known work:", ...lines] : ["work: no answer"];
}
