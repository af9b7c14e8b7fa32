// The interface of node-raft-over-mqtt 1.2.1 on a node of today. Such a program names no members, no data directory
// and no key: the nodes with certificates of one common name are a cluster.

const { createHash } = require('node:crypto');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { dataDirs, isPinned } = require('./data-dirs.js');
const { ask, begin, end, tell } = require('./engine.js');
const { RaftError, wrong } = require('./errors.js');
const { MQTTClient } = require('./mqtt-client.js');
const { RaftNode } = require('./node.js');

/** What 1.2.1 had, and programs may read. Only what they set themselves reaches the node. */
const DEFAULTS = { electionTimeout: 8_000, heartbeatInterval: 2_000, presenceInterval: 3_000, metric: 1e6 };

/** After how long a node that could not run is started again, in milliseconds. */
const AGAIN = 5_000;

/** The same while another process has its data directory, as the one that `pm2 reload` is about to end. */
const SOON = 200;

/** Failures that no other attempt mends. */
const LASTING = new Set(['OPTION', 'NATIVE']);

const sha256 = (text) => createHash('sha256').update(text).digest('hex');

/**
 * Text, a number, or an object that has a text of its own, such as a Buffer or a UUID.
 * @param {unknown} id
 */
function isId(id) {
  const hasText = typeof id === 'object' && id?.toString && id.toString !== Object.prototype.toString;
  return (hasText || ['string', 'number', 'bigint'].includes(typeof id)) && String(id) !== '';
}

/**
 * Infinite metrics stand for the best and the worst.
 * @param {number} metric
 */
const finite = (metric) => Math.min(Math.max(metric, -Number.MAX_VALUE), Number.MAX_VALUE);

/** The id as a node may have it. Others are marked, so that no two become one. */
function nodeName(id) {
  if (/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/.test(id) && id !== 'all') return id;
  const readable = id.replace(/[^A-Za-z0-9._-]/g, '_').replace(/^[^A-Za-z0-9]+/, '');
  return `${readable.slice(0, 50) || 'node'}-${sha256(id).slice(0, 8)}`;
}

/** The nodes that are there. */
class NodePresenceManager {
  static PRESENCE = 'raft/presence';

  #node;

  constructor(node) {
    this.#node = node;
  }

  get raftNode() {
    return this.#node;
  }

  getActiveNodesCount() {
    // Without a broker the list is only the last one known, and 1.2.1 counts no node.
    return this.#node.status()?.connected ? this.#node.nodes().length : 0;
  }

  /** A node is announced for as long as it runs, so nothing is left to do. */
  startPresencePublishing() {}

  /** A node that vanishes counts for three of these, in milliseconds. */
  get presenceInterval() {
    return this.#node._get('presenceInterval');
  }

  set presenceInterval(interval) {
    this.#node._set('presenceInterval', interval);
  }
}

class ClassicNode extends RaftNode {
  static #instance;

  #client;
  #id;
  #presenceManager = new NodePresenceManager(this);
  #given = {};
  #logFunction;
  #isToRestart = false;
  /** Whether the program wants it to run. */
  #isStarted = false;
  /** Until the next attempt to run. */
  #again;
  /** Keeps the process alive between two attempts, as the node would. */
  #waiting = {
    emit() {},
    node: this,
    get keepsAlive() {
      return this.node.keepsAlive;
    },
  };
  /** The failure that was reported last. */
  #reported;
  #dataDir;
  /** Data directories that have failed. */
  #unusable = new Set();
  /** Whether the program has used what 1.2.1 did not have, so that its data directory may matter. */
  #usesState = false;

  constructor(client, id) {
    super({});
    if (ClassicNode.#instance) throw wrong('this process has a node already: RaftNode.initialize returns it');
    if (!(client instanceof MQTTClient)) throw wrong('the first argument must be an MQTTClient');
    if (!isId(id)) {
      throw wrong('a node needs an id of its own: text or a number');
    }
    this.#client = client;
    this.#id = String(id);
    this.on('log', (line) => this.log(line));
    this.on('change', ({ leader }) => {
      if (leader !== null) this.#reported = undefined;
    });
  }

  /** The node of this process; the first call makes it. */
  static of(client, id) {
    ClassicNode.#instance ??= new ClassicNode(client, id);
    return ClassicNode.#instance;
  }

  _settings() {
    const { electionTimeout, heartbeatInterval, presenceInterval, replicas, singleBroker, ephemeral } = this.#given;
    const { commonName } = this.#client.certificateManager;
    const options = {
      ...this.#client.options,
      id: nodeName(this.#id),
      commonName,
      elect: true,
      replicas,
      singleBroker,
      ephemeral,
      dataDir: this.#chooseDataDir(),
      // The broker lets in clients with a certificate, and every client that it lets in may take part, as ever. Without
      // TLS a key that is the same wherever the common name is keeps no secret, but nodes take it.
      ...(this.#client.isTls
        ? { trustBroker: true }
        : { clusterKey: `mqraft-key-1:${sha256(`node-raft-over-mqtt 2 ${commonName}`)}` }),
      metric: finite(this.metric),
    };
    // The old ratio, where only one is given.
    const election = electionTimeout ?? heartbeatInterval * 4;
    if (election) {
      options.electionTimeout = Math.min(Math.max(election, 50), 600_000);
      if (heartbeatInterval) options.heartbeatInterval = Math.min(heartbeatInterval, options.electionTimeout / 2);
    }
    // A broker publishes the will after one and a half of this.
    if (presenceInterval) options.keepAlive = Math.max(2 * presenceInterval, 1_000);
    return options;
  }

  #chooseDataDir() {
    const before = this.#dataDir;
    this.#dataDir = undefined;
    for (const dir of dataDirs(nodeName(this.#id))) {
      if (this.#unusable.has(dir)) continue;
      if (dir !== before) tell(() => this.log(`the data directory is ${dir}`));
      this.#dataDir = dir;
      return dir;
    }
    this.#unusable.clear();
    const places = "the program's folder, XDG_STATE_HOME, the home directory and TMPDIR";
    throw new RaftError({ code: 'DATA_DIR', message: `a node needs a folder that it can write, and tried ${places}` });
  }

  /** Starts it, and again whenever it cannot run. What goes wrong goes to an `error` listener, or else to stderr. */
  async start() {
    this.#isStarted = true;
    clearTimeout(this.#again);
    try {
      await super.start();
      end(this.#waiting);
      ask({ op: 'removeAbandoned', folder: path.dirname(this.#dataDir) }, { background: true }).catch(() => {});
    } catch (error) {
      this._fail(error);
    }
    return this;
  }

  async stop() {
    this.#giveUp();
    await super.stop();
  }

  #giveUp() {
    this.#isStarted = false;
    clearTimeout(this.#again);
    end(this.#waiting);
  }

  _fail(error) {
    const isHeard = this.listenerCount('error') > 0;
    if (LASTING.has(error.code)) {
      this.#giveUp();
      if (!isHeard) process.exitCode ||= 1;
    } else if (this.#isStarted) this.#tryAgain(error);
    if (error.message === this.#reported) return;
    this.#reported = this.#isStarted ? error.message : undefined;
    if (isHeard) tell(() => this.emit('error', error));
    else console.error(`node-raft-over-mqtt: ${error.message}${this.#isStarted ? ' (the node keeps trying)' : ''}`);
  }

  #tryAgain(error) {
    const isInUse = error.locked === true;
    const mayMove = this.#dataDir !== undefined && !this.#usesState && !isPinned(this.#dataDir);
    const movesOn = error.code === 'DATA_DIR' && !isInUse && mayMove;
    if (movesOn) this.#unusable.add(this.#dataDir);
    clearTimeout(this.#again);
    this.#again = setTimeout(() => this.start(), isInUse || movesOn ? SOON : AGAIN).unref();
    begin(this.#waiting);
  }

  /** The first listener is the node's own, for `logFunction`. */
  _hasLogger() {
    return this.#logFunction !== undefined || this.listenerCount('log') > 1;
  }

  /** `_fail` reports a node that cannot run, once. Each further attempt would repeat the same warnings. */
  _log({ line, level, warning, last }) {
    const isReported = this.#reported !== undefined || last;
    super._log({ line, level, warning: isReported ? undefined : warning });
  }

  async _ask(request, ...options) {
    this.#usesState ||= !['setMetric', 'waitForLeader', 'stepDown'].includes(request.op);
    return super._ask(request, ...options);
  }

  _get(name) {
    return this.#given[name] ?? DEFAULTS[name];
  }

  _set(name, value) {
    if (typeof value !== 'number' || !(value > 0)) throw wrong(`${name} must be a positive number of milliseconds`);
    tell(() => this.log(`${name} is ${value} ms from now on`));
    this.#change(name, value);
  }

  /** A running node restarts with the new value. */
  #change(name, value) {
    this.#given[name] = value;
    if (!this.#isStarted || this.#isToRestart) return;
    this.#isToRestart = true;
    this.#restart();
  }

  async #restart() {
    // Once for all that are set together.
    await new Promise(setImmediate);
    this.#isToRestart = false;
    await super.stop().catch((error) => this._fail(error));
    // The program may have stopped it meanwhile.
    if (this.#isStarted) await this.start();
  }

  /** Goes on waiting where the node starts anew. */
  async leadership(options) {
    for (;;) {
      try {
        return await super.leadership(options);
      } catch (error) {
        // A start that fails is told elsewhere.
        if (!this.#isStarted || error.code === 'OPTION' || options?.signal?.aborted) throw error;
      }
      await sleep(SOON, undefined, { ref: false });
    }
  }

  get presenceManager() {
    return this.#presenceManager;
  }

  get replicas() {
    return this._get('replicas');
  }

  set replicas(count) {
    if (!Number.isInteger(count) || count < 1 || count > 9) throw wrong('replicas must be of type number, from 1 to 9');
    this.#change('replicas', count);
  }

  get singleBroker() {
    return this._get('singleBroker');
  }

  set singleBroker(value) {
    this.#change('singleBroker', Boolean(value));
  }

  get ephemeral() {
    return this._get('ephemeral');
  }

  set ephemeral(value) {
    this.#change('ephemeral', Boolean(value));
  }

  get electionTimeout() {
    return this._get('electionTimeout');
  }

  set electionTimeout(timeout) {
    this._set('electionTimeout', timeout);
  }

  get heartbeatInterval() {
    return this._get('heartbeatInterval');
  }

  set heartbeatInterval(interval) {
    this._set('heartbeatInterval', interval);
  }

  /** Lower is better. */
  get metric() {
    return this._get('metric');
  }

  set metric(metric) {
    if (typeof metric !== 'number' || Number.isNaN(metric)) throw wrong('metric must be a number');
    this.#given.metric = metric;
    if (this.#isStarted) this.setMetric(finite(metric)).catch(() => {});
  }

  /** The leader's metric; null while there is none. */
  get leaderMetric() {
    return this.status()?.leaderMetric ?? null;
  }

  get logFunction() {
    return this.#logFunction;
  }

  set logFunction(log) {
    if (typeof log !== 'function') throw wrong('logFunction must be a function');
    this.#logFunction = log;
  }

  log(message) {
    this.#logFunction?.(message);
  }
}

module.exports = { ClassicNode };
