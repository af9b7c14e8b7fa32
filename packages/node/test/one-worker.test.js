// Only one process works, for programs as people write them first.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, describe, test } = require('node:test');
const { RaftNode } = require('node-raft-over-mqtt');
const { endAll, installed, mosquitto, run, temporary, until } = require('./support.js');

after(endAll);

const shared = mosquitto();

/** Starts a program whose `node` is the only voter of its cluster, or with `elect` one of several. */
function start(broker, options, body, file = 'program.mjs') {
  const program = path.join(installed(), file);
  const all = JSON.stringify({ broker: broker.url, insecure: true, id: 'a', dataDir: temporary(), ...options });
  fs.writeFileSync(
    program,
    `import { once } from 'node:events';
    import { setTimeout as sleep } from 'node:timers/promises';
    import { RaftNode } from 'node-raft-over-mqtt';
    const block = (time) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, time);
    const node = await RaftNode.start({ stderrWarnings: false, ...${all} });
    ${body}`,
  );
  return run(program, []);
}

const alone = (cluster, more) => ({ cluster, voters: ['a'], ...more });
const said = (program, text, count = 1) =>
  until(text, () => program.texts.filter((it) => it === text).length >= count, 60_000);

const CLEANS_UP = `await node.tryLead(async (signal) => {
  console.log('works');
  await once(signal, 'abort');
  await sleep(1500);
  await node.put('state', 'saved');
  console.log('cleaned up');
});`;

describe('one worker', { concurrency: 4, timeout: 120_000 }, () => {
  const listeners = {
    'no listener': '',
    'a listener that waits to be the last': `process.once('SIGTERM', () => process.listenerCount('SIGTERM') || process.exit());`,
    'one that stays and raises the signal again': `process.on('SIGTERM', function end() {
      if (process.listeners('SIGTERM').length > 1) return;
      process.off('SIGTERM', end).kill(process.pid, 'SIGTERM');
    });`,
  };
  for (const [index, [name, listener]] of Object.entries(listeners).entries()) {
    test(`SIGTERM waits for the work and ends the process, with ${name}`, async () => {
      const program = start(await shared, alone(`sigterm-${index}`), listener + CLEANS_UP);
      await said(program, 'works');
      program.child.kill('SIGTERM');
      assert.deepEqual([(await program.ended).signal, program.texts], ['SIGTERM', ['works', 'cleaned up']]);
    });
  }

  test('SIGTERM waits for a step that blocks', async () => {
    const body = `await node.tryLead(async (signal) => {
      process.kill(process.pid, 'SIGTERM');
      block(3000);
      await once(signal, 'abort');
      console.log('returned');
    });`;
    const program = start(await shared, alone('sigterm-blocked'), body);
    assert.deepEqual([(await program.ended).signal, program.texts], ['SIGTERM', ['returned']]);
  });

  test('work that ignores its signal ends the process, and clean-up that waits for the broker does not', async () => {
    const broker = await mosquitto();
    const options = (id) => ({ id, cluster: id, elect: true, stallTimeout: 2000 });
    const deaf = start(broker, options('deaf'), `await node.tryLead(() => (console.log('works'), sleep(600_000)));`);
    const body = `await node.tryLead(async (signal) => {
      console.log('works');
      await once(signal, 'abort');
      const saying = node.publish('state', 'stopped');
      sleep(4000).then(() => console.log('waited'));
      await saying;
    });`;
    const tidy = start(broker, options('tidy'), body);
    await Promise.all([said(deaf, 'works'), said(tidy, 'works')]);
    await broker.stop();
    assert.equal((await deaf.ended).code, 70);
    await said(tidy, 'waited');
    await broker.start();
    await said(tidy, 'works', 2);
  });

  test('a timer that the work has started runs on one node, and again at the next lead', async () => {
    const broker = await mosquitto();
    const body = `await node.tryLead((signal) => {
      console.log('started');
      const timer = setInterval(async () => await node.publish('tick', ''), 20);
      signal.addEventListener('abort', () => (clearInterval(timer), console.log('cleared')));
    });
    console.log('returned');`;
    const program = start(broker, { cluster: 'timer', elect: true }, body);
    await said(program, 'returned');
    assert.deepEqual(program.texts, ['started', 'returned']);
    await broker.stop();
    await said(program, 'cleared');
    await broker.start();
    await said(program, 'started', 2);
  });

  test('a script that does one job ends, also if the job stops the node', async () => {
    const bodies = [
      `console.log(await node.tryLead(() => 'done')); await node.stop();`,
      `console.log(await node.tryLead(() => 'done')); node.unref();`,
      `await node.tryLead(async () => { await node.stop(); console.log('done'); });`,
    ];
    const broker = await shared;
    for (const program of bodies.map((body, index) => start(broker, alone(`job-${index}`), body))) {
      assert.deepEqual([(await program.ended).code, program.texts], [0, ['done']]);
    }
  });

  test('a second program without a cluster name is refused', async () => {
    const broker = await mosquitto();
    const body = `node.on('error', () => {});
    await node.tryLead((signal) => (console.log('works'), once(signal, 'abort'))).catch((error) => console.log(error.message));`;
    await said(start(broker, { id: 'heating-1', elect: true }, body, 'heating.mjs'), 'works');
    const second = start(broker, { id: 'meter-1', elect: true }, body, 'meter.mjs');
    await second.ended;
    assert.match(second.texts.join(), /"meter", would never run.*"heating".*its own `cluster` name/);
  });

  test('a call is tied to the lead only if the work has made it before its signal', async (t) => {
    const broker = await mosquitto();
    const node = await RaftNode.elect(broker.url, 'a', { cluster: 'tied', stderrWarnings: false });
    t.after(() => node.stop());
    const [calls, cancel] = [{}, new AbortController()];
    const work = async (signal) => {
      await broker.stop();
      calls.inside = node.publish('valve', 'inside').catch((error) => error.code);
      await until('the loss', () => signal.aborted);
      calls.cleanUp = node.publish('valve', 'clean-up');
      cancel.abort();
    };
    const leading = assert.rejects(node.tryLead(work, { signal: cancel.signal }), { name: 'AbortError' });
    await until('the first call', () => calls.inside, 60_000);
    const outside = node.publish('valve', 'outside');
    await leading;
    await broker.start();
    assert.deepEqual(await Promise.all([calls.inside, calls.cleanUp, outside]), ['LEASE_ENDED', undefined, undefined]);
  });

  test("a call of an election's work is tied to that election", async (t) => {
    const broker = await mosquitto();
    const node = await RaftNode.elect(broker.url, 'a', { cluster: 'elected', stderrWarnings: false });
    t.after(() => node.stop());
    const codes = [];
    await node.whileElected('pump', 'a', async () => {
      if (codes.length > 0) return;
      await broker.stop();
      codes.push(await node.publish('valve', 'old').catch((error) => error.code));
      await broker.start();
    });
    assert.deepEqual(codes, ['LEASE_ENDED']);
  });

  test('a call takes the bytes of its Buffer at once, and refuses a ttl out of range', async (t) => {
    const options = { broker: (await shared).url, insecure: true, id: 'a', dataDir: temporary() };
    const node = await RaftNode.start({ ...options, ...alone('buffers') });
    t.after(() => node.stop());
    const buffer = Buffer.from('a');
    const calls = [node.put(buffer, buffer), node.txn({ then: [{ put: 'b', value: buffer }] })];
    buffer.write('x');
    await Promise.all(calls);
    assert.deepEqual([await node.get('a', 'utf8'), await node.get('b', 'utf8')], ['a', 'a']);
    await assert.rejects(node.lock('press', { ttl: 5 }), { code: 'REFUSED', message: /100 ms to 365 days/ });
  });
});
