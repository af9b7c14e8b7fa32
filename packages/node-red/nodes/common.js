// What all nodes of a flow share: their status, and how they outlast and report failures.

const { setTimeout: sleep } = require('node:timers/promises');

/** @typedef {any} Node A node as Node-RED makes it. */
/** @typedef {Node & { raft: import('node-raft-over-mqtt').RaftNode }} Cluster The configuration node of cluster.js. */
/** @typedef {(node: Node, config: Record<string, any>, cluster: Cluster) => void} Setup Makes a node of a flow work. */

/** How long to wait after a failure, in milliseconds. */
const AGAIN = 2_000;

/** How long something has to work before the same error counts as a new one, in milliseconds. */
const RECOVERED = 10_000;

/** Failures of a request that the cluster's configuration reports: its node does not run, or has no leader. */
const OF_CLUSTER = new Set(['CLOSED', 'TIMED_OUT', 'NOT_FORMED']);

/** Why a member has stopped. Requests that were under way fail with that too, but only the member reports it. */
const OF_MEMBER = new Set(['FILE', 'BROKER', 'DATA_DIR', 'STOPPED']);

/** @type {Set<() => void>} What is to be called once all nodes of a deployment are there. */
const waiting = new Set();

/** The node's own field, or else the message's topic. */
function nameOf(field, message, what) {
  const name = field || message.topic;
  if (typeof name !== 'string' || !name) throw new Error(`no ${what}: set one, or msg.topic to a text`);
  return name;
}

/**
 * Lets a node do something for as long as it stands: `act(begun)` is called again some time after it has failed, where
 * that may pass. It calls `begun()` once it works.
 */
async function persist(node, signal, act, { mayPass = () => true, isMember = false } = {}) {
  const told = new Set();
  while (!signal.aborted) {
    let since = Number.POSITIVE_INFINITY;
    try {
      return await act(() => {
        since = Math.min(since, performance.now());
        node.status({});
      });
    } catch (error) {
      if (signal.aborted) return;
      if (performance.now() - since > RECOVERED) told.clear();
      const isOwn = !OF_CLUSTER.has(error.code) && (isMember || !OF_MEMBER.has(error.code));
      if (isOwn && !told.has(gist(error.message))) node.error(error.message);
      told.add(gist(error.message));
      node.status({ fill: 'red', shape: 'ring', text: error.message });
      if (!mayPass(error)) return;
    }
    await sleep(AGAIN, undefined, { signal }).catch(() => {});
  }
}

/** Waits until the cluster's node runs; the cluster reports why it does not. */
async function running(cluster, signal) {
  while (!cluster.raft.status()) await sleep(AGAIN / 20, undefined, { signal });
}

/** @type {(line: string) => string} A line without the numbers that differ from one attempt to the next. */
const gist = (line) => line.replace(/\d+/g, '');

/** The most characters in a status. A longer one would run across the neighbouring nodes. */
const MAX_STATUS = 40;

/** @type {(text: string) => string} */
const shorten = (text) =>
  text.length > MAX_STATUS ? `${text.slice(0, MAX_STATUS).replace(/\W*\s\S*$|.$/, '')}…` : text;

/**
 * Shows the cluster's problem as the node's status, and without one `usual()`. What is active stays green. Returns
 * the function that shows it anew; Node-RED is told only of changes.
 */
function showing(node, cluster, usual = () => ({})) {
  const status = node.status.bind(node);
  let shown;
  node.status = (now) => {
    if (JSON.stringify(now) !== shown) status(now.text ? { ...now, text: shorten(now.text) } : now);
    shown = JSON.stringify(now);
  };
  const show = () => {
    const [own, problem] = [usual(), cluster.problem()];
    if (!problem) return node.status(own);
    const isActive = own.fill === 'green';
    node.status(isActive ? { ...own, text: `${own.text}; ${problem}` } : { fill: 'red', shape: 'ring', text: problem });
  };
  cluster.raft.on('change', show).on('stop', show);
  node.on('close', () => cluster.raft.off('change', show).off('stop', show));
  show();
  return show;
}

module.exports = { OF_CLUSTER, gist, nameOf, persist, running, showing, waiting };
