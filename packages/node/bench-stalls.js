// Measures how stalls and broker restarts interrupt the leader's work, and the downtime after the leader is killed.
// docs/internals/measuring.md describes the method. Needs Mosquitto and openssl.

const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const path = require('node:path');
const { monitorEventLoopDelay } = require('node:perf_hooks');
const { setTimeout: sleep } = require('node:timers/promises');
const { parseArgs } = require('node:util');
const { certificates, endAll, run, tlsMosquitto, until } = require('./test/support.js');

const USAGE = `usage: node packages/node/bench-stalls.js [OPTION…] PACKAGE…

Each PACKAGE is the folder of an installed version, or this repository after packages/node/build.js.

  --cases uplink,leader,restarts,kills   the faults
  --old-cases kills                      those of them that version 1.2.1 gets too
  --round-trips 1,80,300                 to the broker, in milliseconds
  --nodes 2,3                            the sizes of the clusters
  --options '{"failover":10000}'         for \`elect\`; version 1.2.1 keeps its defaults
  --log                                  prints each case's faults, events and log to stderr`;

const STALLS_MS = [1_500, 1_000, 2_000, 1_200, 1_800, 1_100, 1_900, 1_300, 1_700, 1_500];
const AFTER_STALL_MS = 7_000;
/** How long the broker is away at each restart. */
const RESTARTS_MS = [1_000, 1_000, 1_000];
/** Longer than the election timeout of version 1.2.1. */
const AFTER_RESTART_MS = 13_000;
/** How long a complete cluster runs before each kill. The kills are spread over the heartbeat interval of 1.2.1. */
const BEFORE_KILLS_MS = [4_300, 5_000, 5_700];
const SETTLE_MS = 4_000;
const POLL_MS = 50;
const DEADLINE_MS = 60_000;

/** The clock of bench-worker.js, in milliseconds. */
const now = () => Number(process.hrtime.bigint()) / 1e6;
const seconds = (ms) => (ms / 1000).toFixed(1);
const median = (values) => values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)];

let lastTurn = Promise.resolve();

/** Runs one task at a time, so that starting processes leave enough of the processor to the running ones. */
function inTurn(task) {
  const result = lastTurn.then(task);
  lastTurn = result.catch(() => {});
  return result;
}

/** Starts a relay to the broker. It delays all data, and holds it back until `stalledUntil`. */
async function relay(brokerPort, roundTripMs) {
  const link = { port: 0, stalledUntil: 0 };
  const forward = (from, to, delayMs, opensAt) => {
    let queue = Promise.resolve();
    const later = (deliver) => {
      const due = Math.max(now(), opensAt) + delayMs;
      const left = () => Math.max(due, link.stalledUntil) - now();
      queue = queue.then(async () => {
        while (left() > 0) await sleep(left());
        deliver();
      });
    };
    from.on('data', (chunk) => later(() => to.write(chunk)));
    from.on('error', () => {}).on('close', () => later(() => to.end()));
  };
  const server = net.createServer({ noDelay: true }, (near) => {
    const far = net.connect({ port: brokerPort, host: '127.0.0.1', noDelay: true });
    // TCP's handshake takes a round trip. Timers count whole milliseconds.
    forward(near, far, Math.floor(roundTripMs / 2), now() + roundTripMs);
    forward(far, near, Math.ceil(roundTripMs / 2), 0);
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  link.port = server.address().port;
  return link;
}

/** A broker, and nodes that each reach it through their own relay. */
class Site {
  /** Every process so far, including the killed ones. */
  processes = [];
  faults = [];
  #nodes = [];
  #setup;

  constructor(setup) {
    this.#setup = setup;
  }

  async start() {
    const { dir, size, roundTripMs } = this.#setup;
    await inTurn(async () => {
      this.broker = await tlsMosquitto(dir);
      for (let number = 1; number <= size; number++) {
        const link = await relay(this.broker.port, roundTripMs);
        const node = { name: `node-${number}`, link, state: fs.mkdtempSync(path.join(dir, 'state-')) };
        this.#nodes.push(node);
        await this.#load(node);
      }
    });
    this.startedAt = now();
    for (const node of this.#nodes) node.process.child.stdin.write('start\n');
    await this.#complete();
    await sleep(SETTLE_MS);
  }

  async stop() {
    for (const node of this.#nodes) if (node.process) this.#kill(node);
    await this.broker?.stop();
  }

  async stall(ms, { isLeaderOnly = false } = {}) {
    const leader = await this.#leader();
    const at = this.#record(`stall of ${isLeaderOnly ? leader.name : 'the uplink'} for ${ms} ms`);
    for (const { link } of isLeaderOnly ? [leader] : this.#nodes) link.stalledUntil = at + ms;
    await sleep(ms + AFTER_STALL_MS);
    await this.#leader();
  }

  async restartBroker(ms) {
    this.#record('restart of the broker');
    await this.broker.stop();
    await sleep(ms);
    await this.broker.start();
    await sleep(AFTER_RESTART_MS);
    await this.#leader();
  }

  /** Kills the leader, and restarts it once another node works. Returns the downtime. */
  async killLeader() {
    const victim = await this.#leader();
    const at = this.#record(`kill of ${victim.name}`);
    this.#kill(victim);
    const successor = await this.#leader();
    const downtime = Math.max(0, latest(successor, 'works').at - at);
    await inTurn(() => this.#load(victim));
    victim.process.child.stdin.write('start\n');
    await this.#complete();
    return downtime;
  }

  /** The periods in which a node worked, in the order of their starts. */
  spans() {
    const spans = this.processes.flatMap(({ lines, killedAt = Infinity }) => {
      const changes = lines.filter((line) => 'works' in line);
      return changes.flatMap(({ works, at }, index) => {
        const end = changes[index + 1];
        return works ? [{ from: at, to: end?.at ?? killedAt, isInterrupted: end !== undefined }] : [];
      });
    });
    return spans.sort((a, b) => a.from - b.from);
  }

  async #load(node) {
    const { dir, folder, options } = this.#setup;
    const given = { folder, port: node.link.port, name: node.name, options };
    const worker = run(path.join(__dirname, 'bench-worker.js'), given, dir, { XDG_STATE_HOME: node.state });
    node.process = { name: node.name, ...worker };
    this.processes.push(node.process);
    await this.#until(`${node.name} is loaded`, () => latest(node, 'loaded'));
  }

  #kill(node) {
    node.process.child.kill('SIGKILL');
    node.process.killedAt = now();
    node.process = undefined;
  }

  #record(fault) {
    const at = now();
    this.faults.push({ at, fault });
    return at;
  }

  #leader() {
    return this.#until('a node works', () => this.#nodes.find((node) => latest(node, 'works')?.works));
  }

  async #complete() {
    const knowsAll = (node) => latest(node, 'members')?.members === this.#nodes.length;
    await this.#until('all nodes are members', () => this.#nodes.every(knowsAll));
    await this.#leader();
  }

  #until(what, holds) {
    const check = async () => {
      // Dozens of cases wait at once, and the measured times come from the nodes.
      await sleep(POLL_MS);
      const ended = this.processes.find(
        ({ child, killedAt }) => !killedAt && (child.exitCode ?? child.signalCode) !== null,
      );
      if (ended) throw new Error(`${ended.name} has exited`);
      return holds();
    };
    return until(what, check, DEADLINE_MS);
  }
}

/** The last line in which a running node has reported this fact. */
const latest = (node, fact) => node.process?.lines.findLast((line) => fact in line);

/** How long the number of working nodes has satisfied `counts` between two times. */
function timeWith(counts, spans, from, to) {
  const edges = spans.flatMap((span) => [span.from, span.to]).filter((at) => from < at && at < to);
  const times = [from, ...edges.sort((a, b) => a - b), to];
  const workers = (at) => spans.filter((span) => span.from <= at && at < span.to).length;
  return times.slice(1).reduce((sum, end, index) => sum + (counts(workers(times[index])) ? end - times[index] : 0), 0);
}

const interruptionsSince = (site, at) => site.spans().filter((span) => span.isInterrupted && span.to >= at);

/** Describes the interruptions so far. Each is attributed to the last fault before it, or to 0 if there was none. */
function interruptions(site) {
  const spans = site.spans();
  const causes = interruptionsSince(site, 0).map(({ to }) => site.faults.filter(({ at }) => at <= to).length);
  if (causes.length === 0) return '0';
  const idleMs = timeWith((workers) => workers === 0, spans, spans[0].from, now());
  return `${causes.length}, for ${seconds(idleMs)} s (at ${causes.join(' ')})`;
}

/** Kills the leader several times, each after `prepare`, and describes the downtimes. */
async function downtimes(site, prepare) {
  const [began, values] = [now(), []];
  for (const ms of BEFORE_KILLS_MS) {
    await prepare(ms);
    values.push(await site.killLeader());
  }
  const others = interruptionsSince(site, began).length;
  const note = others > 0 ? `; other interruptions: ${others}` : '';
  return `${seconds(median(values))} s (${values.map(seconds).join(' ')}${note})`;
}

const ROWS = {
  first: 'first leader',
  uplink: 'ten stalls of the uplink',
  leader: "ten stalls of the leader's link",
  restarts: 'three restarts of the broker',
  kills: 'downtime after a kill',
  lateKills: 'the same after the stalls',
  overlap: 'two work at once',
};

/** Each case runs on a new site, and fills in its rows. The longest comes first. */
const CASES = {
  async uplink(site, cells) {
    for (const ms of STALLS_MS) await site.stall(ms);
    cells.uplink = interruptions(site);
    // A successor may not know of the earlier stalls, so each leader gets one of its own.
    cells.lateKills = await downtimes(site, async (ms) => {
      await sleep(ms - SETTLE_MS);
      await site.stall(STALLS_MS[0]);
    });
  },
  async leader(site, cells) {
    for (const ms of STALLS_MS) await site.stall(ms, { isLeaderOnly: true });
    cells.leader = interruptions(site);
  },
  async kills(site, cells) {
    cells.kills = await downtimes(site, sleep);
  },
  async restarts(site, cells) {
    for (const ms of RESTARTS_MS) await site.restartBroker(ms);
    cells.restarts = interruptions(site);
  },
};

/** Runs one case for a column of the table, which is one package at one round trip and size. */
async function measure(name, column, printsLog) {
  const title = `${column.version}, ${column.roundTripMs} ms, ${column.size} nodes, ${name}`;
  const site = new Site(column);
  try {
    await site.start();
    column.firstMs.push(site.spans()[0].from - site.startedAt);
    await CASES[name](site, column.cells);
  } catch (error) {
    column.cells[name in column.cells ? 'lateKills' : name] = 'failed';
    fail(`${title}: ${error.message}`);
  }
  await site.stop();
  const overlapMs = timeWith((workers) => workers > 1, site.spans(), 0, now());
  column.overlapMs += overlapMs;
  // Version 1.2.1 does not promise a single leader.
  if (overlapMs > 0 && column.hasElect) fail(`${title}: two nodes worked at once for ${overlapMs.toFixed(1)} ms`);
  if (printsLog) printLog(title, site);
}

function fail(message) {
  console.error(message);
  process.exitCode = 1;
}

function printLog(title, site) {
  const lines = site.processes.flatMap(({ name, lines }) => lines.map((line) => ({ name, ...line })));
  for (const { at, ...facts } of [...site.faults, ...lines].sort((a, b) => a.at - b.at)) {
    console.error(`${title}: ${((at - site.startedAt) / 1000).toFixed(3)} ${JSON.stringify(facts)}`);
  }
}

/** Prints the columns of one round trip and size. */
function printTable(columns) {
  for (const { cells, firstMs, overlapMs } of columns) {
    if (firstMs.length > 0) cells.first = `${seconds(median(firstMs))} s (at most ${seconds(Math.max(...firstMs))})`;
    cells.overlap = overlapMs > 0 ? `for ${overlapMs.toFixed(0)} ms` : 'never';
  }
  const rows = Object.entries(ROWS).filter(([row]) => columns.some(({ cells }) => row in cells));
  const table = [
    [`${columns[0].roundTripMs} ms, ${columns[0].size} nodes`, ...columns.map(({ version }) => version)],
    ...rows.map(([row, label]) => [`  ${label}`, ...columns.map(({ cells }) => cells[row] ?? '-')]),
  ];
  const pad = (cell, index) => cell.padEnd(Math.max(...table.map((row) => row[index].length)));
  console.log(`${table.map((row) => row.map(pad).join('   ').trimEnd()).join('\n')}\n`);
}

async function compare({ folders, cases, oldCases, roundTrips, sizes, options, printsLog }) {
  const packages = folders.map((folder) => ({
    folder,
    version: require(`${folder}/package.json`).version,
    hasElect: 'elect' in require(folder).RaftNode,
  }));
  // Version 1.2.1 reads only RSA certificates.
  const dir = certificates('plant', ['rsa:2048']);
  process.env.TMPDIR = dir;
  process.on('exit', () => {
    endAll();
    fs.rmSync(dir, { recursive: true, maxRetries: 3 });
  });
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
  const current = packages.find(({ hasElect }) => hasElect);
  if (current) fs.writeFileSync(path.join(dir, 'cluster.key'), require(current.folder).generateKey(), { mode: 0o600 });

  const table = (setup) => packages.map((it) => ({ ...it, ...setup, cells: {}, firstMs: [], overlapMs: 0 }));
  const tables = roundTrips.flatMap((roundTripMs) => sizes.map((size) => table({ dir, options, roundTripMs, size })));
  const lateness = monitorEventLoopDelay();
  lateness.enable();
  const columnsOf = (name) => tables.flat().filter(({ hasElect }) => hasElect || oldCases.includes(name));
  await Promise.all(cases.flatMap((name) => columnsOf(name).map((column) => measure(name, column, printsLog))));

  console.log("Interruptions of the leader's work, with the faults that caused them, and times as medians\n");
  tables.forEach(printTable);
  const [p99, max] = [lateness.percentile(99), lateness.max].map((ns) => (ns / 1e6).toFixed(0));
  console.log(`The relays' timer of 10 ms took ${p99} ms at p99, and ${max} ms at most.`);
}

function parseArguments() {
  const text = (value) => ({ type: 'string', default: value });
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      cases: text(Object.keys(CASES).join()),
      'old-cases': text('kills'),
      'round-trips': text('1,80,300'),
      nodes: text('2,3'),
      options: text('{}'),
      log: { type: 'boolean' },
    },
  });
  const numbers = (option, least) =>
    values[option].split(',').map((value) => {
      if (/^\d+$/.test(value) && Number(value) >= least) return Number(value);
      throw new Error(`--${option} takes whole numbers of at least ${least}, not '${value}'`);
    });
  const [cases, oldCases] = [values.cases, values['old-cases']].map((list) => [...new Set(list.split(','))]);
  const unknown = [...cases, ...oldCases].find((name) => !Object.hasOwn(CASES, name));
  if (unknown !== undefined) throw new Error(`there is no case '${unknown}'`);
  if (positionals.length === 0) throw new Error('name at least one package');
  return {
    folders: positionals.map((folder) => path.resolve(folder)),
    cases,
    oldCases,
    roundTrips: numbers('round-trips', 0),
    sizes: numbers('nodes', 2),
    options: JSON.parse(values.options),
    printsLog: values.log,
  };
}

try {
  compare(parseArguments());
} catch (error) {
  console.error(`${error.message}\n\n${USAGE}`);
  process.exitCode = 2;
}
