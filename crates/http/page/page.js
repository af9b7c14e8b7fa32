// The dashboard: takes what the server sends and draws what has changed.

import { ask } from "./ask.js";
import { drawConsumers, drawNodes, drawProblems, drawQueues, drawSummary, drawTimeline, drawTitle, showMoreNodes } from "./cluster.js";
import { find, write } from "./dom.js";
import { drawKeys, readAgain, readKeys, readLeases, retryKeys } from "./keys.js";
import { follow, request } from "./server.js";
import { drawServices } from "./services.js";
import { background } from "./tab.js";

/** All that the server has said; `isLive`; and `unknown`: why holders and services are not known now. */
const view = { nodes: new Map() };

/** Draws once for all that comes within a frame, also in a hidden tab. */
let drawing = false;
const changed = new Set();
function draw(...parts) {
  parts.forEach((part) => changed.add(part));
  if (drawing) return;
  drawing = true;
  setTimeout(() => {
    drawing = false;
    const parts = new Set(changed);
    changed.clear();
    const any = (...names) => names.some((name) => parts.has(name));
    view.unknown = !view.isLive ? "this page has no connection to its server" : view.known ? null : "no majority of the voters has answered";
    if (view.isLive && view.cluster?.connected === false) view.unknown = "no broker is reachable from here";
    if (any("cluster", "services", "operator", "known")) drawServices(view);
    if (any("cluster", "problems", "timeline", "services", "operator", "known")) drawSummary(view);
    if (any("cluster", "known")) drawConsumers(view);
    if (any("problems", "known")) drawProblems(view);
    if (any("nodes", "known")) drawNodes(view);
    if (any("timeline")) drawTimeline(view);
    if (any("queues", "known")) drawQueues(view);
    if (any("operator", "known")) drawKeys(view);
  }, 16);
}

let revision;
let reading = null;
function take(change) {
  // A stream begins with this, and then says everything.
  if ("operator" in change) {
    view.nodes.clear();
    view.known = false;
    // What the last stream said stays marked as unknown until this one has said it anew.
    view.cluster = undefined;
    view.problems = [];
    find("#leases").hidden = !change.operator;
  }
  for (const [name, node] of Object.entries(change.nodes ?? {})) {
    if (node) view.nodes.set(name, node);
    else view.nodes.delete(name);
  }
  const { nodes, ...parts } = change;
  Object.assign(view, parts);
  draw(...Object.keys(change));
  // The keys may have changed unseen.
  if (change.known) revision = undefined;
  if (view.cluster && view.cluster.revision !== revision) {
    revision = view.cluster.revision;
    reading ??= setTimeout(() => {
      reading = null;
      // The stream that follows once the tab is shown leads to a read.
      if (background().aborted) revision = undefined;
      else readAgain(view);
    }, 500);
  }
}

const SIGNS = { yes: "live", no: "no answer, trying again", wait: "connecting" };

function live(state) {
  const sign = find("#live");
  sign.dataset.live = state;
  write(sign, SIGNS[state]);
  document.body.classList.toggle("stale", state !== "yes");
  view.isLive = state === "yes";
  draw("known");
}

find("#internals").ontoggle = () => document.body.classList.toggle("internals", find("#internals").open);
find("#filter").oninput = () => draw("nodes");
find("#more").onclick = () => {
  showMoreNodes();
  draw("nodes");
};
find("#all-lines").onchange = () => draw("timeline");
find("#more-keys").onclick = () => readKeys(view, true);
let typed = null;
find("#prefix").oninput = () => {
  clearTimeout(typed);
  typed = setTimeout(() => readKeys(view), 200);
};
find("#leases").ontoggle = () => find("#leases").open && readLeases().catch(() => {});
setInterval(() => {
  if (background().aborted) return;
  draw("cluster");
  retryKeys(view);
  if (find("#leases").open) readLeases().catch(() => {});
}, 5000);

// All that is seen of a tab in the background is its title.
setInterval(async () => {
  if (!background().aborted || !view.cluster) return;
  const leader = await request({ op: "leader" }).then((answer) => answer.leader, () => "no answer");
  if (background().aborted) drawTitle(leader, view);
}, 30_000);

find("#transfer").onclick = () => {
  const voters = [...view.nodes].filter(([, node]) => node.part === "voter" && node.online && !node.leads);
  ask(
    {
      head: "Transfer leadership",
      text: `Programs that run under the leadership of ${view.cluster.leader} stop first.`,
      yes: "Transfer it",
      choice: { label: "The next leader", options: [["", "the voter with the best metric"], ...voters.map(([name]) => [name, name])] },
    },
    (to) => request(to ? { op: "transfer", to } : { op: "transfer" }),
  );
};

follow(take, live);
