// The header: the member's verdict while it is current, and otherwise why the page has none.

function heading() {
  if (failure?.status === 401) {
    const text = "Enter this member's token: its RAPID_ADMIN_TOKEN, or a line of its token file (RAPID_ADMIN_TOKEN_FILE).";
    return { title: token ? "Wrong token" : "Token needed", level: "warning", text };
  }
  if (failure?.status === 403) return { title: "No access", level: "bad", text: `${capital(failure.message)}.` };
  // these findings may be ten minutes old, and must not hide a present problem
  if (isCurrent() && ["healthy", "joiner_refused", "flapping"].includes(verdict?.code)) return workHeading() ?? verdict;
  if (isCurrent()) return verdict ?? { title: "Connecting", level: "warning", text: "" };
  const cause = failure?.status ? capital(failure.message) : "The member does not answer";
  const age = verdict ? ` The page shows its state of ${clock(answeredAt / 1000)}.` : "";
  return { title: "No connection", level: "bad", text: `${cause}.${age}`, remedy: "Check that it runs; the page reconnects by itself." };
}

// The verdict is about this member alone, but the header must not be green beside a problem in the Work panel.
function workHeading() {
  const problems = listWork().flatMap(({ name, problems }) => problems.map(problem => ({ ...problem, name })));
  const text = listItems(problems.map(({ name, text }) => `${name}: ${text}`), problems.length, NAMED);
  return problems.length ? { title: problems[0].title, level: "warning", text: `${text}.` } : null;
}

// Show the advice, or one line with the advice folded below it. A command gets a line of its own.
function drawAdvice({ text, remedy = "", brief = "" }) {
  put("brief", brief);
  put("advice", text);
  const parts = remedy.split(/'(rapid [^']* --admin [^']*)'/);
  fill(byId("remedy"), parts.map((part, index) => element(index % 2 ? "code" : "span", "", part)));
  if (byId("unfold").hidden !== !brief) [byId("unfold").hidden, byId("more").open] = [!brief, !brief];
}

function drawHeader() {
  const { title, level, ...advice } = heading();
  const needsLogin = failure?.status === 401, hasData = Boolean(verdict) && !needsLogin;
  const isOld = !isCurrent() || ["closed", "evicted", "no_view"].includes(verdict?.code);  // such a member keeps its last view
  put("state", title);
  drawAdvice(advice);
  put("summary", hasData && !isOld && size() ? summary() : "");
  byId("health").dataset.kind = level;
  put("version", String(view.version ?? "–"));
  put("size", String(size() || "–"));
  put("self", view.endpoint?.replace(/:0$/, "") ?? "–");  // a client has no port
  byId("self").parentElement.hidden = view.endpoint === "0.0.0.0:0";  // nor a host, unless it was given one
  put("role", verdict?.client ? "this client" : "this member");
  put("cluster", view.cluster_id?.slice(0, 8) ?? "–");
  byId("cluster").title = view.cluster_id ?? "";
  byId("main").hidden = byId("identity").hidden = !hasData;
  document.body.classList.toggle("stale", isOld);
  document.title = `${title}${!isOld && size() ? `: ${plural(size(), "member")}` : ""} – Rapid`;
  if (byId("login").hidden !== needsLogin) return;
  byId("login").hidden = !needsLogin;
  byId("token").focus();
}

function summary() {
  const count = test => view.members.filter(test).length;
  const voters = count(member => member.votes);
  const troubles = {
    ...Object.fromEntries(["failed", "unreachable", "reported", "waiting"].map(kind => [kind, count(member => condition(member)[0] === kind)])),
    sick: count(member => member.sick),
    "failed and removed": recentlyFailed().length,
  };
  return (verdict.client ? "This client follows " : "") + [
    `${plural(size(), "member")} in view ${view.version}`, view.someVote && plural(voters, "voter"),
    verdict.clients && `serves ${plural(verdict.clients, "client")}`,
    ...Object.entries(troubles).map(([word, number]) => number && `${number} ${word}`),
  ].filter(Boolean).join("; ") + ".";
}
