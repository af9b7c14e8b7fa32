// Nodes for Node-RED: a member of a cluster as configuration, and what flows do with it.

const { randomUUID } = require('node:crypto');
const { EventEmitter, once } = require('node:events');
const { hostname } = require('node:os');
const { setTimeout: sleep } = require('node:timers/promises');
const { RaftNode } = require('node-raft-over-mqtt');
const { ClusterContext, checkBindings, runtime } = require('./context/flows.js');
const { optionsOf, wrong } = require('./options.js');
const { decode, encode } = require('./values.js');

// Flows name this instance by it. Shells have it for themselves, and services not at all.
process.env.HOSTNAME ||= hostname();

/** How long to wait after a failure, in milliseconds. */
const AGAIN = 2_000;

/** Why a member cannot start or go on, where that may pass: a disk that is full or not there yet, say. */
const PASSING = new Set(['FILE', 'BROKER', 'DATA_DIR']);

/** Failures of a request that the cluster's configuration reports: its node does not run, or has no leader. */
const OF_CLUSTER = new Set(['CLOSED', 'TIMED_OUT', 'NOT_FORMED']);

/** How long a message may hold a lock, and how long it waits for one, in milliseconds. */
const HOLD = 60_000;
const WAIT = 60_000;

/** The longest time of a timer, in milliseconds. */
const MAX_TIME = 2 ** 31 - 1;

/** How long the messages of a flow have to end before another instance takes over, in milliseconds. */
const GRACE = 1_000;

/** A field with a number that is not negative; `undefined` if it is empty. */
function number(config, field) {
  const text = String(config[field] ?? '').trim();
  if (text === '') return undefined;
  if (Number.isFinite(Number(text)) && Number(text) >= 0) return Number(text);
  throw wrong(`${field} is a number, not ${JSON.stringify(text)}`);
}

/** A field with seconds. */
function milliseconds(config, field) {
  const seconds = number(config, field);
  return seconds && Math.min(Math.round(seconds * 1_000), MAX_TIME);
}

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
async function persist(node, signal, act, mayPass = () => true) {
  let told;
  const begun = () => {
    told = undefined;
    node.status({});
  };
  while (!signal.aborted) {
    try {
      return await act(begun);
    } catch (error) {
      if (signal.aborted) return;
      // Once, however often it is tried.
      if (error.message !== told && !OF_CLUSTER.has(error.code)) node.error(error.message);
      told = error.message;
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

/** The lead as flows see it where the leader has a context store: it begins once the context is loaded. */
class LeadWithContext extends EventEmitter {
  #claim;

  isLeader() {
    return this.#claim?.isHeld ?? false;
  }

  /** Holds the lead whenever the member has it, so that a hand-over waits for the last changes. */
  async keep(cluster, signal) {
    for (;;) {
      await running(cluster, signal);
      const claim = await cluster.raft.leadership({ signal });
      const lost = AbortSignal.any([signal, claim.signal]);
      const lead = async () => {
        this.#claim = claim;
        this.emit('leader', claim.token);
        if (!lost.aborted) await once(lost, 'abort');
        this.#claim = undefined;
        this.emit('follower');
      };
      await cluster.stores.during(undefined, claim, lost, lead).finally(() => claim.release().catch(() => {}));
    }
  }
}

module.exports = (RED) => {
  runtime.RED = RED;

  /** The member of the cluster that this Node-RED is. It runs as long as its configuration stands. */
  function Cluster(config) {
    RED.nodes.createNode(this, config);
    this.member = config.member;
    let failure;
    try {
      this.raft = new RaftNode(optionsOf(RED, this, config));
    } catch (error) {
      failure = error;
      this.raft = new RaftNode();
    }
    const { raft } = this;
    raft.setMaxListeners(0);
    // It is told below; without a listener it would end Node-RED.
    raft.on('error', () => {});
    raft.on('log', (line, level) => {
      if (!line.startsWith('stopped: ')) this[level === 'info' ? 'log' : level](line);
    });
    let stopped;
    /** What keeps this instance from taking part, in words. */
    this.problem = () => {
      const status = raft.status();
      if (!status) return stopped?.message ?? 'starting';
      if (!status.connected) return 'no connection to the broker';
      if (status.missingVoters.length > 0) return `waits for ${status.missingVoters.join(', ')}`;
      return status.trouble ?? (status.leader ? undefined : 'no leader');
    };
    /** The locks that messages hold, by `msg.lock`. */
    this.locks = new Map();
    const stop = new AbortController();
    const run = async (begun) => {
      try {
        this.started = failure ? Promise.reject(failure) : raft.start();
        await this.started;
        stopped = undefined;
        begun();
        // Fails with what has stopped it.
        await once(raft, 'stop', { signal: stop.signal });
      } catch (error) {
        stopped = error;
        raft.emit('change');
        throw error;
      }
    };
    persist(this, stop.signal, run, (error) => PASSING.has(error.code));
    this.stores = new ClusterContext(raft, config.cluster || 'default');
    this.lead = this.stores.followsLeader ? new LeadWithContext().setMaxListeners(0) : raft;
    const leading = this.stores.followsLeader && persist(this, stop.signal, () => this.lead.keep(this, stop.signal));
    this.on('close', (done) => {
      stop.abort();
      Promise.resolve(leading)
        .then(() => this.stores.close())
        .then(() => raft.stop())
        .catch((error) => this.error(error.message))
        .finally(done);
    });
  }
  RED.nodes.registerType('raft-cluster', Cluster, {
    credentials: { clusterKey: { type: 'password' }, username: { type: 'text' }, password: { type: 'password' } },
  });

  /** What is to be called once all nodes of a deployment are there. */
  const waiting = new Set();
  RED.events.on('flows:started', () => {
    for (const begin of waiting) begin();
    waiting.clear();
    checkBindings();
  });

  /** The cluster that a node of a flow belongs to; says so where there is none. */
  function clusterOf(node, config) {
    const cluster = RED.nodes.getNode(config.cluster);
    if (!cluster) node.status({ fill: 'red', shape: 'ring', text: 'no cluster' });
    return cluster;
  }

  /**
   * Shows the cluster's problem as the node's status, and without one `usual()`. What is active stays green. Returns
   * the function that shows it anew; Node-RED is told only of changes.
   */
  function showing(node, cluster, usual = () => ({})) {
    const status = node.status.bind(node);
    let shown;
    node.status = (now) => {
      if (JSON.stringify(now) !== shown) status(now);
      shown = JSON.stringify(now);
    };
    const show = () => {
      const [own, problem] = [usual(), cluster.problem()];
      if (!problem) return node.status(own);
      const isActive = own.fill === 'green';
      node.status(
        isActive ? { ...own, text: `${own.text}; ${problem}` } : { fill: 'red', shape: 'ring', text: problem },
      );
    };
    cluster.raft.on('change', show).on('stop', show);
    node.on('close', () => cluster.raft.off('change', show).off('stop', show));
    show();
    return show;
  }

  /** Passes messages on only where this Node-RED leads; the second output tells when that begins and ends. */
  function Leader(config) {
    RED.nodes.createNode(this, config);
    const cluster = clusterOf(this, config);
    if (!cluster) return;
    const { raft, lead } = cluster;
    cluster.stores.addGate(this);
    const show = showing(this, cluster, () => {
      if (lead.isLeader()) return { fill: 'green', shape: 'dot', text: 'leads' };
      const leader = raft.status()?.leader;
      return { fill: 'grey', shape: 'ring', text: leader === cluster.member ? 'about to lead' : `follows ${leader}` };
    });
    let isThere = false;
    /** The token of the lead that was told last; `null` for none. */
    let told;
    const tell = (token) => {
      show();
      if (!isThere || told === token) return;
      told = token;
      this.send([null, { topic: 'leader', payload: token !== null, token: token ?? undefined }]);
    };
    const begin = () => {
      isThere = true;
      tell(lead.isLeader() ? raft.status().token : null);
    };
    const events = { leader: tell, follower: () => tell(null) };
    for (const [event, listener] of Object.entries(events)) lead.on(event, listener);
    waiting.add(begin);
    this.on('input', (message, send, done) => {
      if (lead.isLeader()) send([message, null]);
      done();
    });
    this.on('close', () => {
      waiting.delete(begin);
      for (const [event, listener] of Object.entries(events)) lead.off(event, listener);
    });
  }
  RED.nodes.registerType('raft-leader', Leader);

  /** As {@link Leader}, for the winner of a named election. `msg.unfit` and `msg.stepDown` make it give way. */
  function Election(config) {
    RED.nodes.createNode(this, config);
    const cluster = clusterOf(this, config);
    if (!cluster) return;
    const stop = new AbortController();
    const { signal } = stop;
    cluster.stores.addGate(this, config.election);
    let [claim, unfit, standing, failed] = [];
    const show = showing(this, cluster, () => {
      if (claim) return { fill: 'green', shape: 'dot', text: 'elected' };
      if (failed) return { fill: 'red', shape: 'ring', text: failed.message };
      if (unfit) return { fill: 'red', shape: 'ring', text: `unfit: ${unfit}` };
      return { fill: 'grey', shape: 'ring', text: 'standby' };
    });
    const tell = (held) => {
      claim = held;
      show();
      this.send([null, { topic: config.election, payload: Boolean(held), token: held?.token }]);
    };
    const made = (async () => {
      const grace = milliseconds(config, 'grace') ?? GRACE;
      const options = { priority: number(config, 'priority'), failback: milliseconds(config, 'failback') };
      return { grace, candidate: await cluster.raft.candidate(config.election ?? '', cluster.member, options) };
    })();
    // `stand` reports it.
    made.catch(() => {});
    const mayPass = (error) => {
      if (['OPTION', 'REFUSED'].includes(error.code)) failed = error;
      return !failed;
    };
    const stand = async (begun) => {
      const { grace, candidate } = await made;
      await running(cluster, signal);
      begun();
      show();
      const work = async (held, lost) => {
        tell(held);
        if (!lost.aborted) await once(lost, 'abort');
        tell(undefined);
        // A flow cannot say when its messages have ended.
        await sleep(grace, undefined, { signal }).catch(() => {});
      };
      for (;;) {
        const held = await candidate._stand({ signal });
        const lost = AbortSignal.any([signal, held.signal]);
        await cluster.stores
          .during(config.election, held, lost, () => work(held, lost))
          .finally(() => held.release().catch(() => {}));
      }
    };
    const begin = () => {
      tell(undefined);
      standing = persist(this, signal, stand, mayPass);
    };
    waiting.add(begin);
    this.on('input', async (message, send, done) => {
      if (message.unfit === undefined && message.stepDown === undefined) {
        if (claim?.isHeld) send([message, null]);
        return done();
      }
      try {
        const { candidate } = await made;
        if (!['string', 'boolean', 'undefined'].includes(typeof message.unfit) && message.unfit !== null) {
          throw wrong('msg.unfit is a reason as text, true or false');
        }
        if (!['boolean', 'undefined'].includes(typeof message.stepDown)) throw wrong('msg.stepDown is true or false');
        if (message.unfit !== undefined) {
          unfit = message.unfit === true ? 'the flow says so' : message.unfit;
          show();
          await (unfit ? candidate.setUnfit(unfit) : candidate.setFit());
        }
        if (message.stepDown) await candidate.stepDown();
        done();
      } catch (error) {
        done(error);
      }
    });
    this.on('close', (done) => {
      waiting.delete(begin);
      stop.abort();
      Promise.resolve(standing).finally(done);
    });
  }
  RED.nodes.registerType('raft-election', Election);

  /** Lets one message of all instances pass at a time: one such node takes the lock, and another releases it. */
  function Lock(config) {
    RED.nodes.createNode(this, config);
    const cluster = clusterOf(this, config);
    if (!cluster) return;
    /** What this node's messages hold, and their waits. */
    const [held, waits] = [new Set(), new Set()];
    const show = showing(this, cluster, () => {
      if (held.size > 0) return { fill: 'green', shape: 'dot', text: 'held' };
      return waits.size > 0 ? { fill: 'yellow', shape: 'ring', text: `${waits.size} waiting` } : {};
    });
    /** The claim, or `null` if others have held the lock for all of that time. */
    const take = async (name, wait) => {
      const ended = new AbortController();
      const timer = wait > 0 && setTimeout(() => ended.abort(), wait);
      waits.add(ended);
      show();
      try {
        await cluster.started;
        return await cluster.raft[wait > 0 ? 'lock' : 'tryLock'](name, { signal: ended.signal });
      } catch (error) {
        if (ended.signal.aborted) return null;
        throw error;
      } finally {
        clearTimeout(timer);
        waits.delete(ended);
        show();
      }
    };
    const acquire = async (message) => {
      const name = nameOf(config.lock, message, 'lock');
      const hold = milliseconds(config, 'hold') || HOLD;
      const claim = await take(name, milliseconds(config, 'wait') ?? WAIT);
      if (!claim) return [null, message];
      const id = randomUUID();
      const timer = setTimeout(() => {
        this.warn(`released the lock ${JSON.stringify(name)}, which a message has held for ${hold / 1_000} s`);
        claim.release().catch(() => {});
      }, hold);
      cluster.locks.set(id, claim);
      held.add(claim);
      show();
      claim.signal.addEventListener('abort', () => {
        clearTimeout(timer);
        cluster.locks.delete(id);
        held.delete(claim);
        show();
      });
      return [Object.assign(message, { token: claim.token, locks: [...(message.locks ?? []), id] }), null];
    };
    const release = async (message) => {
      if (!Array.isArray(message.locks) || message.locks.length === 0) {
        throw new Error('the message holds no lock: it has to pass a node that takes one, and keep msg.locks');
      }
      const claim = cluster.locks.get(message.locks.at(-1));
      message.locks = message.locks.slice(0, -1);
      if (!claim?.isHeld) return [null, message];
      // What cannot be released now ends with its lease.
      await claim.release().catch(() => {});
      return [message, null];
    };
    let isClosed = false;
    this.on('input', async (message, send, done) => {
      try {
        const messages = await (config.action === 'release' ? release(message) : acquire(message));
        if (!isClosed) send(messages);
        done();
      } catch (error) {
        done(error);
      }
    });
    this.on('close', (done) => {
      isClosed = true;
      for (const wait of waits) wait.abort();
      Promise.allSettled([...held].map((claim) => claim.release())).then(() => done());
    });
  }
  RED.nodes.registerType('raft-lock', Lock);

  /** A node that does something with each message; failures go to `catch` nodes. */
  function register(type, act) {
    RED.nodes.registerType(type, function Node(config) {
      RED.nodes.createNode(this, config);
      const cluster = clusterOf(this, config);
      if (!cluster) return;
      showing(this, cluster);
      this.on('input', async (message, send, done) => {
        try {
          await cluster.started;
          send(await act(cluster.raft, nameOf(config.key, message, 'key'), message, config.values === 'text'));
          done();
        } catch (error) {
          done(error);
        }
      });
    });
  }

  register('raft-get', async (raft, key, message, asText) => ({
    ...message,
    topic: key,
    payload: decode(await raft.get(key), asText),
  }));

  register('raft-put', async (raft, key, message, asText) => {
    if (message.payload === null) await raft.delete(key);
    else await raft.put(key, encode(message.payload, asText));
    return message;
  });

  /** Tells what stands below a key, and every change. */
  function Watch(config) {
    RED.nodes.createNode(this, config);
    const cluster = clusterOf(this, config);
    if (!cluster) return;
    const stop = new AbortController();
    const { signal } = stop;
    const range = { prefix: config.key ?? '' };
    /** The keys that were told, with their revisions: read anew, only what has changed meanwhile is told. */
    const told = new Map();
    const tell = (key, value, revision) => {
      if (value === null) told.delete(key);
      else told.set(key, revision);
      this.send({ topic: key, payload: decode(value, config.values === 'text') });
    };
    const show = showing(this, cluster);
    const follow = async (begun) => {
      const { raft } = cluster;
      await running(cluster, signal);
      await raft.waitForLeader({ timeout: 2 ** 31, signal });
      const { revision, entries } = await raft.list(range, { signal });
      begun();
      show();
      const there = new Map(entries.map((entry) => [String(entry.key), entry]));
      for (const key of told.keys()) if (!there.has(key)) tell(key, null);
      for (const [key, { value, modified }] of there) if (told.get(key) !== modified) tell(key, value, modified);
      const changes = raft.watch(range, { from: revision + 1, signal });
      for await (const change of changes) tell(String(change.key), change.value, change.revision);
    };
    persist(this, signal, follow);
    this.on('close', () => stop.abort());
  }
  RED.nodes.registerType('raft-watch', Watch);
};
