// Where the node of a program for 1.2.1 keeps its data. Such a program names no place, and wrote no files.

const { createHash } = require('node:crypto');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { load } = require('./native.js');

const OURS = 'node-raft-over-mqtt';

/** The library creates this file once the node stores keys. */
const PIN = '.has-keys';

/** @type {(dir: string) => boolean} */
const isPinned = (dir) => fs.existsSync(path.join(dir, PIN));

/** The file that Node.js was started with, which may be a launcher's. */
const mainFile = () => require.main?.filename ?? process.argv[1] ?? '.';

/** The folder of the program itself. */
function programFolder() {
  // pm2 imports the program from a file of its own. Under `pm2 start npm` the variable names npm.
  const launched = process.env.pm_exec_path ?? '';
  const isProgram = /\.[cm]?[jt]s$/.test(launched) && !isInstalled(launched);
  const file = path.resolve(isProgram ? launched : mainFile());
  return fs.statSync(file, { throwIfNoEntry: false })?.isDirectory() ? file : path.dirname(file);
}

/** @type {(file: string) => boolean} Whether the next `npm ci` would remove what lies beside it. */
const isInstalled = (file) => file.split(path.sep).includes('node_modules');

/** @type {(folder: string) => string} A folder of this user alone, in one that all users may write. */
function privateFolder(folder) {
  // On Windows each user has a temporary folder.
  if (!process.getuid) return path.join(folder, OURS);
  const own = path.join(folder, `${OURS}-${process.getuid()}`);
  fs.mkdirSync(own, { recursive: true, mode: 0o700 });
  const found = fs.lstatSync(own);
  if (!found.isDirectory() || found.uid !== process.getuid()) throw new Error(`${own} belongs to another user`);
  return own;
}

/**
 * The data directories that the node of this name can write, the best first. Each is made only when it is asked for.
 * A pinned directory is the only choice, even if it cannot be written.
 * @param {string} name
 * @returns {Generator<string>}
 */
function* dataDirs(name) {
  const { dirNamed } = load();
  const program = programFolder();
  const own = createHash('sha256').update(program).digest('hex').slice(0, 16);
  const local = process.platform === 'win32' && process.env.LOCALAPPDATA;
  const state = () => process.env.XDG_STATE_HOME || local || path.join(os.homedir(), '.local', 'state');
  const besideMain = path.resolve(path.dirname(mainFile()), '.raft');
  const durable = [
    // A node that has its data beside the launcher keeps it.
    () => fs.existsSync(path.join(dirNamed(besideMain, name), 'identity')) && besideMain,
    () => !isInstalled(program) && path.join(program, '.raft'),
    () => path.join(state(), OURS, own),
  ];
  const temporary = [
    () => path.join(privateFolder(os.tmpdir()), own),
    // What a container with a read-only file system can write.
    () => fs.existsSync('/dev/shm') && path.join(privateFolder('/dev/shm'), own),
  ];
  const pinned = durable.map((find) => locate(find, name)).find((dir) => dir && isPinned(dir));
  if (pinned) {
    yield pinned;
    return;
  }
  for (const find of [...durable, ...temporary]) {
    const dir = locate(find, name);
    if (dir && isWritable(dir)) yield dir;
  }
}

/** @type {(find: () => string | false, name: string) => string | undefined} */
function locate(find, name) {
  try {
    const folder = find();
    return folder ? load().dirNamed(folder, name) : undefined;
  } catch {
    return undefined;
  }
}

/** @type {(dir: string) => boolean} */
function isWritable(dir) {
  try {
    const folder = path.dirname(dir);
    if (!fs.existsSync(dir)) fs.mkdirSync(folder, { recursive: true });
    fs.accessSync(fs.existsSync(dir) ? dir : folder, fs.constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

module.exports = { dataDirs, isPinned };
