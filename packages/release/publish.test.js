// Runs publish.sh and the real Cargo against a registry on loopback that limits its rate as crates.io does.

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { createHash } = require('node:crypto');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const os = require('node:os');
const path = require('node:path');
const { buffer } = require('node:stream/consumers');
const { test } = require('node:test');
const { promisify } = require('node:util');

/** Each crate depends on the one before it. */
const CRATES = ['first', 'second', 'third'];

/** Starts a sparse registry. `refuse` returns the status and the message with which an upload fails, if it does. */
async function registry(t, refuse) {
  const index = new Map();
  const server = http.createServer(async (request, response) => {
    const answer = (status, body) => response.writeHead(status).end(JSON.stringify(body));
    const file = path.basename(request.url);
    if (file === 'config.json') return answer(200, { dl: url, api: url });
    if (request.method === 'GET') return answer(index.has(file) ? 200 : 404, index.get(file));
    // An upload holds the metadata and the archive, each after its length.
    const upload = await buffer(request);
    const end = 4 + upload.readUInt32LE();
    const [{ name, vers }, archive] = [JSON.parse(upload.subarray(4, end)), upload.subarray(end + 4)];
    const refusal = refuse(name);
    if (refusal) return answer(refusal.status, { errors: [{ detail: refusal.detail }] });
    index.set(name, { name, vers, deps: [], features: {}, cksum: createHash('sha256').update(archive).digest('hex') });
    return answer(200, {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const url = `http://127.0.0.1:${server.address().port}`;
  return { url, index };
}

/** Publishes a new workspace of `CRATES` to that registry, which is the only one that their manifests allow. */
function publish(t, url) {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'publish-'));
  t.after(() => fs.rmSync(cwd, { recursive: true }));
  fs.writeFileSync(path.join(cwd, 'Cargo.toml'), `[workspace]\nmembers = ${JSON.stringify(CRATES)}\n`);
  let dependency = '';
  for (const name of CRATES) {
    fs.mkdirSync(path.join(cwd, name, 'src'), { recursive: true });
    fs.writeFileSync(path.join(cwd, name, 'src/lib.rs'), '');
    const manifest = `[package]\nname = "${name}"\nversion = "1.0.0"\npublish = ["mock"]\n`;
    fs.writeFileSync(path.join(cwd, name, 'Cargo.toml'), manifest + dependency);
    dependency = `[dependencies.${name}]\npath = "../${name}"\nversion = "1"\nregistry = "mock"\n`;
  }
  const env = {
    ...process.env,
    CARGO_HOME: path.join(cwd, 'home'),
    CARGO_TARGET_DIR: path.join(cwd, 'target'),
    CARGO_REGISTRIES_MOCK_INDEX: `sparse+${url}/`,
    CARGO_REGISTRIES_MOCK_TOKEN: 'test',
  };
  const words = ['--registry', 'mock', '--no-verify'];
  return promisify(execFile)(path.join(__dirname, 'publish.sh'), words, { cwd, env, timeout: 60_000 });
}

test('publishing waits for the rate limit, and skips what is published', async (t) => {
  let retryAt;
  let refusals = 0;
  const { url, index } = await registry(t, (name) => {
    if (name !== 'third' || Date.now() >= Date.parse(retryAt)) return undefined;
    retryAt ??= new Date(Date.now() + 3_000).toUTCString();
    refusals += 1;
    return { status: 429, detail: `You have published too many new crates. Please try again after ${retryAt} and see` };
  });
  await publish(t, url);
  assert.deepEqual([...index.keys()], CRATES);
  assert.equal(refusals, 1);
});

test('publishing stops at any other refusal', async (t) => {
  const { url, index } = await registry(t, (name) => name === 'second' && { status: 403, detail: 'not an owner' });
  await assert.rejects(publish(t, url), { code: 1, stdout: /not an owner/ });
  assert.deepEqual([...index.keys()], ['first']);
});
