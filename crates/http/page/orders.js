// The buttons that restart, pause, resume and drill a service.

import { ask } from "./ask.js";
import { make } from "./dom.js";
import { request } from "./server.js";

export const canTake = (standby) => standby.state === "ready" || standby.state === "failed";

const ORDERS = {
  restart: { label: "Restart", yes: "Restart it", text: (machine) => `It ends in order, and starts again on ${machine}.` },
  pause: {
    label: "Pause",
    yes: "Pause it",
    text: (machine) => `Until you resume it, a failure neither restarts nor moves it. If ${machine} fails, a standby still takes over.`,
  },
  resume: { label: "Resume", yes: "Resume it", text: () => "Its checks count again, and it starts if it has ended." },
  drill: {
    label: "Drill",
    yes: "Begin the drill",
    text: (machine) => `It moves to each standby and back to ${machine}, and does no work during each move. At a failure it returns at once.`,
  },
};

/** The row of buttons, or null if no order applies. */
export function drawOrders(service) {
  const { name, machine, is_paused: isPaused } = service;
  if (service.drill?.state === "running") return null;
  const canBeDrilled = service.works && !isPaused && service.standbys.some(canTake);
  const applies = { restart: machine !== null, pause: machine !== null && !isPaused, resume: isPaused, drill: canBeDrilled };
  const buttons = Object.entries(ORDERS).filter(([op]) => applies[op]).map(([op, { label, yes, text }]) => make("button", {
    type: "button",
    "aria-label": `${label} ${name}`,
    "data-order": op,
    onclick: () => ask({ head: `${label} ${name}`, text: text(machine), yes }, () => request({ op, name })),
  }, label));
  return buttons.length ? make("div", { class: "orders" }, ...buttons) : null;
}
