// The context that a release has stored opens whole with today's packages. record-context.js makes the recordings.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const path = require('node:path');
const { after, test } = require('node:test');
const { LEADER, VALUES } = require('./record-context.js');
const { nodeRed } = require('./red-support.js');
const { endAll, freePort, installed, mosquitto } = require('./support.js');

after(endAll);

/** Starts Node-RED with these folders of a recording, and checks every value. */
async function expectContext(t, release, folders, broker) {
  const dir = installed();
  execFileSync('tar', ['-xf', path.join(__dirname, `context-${release}.tar.xz`), '-C', dir, ...folders]);
  const red = await nodeRed(t, { cluster: { broker }, nodes: LEADER, dir });
  await red.has("[flow.get('door'), context.get('own')]", ['open', 7]);
  const values = await red.run(VALUES);
  const stored = 'Object.fromEntries(global.keys().map((key) => [key, global.get(key)]))';
  assert.deepEqual(await red.run(stored), values);
  assert.deepEqual(await red.run("[global.get('at').getTime(), Buffer.isBuffer(global.get('bytes'))]"), [1e12, true]);
}

for (const release of ['ef91bca', '9175263', 'f4dab55']) {
  test(`the context of ${release} is read from the cluster`, async (t) => {
    await expectContext(t, release, ['raft-data'], (await mosquitto()).url);
  });

  test(`the context of ${release} is read from its local copy while the broker is away`, async (t) => {
    await expectContext(t, release, ['raft-data', 'raft-context'], `mqtt://127.0.0.1:${await freePort()}`);
  });
}
