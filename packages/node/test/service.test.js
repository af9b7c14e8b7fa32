// Elections with priorities, fitness and an operator's orders.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { after, before, test } = require('node:test');
const { RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, temporary, until } = require('./support.js');

let node;

before(async () => {
  const { url } = await mosquitto();
  node = await RaftNode.start({ broker: url, id: 'x', voters: ['x'], insecure: true, dataDir: temporary() });
  await node.waitForLeader();
});

after(async () => {
  await node.stop();
  endAll();
});

const service = async (name) => (await node.request({ op: 'services', name })).services[0];

test('a candidate fails back, is unfit and steps down, and the work never overlaps', async () => {
  const stop = new AbortController();
  const { signal } = stop;
  const log = [];
  const work = (machine) => async (lost) => {
    log.push(`+${machine}`);
    await once(lost, 'abort');
    await node.put('last', machine);
    log.push(`-${machine}`);
  };
  const runsOn = (machine) => until(`it runs on ${machine}: ${log}`, () => log.at(-1) === `+${machine}`);
  const low = node.whileElected('pump', 'low', work('low'), { priority: 100, signal });
  await runsOn('low');
  const candidate = await node.candidate('pump', 'high', { priority: 150, failback: 0 });
  const high = candidate.whileElected(work('high'), { signal });
  await runsOn('high');
  await candidate.setUnfit('no adapter');
  await runsOn('low');
  await until('operators see why', async () => (await service('pump')).standbys[0]?.why === 'no adapter');
  await candidate.setFit();
  await runsOn('high');
  await candidate.stepDown();
  await runsOn('low');
  assert.equal(log.join(' '), '+low -low +high -high +low -low +high -high +low');
  stop.abort();
  await Promise.all([low, high].map((ended) => assert.rejects(ended, { name: 'AbortError' })));
});

test('a claim that is forgotten passes on by itself, and one under work does not', async () => {
  let finish;
  const work = () =>
    new Promise((resolve) => {
      finish = resolve;
    });
  const working = node.whileElected('slow', 'a', work, { priority: 100 });
  await until('it works', () => finish);
  const forgotten = await node.campaign('forgetful', 'a', { priority: 100 });
  for (const name of ['slow', 'forgetful']) {
    await until('it is listed', () => service(name));
    await node.request({ op: 'stop', name });
    await until('it is asked to end', async () => (await service(name)).state === 'stopping');
  }
  await until('the forgotten one is released', async () => (await node.elected('forgetful')) === null);
  assert.equal(forgotten.isHeld, false);
  assert.equal(String((await node.elected('slow')).value), 'a');
  await node.request({ op: 'start', name: 'slow' });
  const first = finish;
  first();
  await until('it works anew', () => finish !== first);
  finish('done');
  assert.equal(await working, 'done');
});

test('a priority or a machine that cannot be is refused', async () => {
  await assert.rejects(node.campaign('pump', 'a', { priority: -1 }), { code: 'OPTION' });
  await assert.rejects(node.candidate('pump', 'a/b'), { code: 'OPTION', message: /machine/ });
});
