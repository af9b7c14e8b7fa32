// Names this program. Nodes that have no cluster name announce it, so that two programs never share an election by accident.

const fs = require('node:fs');
const { createRequire, findPackageJSON } = require('node:module');
const path = require('node:path');

/** @type {(script: string) => string | undefined} */
function packageOf(script) {
  try {
    return JSON.parse(fs.readFileSync(findPackageJSON(script), 'utf8')).name;
  } catch {
    return undefined;
  }
}

/**
 * Returns the script's name, with that of its package, or nothing for code without a file. Directories differ between machines,
 * so they are left out.
 * @returns {string | undefined}
 */
function programName() {
  try {
    const script = createRequire(process.execPath).resolve(process.env.pm_exec_path ?? process.argv[1]);
    return [packageOf(script), path.parse(script).name].filter(Boolean).join('/');
  } catch {
    return undefined;
  }
}

module.exports = { programName };
