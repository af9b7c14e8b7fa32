const {
  checkEncoding,
  checkOnlyOptions,
  checkSignal,
  checkWork,
  clusterOptions,
  kindOf,
  known,
  optionsOf,
} = require('./arguments.js');
const { ask, begin, end, keepAlive, native, start, tell } = require('./engine.js');
const { RaftError, wrong } = require('./errors.js');
const { CONSUME_OPTIONS, PUBLISH_OPTIONS, consume } = require('./messaging.js');
const { MQTTClient } = require('./mqtt-client.js');
const { programName } = require('./program.js');
const { Claim, State, whileHeld } = require('./state.js');

/** The fields of each native event that its listeners get. */
const EVENT_ARGUMENTS = {
  leader: ['token'],
  follower: [],
  change: ['status'],
  connection: ['connected'],
  stalled: ['stalled'],
};

/** A node of a cluster: it votes, holds the state and may lead. */
class RaftNode extends State {
  /** The topics of 1.2.1, below the common name, and its names of the roles. */
  static TOPICS = { ELECTION: 'raft/election', HEARTBEAT: 'raft/heartbeat', VOTE: 'raft/vote' };
  static STATES = { FOLLOWER: 'follower', CANDIDATE: 'candidate', LEADER: 'leader' };

  #options;
  /** A promise of the start, once it was asked for. */
  #starting;
  #handle;
  #ended;
  /** Why it has stopped by itself. */
  #failure;
  /** A promise of the end, once it was asked for. */
  #stopping;
  /** The sum of the presence events so far, keyed by name. */
  #peers = new Map();
  /** Presence listeners that have yet to hear of those nodes. */
  #lateListeners = [];
  /** The handles of the running calls of `tryLead`. */
  #workers = new Set();

  constructor(options, id) {
    super();
    if (options instanceof MQTTClient) {
      if (new.target !== RaftNode) throw wrong('a node with an MQTTClient cannot be subclassed: keep it in a field');
      // biome-ignore lint/correctness/noConstructorReturn: 1.2.1 has this form, and its node is of another class.
      return new (require('./classic.js').ClassicNode)(options, id);
    }
    this.#options = optionsOf(options);
    this.keepsAlive = true;
  }

  /** The node of a program that was written for 1.2.1. */
  static initialize(client, id) {
    return require('./classic.js').ClassicNode.of(client, id);
  }

  static async start(options, second) {
    const node = new RaftNode(options);
    checkOnlyOptions(second);
    await node.start();
    return node;
  }

  /** Starts a node for leader election and presence, which needs no further options. */
  static async elect(broker, name, options) {
    if (typeof broker !== 'string' && !Array.isArray(broker)) {
      throw wrong(`the first argument of \`elect\` must be the broker's URL, not ${kindOf(broker)}`);
    }
    if (typeof name !== 'string') throw wrong(`the node's name must be text, not ${kindOf(name)}`);
    return RaftNode.start({ ...optionsOf(options), broker, id: name, elect: true });
  }

  /** Starts it, once; it is there when this returns, and its cluster perhaps later. */
  async start() {
    if (this.#stopping) await this.#stopping.catch(() => {});
    this.#starting ??= this.#start().catch((error) => {
      this.#starting = undefined;
      throw error;
    });
    await this.#starting;
    return this;
  }

  /** What it starts with. */
  _settings() {
    return this.#options;
  }

  async #start() {
    const { stallTimeout = true, ...options } = clusterOptions(this._settings());
    const { handle } = await start({ op: 'start', options: { program: programName(), ...options, stallTimeout } });
    this._printsWarnings = options.stderrWarnings !== false;
    this.#handle = handle;
    this.#failure = undefined;
    this.stallTimeout = typeof stallTimeout === 'number' ? stallTimeout : undefined;
    begin(this);
    this.#declareInterest();
    this.#ended = this.#tell(handle);
    return handle;
  }

  on(event, listener) {
    super.on(event, listener);
    this.#declareInterest();
    // `once` passes a wrapper, and waits for the next change.
    if (event === 'presence' && !listener.listener) {
      this.#lateListeners.push(listener);
      queueMicrotask(() => this.#replayArrivals());
    }
    return this;
  }

  addListener(event, listener) {
    return this.on(event, listener);
  }

  /** A program that listens for the lead may act on it, like one that polls. */
  #declareInterest() {
    if (this.listenerCount('leader') + this.listenerCount('change') > 0) this.isLeader();
  }

  #replayArrivals() {
    for (const listener of this.#lateListeners.splice(0)) {
      for (const peer of this.#peers.values()) {
        if (this.listeners('presence').includes(listener)) tell(() => listener.call(this, 'arrived', peer));
      }
    }
  }

  #emitPresence({ kind, node }) {
    this.#replayArrivals();
    if (kind === 'departed') this.#peers.delete(node.name);
    else this.#peers.set(node.name, node);
    tell(() => this.emit('presence', kind, node));
  }

  /** Makes events of what the node tells. */
  async #tell(handle) {
    // After a restart, the list begins empty.
    for (const node of [...this.#peers.values()]) this.#emitPresence({ kind: 'departed', node });
    for (;;) {
      const { event, ...told } = await ask({ op: 'event', on: handle }, { background: true });
      if (event === 'ended') {
        end(this);
        this.#handle = undefined;
        this.#starting = undefined;
        if (told.code) {
          this.#failure = told;
          tell(() => this._fail(new RaftError(told)));
        }
        tell(() => this.emit('stop'));
        return;
      }
      if (event === 'log') this._log(told);
      else if (event === 'presence') this.#emitPresence(told);
      else tell(() => this.emit(event, ...EVENT_ARGUMENTS[event].map((field) => told[field])));
    }
  }

  /** @param {string} line */
  _warn(line) {
    if (this.#options.log !== false) super._warn(line);
  }

  /** The node stopped by itself. */
  _fail(error) {
    this.emit('error', error);
  }

  _running() {
    if (this.#handle !== undefined) return this.#handle;
    const message = this.#failure ? `the node has stopped: ${this.#failure.message}` : 'the node does not run';
    throw new RaftError({ code: 'CLOSED', message });
  }

  async _on() {
    await this.#starting;
    return this._running();
  }

  /** Hands the lead over if it has it, and stops. */
  async stop() {
    this.#stopping ??= this.#stop().finally(() => {
      this.#stopping = undefined;
    });
    await this.#stopping;
  }

  async #stop() {
    await this.#starting?.catch(() => {});
    if (this.#handle === undefined) return;
    await ask({ op: 'stop', on: this.#handle, work: this._stoppingWork() });
    await this.#ended;
  }

  async [Symbol.asyncDispose]() {
    await this.stop();
  }

  /** Lets the process end although this node lives. */
  unref() {
    this.keepsAlive = false;
    keepAlive();
    return this;
  }

  ref() {
    this.keepsAlive = true;
    keepAlive();
    return this;
  }

  /** Whether this node is the only leader, for certain, at this moment. */
  isLeader() {
    return this.#handle !== undefined && native().isLeader(this.#handle);
  }

  /** How the node is; null unless it runs. */
  status() {
    const look = this._look();
    return look && { ...look.status, isLeader: look.isLeader, token: look.token };
  }

  /** The nodes that are there. */
  nodes() {
    return this._look()?.nodes ?? [];
  }

  _look() {
    return this.#handle === undefined ? null : native().look(this.#handle);
  }

  async waitForLeader(options) {
    return this._ask({ op: 'waitForLeader' }, options, ['timeout']);
  }

  async setMetric(metric) {
    await this._ask({ op: 'setMetric', metric });
  }

  /** Waits until this node is the only leader. */
  async leadership(options) {
    const lead = await this._ask({ op: 'lead' }, options);
    const fence = { on: lead.handle };
    const publish = async (topic, payload, given) => {
      await this._ask({ op: 'publish', topic, payload, fence }, given, PUBLISH_OPTIONS);
    };
    return Object.assign(new Claim(lead), { kv: { ...this._fenced(fence), publish }, publish });
  }

  /** Runs `work(signal, token, leader)` whenever this node leads. The node keeps the lead if that succeeds, and else gives way. */
  async tryLead(work, options) {
    checkWork(work);
    const given = known(options, []);
    let worker = {};
    const close = () => this.#workers.delete(worker.handle) && native().close(worker.handle);
    // A node of the 1.2.1 API may restart meanwhile. If the node does not run, `leadership` says so or waits for it.
    const declare = async () => {
      if (worker.handle && worker.on === this.#handle) return;
      const begun = await this._ask({ op: 'beginWork' }).catch(() => {});
      if (!begun) return;
      close();
      worker = { handle: begun.handle, on: this.#handle };
      this.#workers.add(worker.handle);
    };
    let isStopped = false;
    const claim = async () => {
      await declare();
      const lead = await this.leadership(given).catch((error) => {
        isStopped = error?.code === 'CLOSED' && !this.#failure;
        throw error;
      });
      lead._willRelease();
      await declare();
      return lead;
    };
    try {
      const result = await whileHeld(this, claim, work, given.signal, () => this.#leadAgain(work, given));
      if (worker.handle) await ask({ op: 'release', on: worker.handle });
      return result;
    } catch (error) {
      if (worker.handle && isStopped) return undefined;
      if (worker.handle && !isStopped && !given.signal?.aborted) native().crashed(worker.handle);
      throw error;
    } finally {
      close();
    }
  }

  /** Stands by again for work that has returned, and whose timers have since stopped. Its failure is an unhandled rejection. */
  async #leadAgain(work, options) {
    try {
      await this.tryLead(work, options);
    } catch (error) {
      if (this.#handle !== undefined && !this.#stopping && !options.signal?.aborted) throw error;
    }
  }

  /** The process exits with an error. That publishes the will, and on the leader counts as a failure of its work. */
  _crashed() {
    if (this.#handle !== undefined) native().crashed(this.#handle);
    const [worker] = this.#workers;
    if (worker !== undefined && this.isLeader()) native().crashed(worker);
  }

  /** Calls `handler(message, out)` for each message while this node leads. If it throws, another node takes over. */
  async consume(name, filters, handler, options) {
    checkWork(handler, 'the handler, after the name and the filters,');
    if (options?.batch !== undefined) throw wrong('`consume` takes one message at a time: call `consumeBatches`');
    const single = ([message], out) => handler(message, out);
    await consume(this, name, filters, single, { ...known(options, CONSUME_OPTIONS), batch: 1 });
  }

  /** Like `consume`, but passes all waiting messages to one call, up to the option `batch`. */
  async consumeBatches(name, filters, handler, options) {
    checkWork(handler, 'the handler, after the name and the filters,');
    await consume(this, name, filters, handler, known(options, ['batch', 'batchWait', ...CONSUME_OPTIONS]));
  }

  /** Judges the cluster and its consumers, as `mqraft status` does. */
  async health(options) {
    return this._ask({ op: 'health' }, options);
  }

  /** Deletes a consumer's session from the broker, with all messages that it has not handled. */
  async removeConsumer(name, options) {
    await this._ask({ op: 'removeConsumer', name }, options);
  }

  /** Leaves the lead to the other nodes for `time` milliseconds. */
  async stepDown(time) {
    await this._ask({ op: 'stepDown', time });
  }

  /** Continues without the nodes that this one waits for, which must be off. Writes that only they have are lost. */
  async takeOver() {
    await this._ask({ op: 'takeOver' });
  }

  /** Reads a key as it stands on this node: at once, and perhaps behind. */
  async getStale(key, encoding) {
    checkEncoding(encoding);
    const value = await this._ask({ op: 'getStale', key });
    return value && (encoding ? value.toString(encoding) : value);
  }
}

/** Options with which a program may take a client for a node. A node and a client may share one object of options. */
const NODE_OPTIONS = ['id', 'voters', 'expectVoters', 'auto', 'join', 'dataDir', 'witness', 'requests', 'mirror'];

/** A process that uses the cluster and is no node of it. */
class RaftClient extends State {
  #handle;
  #closed = new AbortController();
  /** Aborted when it is closed: what goes on under its claims ends then. */
  _closed = this.#closed.signal;

  constructor(handle, { stallTimeout, stderrWarnings }) {
    super();
    this._printsWarnings = stderrWarnings !== false;
    this.stallTimeout = typeof stallTimeout === 'number' ? stallTimeout : undefined;
    this.#handle = handle;
    begin(this);
  }

  static async connect(given, second) {
    const { signal, ...options } = clusterOptions(given);
    checkOnlyOptions(second);
    checkSignal(signal);
    const unused = NODE_OPTIONS.filter((name) => options[name] !== undefined);
    if (unused.length > 0) {
      process.emitWarning(`a client is no node, and has no use for ${unused.join(', ')}`, { code: 'RAFT_OPTION' });
    }
    const { handle } = await start({ op: 'connect', options }, { signal });
    return new RaftClient(handle, options);
  }

  _running() {
    if (this.#handle === undefined) throw new RaftError({ code: 'CLOSED', message: 'the client was closed before' });
    return this.#handle;
  }

  async _on() {
    return this._running();
  }

  /** The process exits with an error, which publishes the will. */
  _crashed() {
    if (this.#handle !== undefined) native().crashed(this.#handle);
  }

  async close() {
    const handle = this.#handle;
    this.#handle = undefined;
    this.#closed.abort();
    // Earlier calls are one `await` away from the native part, and must get there first.
    await undefined;
    if (handle !== undefined)
      await ask({ op: 'stop', on: handle, work: this._stoppingWork() }).finally(() => end(this));
  }

  async [Symbol.asyncDispose]() {
    await this.close();
  }
}

module.exports = { RaftClient, RaftNode };
