// Draws what the server says of the cluster: leader, problems, nodes, timeline, and holders of locks.

import { ago, bytes, clock, find, list, make, number, prose, write } from "./dom.js";

/** So many nodes are drawn at first, and so many more each time that more are asked for. */
const PAGE = 12;
const MORE = 100;

let shown = PAGE;

export function drawSummary(view) {
  const { cluster, timeline = [] } = view;
  if (!cluster) return;
  drawVerdict(view);
  // Without its server, or that one's broker, the page knows nothing of the present.
  const isKnown = view.isLive && cluster.connected;
  const leads = isKnown ? cluster.leader : null;
  drawTitle(leads ?? (isKnown ? "no leader" : "leader unknown"), view);
  write(find("#cluster"), cluster.name);
  const leader = find("#leader");
  const before = leader.textContent;
  write(leader, leads ?? (isKnown ? "none" : "unknown"));
  if (before !== "…" && before !== leader.textContent) flash(leader);
  const seen = timeline.find((entry) => entry.kind === "leader" && entry.leader);
  const parts = !isKnown && seen ? [`last seen: ${seen.leader}`] : [];
  if (leads && cluster.since) parts.push(`for ${ago(cluster.since)}`);
  if (leads && cluster.exclusive !== null) parts.push(cluster.exclusive ? "confirmed as the only leader" : "not confirmed as the only leader yet");
  write(find("#lead"), parts.join(", "));
  const last = timeline.find((entry) => entry.cause && entry.leader === leads && entry.term === cluster.term);
  const cause = find("#cause");
  cause.hidden = !last;
  if (!cause.hidden) write(cause, `Leads because ${last.cause}.`);
  find("#transfer").hidden = !(view.operator && leads);
  const figures = [["Nodes online", isKnown ? number(cluster.online) : "unknown"]];
  if (isKnown) figures.push(["Term", number(cluster.term)]);
  if (isKnown && cluster.revision !== null) figures.push(["Revision", number(cluster.revision)]);
  if (isKnown && cluster.bytes !== null) figures.push(["State", bytes(cluster.bytes)]);
  if (view.isLive && cluster.brokers.length) {
    const connected = cluster.brokers.filter((broker) => broker.connected).length;
    figures.push(["Brokers", `${connected} of ${cluster.brokers.length}`]);
  }
  list(find("#figures"), figures, ([name]) => name, ([name, value]) =>
    make("div", {}, make("dt", {}, name), make("dd", {}, value)));
  const from = cluster.node ? `As ${cluster.node} sees it` : "As a client of the cluster sees it";
  const brokers = cluster.brokers.map((broker) => `${broker.url}${broker.connected || !view.isLive ? "" : " (no session)"}`);
  write(find("#source"), [from, ...brokers].join(" · "));
}

const capitalised = (text) => text[0].toUpperCase() + text.slice(1);

function drawVerdict({ cluster, problems = [], isLive, unknown }) {
  const level = isLive ? cluster.level : "unknown";
  const word = { ok: "OK: ", degraded: "Degraded: ", down: "Down: " }[level];
  // The list below states the problems.
  const isListed = problems.some((problem) => level === "degraded" || problem.text === cluster.text);
  const reason = isListed ? `${problems.length} ${problems.length === 1 ? "problem" : "problems"}` : cluster.text;
  const text = !isLive ? `Unknown: ${unknown}` : word ? word + reason : capitalised(cluster.text);
  write(find("#verdict"), text.replace(/`([^`]+)`/g, "$1")).dataset.level = level;
  find("#health").dataset.level = level;
  const survives = isLive && cluster.survives;
  write(find("#survives"), survives ? capitalised(survives) : "").hidden = !survives;
}

/** A term, a revision or a token, which is shown only while the section about them is unfolded. */
const internal = (text) => make("span", { class: "internal" }, text);

export function drawTitle(leader, { cluster }) {
  document.title = `${leader} · ${cluster.name}`;
}

export function drawProblems({ problems = [], isLive }) {
  find("#problems").hidden = !isLive || problems.length === 0;
  list(find("#problems ul"), problems, (problem) => problem.text, (problem) => {
    const item = make("li", {}, make("strong", {}, ...prose(problem.text)), ...prose(problem.remedy ? `: ${problem.remedy}` : ""));
    if (problem.command) {
      const copy = make("button", { type: "button", class: "small" }, "Copy");
      copy.onclick = () => navigator.clipboard?.writeText(problem.command).then(() => write(copy, "Copied"));
      item.append(make("div", { class: "command" }, make("code", {}, problem.command), navigator.clipboard ? copy : null));
    }
    return item;
  });
}

export function drawConsumers({ cluster, isLive }) {
  const consumers = (isLive && cluster?.consumers) || [];
  find("#consumers").hidden = consumers.length === 0;
  list(find("#consumers .tiles"), consumers, ({ name }) => name, ({ name, state, node, handled, lost, dead_letters, expired, idle_ms, wait_ms, wait_cause, caveat, problem }) => {
    const lines = [
      node ? `${state} on ${node}` : state,
      `${number(handled)} handled, ${number(lost)} lost`,
      dead_letters > 0 && `${number(dead_letters)} in dead letters`,
      expired > 0 && `${number(expired)} expired`,
      wait_cause && `waiting for ${ago(Date.now() - wait_ms)}: ${wait_cause}`,
      caveat,
      idle_ms === null ? "no message yet" : `last message ${ago(Date.now() - idle_ms)} ago`,
    ].filter(Boolean);
    return make("div", { class: problem ? "tile troubled" : "tile" }, make("h3", {}, name), make("ul", {}, ...lines.map((line) => make("li", {}, line))));
  });
}

const RANKS = { voter: 1, witness: 2, learner: 3, observer: 4 };

const rank = (node) => (node.leads ? 0 : RANKS[node.part] ?? 5);

/** As in `mqraft status`. */
const role = (node) => (node.leads ? "leader" : node.part === "voter" && node.online ? "follower" : node.part);

const words = (node) => [node.name, node.part, role(node), node.online ? "" : "offline",
  ...Object.entries(node.tags ?? {}).map(([key, value]) => `${key}=${value}`)].join("\n").toLowerCase();

export function drawNodes({ nodes, isLive }) {
  const filter = find("#filter");
  const all = [...nodes].map(([name, node]) => ({ name, ...node, ...(isLive ? {} : { online: null, leads: false }) }));
  const wanted = filter.value.trim().toLowerCase();
  const found = wanted ? all.filter((node) => words(node).includes(wanted)) : all;
  found.sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, undefined, { numeric: true }));
  filter.hidden = all.length <= PAGE && !wanted;
  write(find("#nodes-count"), wanted ? `${number(found.length)} of ${number(all.length)}` : number(all.length));
  list(find("#nodes tbody"), found.slice(0, shown), (node) => node.name, drawNode);
  const more = find("#more");
  more.hidden = found.length <= shown;
  write(more, `Show ${number(Math.min(found.length - shown, MORE))} more of ${number(found.length)}`);
}

function drawNode(node) {
  const tags = Object.entries(node.tags ?? {}).map(([key, value]) => make("span", { class: "tag" }, `${key}=${value}`));
  const behind = node.behind && node.online ? ", catching up" : "";
  // Without a broker this is unknown.
  const presence = node.online === null ? "unknown" : node.online ? "" : "offline";
  return make("tr", { class: `${node.stopped ? "unknown" : presence} ${node.leads ? "leads" : ""}` },
    make("td", {}, make("span", { class: "name" }, node.name), make("div", { class: "tags" }, ...tags)),
    make("td", { class: "state" }, presence ? `${node.part}, ${node.stopped && node.online === false ? "stopped" : presence}` : `${role(node)}${behind}`),
    make("td", { class: "number", "data-label": "metric" }, String(node.work ?? node.metric ?? "")),
    make("td", { class: "number internal", "data-label": "log" }, node.log === undefined || node.online === null ? "" : number(node.log)),
    make("td", { class: "version", "data-label": "version" }, node.version ?? ""));
}

/** What belongs to the story; the rest is shown on request. */
const STORY = ["leader", "transfer", "voter", "members", "problem", "no", "autopilot", "stalled"];

export function drawTimeline({ timeline = [] }) {
  const all = find("#all-lines").checked;
  const lines = timeline.filter((entry) => all || STORY.includes(entry.kind) || entry.level !== "info");
  const parent = find("#timeline ol");
  const isFirst = parent.childElementCount === 0;
  find("#timeline .empty").hidden = lines.length > 0;
  list(parent, lines, (entry) => `${entry.at} ${entry.text}`, (entry) => {
    const at = make("time", { dateTime: new Date(entry.at).toISOString() }, clock(entry.at));
    const heading = entry.kind === "leader" && entry.leader ? [`${entry.leader} leads`, internal(`, term ${entry.term}`)] : [entry.text];
    const item = make("li", { "data-level": entry.level }, make("span", { class: "what" }, ...heading));
    if (entry.cause) item.append(make("span", { class: "why" }, `${entry.cause}${gap(entry.text)}`));
    if (entry.kind === "leader") item.classList.add("new-leader");
    if (!isFirst) item.classList.add("fresh");
    item.append(at);
    return item;
  });
}

/** How long there was no leader, from the node's own line. */
function gap(text) {
  const found = text.match(/(\d+ m?s) without a leader/);
  return found ? `; ${found[1]} without a leader` : "";
}

const KINDS = [
  ["locks", "Lock"], ["elections", "Singleton or election"], ["groups", "Work group"], ["barriers", "Barrier"],
];

export function drawQueues({ queues = {}, unknown }) {
  const tiles = KINDS.flatMap(([kind, label]) => (queues[kind] ?? []).map((queue) => ({ kind, label, unknown, ...queue })));
  find("#queues").hidden = tiles.length === 0;
  write(find("#queues .unknown"), unknown ? `The holders are unknown: ${unknown}.` : "").hidden = !unknown;
  list(find("#queues .tiles"), tiles, (tile) => `${tile.kind} ${tile.name}`, (tile) => {
    const permits = tile.kind === "locks" ? Number(tile.places[0]?.value) || 1 : tile.kind === "elections" ? 1 : Infinity;
    const places = tile.places.map((place, at) => {
      const who = tile.kind === "elections" ? place.value : tile.kind === "groups" ? place.place.split("/")[0] : holder(place);
      const holds = at < permits;
      if (unknown) return make("li", { class: "waits" }, `${holds ? "last seen:" : "then"} ${who || "open"}`);
      if (permits === Infinity) return make("li", {}, who || "open");
      return make("li", { class: holds ? "" : "waits" }, `${holds ? "held by" : "then"} ${who}`, holds ? internal(`, token ${place.token}`) : null);
    });
    if (tile.count > places.length) places.push(make("li", { class: "waits" }, `and ${number(tile.count - places.length)} more`));
    return make("div", { class: "tile" }, make("p", { class: "label" }, tile.label), make("h3", {}, tile.name), make("ul", {}, ...places));
  });
}

/** Over HTTP an owner has a name, and `mqraft lock` names its machine; other programs are known by their lease. */
const holder = (place) => (/^[0-9a-f]{16}-\d+$/.test(place.place) ? place.machine ?? `lease ${place.lease}` : place.place);

export function showMoreNodes() {
  shown += MORE;
}

function flash(element) {
  element.classList.remove("fresh");
  void element.offsetWidth;
  element.classList.add("fresh");
}
