// `RaftNode.elect`, and what becomes of the lead when the leader's work fails, ends or steps down.

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { after, before, describe, test } = require('node:test');
const { RaftNode, generateKey } = require('node-raft-over-mqtt');
const { endAll, mosquitto, temporary, until } = require('./support.js');

let broker;
let clusters = 0;

before(async () => {
  broker = await mosquitto();
});

after(endAll);

/** Two nodes, of which the first has the better metric and leads. */
async function pair(t, options, url = broker.url) {
  const cluster = `c${++clusters}`;
  const start = (name, metric) => RaftNode.elect(url, name, { cluster, metric, stderrWarnings: false, ...options });
  const nodes = await Promise.all([start('a', 10), start('b', 20)]);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const isWhole = () => nodes.every((node) => node.status().voters.length === 2);
  await until('the best of two voters leads', () => isWhole() && nodes[0].isLeader(), 60_000);
  assert.ok(nodes[0].status().lease >= 1_000, 'in milliseconds');
  return nodes;
}

/** Checks that `node` stays the leader for longer than a better metric needs to take over. */
async function assertKeepsLead(node) {
  assert.ok(node.isLeader());
  await assert.rejects(once(node, 'follower', { signal: AbortSignal.timeout(4_500) }), { name: 'AbortError' });
}

const fail = () => {
  throw new Error('the port is gone');
};

describe('elect', { concurrency: 4 }, () => {
  test('one of three replicas says why it does not lead, and two have a leader', async (t) => {
    const options = { cluster: `c${++clusters}`, replicas: 3, ephemeral: true, stderrWarnings: false };
    const nodes = [await RaftNode.elect(broker.url, 'a', options)];
    t.after(() => Promise.all(nodes.map((node) => node.stop())));
    await until('the reason', () => /1 of 3 replicas/.test(nodes[0].status().trouble), 60_000);
    nodes.push(await RaftNode.elect(broker.url, 'b', options));
    await until('a leader', () => nodes.some((node) => node.isLeader()), 60_000);
  });

  test('a new node waits for stored keys until it takes over', async (t) => {
    const options = { cluster: `c${++clusters}`, stderrWarnings: false };
    const old = await RaftNode.elect(broker.url, 'a', options);
    await until('it leads', () => old.isLeader());
    await old.put('door', 'open');
    await old.stop();
    const node = await RaftNode.elect(broker.url, 'b', options);
    t.after(() => node.stop());
    await until('it names the way out', () => node.status().trouble?.includes('takeOver()'));
    assert.ok(!node.isLeader());
    await node.takeOver();
    assert.ok(!(await node.get('door')));
  });

  for (const [how, work] of Object.entries({ throws: fail, rejects: async () => fail() })) {
    test(`work that ${how} gives up the lead until it is started again`, async (t) => {
      const [a, b] = await pair(t);
      const { token: before } = a.status();
      await assert.rejects(a.tryLead(work), /the port is gone/);
      await until('the other leads', () => b.isLeader());
      await assertKeepsLead(b);
      const token = await a.tryLead((_, token) => token, { signal: AbortSignal.timeout(30_000) });
      assert.ok(token > before);
    });
  }

  test('the best node leads only while it is in tryLead, or listens for the lead', async (t) => {
    const cluster = `c${++clusters}`;
    const [a, b, c] = await Promise.all(
      [...'abc'].map((name, at) => RaftNode.elect(broker.url, name, { cluster, metric: at + 1 })),
    );
    t.after(() => Promise.all([a, b, c].map((node) => node.stop())));
    const standby = c.tryLead((signal) => once(signal, 'abort'));
    await until('the only node with work leads', () => c.status().isLeader);
    const cancel = new AbortController();
    assert.equal(await a.tryLead(() => 'done', { signal: cancel.signal }), 'done');
    cancel.abort();
    await until('it leads again', () => c.status().isLeader);
    await once(b, 'leader', { signal: AbortSignal.timeout(30_000) });
    await c.stop();
    assert.equal(await standby, undefined);
  });

  test('an exit with an error during the work brings a back-off after the restart', async (t) => {
    const start = [broker.url, 'a', { cluster: `c${++clusters}`, dataDir: temporary(), stderrWarnings: false }];
    const program = `require('node-raft-over-mqtt').RaftNode.elect(...${JSON.stringify(start)})
      .then((node) => node.tryLead(() => process.exit(3)))`;
    const [code] = await once(spawn(process.execPath, ['-e', program], { cwd: __dirname }), 'exit');
    assert.equal(code, 3);
    const node = await RaftNode.elect(...start);
    t.after(() => node.stop());
    await until('it backs off', () => node.status().trouble?.includes('failed lately'));
  });

  test('a late listener hears of the nodes that are online, and of a lost connection', async (t) => {
    const own = await mosquitto();
    const [a] = await pair(t, {}, own.url);
    const heard = [];
    a.on('presence', (kind, { name }) => heard.push(`${name} ${kind}`));
    a.on('connection', (connected) => heard.push(connected));
    await own.stop();
    await until('the loss', () => heard.includes(false));
    await own.start();
    await until('the return', () => heard.includes(true));
    assert.equal(heard[0], 'b arrived');
  });

  test('a node whose work has failed works again if no other node is left', async (t) => {
    const [a, b] = await pair(t);
    await b.stop();
    await assert.rejects(a.tryLead(fail), /the port is gone/);
    assert.equal(await a.tryLead(() => 'again', { signal: AbortSignal.timeout(8_000) }), 'again');
  });

  test('work can step down, and begins anew when that is ended', async (t) => {
    const [a, b] = await pair(t);
    let times = 0;
    const working = a.tryLead(async (signal) => {
      if (++times > 1) return;
      await a.stepDown();
      if (!signal.aborted) await once(signal, 'abort');
    });
    await until('the other leads', () => b.isLeader());
    await assertKeepsLead(b);
    await a.stepDown(0);
    await until('it works again', () => times === 2);
    await working;
    await assert.rejects(a.stepDown(-1), { code: 'OPTION' });
    await assert.rejects(a.stepDown('1s'), { code: 'OPTION' });
  });

  test('with a failover time of 30 s the work goes on through a restart of the broker', async (t) => {
    const own = await mosquitto();
    const [a] = await pair(t, { failover: 30_000 }, own.url);
    const claim = await a.leadership();
    await own.stop();
    await until('it misses the broker', () => !a.status().connected);
    await own.start();
    await a.put('door', 'open');
    assert.deepEqual([claim.isHeld, a.status().token], [true, claim.token]);
    await claim.release();
  });

  test('options override the defaults', async () => {
    const [dataDir, clusterKey] = [temporary(), generateKey()];
    const node = await RaftNode.elect(broker.url, 'x', { cluster: 'own', dataDir, clusterKey, tags: { room: 'hall' } });
    await node.tryLead(() => {});
    assert.deepEqual(node.nodes()[0].tags, { room: 'hall' });
    await node.stop();
    assert.ok(fs.existsSync(path.join(dataDir, 'identity')));
  });

  test('wrong arguments are named', async () => {
    for (const [args, message] of [
      [[{ broker: broker.url, id: 'a' }], /first argument of `elect` must be the broker's URL/],
      [[broker.url], /name must be text, not undefined/],
      [[broker.url, 'a', 10], /options must be an object/],
      [[broker.url, 'a', { metrik: 10 }], /metrik/],
      // Refused before any connection is made.
      [['mqtt://broker.invalid', 'a'], /generateKey/],
    ]) {
      await assert.rejects(RaftNode.elect(...args), { code: 'OPTION', message });
    }
  });
});
