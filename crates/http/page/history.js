// The history of a service: a strip of where it ran, and its events.

import { ago, clock, list, make, prose, write } from "./dom.js";
import { request } from "./server.js";

/** The strip goes back to the first event, within these limits. */
const SHORTEST = 60_000;
const LONGEST = 7 * 86_400_000;

/** A broken program is tried again within this time. */
const SERIES_GAP = 60_000;

/** The lane of a crash loop. The history does not record which machine had its turn when. */
const IN_TURN = "failing in turn";

const LEVELS = { failed: "error", "standby-lost": "warn", paused: "warn", "standby-back": "good", "drill-passed": "good", "drill-failed": "warn" };
const ORDERLY = ["moved", "stopped", "drained", "failback", "shut-down", "stepped-down"];

/** By service: its elements, which outlast the tile so that they stay open, and what was read. */
const histories = new Map();

/** The history of a service as an element. It reads the events again when they have changed, and then calls `onRead`. */
export function historyOf(service, onRead) {
  if (!histories.has(service.name)) histories.set(service.name, begin());
  const history = histories.get(service.name);
  Object.assign(history, { service, onRead });
  if (history.revision !== service.history_revision) read(history);
  draw(history);
  return history.element;
}

/** The present series of failures of a service that does not work: { since, count, output }. */
export function failureOf(service) {
  const last = service.fault && series(histories.get(service.name).events).at(-1);
  const isPresent = last && last.to > (service.since_ms ?? Date.now()) - SERIES_GAP;
  return isPresent ? { since: last.from, count: last.count, output: last.output } : null;
}

/** Joins failures that follow each other closely, on whichever machine: { from, to, count, output, machines }. */
function series(events) {
  const all = [];
  for (const event of events.filter(({ kind }) => kind === "failed").sort((one, other) => one.at_ms - other.at_ms)) {
    if (!(event.at_ms < all.at(-1)?.to + SERIES_GAP)) all.push({ from: event.at_ms, to: 0, count: 0, machines: new Set() });
    const last = all.at(-1);
    last.count += event.count;
    last.machines.add(event.machine);
    if (event.last_ms >= last.to) Object.assign(last, { to: event.last_ms, output: event.output ?? [] });
  }
  return all;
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
  history.onRead();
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
    make("span", { class: "what" }, ...prose(text[0].toUpperCase() + text.slice(1))), make("span", { class: "when" }, facts.join(" · ")),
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
  const loops = series(events).filter(({ machines, count }) => machines.size > 1 && count > 2);
  if (loops.length && failureOf(service)?.since === loops.at(-1).from) loops.at(-1).to = now;
  const outsideLoops = (spans) => loops.reduce((rest, loop) => rest.flatMap((it) => [
    ...(it.from < loop.from ? [{ ...it, to: Math.min(it.to, loop.from) }] : []),
    ...(it.to > loop.to ? [{ ...it, from: Math.max(it.from, loop.to) }] : []),
  ]), spans);
  const ran = outsideLoops(stays(events, service.machine, now)).filter(isShown);
  // A failure is marked once, on the machine that had it.
  const isMarked = (event, place) => event.reason === "failed" || (event.from && events[place - 1]?.kind === "stopped");
  const marks = events.filter((event, place) => level(event) === "error" && !isMarked(event, place))
    .map((event) => ({ machine: event.from ?? event.machine, from: event.at_ms, to: event.last_ms }));
  const failures = [...outsideLoops(marks), ...loops.map((loop) => ({ ...loop, machine: IN_TURN }))].filter(isShown);
  const bar = (kind) => ({ machine, machines = [machine], from, to }) => {
    const title = `${kind === "ran" ? "On" : "Failure on"} ${[...machines].join(" and ")}, ${clock(from)}${to > from ? ` to ${clock(to)}` : ""}`;
    const element = make("i", { class: kind, title });
    element.style.left = `min(${percent(from)}%, 100% - 3px)`;
    element.style.width = `${percent(to) - percent(from)}%`;
    return element;
  };
  const machines = [...new Set([...ran, ...marks.filter(isShown), ...service.standbys].map((it) => it.machine))].sort();
  if (loops.some(isShown)) machines.push(IN_TURN);
  const on = (machine) => (it) => it.machine === machine;
  lanes.replaceChildren(...machines.flatMap((machine) => [
    make("span", { title: machine }, machine),
    make("div", { class: "lane" }, ...ran.filter(on(machine)).map(bar("ran")), ...failures.filter(on(machine)).map(bar("failure"))),
  ]));
  write(from, `${ago(Date.now() - span)} ago`);
  strip.setAttribute("aria-label", `Where it ran since ${clock(now - span)}. The history below has the events.`);
}
