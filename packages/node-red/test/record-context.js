// usage: node record-context.js FILE.tar.xz
//
// Records what a Node-RED with the context store leaves in its user directory, for released.test.js. Run it as run.sh
// runs the tests: in a folder with the helpers of both packages' tests, where the packages of the release are installed.
// Keep the result here as context-COMMIT.tar.xz.

const { execFileSync } = require('node:child_process');
const { node, nodeRed, sink } = require('./red-support.js');
const { endAll, mosquitto } = require('./support.js');

/** The global context, as code of a function node. `large` is stored in parts. */
const VALUES = `({
  count: 42,
  tür: 'offen ☃',
  nested: { list: [1, null, { on: true }] },
  bytes: Buffer.from([0, 255]),
  at: new Date(1e12),
  large: Array.from({ length: 40000 }, (_, n) => n),
})`;

/** The context is stored while this instance leads. */
const LEADER = [node('leader', 'raft-leader', {}, [], ['leads']), sink('leads')];

async function record(file) {
  const broker = await mosquitto();
  const red = await nodeRed({ after() {} }, { cluster: { broker: broker.url }, nodes: LEADER });
  await red.has("flow.get('leads', 'memory').at(-1)", true);
  await red.run(`for (const [key, value] of Object.entries(${VALUES})) global.set(key, value)`);
  await red.run("flow.set('door', 'open'); context.set('own', 7); global.set('removed', 1)");
  await red.run("global.set('removed', undefined)");
  await red.end('SIGTERM');
  execFileSync('tar', ['--sparse', '-cJf', file, '-C', red.dir, 'raft-data', 'raft-context']);
}

if (require.main === module) record(process.argv[2]).finally(endAll);

module.exports = { LEADER, VALUES };
