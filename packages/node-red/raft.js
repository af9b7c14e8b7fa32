// Nodes for Node-RED: a member of a cluster as configuration, and what flows do with it.

const { isUtf8 } = require('node:buffer');
const { once } = require('node:events');
const { hostname } = require('node:os');
const { setTimeout: sleep } = require('node:timers/promises');
const { RaftError, RaftNode } = require('node-raft-over-mqtt');

// Flows name this instance by it. Shells have it for themselves, and services not at all.
process.env.HOSTNAME ||= hostname();

/** How long to wait after a failure, in milliseconds. */
const AGAIN = 2_000;

/** Why a member cannot start or go on, where that may pass: a disk that is full or not there yet, say. */
const PASSING = new Set(['FILE', 'BROKER', 'DATA_DIR']);

/** Of a text with commas. */
const list = (text) =>
  (text ?? '')
    .split(',')
    .map((word) => word.trim())
    .filter(Boolean);

/** How long the messages of a flow have to end before another instance takes over, in milliseconds. */
const GRACE = 1_000;

/** A field with a number that is not negative; `undefined` if it is empty. */
function number(config, field) {
  const text = String(config[field] ?? '').trim();
  if (text === '') return undefined;
  if (Number.isFinite(Number(text)) && Number(text) >= 0) return Number(text);
  throw new RaftError({ code: 'OPTION', message: `${field} is a number, not ${JSON.stringify(text)}` });
}

/** A field with seconds. */
function milliseconds(config, field) {
  const seconds = number(config, field);
  return seconds && seconds * 1_000;
}

/** A value as a payload: text, or the bytes of what is none. */
const payloadOf = (value) => (value && isUtf8(value) ? String(value) : value);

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
      if (error.message !== told) node.error(error.message);
      told = error.message;
      node.status({ fill: 'red', shape: 'ring', text: error.message });
      if (!mayPass(error)) return;
    }
    await sleep(AGAIN, undefined, { signal }).catch(() => {});
  }
}

module.exports = (RED) => {
  /** The member of the cluster that this Node-RED is. It runs as long as its configuration stands. */
  function Cluster(config) {
    RED.nodes.createNode(this, config);
    const voters = list(config.voters);
    const { clusterKey, username, password } = this.credentials;
    const given = {
      broker: list(config.broker),
      cluster: config.cluster,
      id: config.member,
      dataDir: config.dataDir,
      ...(voters.length > 0 ? { voters } : { auto: true }),
      ...(clusterKey ? { clusterKey } : { insecure: true }),
      username,
      password,
      ca: config.ca,
      certificate: config.certificate,
      key: config.key,
    };
    // A field that is left empty is left to the library.
    const options = Object.fromEntries(
      Object.entries(given).filter(([, value]) => value !== '' && value !== undefined),
    );
    this.member = config.member;
    this.raft = new RaftNode(options);
    this.raft.setMaxListeners(0);
    // It is told below; without a listener it would end Node-RED.
    this.raft.on('error', () => {});
    const stop = new AbortController();
    const run = async (begun) => {
      this.started = this.raft.start();
      await this.started;
      begun();
      // Fails with what has stopped it.
      await once(this.raft, 'stop', { signal: stop.signal });
    };
    persist(this, stop.signal, run, (error) => PASSING.has(error.code));
    this.on('close', (done) => {
      stop.abort();
      this.raft
        .stop()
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
  });

  /** The cluster that a node of a flow belongs to; says so where there is none. */
  function clusterOf(node, config) {
    const cluster = RED.nodes.getNode(config.cluster);
    if (!cluster) node.status({ fill: 'red', shape: 'ring', text: 'no cluster' });
    return cluster;
  }

  /** Passes messages on only where this Node-RED leads; the second output tells when that begins and ends. */
  function Leader(config) {
    RED.nodes.createNode(this, config);
    const cluster = clusterOf(this, config);
    if (!cluster) return;
    const { raft } = cluster;
    const show = () => {
      if (raft.isLeader()) return this.status({ fill: 'green', shape: 'dot', text: 'leads' });
      const status = raft.status();
      if (!status?.leader) return this.status({ fill: 'red', shape: 'ring', text: 'no leader' });
      return this.status({ fill: 'grey', shape: 'ring', text: `follows ${status.leader}` });
    };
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
      tell(raft.status()?.token ?? null);
    };
    const events = { leader: tell, follower: () => tell(null), change: show, stop: show };
    for (const [event, listener] of Object.entries(events)) raft.on(event, listener);
    waiting.add(begin);
    show();
    this.on('input', (message, send, done) => {
      if (raft.isLeader()) send([message, null]);
      done();
    });
    this.on('close', () => {
      waiting.delete(begin);
      for (const [event, listener] of Object.entries(events)) raft.off(event, listener);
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
    let [claim, unfit, standing] = [];
    const show = () => {
      if (claim) return this.status({ fill: 'green', shape: 'dot', text: 'elected' });
      if (unfit) return this.status({ fill: 'red', shape: 'ring', text: `unfit: ${unfit}` });
      return this.status({ fill: 'grey', shape: 'ring', text: 'standby' });
    };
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
    const stand = async (begun) => {
      const { grace, candidate } = await made;
      await cluster.started;
      begun();
      show();
      const work = async (held) => {
        const lost = AbortSignal.any([signal, held.signal]);
        if (lost.aborted) return;
        tell(held);
        if (!lost.aborted) await once(lost, 'abort');
        tell(undefined);
        // A flow cannot say when its messages have ended.
        await sleep(grace, undefined, { signal }).catch(() => {});
      };
      for (;;) {
        const held = await candidate._stand({ signal });
        await work(held).finally(() => held.release().catch(() => {}));
      }
    };
    const begin = () => {
      tell(undefined);
      standing = persist(this, signal, stand, (error) => !['OPTION', 'REFUSED'].includes(error.code));
    };
    waiting.add(begin);
    this.on('input', async (message, send, done) => {
      if (message.unfit === undefined && message.stepDown === undefined) {
        if (claim?.isHeld) send([message, null]);
        return done();
      }
      try {
        const { candidate } = await made;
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

  /** A node that does something with each message; failures go to `catch` nodes. */
  function register(type, act) {
    RED.nodes.registerType(type, function Node(config) {
      RED.nodes.createNode(this, config);
      const cluster = clusterOf(this, config);
      if (!cluster) return;
      this.on('input', async (message, send, done) => {
        try {
          await cluster.started;
          const key = config.key || message.topic;
          if (typeof key !== 'string' || !key) throw new Error('no key: set one, or msg.topic');
          send(await act(cluster.raft, key, message));
          done();
        } catch (error) {
          done(error);
        }
      });
    });
  }

  register('raft-get', async (raft, key, message) => ({
    ...message,
    topic: key,
    payload: payloadOf(await raft.get(key)),
  }));

  register('raft-put', async (raft, key, message) => {
    const { payload } = message;
    if (payload === null || payload === undefined) await raft.delete(key);
    else
      await raft.put(key, typeof payload === 'string' || Buffer.isBuffer(payload) ? payload : JSON.stringify(payload));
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
      this.send({ topic: key, payload: payloadOf(value) });
    };
    const follow = async (begun) => {
      const { raft } = cluster;
      await cluster.started;
      await raft.waitForLeader({ timeout: 2 ** 31, signal });
      const { revision, entries } = await raft.list(range, { signal });
      begun();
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
