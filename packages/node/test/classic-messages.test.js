// The messages of programs for node-raft-over-mqtt 1.2.1, on a real broker. What they expect of payloads, packets and
// topics is what 1.2.1 does.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const path = require('node:path');
const { afterEach, test } = require('node:test');
const { MQTTClient, RaftNode } = require('node-raft-over-mqtt');
const { certificates, endAll, mosquitto, temporary, until } = require('./support.js');

const FLEET = certificates('fleet');

/** @type {(() => unknown)[]} */
const endings = [];

afterEach(async () => {
  await Promise.all(endings.splice(0).map((end) => end()));
  endAll();
});

const call = (on, method, ...given) => new Promise((resolve) => on[method](...given, (...results) => resolve(results)));
const numbers = (length) => Array.from({ length }, (_, n) => n);

/** A client, and the packets that it has received. */
function connect({ port }, dir = FLEET) {
  const client = Object.assign(new MQTTClient(), { host: '127.0.0.1', port, protocol: 'mqtt' });
  const files = ['authority.pem', 'certificate.pem', 'key.pem'].map((name) => path.join(dir, name));
  client.certificateManager.loadCertificates(...files);
  const heard = [];
  client.connect().onMessage((_topic, _message, packet) => heard.push(packet));
  client.client.on('error', () => {});
  endings.push(() => call(client.client, 'end', true));
  return { client, heard };
}

function start(client, id) {
  const node = new RaftNode(client, id);
  endings.push(() => node.stop());
  node.start();
  return node;
}

/** A way to the broker that is cut in place of each chunk from the client for which `cuts` is true. */
async function relay(broker, cuts) {
  const server = net.createServer({ noDelay: true }, (near) => {
    const far = net.connect({ port: broker.port, host: '127.0.0.1', noDelay: true });
    near.on('data', (chunk) => (cuts(chunk) ? near.destroy() : far.write(chunk)));
    near.on('error', () => {}).on('close', () => far.destroy());
    far.on('error', () => {}).pipe(near);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  endings.push(() => server.close());
  return server.address();
}

for (const qos of [0, 1]) {
  test(`a backlog and a burst with QoS ${qos} arrive whole and in order`, async () => {
    const broker = await mosquitto('max_queued_messages 0');
    const { client, heard } = connect(broker);
    await call(client, 'subscribe', 'reading');
    await broker.stop();
    await until('it knows', () => !client.client.connected);
    const [all, done] = [numbers(20_000), []];
    const publish = (n) => client.publish('reading', `${n}`, { qos }, (error) => done.push(error ?? n));
    all.slice(0, 15_000).forEach(publish);
    await broker.start();
    await until('it is back', () => client.client.connected);
    all.slice(15_000).forEach(publish);
    // A cost that grows with the square of their number takes minutes.
    await until('all arrive', () => heard.length >= all.length && done.length === all.length, 60_000);
    assert.deepEqual(done, all);
    assert.deepEqual(
      heard.map(({ payload }) => Number(payload)),
      all,
    );
  });
}

test('connections that break lose no message with QoS 1, and none overtakes another', async () => {
  const broker = await mosquitto('max_queued_messages 0');
  const { client: reader, heard } = connect(broker);
  await call(reader, 'subscribe', 'reading');
  let [bytes, cuts] = [0, 0];
  const { client } = connect(
    await relay(broker, (chunk) => {
      bytes += chunk.length;
      return cuts < 3 && bytes > 15_000 * (cuts + 1) && ++cuts;
    }),
  );
  const all = numbers(3_000);
  const results = await Promise.all(all.map((n) => call(client, 'publish', 'reading', `${n}`, { qos: 1 })));
  assert.deepEqual([cuts, results.flat().filter(Boolean)], [3, []]);
  await until('the last arrives', () => Number(heard.at(-1)?.payload) === all.at(-1));
  assert.deepEqual([...new Set(heard.map(({ payload }) => Number(payload)))], all);
});

test('a message on which the broker always hangs up fails, and costs no other', async () => {
  const { client } = connect(await relay(await mosquitto(), (chunk) => chunk.includes('forbidden')));
  const results = ['before', 'forbidden', 'after'].map((topic) => call(client, 'publish', topic, 'x', { qos: 1 }));
  assert.deepEqual(
    (await Promise.all(results)).map(([error]) => error?.code),
    [undefined, 'UNKNOWN', undefined],
  );
});

test('thousands of subscriptions take effect in the order of the calls, also after an outage', async () => {
  const broker = await mosquitto();
  const { client, heard } = connect(broker);
  const topics = numbers(5_000).map((n) => `meter/${n}`);
  const calls = topics.map((topic) => call(client, 'subscribe', topic));
  client.publish('meter/4999', 'subscribed');
  await until('it arrives', () => heard.length === 1);
  await broker.stop();
  await until('it knows', () => !client.client.connected);
  client.publish('meter/999', 'subscribed again');
  calls.push(...topics.slice(1).map((topic) => call(client, 'unsubscribe', topic)));
  client.publish('meter/4999', 'unsubscribed').publish('meter/0', 'last');
  await broker.start();
  await until('the last arrives', () => String(heard.at(-1).payload) === 'last');
  assert.deepEqual(
    heard.map(({ payload }) => String(payload)),
    ['subscribed', 'subscribed again', 'last'],
  );
  assert.ok((await Promise.all(calls)).every(([error]) => error === null));
});

test('what waits has a bound, and a forced end answers every call', async () => {
  const broker = await mosquitto();
  await broker.stop();
  const { client } = connect(broker);
  const small = numbers(600).map(() => call(client, 'publish', 'reading', 'x'));
  const text = 'x'.repeat(100 << 20);
  const large = numbers(3).map(() => call(client, 'publish', 'reading', text));
  assert.equal((await large.pop())[0].code, 'BUSY');
  client.client.end(true);
  assert.ok((await Promise.all([...small, ...large])).every(([error]) => error.code === 'CLOSED'));
});

test('an end waits for the messages before it, and the client can connect again', async () => {
  const { client } = connect(await mosquitto());
  const events = [];
  for (const event of ['connect', 'close', 'end']) client.client.on(event, () => events.push(event));
  await once(client.client, 'connect');
  client.publish('door', 'open', { qos: 1 }, (error) => events.push(error ?? 'sent'));
  await call(client.client, 'end');
  assert.deepEqual(events, ['connect', 'sent', 'close', 'end']);
  assert.equal((await call(client, 'publish', 'door', 'shut'))[0].code, 'CLOSED');
  assert.deepEqual(await call(client.connect(), 'publish', 'door', 'shut', { qos: 1 }), [null]);
});

test('payloads of every kind arrive, with their packets', async () => {
  const { client, heard } = connect(await mosquitto());
  const next = () => until('it arrives', () => heard.shift());
  client.publish('p', 'kept', { retain: 1 }).subscribe('p', { qos: 1 });
  const packet = { cmd: 'publish', topic: 'fleet/p', dup: false };
  assert.deepEqual(await next(), { ...packet, retain: true, qos: 0, length: 13, payload: Buffer.from('kept') });
  const large = 'x'.repeat(1 << 20);
  const empty = [null, undefined, '', 0, false].map((given) => [given, '']);
  for (const [given, text] of [
    ...empty,
    ['ü', 'ü'],
    [new Uint16Array([0, 0x4141]).subarray(1), 'AA'],
    [large, large],
  ]) {
    assert.deepEqual(await call(client, 'publish', 'p', given, { qos: 1 }), [null]);
    const [{ messageId, ...rest }, payload] = [await next(), Buffer.from(text)];
    assert.deepEqual(rest, { ...packet, retain: false, qos: 1, length: 11 + payload.length, payload });
    assert.ok(messageId > 0);
  }
  for (const given of [42, true, { a: 1 }]) assert.equal((await call(client, 'publish', 'p', given))[0].code, 'OPTION');
  const reused = Buffer.from('old');
  client.publish('p', reused);
  reused.write('new');
  assert.equal(String((await next()).payload), 'old');
});

// Each subject follows `/CN=`, and openssl leaves an empty name out.
for (const [what, subject, name] of [
  ['no common name', '/O=acme', ''],
  ['two common names', 'zeta/CN=alpha', 'zeta'],
  ['a URL as its common name', String.raw`spiffe:\/\/acme.example\/gw`, 'spiffe://acme.example/gw'],
]) {
  test(`nodes whose certificate has ${what} elect a leader within the topics of 1.2.1`, async () => {
    const [dir, acl] = [certificates(subject), path.join(temporary(), 'acl')];
    fs.writeFileSync(acl, `topic readwrite ${name}/raft/#\n`);
    const { client, heard } = connect(await mosquitto(`acl_file ${acl}`), dir);
    assert.equal(client.certificateManager.commonName, name);
    const nodes = ['a', 'b'].map((id) => start(client, `${id}.${path.basename(dir)}`));
    await until('they see each other', () => nodes.every((node) => node.presenceManager.getActiveNodesCount() === 2));
    await until('one leads', () => nodes.filter((node) => node.isLeader()).length === 1);
    client.subscribe('raft/heartbeat').publish('raft/presence', 'a-node-with-1.2.1');
    const { topic } = await until('a node with 1.2.1 is told', () => heard[0]);
    assert.equal(topic, `${name}/raft/heartbeat`);
  });
}
