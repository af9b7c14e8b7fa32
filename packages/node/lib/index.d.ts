/// <reference types="node" />
import { EventEmitter } from 'node:events';

/** A key or a value to write: text is stored as UTF-8. */
export type Data = string | Uint8Array;

/** One key, all that begin alike, or all from one on up to another that is no longer meant. */
export type Range = Data | { key: Data } | { prefix: Data } | { from: Data; to?: Data };

/** The name of a PEM file, which is read again at each connect, or its content as MQTT.js takes it. */
export type Pem = string | Uint8Array | (string | Uint8Array)[];

/** How one is let in by the broker. All times are in milliseconds. */
export interface BrokerOptions {
  /** `mqtt://`, `mqtts://`, `ws://` or `wss://`; several brokers are used at once. */
  broker: string | string[];
  username?: string;
  password?: string;
  /** A file with the password; read again at each connect, as certificates are. */
  passwordFile?: string;
  /** The authority that the broker's certificate comes from; without it the system's are trusted. */
  ca?: Pem;
  /** This client's certificate. */
  certificate?: Pem;
  /** The same, by its name in MQTT.js. */
  cert?: Pem;
  /** The certificate's private key. */
  key?: Pem;
  /** Opens an encrypted `key` that is given as content. */
  passphrase?: string;
  /** For brokers that know their clients by it. No two processes may have the same. */
  clientId?: string;
  /** How long the broker waits for a sign of life; 5,000 by default. */
  keepAlive?: number;
  /** By default 5 is tried first. */
  mqttVersion?: '5' | '3.1.1' | 'auto';
  /** The protocol name for the TLS handshake, on a port that serves several. */
  alpn?: string;
  /** An HTTP proxy, `http://[user:password@]host:port`, or `'none'`. Default: that of `HTTPS_PROXY` and `NO_PROXY`. */
  proxy?: string;
}

/** Which cluster is meant. */
export interface ClusterOptions extends BrokerOptions {
  /** The cluster's name; `default` by default. */
  cluster?: string;
  /** The levels before the cluster's name in every topic. */
  prefix?: string;
  /** The secret that all nodes and clients share: {@link generateKey} makes one. */
  clusterKey?: string;
  /** A file with it, as `mqraft keygen` writes it. */
  clusterKeyFile?: string;
  /** Without a key: only for a broker on this machine. */
  insecure?: boolean;
  /** The broker in place of a key: it is reached by TLS, knows its clients and restricts their topics. */
  trustBroker?: boolean;
  /** How long a request waits for its answer. */
  requestTimeout?: number;
  /**
   * How long a service may be down after its machine vanishes; the other times follow from it unless they are set.
   * With `elect`, all nodes need the same value, or two can lead at once.
   */
  failover?: number;
  /**
   * How long the event loop may hang: 8,000 by default. The process then gives up the lead, and each election in which
   * another candidate waits, once its work has returned. It keeps its locks, and stands again when it wakes.
   *
   * Work that cannot be stopped ends the process with exit code 70: a minute beyond this time if a successor waits, or
   * this long after its lease has ended. With `false` or 0 the work may take any time.
   *
   * After a hang, an overdue callback can run before the `abort` event, so check `signal.aborted` or `isHeld` before
   * each step.
   */
  stallTimeout?: number | boolean;
  /** Whether warnings, such as a refused password, go to stderr while there is no `log` listener; `true` by default. */
  stderrWarnings?: boolean;
}

export interface NodeOptions extends ClusterOptions {
  /** The node's name, which no other has. */
  id: string;
  /**
   * In place of `voters`: a node that has no data joins the cluster that it hears, or else creates one. Two can
   * therefore lead while a broker's servers cannot reach each other, so use `voters` on a clustered or bridged broker.
   */
  auto?: boolean;
  /** As `auto`, but waits for a cluster instead of founding one: for every machine but the first. */
  join?: boolean;
  /** The nodes that found the cluster and vote, the same list on each. Their first start needs all of them. */
  voters?: string[];
  /** In place of `voters`: so many of the nodes that expect this number found the cluster. */
  expectVoters?: number;
  /** The directory of the node's log, for it alone. A node that loses it is a new node. */
  dataDir: string;
  /** The preference to lead: lower is better, and any is better than none. */
  metric?: number;
  /** What others see of the node beside its name. */
  tags?: Record<string, string>;
  /** Listens here for the other nodes, such as `0.0.0.0:7374`, so that they go on while the broker is away. */
  direct?: string;
  /** Lets one of two nodes go on without the other. It trusts one broker process on a third machine. */
  tiebreaker?: 'broker' | 'none';
  /** The same with a shell command, which switches the other machine off and ends with 0 once that is confirmed. */
  fence?: string;
  /** Where the tiebreaker cannot decide, a node goes on after so many milliseconds on the broker without a sign of its peer. */
  takeOverAfter?: number;
  /**
   * Makes `elect` safe on any broker: the most processes that ever run at once, from 1 to 9. A leader needs more than
   * half that many, and a process must end before its replacement starts.
   */
  replicas?: number;
  /** Declares that the broker is a single process, so that `elect` does not check that. */
  singleBroker?: boolean;
  /** Declares to `elect` that the data directories of all nodes end with their processes, as in a container. */
  ephemeral?: boolean;
  /** How long a voter waits for a silent leader; the same on all. With `elect`, two can otherwise lead at once. */
  electionTimeout?: number;
  /** Of an idle leader; two fifths of the election timeout by default. */
  heartbeatInterval?: number;
  /** Whether, and when, it hands the lead to a node with a better metric. */
  handOver?: boolean | { hysteresis?: number; hold?: number; tenure?: number };
  /** Keeps so many voters: one that stays silent gives its vote to another node. */
  autopilot?: number;
  /** Votes, and holds no state. */
  witness?: boolean;
  /** The common name of a fleet of node-raft-over-mqtt 1.2.1 that is to follow this cluster. */
  legacy?: string;
  /** Shows the cluster in Home Assistant, by MQTT discovery below this prefix. */
  homeAssistant?: string;
  /** Answers JSON requests of any MQTT client: reads, and writes below these prefixes. */
  requests?: boolean | string[];
  /** Publishes the keys that begin so as retained messages. */
  mirror?: string[];
  /** For brokers that allow one session for each user or client id. */
  oneSession?: boolean;
  /** Whether there are `log` events, and warnings on stderr; `true` by default. */
  log?: boolean;
}

/** The options of {@link RaftNode.elect}. Each one overrides a default of that mode. */
export type ElectOptions = Partial<Omit<NodeOptions, 'broker' | 'id' | 'voters' | 'expectVoters' | 'auto'>>;

/** The error of a failed call. If the native library is missing, the error is a plain `Error` with the code `NATIVE`. */
export class RaftError extends Error {
  /**
   * | code | meaning |
   * |---|---|
   * | `TIMED_OUT`, `NOT_YET`, `BUSY`, `FULL`, `TOO_LARGE`, `REFUSED` | Nothing was changed. |
   * | `UNKNOWN` | The write may have been applied. Read before you write again. |
   * | `NOT_FORMED` | The first start still waits for the voters in `missing`. |
   * | `COMPACTED` | A watch fell too far behind, or its revisions are void, as after a take-over. Read the keys again, and watch from there. |
   * | `LEASE_ENDED`, `CLOSED`, `STOPPED` | The leadership, the lock or the node has ended. |
   * | `OPTION` | An argument is invalid, or an option is unknown. |
   * | `FILE`, `BROKER`, `DATA_DIR` | A file, the broker or the data directory cannot be used. |
   * | `UNEXPECTED` | There is a bug, or the nodes' versions are incompatible. |
   */
  readonly code:
    | 'OPTION'
    | 'FILE'
    | 'BROKER'
    | 'DATA_DIR'
    | 'TIMED_OUT'
    | 'UNKNOWN'
    | 'NOT_FORMED'
    | 'TOO_LARGE'
    | 'BUSY'
    | 'LEASE_ENDED'
    | 'FULL'
    | 'COMPACTED'
    | 'REFUSED'
    | 'NOT_YET'
    | 'CLOSED'
    | 'STOPPED'
    | 'UNEXPECTED';
  /** Of `COMPACTED`: the first revision that is still kept. */
  readonly oldest?: number;
  /** Of `NOT_FORMED`: the voters that are missing. */
  readonly missing?: string[];
}

/**
 * Throw this from a consumer's handler while something that it needs is down, as in `new NotNow('no database', { cause })`.
 * The same messages come again after growing pauses, in order, and use up no attempt.
 */
export class NotNow extends Error {}

export interface Cancel {
  signal?: AbortSignal;
}

export interface RequestOptions extends Cancel {
  /** How long to wait for the answer, in milliseconds. */
  timeout?: number;
}

export interface Written {
  /** Whether it was done: a `cas` found the expected value, a `delete` the key. */
  applied: boolean;
  revision: number;
}

/** A key as it stands. */
export interface Entry {
  key: Buffer;
  value: Buffer;
  /** The revisions at which it came to be and was last set. */
  created: number;
  modified: number;
  /** How often it was set since it came to be. */
  version: number;
  lease: number | null;
}

export interface Change {
  kind: 'put' | 'delete';
  key: Buffer;
  /** `null` if it was removed. */
  value: Buffer | null;
  revision: number;
}

type Comparison = '==' | '!=' | '<' | '>';

export type Condition = { key: Data } & (
  | { absent: boolean }
  | { value: Data; is?: Comparison }
  | { version: number; is?: Comparison }
  | { created: number; is?: Comparison }
  | { modified: number; is?: Comparison }
  | { lease: number; is?: Comparison }
);

export type Action =
  | { put: Data; value: Data; lease?: number }
  /** With `prefix`, all keys that begin so. */
  | { delete: Data; prefix?: boolean }
  | { get: Data; prefix?: boolean }
  | { add: Data; delta?: number | bigint };

export interface Transaction {
  /** What must hold; all of it. */
  if?: Condition[];
  then?: Action[];
  else?: Action[];
}

export interface Transacted {
  /** Whether the conditions held. */
  succeeded: boolean;
  revision: number;
  /** Of each action: `null` for a put, the number that was deleted, the sum as of {@link State.add}, or what was read. */
  results: (null | number | Entry[])[];
}

export interface WatchOptions extends Cancel {
  /** The first revision that counts; by default what comes once the watch has {@link Watch.begun}. */
  from?: number;
  /** In place of `from`: begins with what is there, as changes of kind `put`. */
  current?: boolean;
}

/** Changes, each once and in order. */
export interface Watch extends AsyncIterableIterator<Change> {
  /** Settled once the watch has begun, with the revision after which it misses nothing. */
  readonly begun: Promise<number>;
  return(value?: unknown): Promise<IteratorResult<Change>>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** The properties of MQTT 5. With MQTT 3.1.1 they are neither sent nor received. */
export interface Properties {
  responseTopic?: string;
  correlationData?: Data;
  contentType?: string;
  /** The seconds after which the broker drops the message. */
  expiry?: number;
  /** Names and values, as from `Object.entries`. */
  userProperties?: [string, string][];
}

/** A message from the broker. */
export interface Message extends Properties {
  correlationData?: Buffer;
  topic: string;
  payload: Buffer;
  qos: 0 | 1;
  /** Whether the broker had retained it from before the subscription. */
  retained: boolean;
  /** Whether this or another node may already have handled it. */
  redelivered: boolean;
  /** The milliseconds that it has waited in this consumer. Its time at the broker is unknown, so it can be older. */
  waited: number;
}

export interface PublishOptions extends Cancel, Properties {
  /** 1 by default. */
  qos?: 0 | 1;
  retain?: boolean;
}

export interface WillOptions extends Pick<PublishOptions, 'qos' | 'retain' | 'signal'> {
  /** Published on the same topic after each connect. Closing then publishes the will too. */
  birth?: Data;
}

/** The options of a consumer, which docs/messaging.md explains. Use the same on every node. */
export interface ConsumeOptions extends Cancel {
  /** Commits the handler's writes through `out.kv` together with its messages, so that each counts once. Needs Mosquitto. */
  exactlyOnce?: boolean;
  /**
   * The milliseconds after which a call counts as failed, without the time that it waits for `out`. Its `out.signal` is
   * aborted, and its promise is left behind.
   */
  timeout?: number;
  /** The topic for messages that have failed too often. The consumer then goes on. */
  deadLetter?: string;
  /** How often a message is tried before it goes to `deadLetter`, 3 by default. */
  attempts?: number;
  /** Passes the retained messages first, each time that the consumer begins on a node. */
  retained?: boolean;
  /** Sets a message's `retained` if its publisher has. Needs MQTT 5. */
  retainAsPublished?: boolean;
  /** `false` sends each message only to the leader, for metered links. A failover then loses messages with QoS 0. */
  standbysListen?: boolean;
  /** A topic that retains `online` while the consumer runs on some node, and `offline` otherwise. */
  availability?: string;
}

/** A consumer, as the leader reports it. */
export interface ConsumerStatus {
  name: string;
  state: 'running' | 'waiting' | 'connecting' | 'unreachable' | 'stuck' | 'failed' | 'missing';
  node: string | null;
  /** How many messages the leader's process has handled. */
  handled: number;
  /** How many messages are known to be lost, under all leaders. */
  lost: number;
  /** How many messages have become dead letters, under all leaders. */
  deadLetters: number;
  /** How many messages were skipped because they expired in the consumer, under all leaders. */
  expired: number;
  /** For how many milliseconds the handler has been throwing {@link NotNow}, and why. */
  wait: number | null;
  waitCause: string | null;
  /** A kind of loss that the consumer would not notice, with the remedy. It does not change the verdict. */
  caveat: string | null;
  /** For how many milliseconds it has listened without a gap, or `null` while it does not listen. */
  listening: number | null;
  /** Whether it has handled its backlog, and messages wait for less than a second, or for their batch. */
  caughtUp: boolean;
  /** The milliseconds since the leader last finished a message. */
  idle: number | null;
  problem: string | null;
}

export interface Health {
  /** Whether nothing in the cluster needs attention. */
  ok: boolean;
  /** False while work on this node has failed, is stuck or cannot reach its session. Use it for a probe that restarts. */
  nodeOk: boolean;
  verdict: 'ok' | 'degraded' | 'down';
  reason: string;
  problems: string[];
  consumers: ConsumerStatus[];
}

/** The messages that match one filter. Leaving a `for await` loop unsubscribes. */
export interface Subscription extends AsyncIterableIterator<Message> {
  unsubscribe(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * The cluster's keys, for the leader's work. A write fails with `LEASE_ENDED` once that leadership is over, or with
 * `UNKNOWN` if it was in progress then. It never follows a write of the next leader.
 */
export type Kv = Pick<RaftNode, 'put' | 'delete' | 'cas' | 'add' | 'get' | 'entry' | 'list' | 'txn'>;

/** The second argument of a consumer's handler. It works until the handler ends. */
export interface Output {
  /** Queues a message. The one that is being handled is acknowledged only when the broker has accepted this one. */
  publish(topic: string, payload: Data, options?: PublishOptions): Promise<void>;
  /** Publishes on the response topic of `request`, with its correlation data. */
  reply(request: Message, payload: Data, options?: PublishOptions): Promise<void>;
  /** The keys. As with `publish`, a call that fails without being awaited fails the handler. */
  readonly kv: Kv;
  /** The leader's fencing token. */
  readonly token: number;
  /** Aborted if the node loses the lead or the call times out. The message then comes again. */
  readonly signal: AbortSignal;
}

/** Something that is held and can be lost. */
export interface Claim {
  /** The fencing token: it only ever grows from holder to holder. */
  readonly token: number;
  /** Aborted when it is lost or released. */
  readonly signal: AbortSignal;
  readonly isHeld: boolean;
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** Writes keys and publishes on behalf of one leadership. Once that is over, calls fail with `LEASE_ENDED`. */
export interface Leader extends Kv {
  /**
   * Publishes an MQTT message, which is not sent, or sent again, once the lead is lost. A message that was written to
   * the socket in time cannot be recalled, so a stalled link can still deliver it late.
   */
  publish(topic: string, payload: Data, options?: PublishOptions): Promise<void>;
}

/** The claim of the only leader. */
export interface Leadership extends Claim, Pick<Leader, 'publish'> {
  readonly kv: Kv;
}

export interface LockOptions extends Cancel {
  /** How long it outlives a process that vanishes, in milliseconds; 5,000 by default. */
  ttl?: number;
  /** How many may hold it at once; the same for all. */
  permits?: number;
}

/** With `priority`, `failback` or `permanent` an election is a service, which `mqraft service` lists and moves. */
export interface ElectionOptions extends Omit<LockOptions, 'permits'> {
  /** How long it outlives a process that vanishes, in milliseconds; by default 65 % of `failover`, or else 5,000. */
  ttl?: number;
  /** Of the fit standbys the one with the highest wins; 100 by default. */
  priority?: number;
  /**
   * The time in milliseconds for which a standby with a higher priority must be fit before the service moves to it.
   * By default the service stays. A candidate that keeps crashing waits longer.
   */
  failback?: number;
  /** The service stays listed, as down, when its last candidate has gone, until `mqraft service remove`. */
  permanent?: boolean;
}

/**
 * A candidate of a service, which can declare itself unfit or step down. It stands once at a time.
 *
 * @example
 * const candidate = await node.candidate('collector', 'gw-1', { priority: 150 });
 * adapter.on('lost', () => candidate.setUnfit('the adapter is gone')).on('found', () => candidate.setFit());
 * await candidate.whileElected(work);
 */
export interface Candidate {
  /** As {@link State.whileElected}. If it has to give way, the next one starts only after `work` has ended. */
  whileElected<T>(work: (signal: AbortSignal, token: number) => T | Promise<T>, options?: Cancel): Promise<T>;
  /** Waits until it has won. If it has to give way, release the claim within 10 s; after that it is released for you. */
  campaign(options?: Cancel): Promise<Claim>;
  /** Gives way, and wins no more until {@link setFit}. Operators see the reason. */
  setUnfit(why: string | Error): Promise<void>;
  setFit(): Promise<void>;
  /** Gives way, and lets others come first for a minute. If there is no other, it wins again. */
  stepDown(): Promise<void>;
}

export interface Member {
  name: string;
  voter: boolean;
  witness: boolean;
  /** Whether the leader hears it. */
  heard: boolean;
  caughtUp: boolean;
}

/** The calls that nodes and clients share. */
declare class State<Events extends Record<keyof Events, unknown[]>> extends EventEmitter<Events> {
  // Keys

  /** Sets a key. It is on the disks of a majority when this returns. */
  put(key: Data, value: Data, options?: RequestOptions & { lease?: number }): Promise<Written>;
  delete(key: Data, options?: RequestOptions): Promise<Written>;
  /** Sets a key if it has the expected value; `null` stands for a key that is not there. */
  cas(key: Data, expected: Data | null, value: Data | null, options?: RequestOptions): Promise<Written>;
  /**
   * Adds to a decimal number, and returns the sum. Beyond `Number.MAX_SAFE_INTEGER` that is a `bigint`, which its type
   * leaves out for the sake of all other sums.
   */
  add(key: Data, delta?: number | bigint, options?: RequestOptions): Promise<number>;
  /** Reads a value; what was written before is seen. */
  get(key: Data, options?: RequestOptions): Promise<Buffer | null>;
  get(key: Data, encoding: BufferEncoding): Promise<string | null>;
  get(key: Data, options: RequestOptions & { encoding: BufferEncoding }): Promise<string | null>;
  entry(key: Data, options?: RequestOptions): Promise<Entry | null>;
  list(range: Range, options?: RequestOptions): Promise<{ revision: number; entries: Entry[] }>;
  /** Does all of it at one revision, or nothing. */
  txn(transaction: Transaction, options?: RequestOptions): Promise<Transacted>;
  watch(range: Range, options?: WatchOptions): Watch;

  // Leases

  /** Begins a lease, with which keys go when it ends. */
  grant(ttl: number, options?: RequestOptions): Promise<{ lease: number; ttl: number }>;
  keepAlive(lease: number, options?: RequestOptions): Promise<{ lease: number; ttl: number }>;
  revoke(lease: number, options?: RequestOptions): Promise<Written>;

  // Locks and named elections

  /**
   * Waits for a lock: first come, first served. After an outage that ended its place in the queue it queues again.
   * A call that begins during an outage fails with `TIMED_OUT`.
   */
  lock(name: string, options?: LockOptions): Promise<Claim>;
  /** Takes a lock if it is free. */
  tryLock(name: string, options?: LockOptions): Promise<Claim | null>;
  /**
   * Runs `work` whenever this process wins the election `name`, and resolves when the work returns by itself. Others
   * see the winner as `value`. The winner need not be the leader, so a client can stand, and each job can have its own
   * election. For a node's only job, use {@link RaftNode.tryLead}.
   *
   * The signal is aborted when the election is lost. If `work` throws before that, this rejects and the next candidate
   * wins. It waits through an outage, and rejects with `CLOSED` once the node or client has ended.
   */
  whileElected<T>(
    name: string,
    value: Data,
    work: (signal: AbortSignal, token: number) => T | Promise<T>,
    options?: ElectionOptions,
  ): Promise<T>;
  /**
   * Waits as {@link lock} does, until this process wins the election `name`. Prefer {@link whileElected}, unless your
   * work is not one function. Release the claim when its signal is aborted: the successor waits up to 10 s for that.
   */
  campaign(name: string, value: Data, options?: ElectionOptions): Promise<Claim>;
  /** Makes a candidate of the service `name`, which can declare itself unfit or step down. It does not stand yet. */
  candidate(name: string, machine: string, options?: ElectionOptions): Promise<Candidate>;
  /** Returns the winner of a named election. */
  elected(name: string, options?: RequestOptions): Promise<{ value: Buffer; token: number } | null>;

  // Messages

  /** Publishes an MQTT message, and with QoS 1 waits for the broker's acknowledgement, also through an outage. */
  publish(topic: string, payload: Data, options?: PublishOptions): Promise<void>;
  /** Publishes on the response topic of `request`, with its correlation data. */
  reply(request: Message, payload: Data, options?: PublishOptions): Promise<void>;
  /** Sets the message that the broker publishes if this process dies or is cut off. */
  setWill(topic: string, payload: Data, options?: WillOptions): Promise<void>;
  /** Subscribes to a topic filter. It misses what is published while the connection is down. */
  subscribe(filter: string, options?: Pick<PublishOptions, 'qos' | 'signal'>): Promise<Subscription>;

  // The cluster

  members(options?: Cancel): Promise<{ leader: string; members: Member[] }>;
  /** Any JSON request of docs/mqtt-api.md but `watch`, as in `{ op: 'leases' }`. An answer with `error` rejects. */
  request(request: { op: string; [field: string]: unknown }, options?: Cancel): Promise<Record<string, unknown>>;
  /** Hands the lead to a voter, or to the best one; returns the new leader. */
  transfer(to?: string, options?: Cancel): Promise<string>;
}

export interface Status {
  connected: boolean;
  /** `null` while the cluster is not formed. */
  role: 'learner' | 'follower' | 'candidate' | 'leader' | null;
  term: number;
  leader: string | null;
  metric: number;
  leaderMetric: number | null;
  /** The leader's lease in milliseconds, which is about how long a failover takes; `null` while the cluster is not formed. */
  lease: number | null;
  voters: string[];
  missingVoters: string[];
  /** What an operator should look at, in words. */
  trouble: string | null;
}

/** A node that is online. */
export interface ActiveNode {
  name: string;
  role: string;
  /** It is `1e307` while the node steps down or stops, and `1e308` while its work has failed. */
  metric: number;
  tags: Record<string, string>;
}

export interface NodeEvents {
  /** This node is the only leader from now on; with the fencing token. */
  leader: [token: number];
  /** It no longer is. */
  follower: [];
  change: [status: Status];
  /** Another node came online, changed its role, metric or tags, or went offline. Those already online arrive first. */
  presence: [kind: 'arrived' | 'changed' | 'departed', node: ActiveNode];
  /** This node has connected, or lost its connection. Until it is back, `nodes()` may be outdated. */
  connection: [connected: boolean];
  /** It stopped by itself. */
  error: [error: RaftError];
  /** It has stopped. */
  stop: [];
  log: [line: string, level: 'info' | 'warn' | 'error', end?: { last: true }];
  /** The program hung, and the node gave up the lead; or it runs again. */
  stalled: [stalled: boolean];
}

/**
 * A node of a cluster: it votes, holds the state and may lead. Start one with {@link RaftNode.elect}.
 *
 * | to | call |
 * |---|---|
 * | run work on one node at a time | {@link tryLead} |
 * | handle MQTT messages on one node, and lose none in a failover | {@link consume} |
 * | run several jobs that may be on different machines, or a job in a client | {@link whileElected} |
 * | take turns at a resource | {@link lock} |
 * | ask whether this node leads right now | {@link isLeader} |
 *
 * Ctrl-C, `SIGTERM`, `SIGHUP` and `process.exit()` first hand over the lead, locks and elections. Before that, a
 * signal aborts the work of {@link tryLead} and {@link whileElected} and waits for it, and gives a consumer's running
 * handler up to 10 s to finish. A second Ctrl-C cuts that short. If the event loop hangs while no work runs, a signal
 * ends the process after a second, and its leases expire.
 *
 * If you listen for a signal yourself, nodes and clients work until you exit. After Ctrl-C or `SIGTERM`, they no longer
 * keep the process alive.
 *
 * @example
 * const node = await RaftNode.elect('mqtt://localhost', 'gw-1', { cluster: 'meters' });
 * await node.tryLead((signal, token) => pollMeters(signal, token));
 */
export class RaftNode extends State<NodeEvents> {
  // Starting and stopping

  /**
   * Starts a node for leader election and presence. The lowest `metric` leads, down to the last node left. It needs no
   * voters, a `dataDir` only if keys must outlast a container or a change of user, and a cluster key only for a broker
   * on another machine. On a clustered or bridged broker, set `replicas`.
   */
  static elect(broker: string | string[], name: string, options?: ElectOptions): Promise<RaftNode>;
  /** Starts a node whose cluster forms as the options say: with `auto`, `join`, `voters` or `expectVoters`. */
  static start(options: NodeOptions): Promise<RaftNode>;
  /** Makes a node that does not run until you call `start()`. */
  constructor(options: NodeOptions);
  start(): Promise<this>;
  /**
   * Gives up its locks and elections, hands the lead over if it has it, and stops. It first sends what was published,
   * unless the broker is away.
   *
   * It waits until the work of {@link tryLead} and {@link whileElected} has returned, so call it from outside that work.
   * A consumer's running handler gets 10 s to finish before its signal is aborted.
   */
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
  /** Lets the process end although this node runs. By default, a node keeps its process alive. */
  unref(): this;
  ref(): this;

  // Working as the leader

  /**
   * Runs `work` whenever this node leads, and resolves when the work returns by itself or the node is stopped. Its
   * signal is aborted when the lead is lost, and a planned hand-over waits for the work to return. Until then, its
   * writes and publishes through this node are tied to the lead, like those of `leader`. During an outage, this call
   * waits.
   *
   * After work that has succeeded, the node keeps the lead and the signal for any timer that the work has started. If
   * that listens for the abort or checks the signal, `work` runs again at the next lead.
   *
   * Call it once your program is ready. Before this call, the node leaves the lead to nodes that have work. It
   * competes at once, however, if you call {@link isLeader} or listen for `leader` or `change`.
   *
   * If `work` throws, this rejects and another node takes over. Call it again to become a candidate again, after a
   * back-off that outlasts a restart. An exit with an error code during the work counts as a failure too. An error
   * after the signal was aborted is only logged, and the node stands by.
   */
  tryLead<T>(
    work: (signal: AbortSignal, token: number, leader: Leader) => T | Promise<T>,
    options?: Cancel,
  ): Promise<T | undefined>;
  /**
   * Waits until this node leads. Prefer {@link tryLead}, which also reports a failure and waits for the next lead.
   * Release the claim when its signal is aborted: the successor waits up to 10 s for that.
   */
  leadership(options?: Cancel): Promise<Leadership>;
  /** Whether this node is the only leader, for certain, at this moment. */
  isLeader(): boolean;
  /** Changes the preference to lead: lower is better. */
  setMetric(metric: number): Promise<void>;
  /**
   * Leaves the lead to any other node for `time` milliseconds, 60,000 by default. A later call replaces the time, so 0
   * ends the step-down.
   */
  stepDown(time?: number): Promise<void>;

  // Consumers

  /**
   * Calls `handler` for each message, on the leader only, at least once and in order. It resolves when the node stops.
   * If the handler throws, this rejects, and the next leader gets the same message. Catch the error or set `deadLetter`
   * to go on.
   */
  consume(
    name: string,
    filters: string | string[],
    handler: (message: Message, out: Output) => unknown,
    options?: ConsumeOptions,
  ): Promise<void>;
  /**
   * Like {@link consume}, but passes all waiting messages to one call, up to `batch`, which is 100 by default. A batch
   * that is not full waits until its oldest message has waited for `batchWait` milliseconds, which is 0 by default.
   */
  consumeBatches(
    name: string,
    filters: string | string[],
    handler: (messages: Message[], out: Output) => unknown,
    options?: ConsumeOptions & { batch?: number; batchWait?: number },
  ): Promise<void>;
  /** Deletes a consumer's session from the broker, with all messages that it has not handled. */
  removeConsumer(name: string, options?: Cancel): Promise<void>;

  // The cluster

  status(): (Status & { isLeader: boolean; token: number | null }) | null;
  /** The nodes that are online. */
  nodes(): ActiveNode[];
  /** Asks all nodes, and judges the cluster and its consumers as `mqraft status` does. */
  health(options?: Cancel): Promise<Health>;
  /** Waits until this node knows a leader, and returns its name. */
  waitForLeader(options?: RequestOptions): Promise<string>;
  /** Continues without the missing nodes, which must be off, and serves keys again. Writes that only they have are lost. */
  takeOver(): Promise<void>;

  // Keys

  /** Reads a key as it stands on this node: at once, and perhaps behind. */
  getStale(key: Data): Promise<Buffer | null>;
  getStale(key: Data, encoding: BufferEncoding): Promise<string | null>;

  // The interface of 1.2.1

  /** The node of a program that was written for node-raft-over-mqtt 1.2.1; one for each process. */
  static initialize(client: MQTTClient, id: string): ClassicNode;
  static readonly TOPICS: { ELECTION: string; HEARTBEAT: string; VOTE: string };
  static readonly STATES: { FOLLOWER: string; CANDIDATE: string; LEADER: string };
}

/**
 * A process that uses a cluster without being a node. It cannot lead, so run exclusive work with {@link whileElected}.
 * Its `log` events say why that call gets no answer.
 *
 * A client keeps its process alive during that work, but not for a lock. It handles signals as a {@link RaftNode} does.
 */
export class RaftClient extends State<Pick<NodeEvents, 'log'>> {
  private constructor();
  static connect(options: ClusterOptions & Cancel): Promise<RaftClient>;
  /**
   * Gives up its locks and elections, and ends the connection. It waits up to 2 s for the work of {@link whileElected},
   * and sends what was published, unless the broker is away.
   */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** A new cluster key, the same for every node and client of a cluster. */
export function generateKey(): string;

// The interface of 1.2.1.

export interface CertificateManager {
  readonly MQTTClient: MQTTClient;
  readonly commonName: string;
  /** Each is the name of a PEM file, or its content. */
  loadCertificates(ca: Data | URL, certificate: Data | URL, key: Data | URL): CertificateManager;
  getCertificates(): { ca: Buffer; cert: Buffer; key: Buffer };
}

type Done = (error: Error | null) => void;

interface MessageOptions {
  qos?: 0 | 1 | 2;
  retain?: boolean;
  /** The topic as it is given, not below the certificate's common name. */
  nosuffix?: boolean;
}

/** `null` and `undefined` are an empty message. */
type Payload = string | ArrayBufferView | ArrayBuffer | null | undefined;

/** A message as MQTT.js shows it. */
export interface PublishPacket {
  cmd: 'publish';
  topic: string;
  payload: Buffer;
  qos: 0 | 1;
  retain: boolean;
  dup: boolean;
  length: number;
  messageId?: number;
}

export interface MQTTSessionEvents {
  connect: [packet: { cmd: 'connack'; sessionPresent: boolean; returnCode: number }];
  message: [topic: string, message: Buffer, packet: PublishPacket];
  offline: [];
  close: [];
  reconnect: [];
  error: [error: RaftError];
  end: [];
}

/** The session of a program's own messages, with these members of MQTT.js. It takes topics as they are. */
export interface MQTTSession extends EventEmitter<MQTTSessionEvents> {
  readonly connected: boolean;
  readonly disconnecting: boolean;
  publish(topic: string, message: Payload, options?: MessageOptions, callback?: Done): this;
  subscribe(
    topic: string | string[] | Record<string, { qos?: 0 | 1 | 2 }>,
    options?: MessageOptions,
    callback?: (error: Error | null, granted?: { topic: string; qos: number }[]) => void,
  ): this;
  unsubscribe(topic: string | string[], options?: MessageOptions, callback?: Done): this;
  /** Without `force` it first waits for all calls before it. The node goes on. */
  end(force?: boolean, callback?: () => void): this;
  end(callback: () => void): this;
}

export class MQTTClient {
  static readonly NOSUFFIX: 'nosuffix';
  static readonly Protocol: { readonly WS: 'ws'; readonly WSS: 'wss'; readonly MQTT: 'mqtt'; readonly MQTTS: 'mqtts' };
  host: string;
  port: number;
  hostProtocol: 'ws' | 'wss' | 'mqtt' | 'mqtts';
  protocol: 'ws' | 'wss' | 'mqtt' | 'mqtts';
  readonly certificateManager: CertificateManager;
  /** Null before `connect()`. */
  readonly client: MQTTSession | null;
  connect(): this;
  subscribe(
    topic: string | string[] | Record<string, { qos?: 0 | 1 | 2 }>,
    options?: MessageOptions,
    callback?: (error: Error | null, granted?: { topic: string; qos: number }[], topic?: string | string[]) => void,
  ): this;
  unsubscribe(
    topic: string | string[],
    options?: MessageOptions,
    callback?: (error: Error | null, topic: string | string[]) => void,
  ): this;
  publish(topic: string, message: Payload, options?: MessageOptions, callback?: Done): this;
  onMessage(callback: (topic: string, message: Buffer, packet: PublishPacket) => void): this;
}

/** A node with the interface of 1.2.1 and all that {@link RaftNode} has. */
export interface ClassicNode extends RaftNode {
  metric: number;
  readonly leaderMetric: number | null;
  electionTimeout: number;
  heartbeatInterval: number;
  /** These three are the options of `elect` with the same names. Set them before `start()`. */
  replicas: number | undefined;
  singleBroker: boolean | undefined;
  ephemeral: boolean | undefined;
  logFunction: ((message: string) => void) | undefined;
  log(message: string): void;
  readonly presenceManager: {
    readonly raftNode: ClassicNode;
    presenceInterval: number;
    getActiveNodesCount(): number;
    startPresencePublishing(): void;
  };
}
