// Draws the page, connects its controls, and starts to poll.

let frame = null;
function drawSoon() {
  drawHeader();  // a hidden tab gets no frames, but shows its title
  frame ??= requestAnimationFrame(() => { frame = null; draw(); });
}

function draw() {
  [drawHeader, drawKeys, drawMembers, drawAlerts, drawWork, drawPlacement, drawHistory, drawDetails].forEach(part => part());
}

const searchNow = repeat(2 * POLL, refreshSearch);
const polls = [repeat(POLL, refreshView), repeat(2 * POLL, refreshWork), repeat(POLL, refreshPlacement)];
const pollNow = () => polls.forEach(wake => wake());

byId("login").addEventListener("submit", event => {
  event.preventDefault();
  sessionStorage.setItem(TOKEN_KEY, token = byId("token").value.trim());
  byId("login").reset();
  [verdict, answeredAt, failure] = [null, Date.now(), null];
  drawHeader();
  pollNow();
});
byId("side").addEventListener("click", event => {
  const { endpoint, expands } = event.target.dataset;
  if (endpoint) select(endpoint, true);
  if (expands) expanded.add(expands);
  drawSoon();
});
byId("close").addEventListener("click", deselect);
byId("filter").addEventListener("input", () => { searchNow(); draw(); });
byId("key").addEventListener("change", event => {
  chosenKey = event.target.value;
  history.replaceState(null, "", `?key=${encodeURIComponent(chosenKey)}`);  // a bookmark keeps the choice
  draw();
});
document.addEventListener("keydown", event => {
  if (event.key !== "Escape") return;
  showTip(null);
  if (selected !== null) deselect();
});
// the timers of a hidden tab are slow
document.addEventListener("visibilitychange", () => { drawHeader(); pollNow(); });
new ResizeObserver(() => drawSoon()).observe(document.body);
setInterval(() => drawHeader(), POLL / 2);  // also while a request hangs
