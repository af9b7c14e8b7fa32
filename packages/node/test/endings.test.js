// How work ends: the cases of `endings.txt`, calls that were not awaited, closing, and SIGTERM.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, describe, test } = require('node:test');
const { RaftClient, RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, run, temporary, until } = require('./support.js');

after(endAll);

const broker = mosquitto();
const cases = fs.readFileSync(path.join(__dirname, 'endings.txt'), 'utf8').match(/^\w.*/gm);

const clientOptions = async (cluster) => ({
  broker: (await broker).url,
  cluster,
  insecure: true,
  stderrWarnings: false,
});
const nodeOptions = async (cluster, id = 'a') => ({
  ...(await clientOptions(cluster)),
  id,
  voters: ['a'],
  dataDir: temporary(),
});

async function publishToConsumer(state, topic, ...payloads) {
  await until('the subscription', () => state.get('_/consumer/test').catch(() => {}), 60_000);
  for (const payload of payloads) await state.publish(topic, payload);
}

async function check(t, [call, state, action, ...expected]) {
  const name = `${call}-${state}-${action}`;
  const start = async (id) =>
    RaftNode.start({ ...(await nodeOptions(name, id)), voters: ['a', 'b'], electionTimeout: 3000 });
  const [node, standby] = await Promise.all(['a', 'b'].map(start));
  t.after(() => node.stop().then(() => standby.stop()));
  const seen = { runs: 0, logged: false };
  node.on('log', (line) => {
    seen.logged ||= /stale token|the work failed/.test(line);
  });
  const cancel = new AbortController();
  const work = async (signal, kv, payload) => {
    seen.hasNextMessage = payload === 'next';
    if (seen.hasNextMessage || ++seen.runs > 1) return;
    seen.kv = kv;
    await until('the state', () => seen.mayEnd);
    await kv.put('door', 'open');
    if (action === 'throws') throw new Error('stale token');
    if (action === 'is-cancelled') signal.throwIfAborted();
  };
  const options = { signal: cancel.signal };
  const running =
    call === 'consume'
      ? node.consume('test', name, ({ payload }, out) => work(out.signal, out.kv, `${payload}`), options)
      : node.tryLead((signal, _, kv) => work(signal, kv), options);
  const result = running
    .then(
      () => 'ok',
      (error) => (error.name === 'AbortError' ? 'cancelled' : 'error'),
    )
    .finally(() => {
      seen.hasEnded = true;
    });
  if (call === 'consume') await publishToConsumer(node, name, 'first', 'next');
  await until('the first run', () => seen.kv, 60_000);
  if (state === 'stopping') node.stop();
  if (state === 'handing-over') standby.transfer('b').catch(() => {});
  await until('the hand-over', () => state === 'leading' || !node.isLeader());
  if (action === 'is-cancelled') cancel.abort();
  seen.mayEnd = true;
  await until('the end', () => seen.hasEnded || seen.hasNextMessage, 60_000);
  if (name === 'try_lead-leading-returns') await seen.kv.put('door', 'kept');
  else if (state !== 'stopping') await assert.rejects(seen.kv.put('door', 'late'), { code: 'LEASE_ENDED' });
  await node.stop();
  assert.deepEqual([await result, `${seen.runs}`, seen.logged ? 'yes' : 'no'], expected);
}

describe('how work ends', { concurrency: true, timeout: 120_000 }, () => {
  for (const line of cases) test(line, (t) => check(t, line.split(/ +/)));

  test('close and stop send what was published before', async () => {
    const client = await RaftClient.connect(await clientOptions('closing'));
    const node = await RaftNode.start(await nodeOptions('closing'));
    const publish = (state) => Array.from({ length: 200 }, (_, number) => state.publish('out', `${number}`));
    await Promise.all([...publish(client), client.close(), ...publish(node), node.stop()]);
  });

  test('a failed publish keeps the message, unless the handler caught the error', async (t) => {
    const node = await RaftNode.start({ ...(await nodeOptions('unawaited')), electionTimeout: 3000 });
    t.after(() => node.stop());
    const published = publishToConsumer(node, 'unawaited', 'caught', 'missed');
    const seen = [];
    const ways = [() => {}, (call) => void call.catch(() => {}), () => node.put('later', '')];
    for (const way of ways) {
      const handler = async ({ payload }, out) => {
        seen.push(`${payload}`);
        const call = out.publish('not/#', '');
        await (`${payload}` === 'caught' ? assert.rejects(call) : way(call));
      };
      await assert.rejects(node.consume('test', 'unawaited', handler), { code: 'OPTION' });
    }
    await published;
    assert.deepEqual(seen, ['caught', 'missed', 'missed', 'missed']);
  });

  test('SIGTERM lets the running handler finish, even if it blocks, and starts no other', async (t) => {
    const program = `require('node-raft-over-mqtt').RaftNode.start(${JSON.stringify(await nodeOptions('signal'))})
      .then((node) => node.consume('test', 'signal', async ({ payload }, out) => {
        process.kill(process.pid, 'SIGTERM');
        // Longer than a program that hangs outside a handler may take.
        if (payload == 'first') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_500);
        console.log(payload + ' ' + await out.kv.add('count'));
      }));`;
    const client = await RaftClient.connect(await clientOptions('signal'));
    t.after(() => client.close());
    const published = publishToConsumer(client, 'signal', 'first', 'second');
    for (const expected of ['first 1', 'second 2']) {
      const { ended, texts } = run('-e', [program]);
      assert.deepEqual([(await ended).signal, texts], ['SIGTERM', [expected]]);
    }
    await published;
  });

  test('SIGTERM waits for the commit of a handler that has finished', async (t) => {
    const { url, pid } = await mosquitto();
    const options = JSON.stringify({ ...(await nodeOptions('commit')), broker: url });
    // The commit waits until the paused broker has accepted the publish, as it would for a distant one.
    const program = `require('node-raft-over-mqtt').RaftNode.start(${options})
      .then((node) => node.consume('test', 'commit', async ({ payload }, out) => {
        process.kill(${pid()}, 'SIGSTOP');
        await out.publish('out', payload);
        console.log(payload + ' ' + await out.kv.add('count'));
        require('node:child_process').exec('sleep 0.3; kill -CONT ${pid()}');
        process.kill(process.pid, 'SIGTERM');
      }, { exactlyOnce: true }));`;
    const client = await RaftClient.connect({ ...(await clientOptions('commit')), broker: url });
    t.after(() => client.close());
    const published = publishToConsumer(client, 'commit', 'first', 'second');
    for (const expected of ['first 1', 'second 2']) {
      const { ended, texts } = run('-e', [program]);
      assert.deepEqual([(await ended).signal, texts], ['SIGTERM', [expected]]);
    }
    await published;
  });
});
