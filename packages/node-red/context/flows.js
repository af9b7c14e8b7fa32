// Where context stores and the nodes of the flows meet. Node-RED makes the stores from its settings, and gives them
// nothing of its runtime; the nodes have that, the cluster's member, and the claims that say which instance is active.

const { once } = require('node:events');

/** @typedef {import('node-raft-over-mqtt').Claim} Claim */
/**
 * @typedef {object} Binding
 * @property {import('./replicator.js').Replicator} replicator
 * @property {import('./replicator.js').Log} log
 * @property {string} name the store's name
 * @property {string} [cluster] the cluster's name
 * @property {string} [election] without it, the leader writes
 * @property {ClusterContext} [user]
 * @property {boolean} [wasAwaited]
 */

/** @type {{ RED?: any, isInitializing?: (keys: string[], isActive: boolean) => boolean, bindings: Set<Binding> }} */
const runtime = { bindings: new Set() };

/** The stores that use one member of a cluster. */
class ClusterContext {
  #raft;
  #bindings;
  /** @type {Map<object, string | undefined>} The nodes that pass messages on, each with its election. */
  gates = new Map();

  /** @param {import('node-raft-over-mqtt').RaftNode} raft @param {string} name @param {string} member */
  constructor(raft, name, member) {
    this.#raft = raft;
    this.#bindings = [...runtime.bindings].filter(({ cluster = name, user }) => cluster === name && !user);
    for (const binding of this.#bindings) {
      binding.user = this;
      binding.replicator.member = member;
      binding.replicator.follow(raft);
    }
  }

  /** @param {import('node:events').EventEmitter} node @param {string} [election] */
  addGate(node, election) {
    this.gates.set(node, election);
    node.on('close', () => this.gates.delete(node));
  }

  /** Settled once the stores have read the cluster; nothing if the flows have waited for each of them before. */
  firstLoad() {
    const fresh = this.#bindings.filter(({ wasAwaited }) => !wasAwaited);
    for (const binding of fresh) binding.wasAwaited = true;
    return fresh.length > 0 ? Promise.all(fresh.map(({ replicator }) => replicator.loaded)) : undefined;
  }

  get followsLeader() {
    return this.#bindings.some(({ election }) => election === undefined);
  }

  /**
   * Loads the context, runs `work`, and stores the last changes. Without `work` if `lost` comes first.
   * @param {string | undefined} election
   * @param {Claim} claim
   * @param {AbortSignal} lost
   * @param {() => Promise<void>} work
   */
  async during(election, claim, lost, work) {
    if (lost.aborted) return;
    const roles = this.#bindings
      .filter((binding) => binding.election === election)
      .map((binding) => ({ binding, ...binding.replicator.act(this.#raft, () => claim.isHeld) }));
    try {
      await Promise.race([Promise.all(roles.map(({ loaded }) => loaded)), once(lost, 'abort')]);
      if (!lost.aborted) await work();
    } finally {
      const ends = roles.map(async ({ binding, finish }) => {
        if ((await finish()) && binding.user === this) binding.replicator.follow(this.#raft);
      });
      await Promise.all(ends);
    }
  }

  /** Waits for the last changes, since the nodes of a flow may be closed together with their cluster. */
  async close() {
    const bindings = this.#bindings.splice(0);
    for (const binding of bindings) binding.user = undefined;
    await Promise.all(bindings.map(({ replicator }) => replicator.stop()));
  }
}

/** @type {(binding: Binding) => string | undefined} Why a store does not fit the flows, and the remedy. */
function mismatchOf({ user, name, cluster, election }) {
  if (!user) {
    return `nothing is stored: add a leader or election node with ${cluster ? `the cluster "${cluster}"` : 'a cluster'}`;
  }
  const gates = new Set(user.gates.values());
  if (gates.has(election)) return undefined;
  const choices = [...gates].filter(Boolean).map((gate) => `\`election: ${JSON.stringify(gate)}\``);
  if (!election && choices.length === 0) return undefined;
  const problem = election
    ? `nothing is stored, since the flows have no election "${election}"`
    : "an election's winner stores nothing unless it also leads the cluster";
  const remedy = choices.length > 0 ? `set ${choices.join(' or ')}` : 'add its node, or remove `election`';
  // The default name follows `election`, so changing only that would open an empty context.
  const keep = `with \`name: ${JSON.stringify(name)}\` it keeps its present context`;
  return `${problem}: ${remedy} in this store's \`config\` in settings.js on all instances; ${keep}`;
}

/** Logs each store that does not fit the flows. */
function checkBindings() {
  for (const binding of runtime.bindings) {
    const mismatch = mismatchOf(binding);
    if (mismatch) binding.log.warn(mismatch);
  }
}

module.exports = { ClusterContext, checkBindings, runtime };
