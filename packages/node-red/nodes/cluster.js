// The configuration node: the member of a cluster that this Node-RED is. It runs as long as its configuration stands.

const { EventEmitter, once } = require('node:events');
const { hostname } = require('node:os');
const { setTimeout: sleep } = require('node:timers/promises');
const { RaftNode } = require('node-raft-over-mqtt');
const { ClusterContext } = require('../context/flows.js');
const { delayFlows } = require('../context/startup.js');
const { optionsOf } = require('../options.js');
const { gist, persist, running } = require('./common.js');
const { Keys } = require('./keys.js');
const { Work } = require('./work.js');

/** Why a member cannot start or go on, where that may pass: a disk that is full or not there yet, say. */
const PASSING = new Set(['FILE', 'BROKER', 'DATA_DIR']);

/** How long a consumer's last message may take from the library to its handler in a hand-over, in milliseconds. */
const IN_TRANSIT = 100;

/** The lead as flows see it where the leader has a context store: it begins once the context is loaded. */
class LeadWithContext extends EventEmitter {
  #claim;
  /** The token of the latest lead for which the context was loaded. */
  #loadedToken = -1;
  /** @type {Set<Promise<void>> | undefined} The consumers' messages in the flows, once there has been one. */
  #handling;

  isLeader() {
    return this.#claim?.isHeld ?? false;
  }

  /**
   * Handles a consumer's message after the context is loaded, and before its last changes are stored.
   * @type {(out: import('node-raft-over-mqtt').Output, handle: () => Promise<void>) => Promise<void>}
   */
  async around({ token, signal }, handle) {
    while (this.#loadedToken < token) await once(this, 'leader', { signal });
    const handled = handle();
    this.#handling ??= new Set();
    this.#handling.add(handled);
    await handled.finally(() => this.#handling.delete(handled));
  }

  /** Holds the lead whenever the member has it, so that a hand-over waits for the last changes. */
  async keep(cluster, signal) {
    for (;;) {
      await running(cluster, signal);
      const claim = await cluster.raft.leadership({ signal });
      const lost = AbortSignal.any([signal, claim.signal]);
      const lead = async () => {
        this.#claim = claim;
        this.#loadedToken = claim.token;
        this.emit('leader', claim.token);
        if (!lost.aborted) await once(lost, 'abort');
        this.#claim = undefined;
        this.emit('follower');
        if (this.#handling) await sleep(IN_TRANSIT).then(() => Promise.allSettled(this.#handling));
      };
      await cluster.stores.during(undefined, claim, lost, lead).finally(() => claim.release().catch(() => {}));
    }
  }
}

/** @type {(RED: any, node: import('./common.js').Node, config: Record<string, any>) => void} */
function member(RED, node, config) {
  node.member = config.member;
  let failure;
  try {
    node.raft = new RaftNode(optionsOf(RED, node, config));
  } catch (error) {
    failure = error;
    node.raft = new RaftNode();
  }
  const { raft } = node;
  raft.setMaxListeners(0);
  // It is told below; without a listener it would end Node-RED.
  raft.on('error', () => {});
  /** Why it has stopped, until it has reached the broker again. */
  let stopped;
  /** What its attempts to start have logged. */
  const logged = new Set();
  raft.on('log', (line, level, { last } = {}) => {
    if (last) return;
    if (!raft.status()?.connected) {
      if (stopped && (level === 'info' || logged.has(gist(line)))) return;
      logged.add(gist(line));
    }
    node[level === 'info' ? 'log' : level](line);
  });
  /** What keeps this instance from taking part, in words. */
  node.problem = () => {
    const status = raft.status();
    if (!status) return stopped?.message ?? 'starting';
    if (!status.connected) return 'no connection to the broker';
    if (status.missingVoters.length > 0) return `waits for ${status.missingVoters.join(', ')}`;
    if (!status.leader && status.trouble) return 'no leader: see the cluster settings';
    return status.trouble ?? (status.leader ? undefined : 'no leader');
  };
  /** The locks that messages hold, by `msg.lock`. */
  node.locks = new Map();
  /** The candidacies of this instance, by the name of their election. */
  node.elections = new Map();
  node.keys = new Keys(raft, () => node.started);
  const stop = new AbortController();
  const run = async (begun) => {
    const noteConnection = () => {
      if (!raft.status()?.connected) return;
      raft.off('change', noteConnection);
      stopped = undefined;
      logged.clear();
      begun();
    };
    raft.on('change', noteConnection);
    try {
      node.started = failure ? Promise.reject(failure) : raft.start();
      await node.started;
      noteConnection();
      // Fails with what has stopped it.
      await once(raft, 'stop', { signal: stop.signal });
    } catch (error) {
      stopped = error;
      raft.off('change', noteConnection);
      raft.emit('change');
      throw error;
    }
  };
  persist(node, stop.signal, run, { mayPass: (error) => PASSING.has(error.code), isMember: true });
  node.stores = new ClusterContext(raft, config.cluster || 'default', String(config.member || hostname()));
  const loaded = !failure && node.stores.firstLoad();
  if (loaded)
    delayFlows(
      RED,
      node,
      Promise.race([loaded, node.started.then(() => once(raft, 'stop'))]).catch(() => {}),
    );
  node.lead = node.stores.followsLeader ? new LeadWithContext().setMaxListeners(0) : raft;
  node.withContext = (out, handle) => (node.lead === raft ? handle() : node.lead.around(out, handle));
  node.work = new Work(RED, node, stop.signal);
  const leading = node.stores.followsLeader && persist(node, stop.signal, () => node.lead.keep(node, stop.signal));
  node.on('close', (done) => {
    stop.abort();
    Promise.all([leading, node.keys.drain()])
      .then(() => node.stores.close())
      .then(() => raft.stop())
      .catch((error) => node.error(error.message))
      .finally(done);
  });
}

module.exports = { member };
