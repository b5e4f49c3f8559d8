// The pointer and the keyboard on the tiles.

const tileOf = event => event.target.closest?.(".tile");

// Let Tab lead to this tile alone
function enterAt(tile) {
  for (const other of tiles.values()) other.tabIndex = other === tile ? 0 : -1;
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
  const all = [...byId("grid").querySelectorAll(".tile")];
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
