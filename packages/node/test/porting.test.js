// Programs that have their own MQTT client, and their own errors.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, test } = require('node:test');
const { RaftClient } = require('node-raft-over-mqtt');
const { endAll, installed, mosquitto, run, until } = require('./support.js');

after(endAll);

function program(text) {
  const file = path.join(installed(), 'program.mjs');
  fs.writeFileSync(file, text);
  return file;
}

test('the ported program of the manual stops after a freeze', async (t) => {
  const broker = await mosquitto();
  const page = fs.readFileSync(path.join(__dirname, 'porting.md'), 'utf8');
  const diff = page.match(/## MQTT\.js\n.*?```diff\n(.*?)```/s)[1];
  assert.ok(diff.match(/^\+/gm).length <= 10);
  const file = program(diff.replace(/^./gm, '').replaceAll('1883', broker.port));
  const copies = ['gw-1', 'gw-2'].map((name) => run(file, [name]));
  const client = await RaftClient.connect({ broker: broker.url, insecure: true });
  t.after(() => client.close());
  let number = 0;
  const nextReading = (among) => {
    const sent = [];
    const printed = async () => {
      sent.push(`sensors/${number++}`);
      await client.publish(sent.at(-1), '');
      const found = among.map((copy) => [copy, copy.texts.slice(-50).find((line) => sent.includes(line))]);
      return found.find(([, topic]) => topic);
    };
    return until('a reading', printed, 40_000);
  };

  const [old] = await nextReading(copies);
  old.child.kill('SIGSTOP');
  await nextReading(copies.filter((copy) => copy !== old));
  old.child.kill('SIGCONT');
  let alone = 0;
  await until(
    'one copy works',
    async () => {
      const [, topic] = await nextReading(copies);
      // From either copy, since the woken one may have printed this reading as its last.
      await nextReading(copies);
      alone = copies.every((copy) => copy.texts.includes(topic)) ? 0 : alone + 1;
      return alone === 20;
    },
    40_000,
  );
});

test('an uncaught error publishes the will', async (t) => {
  const broker = await mosquitto();
  const client = await RaftClient.connect({ broker: broker.url, insecure: true });
  t.after(() => client.close());
  const states = await client.subscribe('state', { signal: AbortSignal.timeout(40_000) });
  const file = program(`
    import { RaftNode } from 'node-raft-over-mqtt';
    const node = await RaftNode.elect('${broker.url}', 'gw-1');
    await node.setWill('state', 'offline');
    throw new Error('a bug that this test expects');`);
  run(file, []);
  assert.equal(String((await states.next()).value.payload), 'offline');
});

test('signals are handled during the start', async () => {
  const broker = await mosquitto();
  process.kill(broker.pid(), 'SIGSTOP');
  const file = program(`
    import { RaftClient } from 'node-raft-over-mqtt';
    RaftClient.connect({ broker: '${broker.url}', insecure: true, requestTimeout: 600_000 });
    console.log(process.listenerCount('SIGTERM'));`);
  const { child, texts, ended } = run(file, []);
  assert.equal(await until('it connects', () => texts[0]), '1');
  child.kill('SIGTERM');
  assert.equal((await ended).signal, 'SIGTERM');
});
