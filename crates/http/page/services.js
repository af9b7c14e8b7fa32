// The services: where each runs, how it is, and the button that moves it.

import { ask } from "./ask.js";
import { ago, clock, find, list, make, prose, write } from "./dom.js";
import { duration, failureOf, historyOf, keepHistories } from "./history.js";
import { canTake, drawOrders } from "./orders.js";
import { request } from "./server.js";

/** After this long a move counts as late; and for this long its outcome is shown. */
const PATIENCE = 60_000;

/** The moves that were ordered on this page, by service: { to, at, hasArrived, before: the time of the move before }. */
const moves = new Map();

export function drawServices(view) {
  const { services = [], unknown } = view;
  keepHistories(services);
  const tiles = services.map((service) => ({
    ...(unknown ? { name: service.name, machine: service.machine, unknown } : { ...service, history_revision: 0, copied_ms: Boolean(service.copied_ms) }),
    operator: view.operator,
  }));
  const parent = find("#services");
  parent.hidden = services.length === 0;
  list(parent, tiles, (tile) => tile.name, (tile) => drawService(tile, view));
  // What changes with time is written in place, so the button keeps its focus.
  services.forEach((service, place) => {
    if (unknown) return;
    const tile = parent.children[place];
    const history = historyOf(service, () => drawServices(view));
    if (history.parentNode !== tile) find("dl", tile).after(history);
    const [since, failure] = [find(".since", tile), failureOf(service)];
    const began = failure?.since ?? service.since_ms;
    if (since) write(since, `for ${ago(began)}, since ${clock(began)}${failure?.count > 1 ? `, ${failure.count} failures` : ""}`);
    write(find(".last-error", tile), failure?.output.join("\n") ?? "").hidden = !failure?.output.length;
    const copied = find(".copied", tile);
    if (copied) write(copied, `last change copied ${ago(service.copied_ms)} ago`);
    const [level, text] = outcome(service) ?? ["", ""];
    write(find(".outcome", tile), text).dataset.level = level;
  });
}

function drawService(service, view) {
  const { name, machine, unknown } = service;
  const state = unknown ? "unknown" : service.state;
  const level = unknown ? "unknown" : service.fault ? "down" : service.problems.length > 0 ? "degraded" : service.works ? "ok" : "unknown";
  const tile = make("article", { class: "card service", "data-level": level },
    make("div", { class: "title" }, make("h2", {}, name), make("p", { class: "badge" }, service.is_paused ? `${state}, paused` : state)));
  if (unknown) {
    tile.append(make("p", {}, `Where it runs is unknown: ${unknown}.`));
    if (machine) tile.append(make("p", { class: "quiet" }, `Last seen on ${machine}.`));
    return tile;
  }
  const place = make("div", { class: "place" }, make("p", { class: "machine" }, machine === null ? "runs nowhere" : `on ${machine}`));
  if (service.operator && state !== "stopped" && state !== "blocked") {
    const button = make("button", { type: "button", "aria-label": `Move ${name}`, disabled: service.is_paused || !service.standbys.some(canTake) }, "Move");
    if (button.disabled) button.title = service.is_paused ? "Resume it first." : "No standby can take it.";
    button.onclick = () => askToMove(service, view);
    place.append(button);
  }
  tile.append(place);
  if (service.since_ms !== null) tile.append(make("p", { class: "since quiet" }));
  tile.append(make("p", { class: "outcome", role: "status" }));
  tile.append(make("pre", { class: "last-error" }));
  for (const note of fileNotes(service)) tile.append(make("p", { class: "advice" }, ...prose(note)));
  if (state === "stopped" && machine === null) tile.append(make("p", { class: "advice" }, "An operator has stopped it. To run it again: mqraft service start"));
  tile.append(drawFacts(service));
  if (service.operator) tile.append(drawOrders(service) ?? "");
  return tile;
}

/**
 * The warnings about a service's files.
 * @param {{ files_warnings?: string[], files_set_aside?: { machine: string, path: string }[] }} service
 * @returns {string[]}
 */
function fileNotes({ files_warnings: warnings = [], files_set_aside: setAside = [] }) {
  return [
    ...warnings.map((text) => `Warning: ${text}`),
    ...setAside.map(({ machine, path }) => `${machine} has set aside files that the copy lacked, in ${path}`),
  ];
}

function drawFacts({ addresses = [], copied_ms: hasCopy, problems, standbys, target, last_move: move, drill }) {
  const items = standbys.map(({ machine, state, why, last_ran_ms: ran }) => make("li", { "data-state": state },
    make("span", { class: "name" }, machine), " ", make("span", { class: "state" }, state),
    why && !problems.some((problem) => problem.includes(why)) ? make("span", { class: "quiet" }, ...prose(`: ${why}`)) : null,
    make("span", { class: "ran quiet" }, ran === undefined ? "no run on record" : `last ran it at ${clock(ran)}`)));
  const facts = [];
  if (addresses.length) facts.push([addresses.length > 1 ? "Addresses" : "Address", make("span", { class: "addresses" }, addresses.join(", "))]);
  if (hasCopy) facts.push(["Files", make("span", { class: "copied" })]);
  facts.push(["Standbys", items.length ? make("ul", { class: "standbys" }, ...items) : "none"]);
  if (move) {
    const where = move.from === move.to ? `started again on ${move.to}` : `${move.from} → ${move.to}`;
    facts.push(["Last move", make("span", {}, ...prose(`${where} at ${clock(move.at_ms)}: ${move.text}`))]);
  }
  if (drill) facts.push(["Drill", drawDrill(drill)]);
  if (target) facts.push(["Prefers", `${target}, by an operator's move`]);
  return make("dl", {}, ...facts.flatMap(([name, value]) => [make("dt", {}, name), make("dd", {}, value)]));
}

function drawDrill({ state, since_ms: since, text, legs, skipped }) {
  const worked = legs.filter((leg) => leg.failure === null)
    .map(({ machine, down_ms: down }) => `${machine}: ${down === null ? "worked" : `${duration(down)} of downtime`}`);
  return make("div", { class: "drill", "data-state": state }, make("p", {}, `Begun at ${clock(since)}, it ${text}`),
    ...[...worked, ...skipped.map((why) => `Not tried: ${why}`)].map((line) => make("p", { class: "quiet" }, line)));
}

function askToMove({ name, machine, standbys, last_move }, view) {
  const label = (standby) => (standby.state === "failed" ? `${standby.machine} (it has failed there)` : standby.machine);
  ask(
    {
      head: `Move ${name}`,
      text: machine === null ? "It starts on this machine." : `It stops on ${machine} first, and does no work until it has started on the other machine.`,
      yes: "Move it",
      choice: { label: "To the machine", options: standbys.filter(canTake).map((standby) => [standby.machine, label(standby)]) },
    },
    async (to) => {
      await request({ op: "move", name, to });
      moves.set(name, { to, at: Date.now(), before: last_move?.at_ms });
      drawServices(view);
    },
  );
}

/** What has come of this page's move of a service: [level, text]. */
function outcome(service) {
  const move = moves.get(service.name);
  if (!move) return null;
  const { to } = move;
  const isThere = service.machine === to;
  const waited = Date.now() - move.at;
  const isOrdered = service.target === to;
  if (move.hasArrived ? waited > PATIENCE || !isOrdered : waited > PATIENCE && !isOrdered) {
    moves.delete(service.name);
    return null;
  }
  if (!isOrdered) return ["degraded", `Moving to ${to}…`];
  const arrive = (...said) => {
    if (!move.hasArrived) Object.assign(move, { hasArrived: true, at: Date.now() });
    return said;
  };
  if (isThere && service.works) return arrive("ok", `Moved to ${to}.`);
  if (isThere && service.fault) return arrive("down", `Moved to ${to}, but it is ${service.state} there.`);
  const hasLeft = !isThere && service.last_move?.from === to && service.last_move.at_ms !== move.before;
  if (hasLeft) return arrive("down", `It did not stay on ${to}.`);
  if (service.state === "blocked" || service.state === "stopped") return arrive("down", `It has not moved to ${to}: it is ${service.state}.`);
  return ["degraded", waited > PATIENCE ? `It does not work on ${to} yet, ${ago(move.at)} after the order.` : `Moving to ${to}…`];
}
