// usage: node packages/node/pack.js FOLDER [PLATFORM=LIBRARY…]
//
// Packs the npm package into FOLDER and prints the file's name. It holds the libraries given, such as
// linux-arm64=libraft_over_mqtt_node.so, or else one that is built for this system. Unlike `npm pack` at the
// repository's root, this gives the package its own README, and no script that npm would have to run.
// @ts-check

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { builtLibrary, fail } = require('./build.js');
const { fileName, thisPlatform } = require('./lib/native.js');

const root = path.join(__dirname, '..', '..');

/** @typedef {{ platform: string, file: string }} Library */

/** @type {(argument: string) => Library} */
function parseLibrary(argument) {
  const [, platform, file] = /^(\w+-\w+(?:-musl)?)=(.+)$/.exec(argument) ?? [];
  if (!file) fail(`'${argument}' is not PLATFORM=LIBRARY, such as linux-arm64=libraft_over_mqtt_node.so`);
  if (!fs.existsSync(file)) fail(`${file} does not exist: build it with packages/release/compile.sh`);
  return { platform, file };
}

/**
 * The manifest, by which npm refuses a system or processor that none of the libraries is for.
 * @param {Library[]} libraries
 */
function manifest(libraries) {
  const source = JSON.parse(fs.readFileSync(path.join(root, 'package.json'), 'utf8'));
  const parts = (/** @type {number} */ at) => [...new Set(libraries.map(({ platform }) => platform.split('-')[at]))];
  return { ...source, scripts: undefined, files: undefined, os: parts(0), cpu: parts(1) };
}

/** The README, with links that work from the package's top folder. */
function readme() {
  const text = fs.readFileSync(path.join(__dirname, 'README.md'), 'utf8');
  return text.replace(/\]\((?!#|\w+:)([^)]+)\)/g, (_, link) => `](${path.posix.join('packages/node', link)})`);
}

/** @type {(staging: string, libraries: Library[]) => void} */
function stage(staging, libraries) {
  for (const name of ['packages/node/lib', 'packages/node/examples', 'docs', 'LICENSE-APACHE', 'LICENSE-MIT']) {
    fs.cpSync(path.join(root, name), path.join(staging, name), { recursive: true });
  }
  for (const { platform, file } of libraries) {
    fs.cpSync(file, path.join(staging, 'packages/node/native', fileName(platform)));
  }
  fs.writeFileSync(path.join(staging, 'README.md'), readme());
  fs.writeFileSync(path.join(staging, 'package.json'), `${JSON.stringify(manifest(libraries), null, 2)}\n`);
}

const [folder, ...given] = process.argv.slice(2);
if (!folder || folder.startsWith('-')) fail('usage: node packages/node/pack.js FOLDER [PLATFORM=LIBRARY…]');
fs.mkdirSync(folder, { recursive: true });
const libraries = given.length > 0 ? given.map(parseLibrary) : [{ platform: thisPlatform(), file: builtLibrary() }];
const staging = fs.mkdtempSync(path.join(os.tmpdir(), 'raft-over-mqtt-'));
try {
  stage(staging, libraries);
  const pack = ['pack', '--loglevel=error', '--pack-destination', path.resolve(folder)];
  execFileSync('npm', pack, { cwd: staging, stdio: 'inherit' });
} finally {
  fs.rmSync(staging, { recursive: true });
}
