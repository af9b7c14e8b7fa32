const assert = require('node:assert/strict');
const path = require('node:path');
const { after, test } = require('node:test');
const { RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, run, temporary, until } = require('./support.js');

after(endAll);

test('a node hears of those that were there, of a new metric, and of nodes that stop or are killed', async (t) => {
  const { url: broker } = await mosquitto();
  const options = (id) => ({ broker, insecure: true, id, voters: ['a'], dataDir: temporary(), metric: 5 });
  const first = await RaftNode.start({ ...options('a'), tags: { room: 'hall' } });
  t.after(() => first.stop());
  await first.waitForLeader();

  const node = await RaftNode.start(options('b'));
  t.after(() => node.stop());
  const events = [];
  node.on('presence', (kind, peer) => {
    events.push({ kind, ...peer, isListed: node.nodes().some(({ name }) => name === peer.name) });
  });
  const seen = (kind, name, holds = () => true) =>
    until(`${name} has ${kind}`, () => events.find((one) => one.kind === kind && one.name === name && holds(one)));

  assert.deepEqual((await seen('arrived', 'a')).tags, { room: 'hall' });
  const { child } = run(path.join(__dirname, 'member.js'), options('c'));
  await seen('arrived', 'c');
  await first.setMetric(7);
  await seen('changed', 'a', ({ metric }) => metric === 7);
  child.kill('SIGKILL');
  await seen('departed', 'c');
  await first.stop();
  await seen('departed', 'a');

  assert.deepEqual(
    events.filter(({ kind }) => kind !== 'changed').map(({ kind, name, isListed }) => [kind, name, isListed]),
    [
      ['arrived', 'a', true],
      ['arrived', 'c', true],
      ['departed', 'c', false],
      ['departed', 'a', false],
    ],
  );
});
