// The dashboard. Names and messages may come from other peers, so they only ever become text nodes.

const POLL_MS = 2000;
const FINISHED = { complete: "complete", converged: "finished, since the validation loss has stopped improving" };
const byId = (id) => document.getElementById(id);
const count = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
const percent = (share) => `${(100 * share).toFixed(share < 0.1 ? 1 : 0)}%`;
const darkMode = matchMedia("(prefers-color-scheme: dark)");

function bytes(number) {
  const unit = Math.min(4, Math.floor(Math.log10(Math.max(1, number * 1.0005)) / 3));
  return `${Number((number / 1000 ** unit).toPrecision(3))}\u00a0${["B", "kB", "MB", "GB", "TB"][unit]}`;
}

function duration(seconds) {
  const minutes = Math.ceil(seconds / 60);
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

function element(tag, ...children) {
  const made = document.createElement(tag);
  made.append(...children);
  return made;
}

// Leaves unchanged content alone, so that selections survive and screen readers stay quiet.
function fill(parent, children) {
  if (parent.textContent !== children.map((child) => child.textContent).join("")) parent.replaceChildren(...children);
}

function showFigures(list, figures) {
  const known = Object.entries(figures).filter(([, value]) => value);
  fill(list, known.map(([name, value]) => element("div", element("dt", name), element("dd", value))));
}

function showProblems(list, problems) {
  const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}. `;
  fill(list, problems.map(({ what, advice }) => element("li", element("strong", sentence(what)), advice ? sentence(advice) : "")));
}

async function request(path, body) {
  const post = body && { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  try {
    return await (await fetch(path, post)).json();
  } catch {
    return { error: "the node does not answer; if it has stopped, `driftless run` starts it" };
  }
}

// The labels of the time axis, as precise as its span needs.
function clock(_, times) {
  const span = times.at(-1) - times[0];
  const [day, second] = [span >= 86400 && { month: "short", day: "numeric" }, span < 600 && { second: "2-digit" }];
  const { format } = new Intl.DateTimeFormat("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23", ...day, ...second });
  return times.map((time) => format(1000 * time));
}

function summaryFigures({ tokens, stop_at, result, peers, contributors, finished }) {
  const own = peers.find((peer) => peer.own) ?? { share: 0, tokens: 0 };
  return {
    Tokens: count(tokens) + (stop_at && !finished ? ` of ${count(stop_at)}` : ""),
    "Validation loss": result?.loss.toFixed(3),
    Accuracy: result?.accuracy != null && percent(result.accuracy),
    [result?.sites > 1 ? "Mean of the sites' AUC" : "AUC"]: result?.auc?.toFixed(3),
    "My part": own.weight ? `${percent(own.weight)} by rows` : `${percent(own.share)} (${count(own.tokens)})`,
    Contributors: finished && `${contributors}`,
  };
}

function trainingFigures(session) {
  return {
    "Time left": session.seconds_left && duration(session.seconds_left),
    Members: `${session.members}, ${session.connected} connected`,
    "Up and down": `${bytes(session.bytes_sent)}, ${bytes(session.bytes_received)}`,
  };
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
  const axes = [{ ...axis, space: 100, size: 30, values: clock }, { ...axis, values: (_, all) => all.map(count) }];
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
    this.speed = plot(this.part(".speed"), ["tokens per second"]);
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
    const { summary, history = [], problems = [] } = session;
    const finished = FINISHED[summary?.finished];
    const isActive = session.ended === false && !finished;
    this.root.classList.toggle("finished", Boolean(finished));
    this.isPaused = session.paused;
    this.part("h2").textContent = session.name;
    // The wait between two slots is part of training.
    const label = session.wait?.matter === "round" ? "training" : session.wait?.what;
    const state = problems.length || session.ended ? session.state.split(":")[0] : (label ?? session.state);
    this.part(".state").textContent = finished ?? state;
    this.part(".pause").textContent = session.paused ? "Resume" : "Pause";
    this.part(".pause").hidden = !(isActive || (session.paused && !session.ended));
    this.part(".offline").hidden = !isActive;
    showProblems(this.part(".problems"), problems);
    this.part(".depends").textContent = (isActive && session.depends_on?.replace(/^./, (first) => first.toUpperCase())) || "";
    Object.assign(this.part("progress"), { hidden: !summary?.stop_at, max: summary?.stop_at ?? 1, value: summary?.tokens ?? 0 });
    showFigures(this.part(".figures"), {
      ...(summary && summaryFigures(summary)),
      ...(isActive && session.height !== undefined && trainingFigures(session)),
    });
    this.part(".commands").hidden = !session.commands?.length;
    fill(this.part(".commands pre"), (session.commands ?? []).map((command) => element("code", `${command}\n`)));
    this.part(".curves").hidden = !isActive && history.length < 2;
    this.showCurves(history);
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

function showMachine({ node, usage, limits }) {
  byId("node").textContent = `peer ${node.key.slice(0, 8)}, ${node.online ? "online" : "offline"}`;
  const against = ({ used, limit }, format) => used !== null && format(used) + (limit ? ` of ${format(limit)}` : "");
  showFigures(byId("usage"), {
    "Traffic this month": against(usage.monthly, bytes),
    CPU: against(usage.cpu, percent),
    Memory: against(usage.memory, bytes),
    Disk: against(usage.disk, bytes),
  });
  for (const input of byId("limits").querySelectorAll("input")) {
    if (edited.has(input)) continue;
    if (input.type === "checkbox") input.checked = limits[input.name] ?? input.dataset.default === "true";
    else input.value = limits[input.name] ?? "";
  }
}

function problemsOf({ node, sessions, warnings, advice }) {
  if (!node) {
    const isOver = sessions.length && sessions.every(({ state, summary }) => summary?.finished || state === "left");
    return isOver ? [] : [{ what: "the node has stopped", advice }];
  }
  const problems = [...warnings, node.problem].filter(Boolean).map((what) => ({ what }));
  return sessions.length ? problems : [...problems, { what: "there is no session", advice: "join one with `driftless join`" }];
}

// Whether the overview on the page is that of a running node. It is not once the node has sent its last one.
let hasNode = true;

function show(overview) {
  hasNode = Boolean(overview.node);
  showProblems(byId("problems"), problemsOf(overview));
  for (const [id, card] of cards) card.root.hidden = !overview.sessions.some(({ session }) => session === id);
  for (const session of overview.sessions) {
    if (!cards.has(session.session)) cards.set(session.session, new Card(session.session));
    cards.get(session.session).show(session, hasNode);
  }
  byId("resources").hidden = !hasNode;
  if (hasNode) showMachine(overview);
  else byId("node").textContent = "no node is running";
}

// The open request that the node answers with its last overview when it exits.
let farewell = null;

async function refresh() {
  const hadNode = hasNode;
  const overview = await request("overview");
  // The last overview may have overtaken this answer.
  if (!hasNode && (hadNode || overview.error)) return;
  if (overview.error) return showProblems(byId("problems"), [{ what: overview.error }]);
  show(overview);
  farewell ??= request("last", {}).then((last) => {
    farewell = null;
    if (last.sessions) show(last);
  });
}

byId("limits").oninput = ({ target }) => edited.add(target);
byId("limits").onsubmit = async (event) => {
  event.preventDefault();
  const valueOf = (input) => (input.type === "checkbox" ? input.checked : input.value.trim() || input.dataset.none);
  const { error } = await request("limits", Object.fromEntries([...edited].map((input) => [input.name, valueOf(input)])));
  byId("saved").textContent = error ? `Not saved: ${error}` : "Saved.";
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
