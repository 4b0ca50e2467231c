// The dashboard. Names and messages may come from other peers, so they only ever become text nodes.

const POLL_MS = 2000;
// A node that takes longer to answer is taken to hang.
const TIMEOUT_MS = 8000;
// The seconds between two labels of a time axis, of which uPlot takes the shortest that has room.
const TICKS = [
  [1, [1, 2, 5, 10, 15, 30]],
  [60, [1, 2, 3, 5, 10, 15, 30]],
  [3600, [1, 2, 3, 6, 12]],
  [86400, [1, 2, 4, 7, 14, 28, 56]],
].flatMap(([unit, counts]) => counts.map((number) => number * unit));
const byId = (id) => document.getElementById(id);
const count = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
const percent = (share) => `${(100 * share).toFixed(share < 0.1 ? 1 : 0)}%`;
const darkMode = matchMedia("(prefers-color-scheme: dark)");

function bytes(number) {
  const unit = Math.min(4, Math.floor(Math.log10(Math.max(1, number * 1.0005)) / 3));
  return `${Number((number / 1000 ** unit).toPrecision(3))}\u00a0${["B", "kB", "MB", "GB", "TB"][unit]}`;
}

function element(tag, ...children) {
  const made = document.createElement(tag);
  made.append(...children);
  return made;
}

// Leaves unchanged children alone, so that selections survive and screen readers stay quiet.
function fill(parent, children) {
  while (parent.children.length > children.length) parent.lastChild.remove();
  children.forEach((child, at) => {
    const old = parent.children[at];
    if (!old) parent.append(child);
    else if (old.textContent !== child.textContent) old.replaceWith(child);
  });
}

// A text whose commands are in backticks.
const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? element("code", part) : part));

function showFigures(list, figures) {
  const known = figures.filter(([, value]) => value);
  fill(list, known.map(([name, value]) => element("div", element("dt", name), element("dd", ...withCode(value)))));
}

function showList(list, texts) {
  fill(list, texts.map((text) => element("li", ...withCode(text))));
}

async function request(path, body) {
  const post = body && { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  try {
    return await (await fetch(path, post ?? { signal: AbortSignal.timeout(TIMEOUT_MS) })).json();
  } catch {
    return { error: "the node does not answer" };
  }
}

// The labels of the time axis, as precise as its span needs.
function clock(_, times) {
  const span = times.at(-1) - times[0];
  const [day, second] = [span >= 86400 && { month: "short", day: "numeric" }, span < 600 && { second: "2-digit" }];
  const { format } = new Intl.DateTimeFormat("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23", ...day, ...second });
  return times.map((time) => format(1000 * time));
}

// The samples, with an empty one wherever the node has recorded none for a while.
function withGaps(history) {
  const intervals = history.slice(1).map(({ time }, at) => time - history[at].time);
  const usual = intervals.toSorted((a, b) => a - b)[intervals.length >> 1];
  return history.flatMap((sample, at) =>
    intervals[at] > 3 * usual ? [sample, { ...sample, time: sample.time + usual, loss: null, tokens_per_second: null }] : sample,
  );
}

function plot(parent, labels) {
  const color = (name) => () => getComputedStyle(parent).getPropertyValue(name);
  const axis = { stroke: color("--quiet"), grid: { stroke: color("--line"), width: 1 }, ticks: { show: false } };
  const value = (_, number) => (number == null ? "-" : count(number));
  // A continuous line, a line through single measurements, and marks without a line.
  const styles = [
    { stroke: color("--first"), points: { show: false } },
    { stroke: color("--second"), points: { show: true, size: 5 }, spanGaps: true },
    { stroke: color("--quiet"), points: { show: true, size: 11 }, paths: () => null },
  ];
  const series = labels.map((label, at) => ({ label, value, width: 2, ...styles[at] }));
  const axes = [{ ...axis, space: 80, incrs: TICKS, size: 30, values: clock }, { ...axis, values: (_, all) => all.map(count) }];
  const chart = new uPlot({ width: 300, height: 180, series: [{}, ...series], axes, legend: { live: false } }, [], parent);
  new ResizeObserver(() => requestAnimationFrame(() => chart.setSize({ width: parent.clientWidth, height: 180 }))).observe(parent);
  darkMode.addEventListener("change", () => chart.redraw());
  return chart;
}

class Card {
  constructor(id) {
    this.root = byId("session").content.firstElementChild.cloneNode(true);
    byId("sessions").append(this.root);
    this.loss = plot(this.part(".loss"), ["training", "validation", "change by the owner"]);
    this.speed = plot(this.part(".speed"), ["speed"]);
    const pause = (paused, offline) => request("pause", { session: id, paused, offline }).then(refresh);
    this.part(".pause").onclick = () => pause(!this.isPaused, false);
    this.part(".offline").onclick = () => pause(true, true);
    this.part(".write").onsubmit = async (event) => {
      event.preventDefault();
      const [prompt, output] = [this.part(".write input").value, this.part("output")];
      output.textContent = "Writing…";
      const { text, error } = await request("write", { session: id, prompt, seed: Date.now() });
      output.textContent = error ?? prompt + text;
    };
  }

  part(selector) {
    return this.root.querySelector(selector);
  }

  show(session, hasNode) {
    const { summary, history = [], view } = session;
    // Without a node, only what has ended is still known.
    const isKnown = hasNode || session.ended;
    const isActive = hasNode && session.ended === false && !summary?.finished;
    this.root.classList.toggle("finished", Boolean(isKnown && summary?.finished));
    this.isPaused = session.paused;
    this.part("h2").textContent = session.name;
    this.part(".state").replaceChildren(...withCode(isKnown ? view.state : "unknown"));
    this.part(".pause").textContent = session.paused ? "Resume" : "Pause";
    this.part(".pause").hidden = !(isActive || (hasNode && session.paused && !session.ended));
    this.part(".offline").hidden = !isActive || session.height === undefined;
    showList(this.part(".advice"), isKnown ? view.advice : []);
    showList(this.part(".problems"), isKnown ? view.warnings.map(([, text]) => text) : []);
    Object.assign(this.part("progress"), { hidden: !summary?.stop_at, max: summary?.stop_at ?? 1, value: summary?.tokens ?? 0 });
    showFigures(this.part(".lines"), [...view.outcome, ...(hasNode ? view.activity : [])]);
    for (const unit of this.root.querySelectorAll(".unit")) unit.textContent = summary?.unit ?? "tokens";
    this.part(".commands").hidden = !view.commands.length;
    fill(this.part(".commands pre"), view.commands.map((command) => element("code", `${command}\n`)));
    this.part(".curves").hidden = !isActive && history.length < 2;
    this.showCurves(withGaps(history));
    this.showPeers(summary?.peers ?? []);
    this.part(".write").hidden = !(session.writes_text && hasNode);
  }

  showCurves(history) {
    const columns = (...names) => ["time", ...names].map((name) => history.map((sample) => sample[name]));
    const isNew = (name, at) => history[at][name] !== history[at - 1]?.[name];
    const measured = history.map((sample, at) => (isNew("validation_loss", at) ? sample.validation_loss : null));
    const changed = history.map((sample, at) => (at && isNew("changes", at) ? (sample.loss ?? sample.validation_loss) : null));
    this.loss.setData([...columns("loss"), measured, changed]);
    this.speed.setData(columns("tokens_per_second"));
  }

  showPeers(peers) {
    const isWeighted = peers.some((peer) => peer.weight);
    fill(this.part(".peers tbody"), peers.map((peer) => {
      const name = element("td", element("bdi", peer.name ?? ""), ` ${peer.key.slice(0, 8)}${peer.own ? " (you)" : ""}`);
      const role = peer.voter ? "voter" : peer.member ? "member" : "former member";
      const share = isWeighted ? peer.weight : peer.share;
      const cells = [role, share == null ? "" : percent(share), count(peer.tokens)];
      return element("tr", name, ...cells.map((cell) => element("td", cell)));
    }));
  }
}

const cards = new Map();
// The fields that the user has edited and not saved.
const edited = new Set();

function showMachine({ node, usage, limits, sessions }) {
  byId("node").textContent = `peer ${node.key.slice(0, 8)}, ${node.online ? "online" : "offline"}`;
  const against = ({ used, limit }, format) => used !== null && format(used) + (limit ? ` of ${format(limit)}` : "");
  showFigures(byId("usage"), [
    ["Traffic this month", against(usage.monthly, bytes)],
    ["CPU", against(usage.cpu, percent)],
    ["Memory", against(usage.memory, bytes)],
    ["Disk", against(usage.disk, bytes)],
  ]);
  for (const input of byId("limits").querySelectorAll("input")) {
    if (edited.has(input)) continue;
    if (input.type === "checkbox") input.checked = limits[input.name] ?? input.dataset.default === "true";
    // A session may have a cap of its own, until the field replaces it.
    else input.value = sessions.map(({ caps }) => caps?.[input.name]).find(Boolean) ?? limits[input.name] ?? "";
  }
}

function problemsOf({ node, sessions, warnings, start, error }) {
  if (error) return [`${error}. If it has stopped, ${start} starts it again`];
  if (!node) {
    const isOver = sessions.length && sessions.every(({ state, summary }) => summary?.finished || state === "left");
    return isOver ? [] : [`the node has stopped. ${start} starts it again`];
  }
  return [...warnings, node.problem, !sessions.length && "there is no session. Join one with `driftless join`"].filter(Boolean);
}

// The overview on the page. It has no `node` once that has stopped, or while it does not answer.
let shown = { node: {}, sessions: [], start: "`driftless run`" };

function show(overview) {
  const hasNode = Boolean(overview.node);
  shown = overview;
  showList(byId("problems"), problemsOf(overview));
  for (const [id, card] of cards) card.root.hidden = !overview.sessions.some(({ session }) => session === id);
  for (const session of overview.sessions) {
    if (!cards.has(session.session)) cards.set(session.session, new Card(session.session));
    cards.get(session.session).show(session, hasNode);
  }
  byId("resources").hidden = !hasNode;
  if (hasNode) showMachine(overview);
  else byId("node").textContent = overview.error ? "" : "no node is running";
}

// The open request that the node answers with its last overview when it exits.
let farewell = null;

async function refresh() {
  const before = shown;
  const overview = await request("overview");
  // The node's last overview stays until another node answers. It may have overtaken this answer.
  if (!shown.node && !shown.error && (shown !== before || overview.error)) return;
  if (overview.error) return show({ ...shown, node: null, error: overview.error });
  show(overview);
  farewell ??= request("last", {}).then((last) => {
    farewell = null;
    if (last.sessions) show(last);
  });
}

// Says what became of the form, and marks the input that was refused.
function showSaved(text, refused) {
  Object.assign(byId("saved"), { textContent: text, className: text.startsWith("Not") ? "refused" : "" });
  for (const input of byId("limits").elements) input.ariaInvalid = input === refused ? "true" : null;
}

byId("limits").oninput = ({ target }) => {
  edited.add(target);
  showSaved("");
};
byId("limits").onsubmit = async (event) => {
  event.preventDefault();
  const valueOf = (input) => (input.type === "checkbox" ? input.checked : input.value.trim() || input.dataset.none);
  const { error, field } = await request("limits", Object.fromEntries([...edited].map((input) => [input.name, valueOf(input)])));
  const refused = [...edited].find((input) => input.name === field);
  const which = refused ? `${refused.labels[0].textContent.trim()} "${refused.value}": ` : "";
  showSaved(error ? `Not saved. ${which}${error}` : "Saved.", refused);
  if (!error) edited.clear();
  await refresh();
};

async function poll() {
  try {
    if (!document.hidden || !cards.size) await refresh();
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

if (byId("stored")) show(JSON.parse(byId("stored").textContent));
else poll();
