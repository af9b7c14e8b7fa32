// A real Node-RED with a flow of the test, and a function node in which the test runs code.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { isDeepStrictEqual } = require('node:util');
const { freePort, installed, run, until } = require('./support.js');

/** @type {(config?: object) => string} */
const settings = (config = {}) => `module.exports = {
  contextStorage: {
    default: { module: require('node-red-contrib-raft-over-mqtt/context'), config: ${JSON.stringify(config)} },
    memory: { module: 'memory' },
  },
  uiHost: '127.0.0.1',
  flowFile: 'flows.json',
  credentialSecret: false,
  disableEditor: true,
  telemetry: { enabled: false, updateNotification: false },
};`;

/** @type {(id: string, type: string, fields?: object, ...wires: string[][]) => object} */
const node = (id, type, fields, ...wires) => ({ id, type, z: 'tab', x: 0, y: 0, cluster: 'c', ...fields, wires });

/** @type {(id: string) => object} A node that collects payloads, for `received`. */
const sink = (id) =>
  node(id, 'function', {
    initialize: `flow.set('${id}', [], 'memory')`,
    func: `flow.get('${id}', 'memory').push(msg.payload)`,
  });

/**
 * Starts it, and waits for the line `ready`. Code can call `send(ID, message)` for each node in `inputs`.
 * @param {import('node:test').TestContext} t
 * @param {{ cluster: object, store?: object, nodes?: object[], inputs?: string[], dir?: string, ready?: RegExp }} options
 */
async function nodeRed(t, { cluster, store, nodes = [], inputs = [], dir = installed(), ready = /Started flows/ }) {
  const func = `const send = (to, one) => node.send([null, ...${JSON.stringify(inputs)}.map((id) => (id === to ? one : null))]);
    msg.payload = { is: eval(msg.payload) }; return msg;`;
  const flow = (more) =>
    JSON.stringify([
      { id: 'tab', type: 'tab' },
      { id: 'c', type: 'raft-cluster', member: 'a', voters: 'a', ...cluster },
      node('in', 'http in', { url: '/run', method: 'post' }, ['run']),
      node('run', 'function', { func }, ['out'], ...inputs.map((id) => [id])),
      node('out', 'http response'),
      ...more,
    ]);
  fs.writeFileSync(path.join(dir, 'flows.json'), flow(nodes));
  fs.writeFileSync(path.join(dir, 'settings.js'), settings(store));
  const port = await freePort();
  const red = run(path.join(dir, 'node_modules/node-red/red.js'), ['--userDir', dir, '--port', String(port)], dir);
  const end = (signal) => {
    red.child.kill(signal);
    return red.ended;
  };
  t.after(() => end('SIGKILL'));
  const logged = (pattern) => red.texts.filter((line) => pattern.test(line));
  await until(`it logs ${ready}`, () => logged(ready).length > 0, 60_000);
  const post = (url, body, headers) => fetch(`http://127.0.0.1:${port}/${url}`, { method: 'POST', body, headers });
  const evaluate = async (code) => {
    const answer = await post('run', code);
    return answer.ok ? (await answer.json()).is : undefined;
  };
  const has = (code, expected) =>
    until(code, async () => isDeepStrictEqual(await evaluate(code), expected), 60_000).catch(async () =>
      assert.deepEqual(await evaluate(code), expected),
    );
  const deploy = async (more, type = 'nodes') => {
    const starts = () => logged(/Started (modified|flows)/).length;
    const before = starts();
    await post('flows', flow(more), { 'content-type': 'application/json', 'Node-RED-Deployment-Type': type });
    await until('it is deployed', () => starts() > before);
  };
  const received = (id, payloads) => has(`flow.get('${id}', 'memory')`, payloads);
  return { dir, port, pid: red.child.pid, end, logged, run: evaluate, has, received, deploy };
}

module.exports = { node, nodeRed, sink };
