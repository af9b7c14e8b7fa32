// How both npm packages are packed: from a temporary folder, with the licence texts and a README for the registry.
// @ts-check

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { readme, repository, root } = require('./readme.js');

const isWindows = process.platform === 'win32';

/**
 * Packs a package into `folder`, and prints the file's name.
 * @param {string} folder
 * @param {object} contents
 * @param {string} contents.source the folder of its README
 * @param {object} contents.manifest
 * @param {[string, string][]} contents.files each file or folder, and its name in the package
 * @param {boolean} [contents.isNative] whether it holds compiled code, and so needs the dependencies' licence notices
 */
function pack(folder, { source, manifest, files, isNative }) {
  fs.mkdirSync(folder, { recursive: true });
  const staging = fs.mkdtempSync(path.join(os.tmpdir(), 'raft-over-mqtt-'));
  try {
    for (const [file, name] of files) fs.cpSync(file, path.join(staging, name), { recursive: true });
    for (const name of ['LICENSE-APACHE', 'LICENSE-MIT']) fs.cpSync(path.join(root, name), path.join(staging, name));
    const python = isWindows ? 'python' : 'python3';
    if (isNative) execFileSync(python, [path.join(__dirname, 'notices.py'), staging], { stdio: 'inherit' });
    fs.writeFileSync(path.join(staging, 'README.md'), readme(path.join(source, 'README.md')));
    const origin = repository && { type: 'git', url: `git+${repository}.git` };
    const packed = { ...manifest, repository: origin, scripts: undefined, files: undefined };
    fs.writeFileSync(path.join(staging, 'package.json'), `${JSON.stringify(packed, null, 2)}\n`);
    // On Windows npm is a batch file, which needs a shell. So the path is not an argument.
    const env = { ...process.env, npm_config_pack_destination: path.resolve(folder) };
    execFileSync('npm', ['pack', '--loglevel=error'], { cwd: staging, stdio: 'inherit', env, shell: isWindows });
  } finally {
    fs.rmSync(staging, { recursive: true });
  }
}

module.exports = { pack };
