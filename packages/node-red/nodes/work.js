// Tells the library whether the flows have work for a leader. It looks only when a deployment is complete, so replacing
// a leader node does not move the lead.

const { once } = require('node:events');
const { persist, running } = require('./common.js');

/** @typedef {import('./common.js').Node} Node */

/** Ten years, in milliseconds. A step-down ends with the process. */
const INDEFINITELY = 10 * 365 * 86_400_000;

/** The running leader and consume nodes of one cluster. */
class Work {
  #cluster;
  #closed;
  /** @type {Map<Node, boolean>} Whether each is a leader node. A consumer declares its work by itself. */
  #nodes = new Map();
  /** @type {'gates' | 'other' | 'none' | undefined} */
  #declared;
  #declaration = new AbortController();
  /** Whether the flows have had such nodes, even disabled ones. If not, a context store that follows the leader is work. */
  #usesNodes = false;

  /** @param {any} RED @param {import('./common.js').Cluster} cluster @param {AbortSignal} closed */
  constructor(RED, cluster, closed) {
    this.#cluster = cluster;
    this.#closed = closed;
    const onDeployed = () => {
      RED.nodes.eachNode((config) => {
        this.#usesNodes ||= config.cluster === cluster.id && ['raft-leader', 'raft-consume'].includes(config.type);
      });
      this.#update();
    };
    RED.events.on('flows:started', onDeployed);
    cluster.on('close', () => RED.events.off('flows:started', onDeployed));
  }

  /**
   * Counts a node until it closes, or calls the returned function.
   * @type {(node: Node, options?: { isGate?: boolean }) => () => void}
   */
  add(node, { isGate = false } = {}) {
    this.#nodes.set(node, isGate);
    node.on('close', () => this.#nodes.delete(node));
    return () => this.#nodes.delete(node) && this.#update();
  }

  #update() {
    const hasWork = this.#nodes.size > 0 || (this.#cluster.stores.followsLeader && !this.#usesNodes);
    const work = [...this.#nodes.values()].includes(true) ? 'gates' : hasWork ? 'other' : 'none';
    if (work === this.#declared) return;
    this.#declared = work;
    this.#declaration.abort();
    this.#declaration = new AbortController();
    const signal = AbortSignal.any([this.#closed, this.#declaration.signal]);
    persist(this.#cluster, signal, () => this.#declare(work, signal));
  }

  /** Repeats the declaration whenever the member restarts. @param {string} work @param {AbortSignal} signal */
  async #declare(work, signal) {
    const { raft } = this.#cluster;
    for (;;) {
      await running(this.#cluster, signal);
      signal.throwIfAborted();
      await raft.stepDown(work === 'none' ? INDEFINITELY : 0);
      if (work === 'gates') await raft.tryLead((lost) => lost.aborted || once(lost, 'abort'), { signal });
      else await once(raft, 'stop', { signal });
    }
  }
}

module.exports = { Work };
