// usage: node packages/release/readme.js README
//
// Prints a README of this repository as a registry can show it, where relative links would lead nowhere.
// MQRAFT_REPOSITORY is the address of the repository on GitHub or a host with the same paths. With it, links lead to
// the release's tag there. Without it, they become text that names the file.
// @ts-check

const fs = require('node:fs');
const path = require('node:path');

const root = path.join(__dirname, '..', '..');
const repository = process.env.MQRAFT_REPOSITORY?.replace(/\/$/, '') || undefined;

/** @type {(file: string) => string} */
function readme(file) {
  const version = /^version = "(.*)"/m.exec(fs.readFileSync(path.join(root, 'Cargo.toml'), 'utf8'))?.[1];
  const folder = path.relative(root, path.dirname(path.resolve(file)));
  /** @type {(link: string, image: string, text: string, relative: string, anchor?: string) => string} */
  const rewrite = (_, image, text, relative, anchor = '') => {
    const target = path.posix.join(folder, relative);
    if (repository) return `${image}[${text}](${repository}/${image ? 'raw' : 'blob'}/v${version}/${target}${anchor})`;
    return target.endsWith(text) ? `\`${target}\`` : `${text} (\`${target}\`)`;
  };
  // Every second part is a code block.
  const parts = fs.readFileSync(file, 'utf8').split(/(^```.*?^```)/ms);
  const link = /(!?)\[([^[\]]+)\]\((?!\w+:)([^)#]+)(#[^)]*)?\)/g;
  return parts.map((part, at) => (at % 2 ? part : part.replace(link, rewrite))).join('');
}

if (require.main === module) process.stdout.write(readme(process.argv[2]));

module.exports = { readme, repository, root };
