// usage: node packages/node/pack.js FOLDER [PLATFORM=LIBRARY…]
//
// Packs the npm package into FOLDER and prints the file's name. It holds the libraries given, such as
// linux-arm64=libraft_over_mqtt_node.so, or else one that is built for this system. Unlike `npm pack` at the
// repository's root, this gives the package its own README, and no script that npm would have to run.
// Needs Rust and Python, which collect the licence notices.
// @ts-check

const fs = require('node:fs');
const path = require('node:path');
const { pack } = require('../release/npm.js');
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
  return { ...source, os: parts(0), cpu: parts(1) };
}

/** @type {(libraries: Library[]) => [string, string][]} */
function files(libraries) {
  const folders = ['packages/node/lib', 'packages/node/examples', 'docs'];
  return [
    ...folders.map((name) => [path.join(root, name), name]),
    ...libraries.map(({ platform, file }) => [file, path.join('packages/node/native', fileName(platform))]),
  ];
}

const [folder, ...given] = process.argv.slice(2);
if (!folder || folder.startsWith('-')) fail('usage: node packages/node/pack.js FOLDER [PLATFORM=LIBRARY…]');
const libraries = given.length > 0 ? given.map(parseLibrary) : [{ platform: thisPlatform(), file: builtLibrary() }];
pack(folder, { source: __dirname, manifest: manifest(libraries), files: files(libraries), isNative: true });
