// The example program of node-raft-over-mqtt 1.2.1 on one to five nodes, through kills, power cuts and changes of the
// metric: one leads in the end, and never two. Each test prints how long the nodes took.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, describe, test } = require('node:test');
const { certificates, endAll, examples, installed, run, tlsMosquitto, until } = require('./support.js');

after(endAll);

/** Takes metrics from stdin, and prints each change. `since` and `until` lie within the time in which the node leads. */
const REPORT = `
require('node:readline').createInterface({ input: process.stdin }).on('line', (line) => (raftNode.metric = Number(line)));
let printed;
let since;
let until;
setInterval(() => {
  const before = Date.now();
  const leads = raftNode.isLeader();
  if (leads) [since, until] = [since ?? Date.now(), before];
  const state = { leads, online: raftNode.presenceManager.getActiveNodesCount(), voters: raftNode.status()?.voters.length };
  if (printed !== JSON.stringify(state)) console.log(JSON.stringify({ ...state, since, until }));
  printed = JSON.stringify(state);
  if (!leads) since = undefined;
}, 20);`;

const VOTERS = { 1: 1, 2: 2, 3: 3, 4: 3, 5: 5 };
const DEADLINE = 60_000;

const state = (program) => program.lines.at(-1) ?? {};

class Site {
  programs = [];
  times = [];

  static async of(count, persists) {
    const site = new Site();
    site.ids = [...'abcde'].slice(0, count);
    site.dir = installed(certificates('plant'));
    site.database = persists && path.join(site.dir, 'mosquitto.db');
    site.broker = await tlsMosquitto(site.dir, `persistence ${persists}`, `persistence_location ${site.dir}/`);
    const [example] = examples('## Programs for version 1');
    const program = example.replace('8883', site.broker.port).replace("'node-1'", 'process.argv[2]');
    fs.writeFileSync(path.join(site.dir, 'app.js'), program + REPORT);
    await site.startAll();
    return site;
  }

  get running() {
    return this.programs.filter((program) => !program.endedAt);
  }

  get leader() {
    return this.running.find((program) => state(program).leads);
  }

  start(id) {
    this.programs.push({ id, ...run('app.js', [id], this.dir) });
  }

  async startAll() {
    for (const id of this.ids) if (!this.running.some((program) => program.id === id)) this.start(id);
    const count = this.ids.length;
    const isWhole = ({ online, voters }) => online === count && voters === VOTERS[count];
    await until('all are one cluster', () => this.leader && this.running.map(state).every(isWhole), DEADLINE);
  }

  async kill(...programs) {
    for (const program of programs) {
      program.endedAt = Date.now();
      program.child.kill('SIGKILL');
    }
    await Promise.all(programs.map((program) => program.ended));
  }

  /** The broker dies first, so that it publishes no will. */
  async cutPower() {
    if (this.database) {
      fs.rmSync(this.database, { force: true });
      this.broker.save();
      await until('the broker has saved the statuses', () => fs.existsSync(this.database));
    }
    await this.broker.stop();
    await this.kill(...this.running);
    await this.broker.start();
  }

  async timed(what, holds = () => this.leader) {
    const began = Date.now();
    await until(`the right leader after: ${what}`, holds, DEADLINE);
    this.times.push(`${what} ${((Date.now() - began) / 1000).toFixed(1)} s`);
    const isCounted = (program) => state(program).online === this.running.length;
    await until(`the right count after: ${what}`, () => this.running.every(isCounted), DEADLINE);
  }

  async finish(context) {
    await this.kill(...this.running);
    await this.broker.stop();
    context.diagnostic(this.times.join(', '));
    const terms = this.programs.flatMap(({ lines, endedAt }) => {
      const led = lines.filter((line) => line.since);
      return [...new Map(led.map((line) => [line.since, line.leads ? endedAt : line.until]))];
    });
    terms.sort(([one], [other]) => one - other);
    assert.ok(terms.length > 0);
    const overlaps = terms.filter(([since], place) => place > 0 && since < terms[place - 1][1]);
    assert.deepEqual(overlaps, [], `two have led at once: ${JSON.stringify(terms)}`);
  }
}

// Most of their time is waiting.
describe('the example program of 1.2.1', { concurrency: 6 }, () => {
  for (const count of [5, 4, 3, 2, 1]) {
    test(`${count} nodes follow the metric, and are killed down to one`, async (context) => {
      const site = await Site.of(count, false);
      // The last name is the one without a vote.
      for (const best of site.running.toReversed().slice(0, 3)) {
        for (const program of site.running) program.child.stdin.write(program === best ? '1\n' : 'Infinity\n');
        await site.timed(`best metric at ${best.id}`, () => site.leader === best);
      }
      while (site.running.length > 1) {
        await site.kill(await until('one leads', () => site.leader));
        await site.timed(`${site.running.length} left`);
      }
      await site.finish(context);
    });

    for (const persists of [true, false]) {
      test(`${count} nodes lose power with a broker that has persistence ${persists}`, async (context) => {
        const site = await Site.of(count, persists);
        await site.cutPower();
        for (const id of site.ids) site.start(id);
        await site.timed('all return');
        await site.cutPower();
        site.start(site.ids.at(-1));
        await site.timed('one returns');
        await site.startAll();
        await site.finish(context);
      });
    }
  }

  test('a node that outlives the broker and the others counts none of them, and then leads', async (context) => {
    const site = await Site.of(3, false);
    await site.broker.stop();
    await site.kill(...site.running.slice(1));
    await until('it counts no node', () => state(site.running[0]).online === 0 && !site.leader);
    await site.broker.start();
    await site.timed('the broker returns');
    await site.finish(context);
  });

  test('the last of three leads when one is killed and one freezes', async (context) => {
    const site = await Site.of(3, false);
    const frozen = site.running.find((program) => program !== site.leader);
    frozen.child.kill('SIGSTOP');
    frozen.endedAt = Date.now();
    await site.kill(site.leader);
    await site.timed('1 left');
    frozen.child.kill('SIGCONT');
    frozen.endedAt = undefined;
    await site.startAll();
    await site.finish(context);
  });
});
