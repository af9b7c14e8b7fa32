const assert = require('node:assert/strict');
const { once } = require('node:events');
const path = require('node:path');
const { after, before, test } = require('node:test');
const { RaftClient, RaftError, RaftNode, generateKey } = require('node-raft-over-mqtt');
const { endAll, freePort, mosquitto, temporary, until } = require('./support.js');

const ids = ['a', 'b', 'c'];
let broker;
let cluster;
let nodes;

before(async () => {
  broker = await mosquitto();
  cluster = { broker: broker.url, cluster: 'plant-a', clusterKey: generateKey() };
  const dir = temporary();
  nodes = await Promise.all(
    ids.map((id) => RaftNode.start({ ...cluster, id, voters: ids, dataDir: path.join(dir, id) })),
  );
  await nodes[0].waitForLeader();
});

after(async () => {
  await Promise.all(nodes.map((node) => node.stop()));
  endAll();
});

test('what one node writes, the others read', async () => {
  const [a, b] = nodes;
  const { applied, revision } = await a.put('door', 'open');
  assert.equal(applied, true);
  assert.equal(await b.get('door', 'utf8'), 'open');
  assert.deepEqual(await b.get('door'), Buffer.from('open'));
  assert.equal((await b.entry('door')).modified, revision);
  assert.equal(await b.get('window'), null);
  assert.equal((await b.cas('door', 'shut', 'ajar')).applied, false);
  assert.equal((await b.cas('window', null, Buffer.from([0, 255]))).applied, true);
  assert.deepEqual(await a.get('window'), Buffer.from([0, 255]));
  assert.equal(await a.add('count', 5), 5);
  assert.equal(await b.add('count', -2), 3);
  assert.equal((await a.delete('window')).applied, true);
  await until('a copy has it', async () => (await b.getStale('count', 'utf8')) === '3');
});

test('a sum is exact, also where no number of JavaScript is', async () => {
  const [a] = nodes;
  assert.equal(await a.add('sum', Number.MAX_SAFE_INTEGER), Number.MAX_SAFE_INTEGER);
  assert.equal(await a.add('sum', 2), 2n ** 53n + 1n);
  assert.deepEqual((await a.txn({ then: [{ add: 'sum', delta: 2n }] })).results, [2n ** 53n + 3n]);
  assert.equal(await a.add('sum', -(2n ** 54n)), -(2 ** 53) + 3);
});

test('a transaction does all of it or nothing', async () => {
  const [a] = nodes;
  await a.put('stock', '2');
  const order = {
    if: [
      { key: 'stock', value: '2' },
      { key: 'order/1', absent: true },
    ],
    then: [
      { put: 'order/1', value: 'press' },
      { add: 'stock', delta: -1 },
      { get: 'order/', prefix: true },
    ],
    else: [{ get: 'stock' }],
  };
  const done = await a.txn(order);
  assert.equal(done.succeeded, true);
  assert.deepEqual(done.results.slice(0, 2), [null, 1]);
  assert.equal(String(done.results[2][0].value), 'press');
  const again = await a.txn(order);
  assert.equal(again.succeeded, false);
  assert.equal(String(again.results[0][0].value), '1');
  await assert.rejects(a.txn({ if: [{ key: 'stock' }] }), { code: 'OPTION', message: /"stock" needs exactly one of/ });
});

test('a watch tells every change once, and ends with its loop', async () => {
  const [a, b] = nodes;
  await a.put('lamp/1', 'on');
  const seen = [];
  const changes = b.watch({ prefix: 'lamp/' }, { current: true });
  await a.put('lamp/2', 'on');
  await a.delete('lamp/1');
  for await (const { kind, key, value } of changes) {
    seen.push([kind, String(key), value && String(value)]);
    if (kind === 'delete') break;
  }
  assert.equal(seen[0].join(), 'put,lamp/1,on');
  assert.deepEqual(seen.at(-2), ['put', 'lamp/2', 'on']);
  assert.deepEqual(seen.at(-1), ['delete', 'lamp/1', null]);
  assert.deepEqual(await changes.next(), { done: true, value: undefined });

  const stop = new AbortController();
  const next = b.watch('lamp/3', { signal: stop.signal }).next();
  stop.abort();
  await assert.rejects(next, { name: 'AbortError' });
});

test('a watch that has begun misses nothing that others write', async () => {
  const [a, b, c] = nodes;
  for (const value of ['1', '2', '3', '4', '5', '6', '7', '8']) {
    const changes = b.watch('bulb');
    const revision = await changes.begun;
    const written = await (value % 2 ? a : c).put('bulb', value);
    assert.ok(written.revision > revision);
    assert.equal(String((await changes.next()).value.value), value);
    await changes.return();
  }
  const changes = b.watch('bulb', { from: 7 });
  assert.equal(await changes.begun, 6);
  await changes.return();
});

test('a watch that is asked several times at once gives each a change of its own', { timeout: 20_000 }, async () => {
  const [a, b] = nodes;
  for (const key of ['bell/1', 'bell/2', 'bell/3']) await a.put(key, 'rings');
  const changes = b.watch({ prefix: 'bell/' }, { from: 1 });
  const first = await Promise.all([changes.next(), changes.next(), changes.next()]);
  assert.deepEqual(
    first.map(({ value }) => String(value.key)),
    ['bell/1', 'bell/2', 'bell/3'],
  );
  await changes.return();
});

test('a watch that has ended gives nothing more, also with changes at hand', async () => {
  const [a, b] = nodes;
  for (const key of ['horn/1', 'horn/2']) await a.put(key, 'blows');
  const stop = new AbortController();
  const [left, aborted] = [
    b.watch({ prefix: 'horn/' }, { current: true }),
    b.watch({ prefix: 'horn/' }, { current: true, signal: stop.signal }),
  ];
  for await (const _ of left) break;
  assert.deepEqual(await left.next(), { done: true, value: undefined });
  await aborted.next();
  stop.abort();
  await assert.rejects(aborted.next(), { name: 'AbortError' });
});

test('a watch waits for the start of its node, as all else does', async () => {
  const node = new RaftNode({ ...cluster, cluster: 'alone', id: 'x', voters: ['x'], dataDir: temporary() });
  const starting = node.start();
  const next = node.watch('whistle', { from: 1 }).next();
  await starting;
  await node.put('whistle', 'blows');
  assert.equal(String((await next).value.key), 'whistle');
  await node.stop();
  await assert.rejects(node.watch('whistle').next(), { code: 'CLOSED' });
});

test('a node that the broker refuses says so to who waits, and from then on', async () => {
  const strict = await mosquitto('allow_anonymous false');
  const options = { broker: strict.url, insecure: true, id: 'x', voters: ['x'], dataDir: temporary() };
  const node = new RaftNode(options);
  const told = once(node, 'error');
  await node.start();
  const refused = { code: 'CLOSED', message: /authori/ };
  await assert.rejects(node.put('door', 'open'), refused);
  assert.equal((await told)[0].code, 'BROKER');
  await assert.rejects(node.put('door', 'open'), refused);
  await assert.rejects(node.watch('door').next(), refused);
  await node.stop();
});

test('a node that is started while it still stops runs afterwards', async () => {
  const options = { ...cluster, cluster: 'again', id: 'x', voters: ['x'], dataDir: temporary() };
  const node = await RaftNode.start(options);
  const stopping = node.stop();
  await node.start();
  await stopping;
  assert.equal(await node.waitForLeader(), 'x');
  await node.stop();
  assert.equal(node.status(), null);
});

test('a lock has one holder, and who gives up leaves the queue', async () => {
  const [a, b, c] = nodes;
  const first = await a.lock('press-7');
  assert.equal(first.isHeld, true);
  assert.equal(await b.tryLock('press-7'), null);
  await assert.rejects(b.lock('press-7', { signal: AbortSignal.timeout(50) }), { name: 'TimeoutError' });
  const waiting = c.lock('press-7');
  await first.release();
  assert.equal(first.isHeld, false);
  assert.equal(first.signal.aborted, true);
  const second = await waiting;
  assert.ok(second.token > first.token);
  await second.release();
});

test('a client has the same state, and a named election has one winner', async () => {
  const client = await RaftClient.connect(cluster);
  await client.put('from', 'client');
  assert.equal(await nodes[0].get('from', 'utf8'), 'client');
  const result = await client.whileElected('collector', 'site-a', async (signal, token) => {
    assert.equal(signal.aborted, false);
    const winner = await nodes[1].elected('collector');
    assert.equal(String(winner.value), 'site-a');
    assert.equal(winner.token, token);
    return 'done';
  });
  assert.equal(result, 'done');
  const { members } = await client.members();
  assert.deepEqual(
    members.map((member) => member.name),
    ids,
  );
  await client.close();
  await assert.rejects(client.get('from'), { code: 'CLOSED' });
});

test('work runs on the only leader, and is told to stop when another is to lead', async () => {
  const leader = await until('somebody is the only leader', () => nodes.find((node) => node.isLeader()));
  assert.equal(nodes.filter((node) => node.isLeader()).length, 1);
  const next = nodes.find((node) => node !== leader);
  const told = [];
  const stop = new AbortController();
  const working = leader.tryLead(
    (signal, token) =>
      new Promise((resolve) => {
        told.push(token);
        signal.addEventListener('abort', () => {
          // The hand-over waits for this.
          assert.equal(next.isLeader(), false);
          resolve();
        });
      }),
    { signal: stop.signal },
  );
  await until('it works', () => told.length === 1);
  const name = next.nodes().find((node) => node.name === ids[nodes.indexOf(next)]).name;
  assert.equal(await leader.transfer(name), name);
  await until('the other is the only leader', () => next.isLeader());
  assert.ok(next.status().token > told[0]);
  stop.abort();
  await assert.rejects(working, { name: 'AbortError' });
});

test('what is wrong is told in the words of JavaScript', async () => {
  const options = { broker: broker.url, id: 'x', voters: ['x'] };
  const starts = [
    [{ ...options, voterz: [] }, 'OPTION', /unknown field `voterz`/],
    [options, 'OPTION', /`clusterKey`/],
    [{ ...options, insecure: true }, 'OPTION', /`dataDir`/],
    [
      { ...options, insecure: true, dataDir: temporary(), metric: 'low' },
      'OPTION',
      /`metric`: expected a number, not text/,
    ],
    [{ ...options, broker: 'mqtts://localhost', ca: '/nowhere/ca.pem' }, 'FILE', /\/nowhere\/ca\.pem/],
    [{ ...options, broker: 'http://localhost' }, 'OPTION', /http/],
    [{ ...options, broker: undefined }, 'OPTION', /`broker` is a URL or a list of URLs/],
    [{ ...options, handOver: { hysteresys: 2 } }, 'OPTION', /`hysteresys`, expected one of `hysteresis`/],
    [{ ...options, password: 'p' }, 'OPTION', /needs a `username`/],
    // The user of the URL will do.
    [{ ...options, broker: broker.url.replace('//', '//user@'), password: 'p' }, 'OPTION', /`clusterKey`/],
    [{ ...options, handOver: 'yes' }, 'OPTION', /`handOver`: expected true, false or .*, not text/],
  ];
  for (const [wrong, code, message] of starts) {
    await assert.rejects(RaftNode.start(wrong), (error) => {
      assert.ok(error instanceof RaftError);
      assert.equal(error.code, code);
      assert.match(error.message, message);
      assert.match(error.stack, /state\.test\.js/);
      return true;
    });
  }
  const calls = [
    [nodes[0].put('key'), /undefined or null, expected text or bytes/],
    [nodes[0].list(undefined), /the keys are one key, or named by `prefix`/],
    [nodes[0].txn({ then: [{ put: 'a' }] }), /an action has `put` and `value`/],
  ];
  for (const [call, message] of calls) await assert.rejects(call, { code: 'OPTION', message });
});

test('an argument of the wrong kind is refused, and nothing is done', async () => {
  const [a] = nodes;
  const { revision } = await a.put('x', 'y');
  const calls = [
    [() => a.lock('x', { timeout: 5_000 }), /`timeout`; there is `permits`, `ttl`, `signal`; .*AbortSignal.timeout/],
    [() => a.put('x', 'z', { ttl: 5_000 }), /`ttl`; there is `lease`, `timeout`, `signal`/],
    [() => a.get('x', { encodign: 'utf8' }), /`encodign`; there is `encoding`, `timeout`, `signal`/],
    [() => a.whileElected('x', 'a', () => {}, { permits: 2 }), /`permits`/],
    [() => a.watch('x', { since: 7 }), /`since`; there is `from`, `current`, `signal`/],
    [() => a.put('x', 'z', 5_000), /must be an object, not a number/],
    [() => a.lock('x', () => {}), /must be an object, not a function/],
    [() => a.lock('x', AbortSignal.timeout(1)), /give it as `{ signal }`/],
    [() => a.lock('x', { signal: new AbortController() }), /give its `signal`/],
    [() => a.put('x', new Uint16Array(1)), /`value` cannot be a Uint16Array/],
    [() => a.put('x', 'z', { lease: Number.NaN }), /`lease` cannot be NaN/],
    [() => a.cas('x', 'y'), /`null` stands for/],
    [() => a.get('x', 'text'), /encoding/],
    [() => a.getStale('x', { encoding: 'utf8' }), /encoding/],
    [() => a.list({ prefix: 'x', to: 'y' }), /the keys are one key/],
    [() => a.list({ from: 'a', until: 'b' }), /the keys are one key/],
    [() => a.txn(new Map([['then', []]])), /cannot be a Map/],
    [() => a.watch('x', { current: 'no' }).next(), /expected a boolean/],
    [() => a.watch('x', { current: true, from: 1 }).next(), /not both/],
    [() => a.tryLead(Promise.resolve()), /must be a function, not a Promise/],
    [() => a.whileElected('x', () => {}), /must be a function, not undefined/],
    [() => a.consume('x', () => {}), /the handler, after the name and the filters, must be a function/],
    [async () => (await a.candidate('x', 'a')).setUnfit(false), /`setFit\(\)`/],
    [() => a.txn([[], [{ put: 'x', value: 'z' }]]), /must be an object, not an Array/],
    [() => a.request({ op: 'cas', key: 'x', expected: 'y', value: 1 / 0 }), /`value` cannot be infinite/],
    [() => a.request({ op: 'revoke', lease: 5n }), /`lease` cannot be .* a bigint/],
    [() => RaftClient.connect(cluster, { cluster: 'other' }), /no second argument/],
    [() => RaftNode.start(cluster, () => {}), /no second argument/],
    [() => RaftNode.start({ ...cluster, handOver: [1, 2, 3] }), /`handOver` must be an object/],
    [() => RaftNode.start({ ...cluster, id: 'x', dataDir: '' }), /needs a `dataDir`/],
    [() => RaftNode.start(broker.url), /must be an object, not a string/],
    [() => RaftNode.start({ ...cluster, tags: new Map() }), /`tags` cannot be a Map/],
    [() => RaftNode.start({ ...cluster, voters: 'a,b' }), /`voters`: expected a list, not text/],
  ];
  for (const [call, message] of calls) await assert.rejects(async () => call(), { code: 'OPTION', message });
  assert.equal((await a.entry('x')).modified, revision);
  await a.put('x', 'y', { ttl: undefined, lease: undefined, timeout: undefined, signal: undefined });
  assert.equal(await a.get('x', { encoding: 'utf8', timeout: undefined }), 'y');
  await (await a.lock('x', { timeout: undefined })).release();
});

test('the limit that was passed is named', async () => {
  const [a] = nodes;
  const value = 'x'.repeat(60_000);
  for (const [call, message] of [
    [() => a.get(value), /a key has 60000 bytes, and may have at most 1024/],
    [() => a.list({ prefix: value }), /a key has 60000 bytes/],
    [() => a.put('x', value + value), /a value has 120000 bytes, and may have at most 65536/],
    [() => a.cas('x', value, value), /the expected value with the new one has 120000 bytes/],
    [() => a.txn({ else: ['x', 'y'].map((put) => ({ put, value })) }), /a transaction has 12\d+ bytes.* 98304/],
  ]) {
    await assert.rejects(call(), { code: 'TOO_LARGE', message });
  }
});

test('a client is told of a forgotten cluster name and of a wrong cluster key', async () => {
  for (const [wrong, cause] of [
    [{ cluster: undefined }, /no node of the cluster default; .*`cluster` plant-a/],
    [{ clusterKey: generateKey() }, /another cluster key .*: give `clusterKeyFile`/],
  ]) {
    const client = await RaftClient.connect({ ...cluster, ...wrong });
    const isNamed = ({ code, message }) => code === 'TIMED_OUT' && cause.test(message);
    const ask = () => client.get('x', { timeout: 200 }).then(() => false, isNamed);
    await until(`an error says ${cause}`, ask).finally(() => client.close());
  }
});

test('a package for import, too', async () => {
  const module = await import('node-raft-over-mqtt');
  assert.equal(module.RaftNode, RaftNode);
  assert.equal(module.default.RaftNode, RaftNode);
});

test('a request says why it gets no answer: missing voters, or no broker', async () => {
  const options = { ...cluster, cluster: 'unformed', id: 'a', voters: ids, dataDir: temporary() };
  const first = await RaftNode.start(options);
  const client = await RaftClient.connect({ ...cluster, cluster: 'unformed' });
  const alone = await RaftNode.start({
    ...options,
    broker: `mqtt://127.0.0.1:${await freePort()}`,
    dataDir: temporary(),
  });
  await until('it is connected', () => first.status().connected);
  const put = (state) => state.put('door', 'open', { timeout: 2_000 });
  await Promise.all([
    assert.rejects(put(first), { code: 'NOT_FORMED', missing: ['b', 'c'] }),
    assert.rejects(put(client), { code: 'NOT_FORMED', missing: ['b', 'c'] }),
    assert.rejects(put(alone), { code: 'TIMED_OUT', message: /no connection to mqtt:/ }),
  ]).finally(() => Promise.all([first.stop(), client.close(), alone.stop()]));
});
