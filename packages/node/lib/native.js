// Finds the native part for this system: in the package's folder, also when a bundler has moved this code out of it.

const fs = require('node:fs');
const { createRequire } = require('node:module');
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

const PACKAGE = 'node-raft-over-mqtt';

/** The file that holds this code at run time. A bundle in ES module format has no `__filename`. */
const ownFile = () => path.resolve(typeof __filename === 'string' ? __filename : (process.argv[1] ?? '.'));

const isBundled = () => !ownFile().endsWith(path.join('lib', 'native.js'));

/**
 * The native file for a bundle: a copy beside it, or else the one in the installed package.
 * @param {string} bundle
 * @returns {string | undefined}
 */
function findForBundle(bundle) {
  const copy = path.join(path.dirname(bundle), fileName());
  if (fs.existsSync(copy)) return copy;
  try {
    const manifest = createRequire(bundle).resolve(`${PACKAGE}/package.json`);
    return path.join(path.dirname(manifest), 'packages', 'node', 'native', fileName());
  } catch {
    return undefined;
  }
}

/** @type {(message: string, cause?: Error) => Error} */
const nativeError = (message, cause) => Object.assign(new Error(message, cause && { cause }), { code: 'NATIVE' });

function load() {
  const file = isBundled() ? findForBundle(ownFile()) : path.join(path.dirname(ownFile()), '..', 'native', fileName());
  if (!file) {
    throw nativeError(
      `${PACKAGE} was bundled into ${ownFile()}, but a bundler leaves out its native part. Install the package where ` +
        `the bundle runs, or copy node_modules/${PACKAGE}/packages/node/native/${fileName()} beside the bundle.`,
    );
  }
  try {
    // Bundlers rewrite a plain `require`.
    return createRequire(file)(file);
  } catch (cause) {
    const system = `${process.platform} on ${process.arch}${thisPlatform().endsWith('-musl') ? ' with musl' : ''}`;
    const why =
      cause.code === 'MODULE_NOT_FOUND'
        ? `${PACKAGE} has no prebuilt program for ${system}. To build it, install Rust (https://rustup.rs), ` +
          'Python and a C compiler, and install what `node packages/node/pack.js .` makes in its git repository.'
        : `the native part of ${PACKAGE} for ${system} cannot be loaded: ${cause.message}`;
    throw nativeError(why, cause);
  }
}

module.exports = { fileName, load, thisPlatform };
