// Programs for node-raft-over-mqtt 1.2.1 get one leader however they are restarted, and wherever they lie.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, describe, test } = require('node:test');
const { certificates, endAll, examples, installed, run, temporary, tlsMosquitto, until } = require('./support.js');

after(endAll);

/** Prints from when to when the node leads, and when it is one of three voters. */
const REPORT = `
raftNode.on('error', ({ message }) => console.log(JSON.stringify({ error: message })));
let last;
let isOfThree = false;
setInterval(() => {
  const now = Date.now();
  const leads = raftNode.isLeader();
  if (leads !== (last !== undefined)) console.log(JSON.stringify(leads ? { since: now } : { until: last }));
  last = leads ? now : undefined;
  if (isOfThree || raftNode.status()?.voters.length !== 3) return;
  isOfThree = true;
  console.log(JSON.stringify({ isOfThree }));
}, 10);`;

/** A broker, and the README's program, whose id is its argument. */
async function site() {
  const dir = installed(certificates('plant'));
  const { port } = await tlsMosquitto(dir);
  const program = examples('## Programs for version 1')[0].replace('8883', port).replace("'node-1'", 'process.argv[2]');
  fs.writeFileSync(path.join(dir, 'app.js'), program + REPORT);
  const start = (id, env = {}, file = 'app.js') =>
    run(file, [id], dir, { XDG_STATE_HOME: path.join(dir, 'state'), ...env });
  return { dir, start };
}

const leads = ({ lines }) => lines.findLast((line) => line.since || line.until)?.since;
const errors = ({ lines }) => lines.flatMap((line) => line.error ?? []);
const holdsNode = (...dir) => fs.existsSync(path.join(...dir, 'identity'));

async function end(program, signal) {
  program.child.kill(signal);
  await program.ended;
}

// Most of their time is waiting.
describe('programs for 1.2.1', { concurrency: true }, () => {
  test('a process that starts before its predecessor ends takes over', async () => {
    const { start } = await site();
    const old = start('a');
    await until('it leads', () => leads(old));
    const next = start('a');
    await until('it says that it waits', () => errors(next).length > 0);
    assert.ok(leads(old) && !leads(next));
    await end(old, 'SIGINT');
    await until('the next leads', () => leads(next));
    assert.equal(errors(next).length, 1);
    assert.match(errors(next)[0], /in use/);
  });

  test('a program with a new id at each start leads again', async () => {
    const { start } = await site();
    const first = start('first');
    await until('it leads', () => leads(first));
    await end(first, 'SIGKILL');
    const second = start('second');
    await until('it leads again', () => leads(second));
  });

  test('of two, either leads when the other is killed, and has its keys', async () => {
    const { dir, start } = await site();
    // A cluster with keys is never founded anew.
    const counts = `raftNode.on('leader', () => raftNode.add('leaders', 1).then((count) => console.log(JSON.stringify({ count }))));`;
    fs.appendFileSync(path.join(dir, 'app.js'), counts);
    const counted = ({ lines }) => lines.findLast((line) => line.count)?.count;
    const isReady = ({ texts }) =>
      texts.findLastIndex((line) => line.includes('the tiebreaker is ready')) >
      texts.findLastIndex((line) => line.includes('going on without'));
    let [id, leader] = ['a', start('a')];
    await until('it leads', () => counted(leader));
    for (const next of ['b', 'a']) {
      const follower = start(next);
      await until('either may go on alone', () => [leader, follower].every(isReady), 40_000);
      await end(leader, 'SIGKILL');
      await until(`${next} leads after ${id}`, () => leads(follower) && counted(follower) > counted(leader));
      [id, leader] = [next, follower];
    }
  });

  test('the last of three leads, and one leads when the others are back', async () => {
    const { start } = await site();
    const [a, b, c] = ['a', 'b', 'c'].map((id) => start(id));
    await until('all vote', () => [a, b, c].every(({ lines }) => lines.some((line) => line.isOfThree)), 40_000);
    await Promise.all([a, b].map((one) => end(one, 'SIGKILL')));
    await until('the last leads', () => leads(c), 40_000);
    const all = [start('a'), start('b'), c];
    const ends = ({ texts }) => texts.filter((line) => line.includes('with a new node id'));
    const before = ends(c).length;
    await until('one of the clusters ends', () => all.flatMap(ends).length > before, 40_000);
    await until('one leads', () => all.some(leads));
    const reigns = all.flatMap(({ lines }) => {
      const changes = lines.filter((line) => line.since || line.until);
      return changes.flatMap(({ since }, at) => (since ? [[since, changes[at + 1]?.until ?? Infinity]] : []));
    });
    reigns.sort(([one], [other]) => one - other);
    assert.ok(
      reigns.every(([since], at) => at === 0 || reigns[at - 1][1] < since),
      JSON.stringify(reigns),
    );
  });

  test('data goes elsewhere if the folder cannot be written, or holds damaged data', async () => {
    const { dir, start } = await site();
    // Also root cannot make a folder there.
    const blocked = path.join(dir, 'app.js', 'state');
    fs.writeFileSync(path.join(dir, '.raft'), '');
    const TMPDIR = temporary();
    const first = start('a', { XDG_STATE_HOME: blocked, TMPDIR });
    await until('it leads', () => leads(first));
    assert.ok(first.texts.some((line) => line.startsWith(`the data directory is ${TMPDIR}`)));
    await end(first, 'SIGKILL');
    fs.rmSync(path.join(dir, '.raft'));
    fs.mkdirSync(path.join(dir, '.raft', 'a'), { recursive: true });
    fs.writeFileSync(path.join(dir, '.raft', 'a', 'identity'), 'damaged');
    const second = start('a');
    await until('it leads again', () => leads(second));
    assert.match(errors(second)[0], /identity/);
    assert.equal(fs.readFileSync(path.join(dir, '.raft', 'a', 'identity'), 'utf8'), 'damaged');
  });

  test('a directory with keys is kept when it fails to open, and when a better one appears', async () => {
    const { dir, start } = await site();
    const count =
      "raftNode.once('leader', async () => console.log(JSON.stringify({ count: await raftNode.add('n') })));";
    fs.appendFileSync(path.join(dir, 'app.js'), count);
    const counted = async (program) => {
      const line = await until('it counts', () => program.lines.find((line) => line.count));
      await end(program, 'SIGINT');
      return line.count;
    };
    fs.writeFileSync(path.join(dir, '.raft'), '');
    const first = start('a');
    assert.equal(await counted(first), 1);
    fs.rmSync(path.join(dir, '.raft'));
    const identity = path.join(first.texts.join('\n').match(/the data directory is (.*)/)[1], 'identity');
    const intact = fs.readFileSync(identity);
    fs.writeFileSync(identity, 'damaged');
    const second = start('a');
    await until('it reports the directory', () => errors(second).length > 0);
    fs.writeFileSync(identity, intact);
    assert.equal(await counted(second), 2);
  });

  test('a standby that has never written keeps its directory with keys', async () => {
    const { dir, start } = await site();
    const write = "if (process.env.WRITES) raftNode.once('leader', () => raftNode.add('n'));";
    fs.appendFileSync(path.join(dir, 'app.js'), write);
    const writer = start('a', { WRITES: '1' });
    await until('it leads', () => leads(writer));
    const standby = start('b');
    await until('it has the keys', () => fs.existsSync(path.join(dir, '.raft', 'b', '.has-keys')));
    await end(standby, 'SIGKILL');
    fs.renameSync(path.join(dir, '.raft', 'b', 'identity'), path.join(dir, 'intact'));
    fs.writeFileSync(path.join(dir, '.raft', 'b', 'identity'), 'damaged');
    const again = start('b');
    await until('it reports the directory', () => errors(again).length > 0);
    fs.renameSync(path.join(dir, 'intact'), path.join(dir, '.raft', 'b', 'identity'));
    start('c');
    await until('it votes', () => again.lines.some((line) => line.isOfThree));
    assert.ok(!fs.existsSync(path.join(dir, 'state')));
  });

  test("data lies beside the program and not beside pm2's launcher, and never in node_modules", async () => {
    const { dir, start } = await site();
    const modules = path.join(installed(), 'lib', 'node_modules');
    fs.mkdirSync(modules, { recursive: true });
    fs.writeFileSync(path.join(modules, 'launcher.js'), 'import(process.env.pm_exec_path);');
    fs.copyFileSync(path.join(dir, 'app.js'), path.join(modules, 'app.js'));
    start('a', { pm_exec_path: path.join(dir, 'app.js') }, path.join(modules, 'launcher.js'));
    const other = start('b', { pm_exec_path: '/usr/bin/npm' }, path.join(modules, 'app.js'));
    await until('it lies beside the program', () => holdsNode(dir, '.raft', 'a'));
    await until('it lies with other state', () => other.texts.some((line) => line.includes(path.join(dir, 'state'))));
    assert.deepEqual(fs.readdirSync(modules).sort(), ['app.js', 'launcher.js']);
  });
});
