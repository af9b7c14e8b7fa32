// Programs for node-raft-over-mqtt 1.2.1: the example of its README as it stands there, with client certificates.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { afterEach, test } = require('node:test');
const { certificates, endAll, examples, installed, run, tlsMosquitto, until } = require('./support.js');

const KILLS = Number(process.env.MQRAFT_KILLS ?? 10);

/** The common name of certificates is what topics begin with, and here it is what the broker lets its clients use. */
const NAME = 'Plant 7';

/** Where programs run, and the port of their broker: one that remembers a cluster lets no second one be founded. */
async function site() {
  const dir = certificates(NAME);
  fs.writeFileSync(path.join(dir, 'acl'), 'pattern readwrite %u/#\n');
  const { port } = await tlsMosquitto(installed(dir), `acl_file ${path.join(dir, 'acl')}`);
  return { dir, port };
}

afterEach(endAll);

/** The program of README.md, for this site's broker and this id, and what a test adds. */
function program({ dir, port }, id, more) {
  const [example] = examples('## Programs for version 1');
  const file = path.join(dir, `${id}.js`);
  fs.writeFileSync(file, example.replace('8883', port).replace("'node-1'", `'${id}'`) + more);
  return file;
}

/**
 * Prints since when the node leads, until when it did, and when it has been one of three voters that hear
 * each other for a second: a voter that has just started grants no vote before a lease of its former life
 * has ended.
 */
const REPORT = `
let since;
let last;
let there;
let isReady = false;
setInterval(() => {
  const now = Date.now();
  const leads = raftNode.isLeader();
  if (leads) last = now;
  if (leads !== (since !== undefined)) {
    since = leads ? now : undefined;
    console.log(JSON.stringify(leads ? { since, lease: raftNode.status().lease } : { until: last }));
  }
  if (isReady) return;
  const status = raftNode.status();
  const isThere = status?.leader != null && status.voters.length === 3 && raftNode.presenceManager.getActiveNodesCount() === 3;
  there = isThere ? (there ?? now) : undefined;
  if (!isThere || now - there < 1000) return;
  isReady = true;
  console.log(JSON.stringify({ ready: now }));
}, 1);`;

test(`the leader is killed ${KILLS} times: another leads, and never two at once`, async () => {
  // Two sites side by side: most of the time is waiting.
  const sites = [Math.ceil(KILLS / 2), Math.floor(KILLS / 2)].map(async (kills) => killLeaders(await site(), kills));
  const gaps = (await Promise.all(sites)).flat().sort((a, b) => a - b);
  console.log(
    `${KILLS} kills: without a leader for ${gaps[gaps.length >> 1]} ms at the median, ${gaps.at(-1)} ms at most`,
  );
  // A lease of a second has to end; the rest is an election, which takes longer where the machine is busy.
  // So only `.ci/release npm`, which has the machine to itself, limits the median.
  if (process.env.MQRAFT_KILLS) assert.ok(gaps[gaps.length >> 1] < 1_200, `${gaps.join(', ')} ms`);
});

/** Kills the leader, so many times, and checks that no two led at once: how long there was none each time. */
async function killLeaders(where, kills) {
  const start = (id) => ({ id, ...run(program(where, id, REPORT), {}, where.dir) });
  const leads = ({ lines }) => lines.findLast((line) => line.since || line.until)?.since;
  const isReady = ({ lines }) => lines.some((line) => line.ready);
  let programs = ['node-1', 'node-2', 'node-3'].map(start);
  /** Which node led from when to when. */
  const reigns = [];
  const note = ({ id, lines }, killed) => {
    const changes = lines.filter((line) => line.since || line.until);
    for (const [i, { since }] of changes.entries()) {
      if (since) reigns.push({ id, since, until: changes[i + 1]?.until ?? killed });
    }
  };
  const gaps = [];
  for (let kill = 0; kill < kills; kill++) {
    await until('all vote', () => programs.every(isReady));
    const leader = await until('one leads', () => programs.find(leads));
    leader.child.kill('SIGKILL');
    const killed = Date.now();
    await leader.ended;
    note(leader, killed);
    const others = programs.filter((one) => one !== leader);
    programs = [...others, start(leader.id)];
    const { since, lease } = await until('another leads', () => others.find(leads)?.lines.findLast((it) => it.since));
    gaps.push(since - killed);
    // The lease grows if a busy machine stalls the leader.
    assert.ok(since - killed < lease + 4_000, `${since - killed} ms with a lease of ${lease} ms`);
  }
  for (const one of programs) {
    one.child.kill('SIGKILL');
    await one.ended;
    note(one, Date.now());
  }
  reigns.sort((a, b) => a.since - b.since);
  for (const [i, reign] of reigns.entries()) {
    const next = reigns[i + 1];
    assert.ok(!next || reign.until < next.since, `two at once: ${JSON.stringify([reign, next])}`);
  }
  return gaps;
}

test('every member of 1.2.1 does what it did', async () => {
  const { dir, port } = await site();
  const report = path.join(dir, 'members.js');
  fs.writeFileSync(
    report,
    `(${members})().then(() => process.exit(0), (error) => process.exit(console.error(error) ?? 1));`,
  );
  const { ended, lines } = run(report, { port }, dir);
  assert.deepEqual(await ended, { code: 0, signal: null });
  assert.deepEqual(lines.at(-1), { done: true });
});

/** Runs as a program of its own, since a process has one node of this kind. */
async function members() {
  const assert = require('node:assert/strict');
  const fs = require('node:fs');
  const { MQTTClient, RaftNode } = require('node-raft-over-mqtt');
  const { port } = JSON.parse(process.argv[2]);
  const until = async (holds) => {
    const end = Date.now() + 20_000;
    while (!holds()) {
      assert.ok(Date.now() < end, `in time: ${holds}`);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
  };

  const client = new MQTTClient();
  assert.deepEqual([client.host, client.port, client.hostProtocol], ['your-mqtt-broker-host', 8883, 'mqtts']);
  assert.throws(() => client.connect(), { code: 'OPTION', message: /loadCertificates/ });
  assert.throws(() => client.certificateManager.loadCertificates('authority.pem', 'none.pem', 'key.pem'), {
    code: 'FILE',
    message: /none\.pem: there is no such file/,
  });
  assert.throws(() => client.certificateManager.loadCertificates('authority.pem', 'certificate.pem', 'ca.key'), {
    code: 'FILE',
    message: /ca\.key is the key of another certificate/,
  });
  assert.throws(() => Object.assign(client, { port: 0 }), { code: 'OPTION' });
  assert.throws(() => Object.assign(client, { protocol: 'http' }), { code: 'OPTION', message: /mqtt, mqtts/ });
  client.host = '127.0.0.1';
  client.port = port;
  client.hostProtocol = MQTTClient.Protocol.MQTTS;
  assert.equal(
    client.certificateManager.loadCertificates('authority.pem', 'certificate.pem', 'key.pem').commonName,
    'Plant 7',
  );
  assert.ok(client.certificateManager.getCertificates().cert.includes('BEGIN CERTIFICATE'));

  // Messages of the program.
  const heard = [];
  const uncaught = [];
  process.on('uncaughtException', (error) => uncaught.push(error.message));
  const fail = (message) => {
    throw new Error(message);
  };
  assert.equal(client.connect(), client);
  const call = (method, ...args) =>
    new Promise((resolve) => {
      assert.equal(
        client[method](...args, (...results) => resolve(results)),
        client,
      );
    });
  fs.renameSync('key.pem', 'away.pem');
  assert.equal((await call('publish', 'door', 'open'))[0].code, 'FILE');
  fs.renameSync('away.pem', 'key.pem');
  client.onMessage((topic) => fail(`on ${topic}`));
  client.onMessage((topic, message) => heard.push(`${topic}: ${message}`));
  assert.deepEqual(await call('subscribe', 'door', { qos: 1 }), [
    null,
    [{ topic: 'Plant 7/door', qos: 1 }],
    'Plant 7/door',
  ]);
  assert.equal((await call('subscribe', 'Plant 7/lamp', { nosuffix: true }))[0], null);
  assert.deepEqual(await call('publish', 'door', 'open', { qos: 1 }), [null]);
  assert.deepEqual(await call('publish', 'lamp', Buffer.from('on'), {}), [null]);
  await until(() => heard.length === 2);
  assert.deepEqual(heard.sort(), ['Plant 7/door: open', 'Plant 7/lamp: on']);
  await until(() => uncaught.length === 2);
  assert.deepEqual(uncaught.sort(), ['on Plant 7/door', 'on Plant 7/lamp']);
  assert.deepEqual(await call('unsubscribe', 'door'), [null, 'Plant 7/door']);

  // The node.
  const node = RaftNode.initialize(client, 'host:4711');
  assert.equal(RaftNode.initialize(client, 'another'), node);
  assert.throws(() => new RaftNode(client, 'another'), { code: 'OPTION', message: /already/ });
  const { presenceManager } = node;
  for (const [owner, member] of [
    [node, 'presenceManager'],
    [node, 'leaderMetric'],
    [client, 'certificateManager'],
    [client, 'client'],
    [client.certificateManager, 'MQTTClient'],
  ]) {
    assert.equal(Reflect.set(owner, member, null), false, member);
  }
  assert.deepEqual(
    [RaftNode.TOPICS.VOTE, RaftNode.STATES.LEADER, MQTTClient.NOSUFFIX],
    ['raft/vote', 'leader', 'nosuffix'],
  );
  assert.deepEqual(
    [node.electionTimeout, node.heartbeatInterval, node.metric, presenceManager.presenceInterval, node.leaderMetric],
    [8_000, 2_000, 1e6, 3_000, null],
  );
  assert.throws(() => Object.assign(node, { electionTimeout: 0 }), { code: 'OPTION' });
  assert.throws(() => Object.assign(node, { logFunction: 'print' }), { code: 'OPTION' });
  assert.equal(node.isLeader(), false);
  const logged = [];
  node.logFunction = (line) => logged.push(line);
  node.log('mine');
  assert.deepEqual(logged, ['mine']);
  node.start();
  await until(() => node.isLeader());
  assert.equal(presenceManager.getActiveNodesCount(), 1);
  assert.equal(presenceManager.raftNode, node);
  await until(() => logged.some((line) => line.includes('is_leader is true')));

  // Nodes with 1.2.1 follow it: it tells them of a leader that is better than all of them.
  const heartbeat = /^Plant 7\/raft\/heartbeat: \d+:host_4711-[0-9a-f]{8}:-Infinity:/;
  assert.deepEqual((await call('subscribe', 'raft/heartbeat', { qos: 1 }))[0], null);
  assert.deepEqual(await call('publish', 'raft/presence', 'a-node-with-1.2.1', { qos: 1 }), [null]);
  await until(() => heard.some((message) => heartbeat.test(message)));

  // Setters take effect while it runs.
  assert.equal(node.leaderMetric, 1e6);
  node.metric = Infinity;
  assert.equal(node.metric, Infinity);
  node.metric = 5;
  await until(() => node.leaderMetric === 5);
  const tokens = [];
  const work = (signal, token) => {
    tokens.push(token);
    return new Promise((resolve) => signal.addEventListener('abort', resolve));
  };
  const working = node.tryLead(work);
  await until(() => tokens.length === 1);
  node.electionTimeout = 2_000;
  node.heartbeatInterval = 500;
  assert.throws(() => Object.assign(node, { replicas: '1' }), /number/);
  node.replicas = 1;
  presenceManager.presenceInterval = 1_000;
  await until(() => !node.isLeader());
  await until(() => node.isLeader());
  assert.equal(node.leaderMetric, 5);
  assert.equal(await node.put('door', 'open').then(() => node.get('door', 'utf8')), 'open');

  await until(() => tokens.length === 2);

  // A node that the program has stopped stays so, also when that was while it was to start anew.
  node.electionTimeout = 1_000;
  await node.stop();
  presenceManager.presenceInterval = 2_000;
  await new Promise((resolve) => setTimeout(resolve, 500));
  assert.equal(node.status(), null);
  assert.equal(await working, undefined);
  node.logFunction = () => fail('log');
  await node.start();
  await until(() => node.isLeader());
  await until(() => uncaught.includes('log'));
  console.log(JSON.stringify({ done: true }));
}
