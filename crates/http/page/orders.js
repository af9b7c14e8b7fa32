// The buttons of the orders that leave a service on its machine.

import { ask } from "./ask.js";
import { make } from "./dom.js";
import { request } from "./server.js";

const ORDERS = {
  restart: { label: "Restart", yes: "Restart it", text: (machine) => `It ends in order, and starts again on ${machine}.` },
  pause: {
    label: "Pause",
    yes: "Pause it",
    text: (machine) => `Until you resume it, a failure neither restarts nor moves it. If ${machine} fails, a standby still takes over.`,
  },
  resume: { label: "Resume", yes: "Resume it", text: () => "Its checks count again, and it starts if it has ended." },
};

/** The row of buttons, or null if no order applies. */
export function drawOrders(service) {
  const { name, machine, is_paused: isPaused } = service;
  const applies = { restart: machine !== null, pause: machine !== null && !isPaused, resume: isPaused };
  const buttons = Object.entries(ORDERS).filter(([op]) => applies[op]).map(([op, { label, yes, text }]) => make("button", {
    type: "button",
    "aria-label": `${label} ${name}`,
    "data-order": op,
    onclick: () => ask({ head: `${label} ${name}`, text: text(machine), yes }, () => request({ op, name })),
  }, label));
  return buttons.length ? make("div", { class: "orders" }, ...buttons) : null;
}
