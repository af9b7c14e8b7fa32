// A program that esbuild or webpack has bundled finds the native part, or says how to ship it.

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { after, before, test } = require('node:test');
const { promisify } = require('node:util');
const { endAll, installed, mosquitto, temporary } = require('./support.js');

const NATIVE = path.join(path.dirname(require.resolve('node-raft-over-mqtt')), '..', 'native');

const PROGRAM = `
  import { RaftNode } from 'node-raft-over-mqtt';
  const [broker, cluster] = process.argv.slice(2);
  RaftNode.start({ broker, cluster, id: 'a', voters: ['a'], dataDir: cluster, insecure: true })
    .then((node) => node.tryLead(() => console.log('leads')))
    .catch((error) => console.log(error.code, error.message))
    .then(() => process.exit());`;

const esbuild = (options) => (entry, outfile) =>
  require('esbuild').build({ entryPoints: [entry], outfile, bundle: true, platform: 'node', minify: true, ...options });

async function webpack(entry, file) {
  const output = { path: path.dirname(file), filename: path.basename(file) };
  const stats = await promisify(require('webpack'))({ entry, output, target: 'node', mode: 'production' });
  assert.deepEqual([stats.compilation.errors, stats.compilation.warnings], [[], []]);
}

/** What an ES module bundle of any CommonJS package needs. */
const banner = { js: "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);" };

const BUNDLERS = [
  ['esbuild', 'app.js', esbuild({})],
  ['esbuild-esm', 'app.mjs', esbuild({ format: 'esm', banner })],
  ['webpack', 'app.js', webpack],
];

let broker;

before(async () => {
  broker = await mosquitto();
});

after(endAll);

for (const [name, file, bundle] of BUNDLERS) {
  test(`a bundle of ${name} leads with the installed package or with a copy of the native part`, async () => {
    const [project, shipped] = [installed(), temporary()];
    const outputIn = async (dir, cluster) => {
      const args = [path.join(dir, file), broker.url, `${name}-${cluster}`];
      return (await promisify(execFile)(process.execPath, args, { cwd: temporary(), timeout: 30_000 })).stdout;
    };
    const dist = path.join(project, 'dist');
    fs.writeFileSync(path.join(project, 'main.mjs'), PROGRAM);
    await bundle(path.join(project, 'main.mjs'), path.join(dist, file));
    assert.equal(await outputIn(dist, 'installed'), 'leads\n');

    fs.cpSync(dist, shipped, { recursive: true });
    assert.match(await outputIn(shipped, 'alone'), /^NATIVE .* was bundled into .* beside the bundle/);

    fs.cpSync(NATIVE, shipped, { recursive: true });
    assert.equal(await outputIn(shipped, 'copied'), 'leads\n');
  });
}
