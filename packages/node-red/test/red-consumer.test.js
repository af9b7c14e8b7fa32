// The consumer's nodes in a real Node-RED, and which instance gets the work.

const assert = require('node:assert/strict');
const { after, test } = require('node:test');
const { RaftClient } = require('node-raft-over-mqtt');
const example = require('node-red-contrib-raft-over-mqtt/examples/consumer.json');
const { node, nodeRed } = require('./red-support.js');
const { endAll, mosquitto, until } = require('./support.js');

after(endAll);

/** The example's nodes, with a function node of this code after the consumer. */
function flow(func, fields) {
  const nodes = example.filter(({ z }) => z).map((one) => ({ ...one, z: 'tab', cluster: 'c' }));
  const consume = nodes.find(({ type }) => type === 'raft-consume');
  const work = node('work', 'function', { func }, ...consume.wires);
  Object.assign(consume, { availability: 'state', wires: [['work']] }, fields);
  return [...nodes, work];
}

test('two instances with the example of a consumer', async (t) => {
  const { url: broker, port } = await mosquitto();
  const client = await RaftClient.connect({ broker, insecure: true });
  t.after(() => client.close());
  const collect = async (filter) => {
    const [messages, subscription] = [[], await client.subscribe(filter)];
    (async () => {
      for await (const message of subscription) messages.push({ ...message, text: String(message.payload) });
    })().catch(() => {});
    return messages;
  };
  const [out, dead, states] = await Promise.all(['out/#', 'failed/#', 'state'].map(collect));
  const send = (payload, options) => client.publish('sensors/hall', payload, options);
  const arrives = (text) => until(`${text} arrives`, () => out.find((one) => one.text === text), 40_000);
  const leads = (name) => until(`${name} leads`, async () => (await client.members()).leader === name, 40_000);
  const start = (member, nodes, dir) =>
    nodeRed(t, { cluster: { broker, member, voters: '', elect: true }, nodes, dir });
  const [a, b] = await Promise.all([start('a', flow('return msg')), start('b', flow('return msg', { d: true }))]);
  await until('the enabled consumer runs', () => states.at(-1)?.text === 'online', 60_000);

  await t.test('forward a message with its properties, a clone, and a new object', async () => {
    const func = 'return msg.payload.n ? { payload: msg.payload } : { ...RED.util.cloneMessage(msg) }';
    await a.deploy(flow(func, { format: 'json' }));
    await send('{ "n": 1 }');
    await send('plain', { contentType: 'text/plain', userProperties: [['unit', 'K']] });
    await arrives('{"n":1}');
    const { contentType, userProperties } = await arrives('plain');
    assert.deepEqual([contentType, userProperties], ['text/plain', [['unit', 'K']]]);
  });

  await t.test('answer a request', async () => {
    await a.deploy(flow('return msg').map((one) => (one.to ? { ...one, to: 'reply' } : one)));
    await send('ping', { responseTopic: 'out/reply', correlationData: '7' });
    const { topic, correlationData } = await arrives('ping');
    assert.deepEqual([topic, String(correlationData)], ['out/reply', '7']);
  });

  await t.test('warn of QoS 0 only on a metered link', async () => {
    for (const metered of [false, true]) {
      await a.deploy(flow('return msg', { metered }));
      await send(`ready ${metered}`);
      await arrives(`ready ${metered}`);
      await send(`reading ${metered}`, { qos: 0 });
      await arrives(`reading ${metered}`);
      const warnings = () => a.logged(/arrived with QoS 0/).length;
      if (metered) await until('it warns', warnings);
      else assert.equal(warnings(), 0);
    }
  });

  await t.test('set aside what is caught or forgotten, and ignore a late copy', async () => {
    const func = `if (msg.payload === 'bad') throw new Error('no database');
      if (msg.payload === 'forgotten') return context.set('late', msg, 'memory');
      return [[context.get('late', 'memory'), msg]];`;
    await a.deploy(flow(func, { timeout: '1', attempts: '1' }));
    for (const payload of ['bad', 'forgotten', 'good']) await send(payload);
    await arrives('good');
    const causeOf = (sent) => dead.map(({ text }) => JSON.parse(text)).find(({ payload }) => payload === sent)?.cause;
    assert.match(await until('it is a dead letter', () => causeOf('forgotten')), /timeout/);
    assert.match(causeOf('bad'), /no database/);
    assert.ok(!out.some(({ text }) => text === 'forgotten'));
    await until('the log names the remedy', () => a.logged(/reached no done node/).length > 0);
  });

  await t.test('put a message off without using up its attempt', async () => {
    const func = `if (msg.waited < 1500) throw new Error('no database');
      return { ...msg, payload: msg.payload + (msg.redelivered ? ' again' : '') };`;
    const later = (one) => (one.result === 'failed' ? { ...one, result: 'later' } : one);
    await a.deploy(flow(func, { attempts: '1' }).map(later));
    await send('patient');
    await arrives('patient again');
    assert.ok(!dead.some(({ text }) => text.includes('patient')));
  });

  await t.test('warn of a fixed client id that is in use', async () => {
    const ids = { fixed: 'plant', variable: '$(HOSTNAME)', unused: 'spare' };
    const settings = Object.entries(ids).map(([id, clientid]) => ({
      id,
      type: 'mqtt-broker',
      broker: '127.0.0.1',
      port,
      clientid,
    }));
    const users = ['fixed', 'variable'].map((id) => node(`in-${id}`, 'mqtt in', { broker: id, topic: 'x' }));
    await a.deploy([...settings, ...users, node('gate', 'raft-leader')]);
    await until('it warns', () => a.logged(/share the client id "plant"/).length > 0);
    assert.equal(a.logged(/share the client id/).length, 1);
  });

  await t.test('leave the lead to the one whose leader node is enabled', async () => {
    await b.deploy([node('gate', 'raft-leader')]);
    await a.deploy([node('gate', 'raft-leader', { d: true })]);
    await leads('b');
  });

  await t.test('keep an unfinished message and the context through a deployment and a kill', async () => {
    const hold =
      "flow.set('seen', (flow.get('seen') ?? 0) + (msg.payload === 'held')); if (msg.payload !== 'held') return msg";
    await send('held');
    await b.deploy(flow(hold, { deadLetter: '' }));
    await b.has("flow.get('seen')", 1);
    await b.deploy(flow(hold, { deadLetter: '', name: 'renamed' }));
    await a.has("flow.get('seen')", 2);
    await until('either may go on alone', () => a.logged(/the tiebreaker is ready/).length > 0);
    await b.end('SIGKILL');
    await send('meanwhile');
    await a.deploy(flow("msg.payload += flow.get('seen'); return msg"));
    await arrives('held2');
    await arrives('meanwhile2');
  });

  await t.test('wait for each other after both have crashed, until the editor takes over', async () => {
    await a.end('SIGKILL');
    const back = await start('b', flow('return msg'), b.dir);
    const url = `http://127.0.0.1:${back.port}/raft-cluster/c`;
    const headers = { 'content-type': 'application/json' };
    const takeOver = (body) => fetch(`${url}/take-over`, { method: 'POST', headers, body: JSON.stringify(body) });
    await until('it waits', async () => (await (await fetch(url)).json()).isWaiting);
    assert.equal((await takeOver({})).status, 409);
    assert.equal((await takeOver({ confirmed: true })).status, 200);
    await send('alone');
    await arrives('alone');
  });
});
