// A program without a logger learns on stderr why nothing happens.

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { after, describe, test } = require('node:test');
const { certificates, endAll, freePort, mosquitto, temporary, until } = require('./support.js');

after(endAll);

/** Runs a module in which `options` are these; `out` and `err` have what it has printed so far. */
function start(t, options, body) {
  const module = `
    import { MQTTClient, RaftClient, RaftNode } from 'node-raft-over-mqtt';
    const options = ${JSON.stringify({ insecure: true, ...options })};
    ${body}`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', module], { cwd: __dirname });
  t.after(() => child.kill('SIGKILL'));
  const program = { child, out: '', err: '', ended: once(child, 'close') };
  child.stdout.on('data', (text) => (program.out += text));
  child.stderr.on('data', (text) => (program.err += text));
  return program;
}

const node = (broker) => ({ broker, id: 'a', auto: true, dataDir: temporary() });
const nowhere = async () => `mqtt://127.0.0.1:${await freePort()}`;

describe('warnings', { concurrency: 3 }, () => {
  test('a wrong port is reported once, however often the node tries', async (t) => {
    const broker = await nowhere();
    const body = `const node = await RaftNode.start(options);
      await node.waitForLeader({ timeout: 4000 }).catch(() => process.exit());`;
    const program = start(t, node(broker), body);
    await program.ended;
    const lines = program.err.split('\n').filter((line) => /refused/i.test(line));
    assert.equal(lines.length, 1, program.err);
    assert.ok(lines[0].startsWith('node-raft-over-mqtt: ') && lines[0].includes(new URL(broker).host), lines[0]);
  });

  test('a wrong password is reported, and not repeated', async (t) => {
    const broker = await mosquitto('allow_anonymous false');
    const options = { ...node(broker.url), username: 'a', password: 'opensesame' };
    const program = start(t, options, 'await RaftNode.start(options);');
    await until('it says why', () => /not authori[sz]ed|password/i.test(program.err));
    assert.doesNotMatch(program.err, /opensesame/);
  });

  test('a listener that is added after the start gets them in place of stderr', async (t) => {
    const body = `const node = await RaftNode.start(options);
      node.on('log', (line, level) => level !== 'info' && process.stdout.write(line, () => process.exit()));`;
    const program = start(t, node(await nowhere()), body);
    await program.ended;
    assert.match(program.out, /refused/i);
    assert.equal(program.err, '');
  });

  test('they can be turned off', async (t) => {
    const body = `const node = await RaftNode.start(options);
      await node.waitForLeader({ timeout: 2000 }).catch(() => process.exit());`;
    const program = start(t, { ...node(await nowhere()), stderrWarnings: false }, body);
    await program.ended;
    assert.equal(program.err, '');
  });

  test('a program for 1.2.1 that the broker keeps refusing is told once', async (t) => {
    const { port } = await mosquitto('allow_anonymous false');
    const body = `process.chdir(options.dir);
      const client = Object.assign(new MQTTClient(), { host: '127.0.0.1', port: options.port, protocol: 'mqtt' });
      const { ca, certificate, key } = options;
      client.certificateManager.loadCertificates(ca, certificate, key);
      RaftNode.initialize(client.connect(), 'a').start();
      setTimeout(() => process.exit(), 7_000);`;
    const files = { ca: 'authority.pem', certificate: 'certificate.pem', key: 'key.pem' };
    const program = start(t, { port, dir: certificates('plant'), ...files }, body);
    await program.ended;
    const lines = program.err.trim().split('\n');
    assert.match(lines[0], /not authori[sz]ed|password/i);
    assert.deepEqual(lines, [...new Set(lines)]);
  });

  test('a client whose election finds no cluster says so, and wins once there is one', async (t) => {
    const broker = await mosquitto();
    const body = `const client = await RaftClient.connect(options);
      await client.whileElected('job', 'a', () => console.log('won'));`;
    const program = start(t, { broker: broker.url, requestTimeout: 1_000 }, body);
    await until('it says why', () => /the election keeps waiting: no answer/.test(program.err));
    start(t, node(broker.url), 'await RaftNode.start(options);');
    await until('it wins', () => program.out === 'won\n');
  });
});
