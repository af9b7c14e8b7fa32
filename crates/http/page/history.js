// The history of a service: a strip of where it ran, and its events.

import { ago, clock, list, make, write } from "./dom.js";
import { request } from "./server.js";

/** The strip goes back to the first event, within these limits. */
const SHORTEST = 60_000;
const LONGEST = 7 * 86_400_000;

const LEVELS = { failed: "error", "standby-lost": "warn", paused: "warn", "standby-back": "good", "drill-passed": "good", "drill-failed": "warn" };
const ORDERLY = ["moved", "stopped", "drained", "failback", "shut-down", "stepped-down"];

/** By service: its elements, which outlast the tile so that they stay open, and what was read. */
const histories = new Map();

/** The history of a service as an element. It reads the events again when they have changed. */
export function historyOf(service) {
  if (!histories.has(service.name)) histories.set(service.name, begin());
  const history = histories.get(service.name);
  history.service = service;
  if (history.revision !== service.history_revision) read(history);
  draw(history);
  return history.element;
}

/** Forgets the services that are gone. */
export function keepHistories(services) {
  for (const name of histories.keys()) {
    if (!services.some((service) => service.name === name)) histories.delete(name);
  }
}

function begin() {
  const [lanes, from, summary, lines] = [make("div", { class: "lanes" }), make("span"), make("summary"), make("ol", { tabIndex: 0 })];
  const strip = make("div", { class: "strip", role: "img" }, lanes, make("p", { class: "axis" }, from, make("span", {}, "now")));
  const element = make("div", { class: "history" }, strip, make("details", {}, summary, lines));
  return { element, strip, lanes, from, summary, lines, events: [], revision: 0, isReading: false };
}

async function read(history) {
  if (history.isReading) return;
  history.isReading = true;
  const { name, history_revision: revision } = history.service;
  const answer = await request({ op: "history", name }).catch(() => null);
  history.isReading = false;
  // After a failure, the next drawing tries again.
  if (!answer) return;
  Object.assign(history, { events: answer.history, revision });
  if (history.service.history_revision !== revision) read(history);
  draw(history);
}

function draw(history) {
  const { events } = history;
  history.element.hidden = events.length === 0;
  if (events.length === 0) return;
  drawStrip(history);
  write(history.summary, `History: ${events.length} event${events.length === 1 ? "" : "s"}`);
  const newestFirst = events.map((event, place) => ({ event, place })).reverse();
  list(history.lines, newestFirst, ({ place }) => place, ({ event }) => drawEvent(event));
}

const level = ({ kind, reason }) => LEVELS[kind] ?? (reason && !ORDERLY.includes(reason) ? "error" : "plain");

function drawEvent(event) {
  const { text, at_ms: at, count, last_ms: last, down_ms: down } = event;
  const facts = [clock(at)];
  if (count > 1) facts.push(`${count} times, last at ${clock(last)}`);
  if (down !== undefined) facts.push(`${event.down_is_bound ? "up to " : ""}${duration(down)} of downtime`);
  return make("li", { "data-level": level(event) },
    make("span", { class: "what" }, text[0].toUpperCase() + text.slice(1)), make("span", { class: "when" }, facts.join(" · ")),
    event.output ? make("pre", { class: "output" }, event.output.join("\n")) : null);
}

export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  if (seconds < 60) return seconds === 0 ? `${ms} ms` : `${(Math.floor(ms / 100) / 10).toFixed(1)} s`;
  return seconds < 3600 ? `${Math.floor(seconds / 60)} min ${seconds % 60} s` : `${Math.floor(seconds / 3600)} h ${Math.floor(seconds / 60) % 60} min`;
}

/** The times on a machine: { machine, from, to }. Of an event that was repeated, the first and the last time are known. */
function stays(events, holder, now) {
  const changes = events.filter(({ kind }) => ["started", "moved", "restarted", "stopped"].includes(kind))
    .flatMap(({ kind, machine, at_ms, last_ms }) => [...new Set([at_ms, last_ms])].map((at) => ({ at, machine, ends: kind === "stopped" })))
    .sort((one, other) => one.at - other.at);
  return changes.flatMap(({ at, machine, ends }, place) => {
    // The last stay may have ended without an event.
    const to = changes[place + 1]?.at ?? (machine === holder ? now : at);
    return ends ? [] : [{ machine, from: at, to }];
  });
}

function drawStrip({ events, service, strip, lanes, from }) {
  const now = Math.max(Date.now(), ...events.map((event) => event.last_ms));
  const span = Math.min(LONGEST, Math.max(SHORTEST, now - Math.min(...events.map((event) => event.at_ms))));
  const percent = (at) => Math.max(0, 100 - (100 * (now - at)) / span);
  const isShown = ({ to }) => to >= now - span;
  const ran = stays(events, service.machine, now).filter(isShown);
  // A failure is marked once, on the machine that had it.
  const isMarked = (event, place) => event.reason === "failed" || (event.from && events[place - 1]?.kind === "stopped");
  const failures = events.filter((event, place) => level(event) === "error" && !isMarked(event, place))
    .map((event) => ({ machine: event.from ?? event.machine, from: event.at_ms, to: event.last_ms })).filter(isShown);
  const bar = (kind) => ({ machine, from, to }) => {
    const title = `${kind === "ran" ? "On" : "Failure on"} ${machine}, ${clock(from)}${to > from ? ` to ${clock(to)}` : ""}`;
    const element = make("i", { class: kind, title });
    element.style.left = `min(${percent(from)}%, 100% - 3px)`;
    element.style.width = `${percent(to) - percent(from)}%`;
    return element;
  };
  const machines = [...new Set([...ran, ...failures, ...service.standbys].map((it) => it.machine))].sort();
  const on = (machine) => (it) => it.machine === machine;
  lanes.replaceChildren(...machines.flatMap((machine) => [
    make("span", { title: machine }, machine),
    make("div", { class: "lane" }, ...ran.filter(on(machine)).map(bar("ran")), ...failures.filter(on(machine)).map(bar("failure"))),
  ]));
  write(from, `${ago(Date.now() - span)} ago`);
  strip.setAttribute("aria-label", `Where it ran since ${clock(now - span)}. The history below has the events.`);
}
