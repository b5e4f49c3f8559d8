// Which members a search leaves, and which of their items a tile names.

const SHOWN = 8;  // items that a tile names before "and N more"

const titleOf = block => isolated(block.name || block.kind);
const contains = (text, part) => text.toLowerCase().includes(part.toLowerCase());
// A status names only some items, so the members search for the others.
const blocksOf = endpoint => (found.text === search() ? found : work).work[endpoint] ?? [];
const itemsOf = endpoint => [...placedOn(endpoint), ...blocksOf(endpoint).flatMap(block => block.kind === "singleton" ? [] : block.sample)];

// Return the tests for the members and the items that the search leaves. The name of an item leaves only its owners.
function matcher() {
  const text = search();
  if (!text) return { member: () => true, item: () => false };
  const owns = member => itemsOf(member.endpoint).includes(text);
  if (view.members.some(owns)) return { member: owns, item: item => item === text };
  const words = member => [member.endpoint, ...rolesOf(member), condition(member)[1], aboutMember(member), ...itemsOf(member.endpoint),
    ...blocksOf(member.endpoint).filter(isActive).map(titleOf)];
  return { member: member => words(member).some(word => contains(word.replace(/[\u2068\u2069]/g, ""), text)), item: item => contains(item, text) };
}

// Say why the search may have missed an owner
function searchGap() {
  if (found.text !== search()) return ", searching";
  const silent = Object.values(found.work).filter(blocks => blocks === null).length;
  return found.problem ? `, shards not searched: ${found.problem}` : silent ? `, no answer from ${silent}` : "";
}

const isActive = block => block.owned || block.running || block.hung;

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
  if (work.work[endpoint] === null) return ["work: no answer"];
  const wanted = blocksOf(endpoint).map(block => ({ ...block, sample: block.sample.filter(isWanted) }));
  const blocks = wanted.some(block => block.sample.length) ? wanted.filter(block => block.sample.length) : work.work[endpoint] ?? [];
  return blocks.filter(isActive).map(block => {
    const items = block.kind === "singleton" || !block.sample.length ? "" : `: ${listItems(block.sample, block.running, most)}`;
    const waiting = block.owned - block.running - block.failing;
    return [titleOf(block) + items, waiting > 0 && `${waiting} waiting`, block.failing && `${block.failing} failing`,
      block.hung && "hung"].filter(Boolean).join(", ");
  });
}
