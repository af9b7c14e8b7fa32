const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, test } = require('node:test');
const { generateKey } = require('node-raft-over-mqtt');
const { endAll, examples, installed, mosquitto, run, temporary, until } = require('./support.js');

after(endAll);

test('a service on two machines sends each reminder once', async () => {
  const broker = await mosquitto();
  const file = path.join(__dirname, 'express.js');
  assert.ok(fs.existsSync(file));
  const DATA = temporary();
  const start = (ID) => run(file, {}, DATA, { BROKER: broker.url, ID, PORT: '0', DATA: path.join(DATA, ID) });
  const services = [start('web-1'), start('web-2')];
  const urls = [];
  for (const { lines } of services) {
    const { port } = await until('it listens', () => lines.find((line) => line.port));
    urls.push(`http://127.0.0.1:${port}`);
  }
  const headers = { 'content-type': 'text/plain' };
  for (const [i, url] of urls.entries()) {
    const put = await fetch(`${url}/reminders/r${i}`, { method: 'PUT', body: 'call back', headers });
    assert.equal(put.status, 204);
  }
  const sent = await until('both are sent', async () => {
    const all = await (await fetch(`${urls[1]}/sent`)).json();
    return Object.keys(all).length === 2 && all;
  });
  assert.match(sent.r0, /^web-[12]: call back$/);
  const reminders = () => services.flatMap(({ lines }) => lines.filter((line) => line.remind)).length;
  await until('both are printed', () => reminders() >= 2);
  assert.equal(reminders(), 2);
});

/** A folder with a cluster key, and the README's programs from a heading on under these names. */
function folder(broker, heading, names) {
  const dir = installed();
  fs.writeFileSync(path.join(dir, 'cluster.key'), generateKey());
  const programs = examples(heading).map((program) => program.replace('mqtt://localhost', broker.url));
  for (const [at, name] of names.entries()) fs.writeFileSync(path.join(dir, name), programs[at]);
  return dir;
}

/** Waits until one of these programs prints a further line. */
async function printing(programs) {
  const before = programs.map(({ texts }) => texts.length);
  return until('one prints', () => programs.find(({ texts }, at) => texts.length > before[at]), 30_000);
}

test("the README's first program shows presence, and leads down to the last node", async () => {
  const broker = await mosquitto();
  const dir = folder(broker, '# node-raft', ['service.mjs']);
  const prints = ({ texts }, start) => until(start, () => texts.some((line) => line.startsWith(start)), 30_000);
  const worse = run('service.mjs', ['gw-2', '20'], dir);
  await prints(worse, 'gw-2 leads,');
  const better = run('service.mjs', ['gw-1', '10'], dir);
  await prints(worse, 'gw-1 arrived');
  await prints(better, 'gw-1 leads,');
  await broker.stop();
  await broker.start();
  better.texts.length = 0;
  await prints(better, 'gw-1 leads,');
  worse.texts.length = 0;
  better.child.kill('SIGKILL');
  await prints(worse, 'gw-1 departed');
  await prints(worse, 'gw-2 leads,');
});

test("the README's state outlives its program", async () => {
  const dir = folder(await mosquitto(), '## Shared state', ['count.mjs']);
  for (const count of [1, 2]) {
    const { ended, texts } = run('count.mjs', [], dir);
    assert.deepEqual([await ended, texts], [{ code: 0, signal: null }, [`count ${count}`]]);
  }
});

test("of the README's workers one runs the job, also after a restart of the broker and of that worker", async () => {
  const broker = await mosquitto();
  const dir = folder(broker, '## pm2', ['ecosystem.config.cjs', 'node.mjs', 'worker.mjs']);
  const [node, worker] = require(path.join(dir, 'ecosystem.config.cjs')).apps.map(({ script }) => script);
  run(node, [], dir);
  const workers = [run(worker, [], dir), run(worker, [], dir)];
  await printing(workers);
  assert.equal(workers.filter(({ texts }) => texts.length > 0).length, 1);
  await broker.stop();
  await broker.start();
  const holder = await printing(workers);
  holder.child.kill('SIGINT');
  await printing(workers.filter((one) => one !== holder));
});
