// What the tests need around the package: a real Mosquitto, certificates, programs of their own, and patience.

const { execFileSync, spawn } = require('node:child_process');
const fs = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const readline = require('node:readline');

const started = new Set();

// The default data directories of these tests and their programs stay out of the user's home.
process.env.XDG_STATE_HOME = temporary();

/** Ends all that was started here: to be called when a file's tests are over, however they went. */
function endAll() {
  for (const child of started) child.kill('SIGKILL');
}

function temporary() {
  return fs.mkdtempSync(path.join(os.tmpdir(), 'raft-node-'));
}

async function until(what, holds, deadline = 20_000) {
  const end = Date.now() + deadline;
  for (;;) {
    const value = await holds();
    if (value) return value;
    if (Date.now() > end) throw new Error(`not within ${deadline} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

function freePort() {
  return new Promise((resolve) => {
    const server = net.createServer().listen(0, '127.0.0.1', () => {
      const { port } = server.address();
      server.close(() => resolve(port));
    });
  });
}

function accepts(port) {
  return new Promise((resolve) => {
    const socket = net.connect(port, '127.0.0.1');
    socket.on('connect', () => resolve(true)).on('error', () => resolve(false));
    socket.unref().on('connect', () => socket.destroy());
  });
}

/** Starts Mosquitto on a free port of this machine, with further lines of its configuration. It can be away for a while. */
async function mosquitto(...lines) {
  const port = await freePort();
  const file = path.join(temporary(), 'mosquitto.conf');
  const isOpen = !lines.some((line) => line.startsWith('require_certificate'));
  // Started by root it would become a user that may not read our files.
  const user = process.getuid?.() === 0 ? ['user root'] : [];
  const common = [...user, 'set_tcp_nodelay true', `listener ${port} 127.0.0.1`];
  fs.writeFileSync(file, [...common, `allow_anonymous ${isOpen}`, ...lines, ''].join('\n'));
  const program = fs.existsSync('/usr/sbin/mosquitto') ? '/usr/sbin/mosquitto' : 'mosquitto';
  let broker;
  const start = async () => {
    broker = spawn(program, ['-c', file], { stdio: 'ignore' });
    started.add(broker);
    await until('the broker accepts', () => accepts(port));
  };
  const stop = async () => {
    const ended = new Promise((resolve) => broker.on('close', resolve));
    broker.kill('SIGKILL');
    await ended;
  };
  const save = () => broker.kill('SIGUSR1');
  await start();
  return { port, url: `mqtt://127.0.0.1:${port}`, start, stop, save, pid: () => broker.pid };
}

/** A broker that lets in the clients of these {@link certificates}. */
function tlsMosquitto(dir, ...lines) {
  const files = { cafile: 'authority.pem', certfile: 'broker.pem', keyfile: 'broker.key' };
  const tls = Object.entries(files).map(([setting, name]) => `${setting} ${path.join(dir, name)}`);
  return mosquitto(...tls, 'require_certificate true', 'use_identity_as_username true', ...lines);
}

/** The programs in the package's README from this heading on. */
function examples(heading) {
  const root = path.dirname(require.resolve('node-raft-over-mqtt/package.json'));
  const readme = fs.readFileSync(path.join(root, 'README.md'), 'utf8');
  return [...readme.slice(readme.indexOf(heading)).matchAll(/```js\n(.*?)```/gs)].map(([, program]) => program);
}

/** Lets programs in this folder find the packages. */
function installed(dir = temporary()) {
  fs.symlinkSync(path.join(__dirname, 'node_modules'), path.join(dir, 'node_modules'));
  return dir;
}

/** An authority, a certificate of a broker on this machine, and one for clients of this common name. */
function certificates(commonName, algorithm = ['ec', '-pkeyopt', 'ec_paramgen_curve:P-256']) {
  const dir = temporary();
  const openssl = (...args) => execFileSync('openssl', args, { cwd: dir, stdio: 'pipe' });
  const key = ['-newkey', ...algorithm, '-nodes'];
  const files = ['-keyout', 'ca.key', '-out', 'authority.pem'];
  openssl('req', '-x509', ...key, '-days', '2', '-subj', '/CN=test authority', ...files);
  const sign = (name, subject, extension) => {
    fs.writeFileSync(path.join(dir, `${name}.ext`), extension);
    const request = ['-subj', `/CN=${subject}`, '-keyout', `${name}.key`, '-out', `${name}.csr`];
    openssl('req', '-new', ...key, ...request);
    const authority = ['-CA', 'authority.pem', '-CAkey', 'ca.key', '-CAcreateserial', '-days', '2'];
    openssl('x509', '-req', '-in', `${name}.csr`, ...authority, '-extfile', `${name}.ext`, '-out', `${name}.pem`);
  };
  sign('broker', 'localhost', 'subjectAltName=DNS:localhost,IP:127.0.0.1\n');
  sign('client', commonName, 'extendedKeyUsage=clientAuth\n');
  fs.renameSync(path.join(dir, 'client.pem'), path.join(dir, 'certificate.pem'));
  fs.renameSync(path.join(dir, 'client.key'), path.join(dir, 'key.pem'));
  return dir;
}

/** Runs a program that prints JSON lines; `lines` has them so far, and `texts` the others. It gets `options` as JSON, or a list as it is. */
function run(file, options, cwd = __dirname, env = {}) {
  const given = Array.isArray(options) ? options : [JSON.stringify(options ?? {})];
  const child = spawn(process.execPath, [file, ...given], {
    cwd,
    env: { ...process.env, ...env },
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  started.add(child);
  const [lines, texts] = [[], []];
  readline.createInterface({ input: child.stdout }).on('line', (line) => {
    if (line.startsWith('{')) lines.push(JSON.parse(line));
    else texts.push(line);
  });
  const ended = new Promise((resolve) => child.on('close', (code, signal) => resolve({ code, signal })));
  return { child, lines, texts, ended };
}

module.exports = {
  certificates,
  endAll,
  examples,
  freePort,
  installed,
  mosquitto,
  run,
  temporary,
  tlsMosquitto,
  until,
};
