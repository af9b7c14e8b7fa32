// Publishing, subscribing and consumers.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { once } = require('node:events');
const { after, describe, test } = require('node:test');
const { RaftClient, RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, until } = require('./support.js');

after(endAll);

async function site(t, ...names) {
  const broker = await mosquitto();
  const start = (name, at) =>
    RaftNode.elect(broker.url, name, { metric: 10 + 10 * at, stderrWarnings: false, stallTimeout: false });
  const nodes = await Promise.all(names.map(start));
  const client = await RaftClient.connect({ broker: broker.url, insecure: true });
  t.after(() => Promise.all([client.close(), ...nodes.map((node) => node.stop())]));
  await until('a leader', () => nodes[0].isLeader() && nodes[0].status().voters.length === names.length, 60_000);
  const subscribed = () => until('the subscription', () => client.get('_/consumer/test'));
  return { broker, nodes, client, subscribed };
}

const nextText = async (subscription) => `${(await subscription.next()).value.payload}`;

describe('messaging', { concurrency: true, timeout: 120_000 }, () => {
  test('publishes keep their order, and a subscription ends when it is told to', async (t) => {
    const { nodes, client } = await site(t, 'a');
    await nodes[0].publish('a/kept', Buffer.from([255]), { retain: true });
    const subscription = await client.subscribe('a/+');
    const kept = {
      topic: 'a/kept',
      payload: Buffer.from([255]),
      qos: 1,
      retained: true,
      redelivered: false,
      waited: 0,
    };
    assert.deepEqual((await subscription.next()).value, kept);
    const numbers = Array.from({ length: 600 }, (_, number) => `${number}`);
    await Promise.all(numbers.map((number) => nodes[0].publish('a/b', number)));
    for (const number of numbers) assert.equal(await nextText(subscription), number);
    const [last] = await Promise.all([subscription.next(), subscription.unsubscribe()]);
    assert.ok(last.done);
    await assert.rejects(client.publish('a/#', ''), { code: 'OPTION' });
    await assert.rejects(client.subscribe('a', { qos: 2 }), { code: 'OPTION' });
  });

  test('the message of a handler that throws goes to the next node', async (t) => {
    const { nodes, client, subscribed } = await site(t, 'a', 'b');
    const broken = new Error('no database');
    const first = nodes[0].consume('test', 'in', async ({ payload }, out) => {
      if (`${payload}` === '2') throw broken;
      await out.publish('out', `a ${payload}`);
    });
    const failed = assert.rejects(first, (error) => error === broken);
    const second = nodes[1].consume('test', ['in'], (it, out) => out.publish('out', `${it.payload} ${it.redelivered}`));
    const [out] = await Promise.all([client.subscribe('out'), subscribed()]);
    for (const number of '12') await client.publish('in', number);
    assert.deepEqual([await nextText(out), await nextText(out)], ['a 1', '2 true']);
    await Promise.all([failed, second, nodes[1].stop()]);
    await nodes[0].removeConsumer('test');
  });

  test('a handler learns that the lead is lost, and cannot publish afterwards', async (t) => {
    const { broker, nodes, client, subscribed } = await site(t, 'a', 'b');
    const stop = new AbortController();
    let late;
    const handler = async (_, out) => {
      await published;
      await Promise.all([once(out.signal, 'abort'), broker.stop()]);
      late = await out.publish('out', 'late').catch((error) => error.code);
      stop.abort();
    };
    const published = subscribed().then(() => client.publish('in', '1'));
    await assert.rejects(nodes[0].consume('test', 'in', handler, { signal: stop.signal }), { name: 'AbortError' });
    assert.equal(late, 'BROKER');
  });
});

test('a message that waited for a blocked event loop is not handled without the lead', async (t) => {
  const { broker, nodes, subscribed } = await site(t, 'a');
  const calls = [];
  nodes[0].consume('test', 'in', () => calls.push(nodes[0].isLeader()));
  await subscribed();
  const publish = `const { RaftClient } = require('node-raft-over-mqtt');
    RaftClient.connect({ broker: '${broker.url}', insecure: true }).then(async (client) => {
      await client.publish('in', '1');
      await client.members();
      // For longer than any lease.
      process.kill(${broker.pid()}, 'SIGSTOP');
      setTimeout(() => process.kill(${broker.pid()}, 'SIGCONT'), 6000);
    });`;
  execFileSync(process.execPath, ['-e', publish], { cwd: __dirname, timeout: 60_000 });
  await until('the lead returns', () => calls.length > 0, 60_000);
  assert.deepEqual(calls, [true]);
});
