// Finds the native part: beside this file, as it was built for this system.

const fs = require('node:fs');
const path = require('node:path');

/** Whether this process runs with musl, as on Alpine. */
function isMusl() {
  try {
    const mapped = fs.readFileSync('/proc/self/maps', 'latin1');
    // A Node.js that is linked statically has neither.
    return !/\/libc(\.so\.6|-2\.\d+\.so)\b/.test(mapped) || mapped.includes('/ld-musl-');
  } catch {
    return fs.existsSync('/etc/alpine-release');
  }
}

/** This system, such as `linux-arm64`. Programs for musl do not run with glibc, nor the other way. */
function thisPlatform() {
  const libc = process.platform === 'linux' && isMusl() ? '-musl' : '';
  return `${process.platform}-${process.arch}${libc}`;
}

function fileName(platform = thisPlatform()) {
  return `raft-over-mqtt.${platform}.node`;
}

function load() {
  const file = path.join(__dirname, '..', 'native', fileName());
  try {
    return require(file);
  } catch (cause) {
    const system = `${process.platform} on ${process.arch}${thisPlatform().endsWith('-musl') ? ' with musl' : ''}`;
    const why =
      cause.code === 'MODULE_NOT_FOUND'
        ? `node-raft-over-mqtt has no prebuilt program for ${system}. To build it, install Rust (https://rustup.rs) ` +
          'and a C compiler, and install what `node packages/node/pack.js .` makes in its git repository.'
        : `the native part of node-raft-over-mqtt for ${system} cannot be loaded: ${cause.message}`;
    throw Object.assign(new Error(why, { cause }), { code: 'NATIVE' });
  }
}

module.exports = { fileName, load, thisPlatform };
