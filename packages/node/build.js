// Builds the native part for this system, for pack.js and for `npm install` from git.
// MQRAFT_PROFILE names another profile of Cargo than `release`; MQRAFT_BUILT a folder where Cargo has built it already.

const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { fileName } = require('./lib/native.js');

const root = path.join(__dirname, '..', '..');
const profile = process.env.MQRAFT_PROFILE ?? 'release';

function cargo(args, options) {
  const run = spawnSync('cargo', args, { cwd: root, encoding: 'utf8', ...options });
  if (run.error?.code === 'ENOENT') {
    fail('to build node-raft-over-mqtt, install Rust (https://rustup.rs) and a C compiler');
  }
  if (run.status !== 0) fail(`cargo ${args.join(' ')} failed`);
  return run.stdout;
}

function fail(message) {
  console.error(message);
  process.exit(1);
}

// For musl, rustup's compiler links statically by default, and then makes no shared library.
const env = { ...process.env };
if (fileName().includes('-musl')) env.RUSTFLAGS = `${env.RUSTFLAGS ?? ''} -C target-feature=-crt-static`;

/** Where progress is seen: npm hides the output of an install script, but not what goes to the terminal itself. */
function progressOutput() {
  try {
    return process.env.npm_lifecycle_event === 'prepare' ? fs.openSync('/dev/tty', 'w') : process.stderr.fd;
  } catch {
    return process.stderr.fd;
  }
}

/** Builds the library, and returns the folder that holds it. */
function build() {
  const progress = progressOutput();
  fs.writeSync(progress, 'Compiling node-raft-over-mqtt. The first build takes several minutes.\n');
  const stdio = ['ignore', progress, progress];
  cargo(['build', '--locked', '--profile', profile, '--package', 'node-package'], { stdio, env });
  const { target_directory: target } = JSON.parse(
    cargo(['metadata', '--format-version', '1', '--no-deps', '--offline'], { maxBuffer: 1 << 26 }),
  );
  return path.join(target, profile === 'dev' ? 'debug' : profile);
}

/** The library for this system, which is built unless MQRAFT_BUILT has it. */
function builtLibrary() {
  const names = { darwin: 'libraft_over_mqtt_node.dylib', win32: 'raft_over_mqtt_node.dll' };
  return path.join(process.env.MQRAFT_BUILT ?? build(), names[process.platform] ?? 'libraft_over_mqtt_node.so');
}

if (require.main === module) {
  const built = builtLibrary();
  const native = path.join(__dirname, 'native');
  fs.rmSync(native, { recursive: true, force: true });
  fs.mkdirSync(native);
  fs.copyFileSync(built, path.join(native, fileName()));
}

module.exports = { builtLibrary, fail };
