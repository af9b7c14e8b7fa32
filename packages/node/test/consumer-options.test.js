// The options of a consumer, the health of its cluster, and the example that uses them.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, describe, test } = require('node:test');
const { NotNow, RaftClient, RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, run, until } = require('./support.js');

after(endAll);

const next = async (subscription) => (await subscription.next()).value;
const nextText = async (subscription) => `${(await next(subscription)).payload}`;
const subscribed = (node) => until('the subscription', () => node.get('_/consumer/test').catch(() => {}), 60_000);

async function loneNode(t, name) {
  const node = await RaftNode.elect((await mosquitto()).url, name, { stderrWarnings: false });
  t.after(() => node.stop());
  return node;
}

describe('consumer options', { concurrency: true, timeout: 120_000 }, () => {
  test('a call that never ends becomes a dead letter, and its writes do not count', async (t) => {
    const node = await loneNode(t, 'counter');
    const handler = async (messages, { kv }) => {
      const sum = await kv.add('total', messages.length);
      assert.equal(await kv.get('total', 'utf8'), `${sum}`);
      if (messages.some(({ payload }) => `${payload}` === 'hang')) await new Promise(() => {});
    };
    node.consumeBatches('test', 'in', handler, { exactlyOnce: true, timeout: 2_000, deadLetter: 'dead', attempts: 2 });
    const [letters] = await Promise.all([node.subscribe('dead'), subscribed(node)]);
    await Promise.all(['1', 'hang', '1'].map((payload) => node.publish('in', payload)));
    assert.match(JSON.parse(await nextText(letters)).cause, /timeout of 2s/);
    await until('two messages', async () => (await node.health()).consumers[0]?.handled === 2);
    assert.equal(await node.get('total', 'utf8'), '2');
    const { ok, nodeOk, consumers } = await node.health();
    assert.deepEqual([ok, nodeOk, consumers[0].node, consumers[0].lost], [true, true, 'counter', 0]);
  });

  test('not now uses no attempt, and a dead letter has all causes', async (t) => {
    const node = await loneNode(t, 'writer');
    const [calls, refused] = [[], new Error('port 5432')];
    refused.cause = refused;
    let error = new NotNow('no database', { cause: refused });
    const handler = ([{ waited }]) => {
      calls.push(waited);
      throw error;
    };
    node.consumeBatches('test', 'in', handler, { batchWait: 500, deadLetter: 'dead', attempts: 1 });
    const [letters] = await Promise.all([node.subscribe('dead'), subscribed(node)]);
    await node.publish('in', '1');
    const status = async () => (await node.health()).consumers[0];
    await until('it waits', async () => calls.length > 2 && (await status()).state === 'waiting');
    const { wait, waitCause, deadLetters, expired, caughtUp } = await status();
    assert.equal(caughtUp, false);
    assert.deepEqual([typeof wait, waitCause, deadLetters, expired], ['number', 'no database: Error: port 5432', 0, 0]);
    assert.ok(calls[0] >= 500 && calls[2] > calls[0], `${calls}`);
    error = new TypeError('fetch failed', { cause: new AggregateError([new Error('v4'), new Error('v6')]) });
    const { cause } = JSON.parse(await nextText(letters));
    assert.equal(cause, 'TypeError: fetch failed: AggregateError: Error: v4; Error: v6');
    await until('it is counted', async () => (await status()).deadLetters === 1);
    await until('it has caught up', async () => (await status()).caughtUp);
    assert.ok((await status()).listening >= 500);
  });

  test('neither not now nor a batch that exceeds a limit ends a consumer without dead letters', async (t) => {
    const node = await loneNode(t, 'shadow');
    let isDown = true;
    const handler = async (messages, { kv }) => {
      if (isDown) {
        isDown = false;
        throw new NotNow();
      }
      await kv.put('last', Buffer.concat(messages.map(({ payload }) => payload)));
      await kv.add('total', messages.length);
    };
    node.consumeBatches('test', 'in', handler, { exactlyOnce: true, batch: 4, batchWait: 2_000 });
    await subscribed(node);
    await Promise.all(Array.from({ length: 4 }, () => node.publish('in', Buffer.alloc(20_000))));
    await until('all are counted', async () => (await node.get('total', 'utf8')) === '4');
  });

  test('a reply has its properties, a will its birth, and wrong options are refused', async (t) => {
    const node = await loneNode(t, 'service');
    node.consume('test', 'in', (it, out) => out.reply(it, it.contentType, { userProperties: it.userProperties }));
    const [replies] = await Promise.all([node.subscribe('replies'), subscribed(node)]);
    const kept = { correlationData: Buffer.from([255]), userProperties: [['unit', 'kWh']] };
    await node.publish('in', '', { responseTopic: 'replies', contentType: 'text/plain', expiry: 600, ...kept });
    const { payload, correlationData, userProperties } = await next(replies);
    assert.deepEqual([`${payload}`, { correlationData, userProperties }], ['text/plain', kept]);
    await node.setWill('replies', 'gone', { birth: 'here' });
    assert.equal(await nextText(replies), 'here');
    for (const options of [{ attempts: 2 }, { batch: 2 }, { batchWait: 2 }, { deadLetter: '#' }, { timeout: 0 }]) {
      await assert.rejects(node.consume('other', 'in', assert.fail, options), { code: 'OPTION' });
    }
  });

  test('the automation knows the mode after a kill, and is offline after the last', async (t) => {
    const broker = await mosquitto();
    const cluster = fs.readFileSync(path.join(__dirname, 'automation.js'), 'utf8').match(/cluster: '(\w+)'/)?.[1];
    const client = await RaftClient.connect({ broker: broker.url, cluster, insecure: true });
    t.after(() => client.close());
    const [status, light] = await Promise.all(
      ['home/lights/status', 'home/hall/light'].map((it) => client.subscribe(it)),
    );
    await client.publish('home/mode', 'night', { retain: true });
    const copies = ['pi-0', 'pi-1'].map((name) => run(path.join(__dirname, 'automation.js'), [broker.url, name]));
    assert.equal(await nextText(status), 'online');
    const leader = Number((await client.members()).leader.at(-1));
    copies[leader].child.kill('SIGKILL');
    assert.equal(await nextText(status), 'offline');
    await client.publish('home/hall/motion', 'on');
    assert.deepEqual([await nextText(status), await nextText(light)], ['online', 'on']);
    copies[1 - leader].child.kill('SIGKILL');
    assert.equal(await nextText(status), 'offline');
  });
});
