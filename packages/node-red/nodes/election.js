// As leader.js, for the winner of a named election. `msg.unfit` and `msg.stepDown` make it give way. An instance has
// one candidate for each election, which all its nodes of that name share.

const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { isDeepStrictEqual } = require('node:util');
const { milliseconds, number, wrong } = require('../options.js');
const { persist, running, showing, waiting } = require('./common.js');

/** @typedef {{ priority?: number, failback?: number, grace?: number }} Settings */
/** @typedef {{ node: import('./common.js').Node, settings: Settings, update: () => void }} Gate One of the nodes. */

/** How long the messages of a flow have to end before another instance takes over, in milliseconds. */
const GRACE = 1_000;

/** This instance in one election. It stands for as long as it has a node. */
class Candidacy {
  #cluster;
  #name;
  /** @type {Set<Gate>} */
  #gates = new Set();
  #grace = GRACE;
  /** @type {{ options: Settings, stop: AbortController } | undefined} */
  #campaign;
  /** Settled once the last campaign has ended. */
  #ended = Promise.resolve();
  /** @type {import('node-raft-over-mqtt').Candidate | undefined} */
  #candidate;
  /** @type {import('node-raft-over-mqtt').Claim | undefined} */
  claim;
  /** @type {{ why: string, gate: Gate } | undefined} */
  unfit;
  /** @type {string | undefined} */
  failure;

  /** @param {import('./common.js').Cluster} cluster @param {string} name */
  constructor(cluster, name) {
    this.#cluster = cluster;
    this.#name = name;
  }

  /** @param {Gate} gate */
  join(gate) {
    this.#gates.add(gate);
    waiting.add(this.#deployed);
  }

  /** @param {Gate} gate */
  async leave(gate) {
    this.#gates.delete(gate);
    waiting.add(this.#deployed);
    if (this.#gates.size === 0) this.#campaign?.stop.abort();
    // After the other nodes that are closed with it, so that each can tell of the loss.
    await Promise.resolve();
    if (this.#gates.size > 0) return;
    [this.#campaign, this.claim, this.unfit] = [];
    gate.update();
    await this.#ended;
  }

  /** @param {Candidacy['unfit']} unfit */
  async declare(unfit) {
    this.unfit = unfit;
    this.#update();
    await (unfit ? this.#candidate?.setUnfit(unfit.why) : this.#candidate?.setFit());
  }

  async stepDown() {
    await this.#candidate?.stepDown();
  }

  /** Stands with the settings of its nodes. A deployment that leaves them as they are does not end a claim. */
  #deployed = () => {
    if (this.#gates.size === 0) return;
    if (this.unfit && !this.#gates.has(this.unfit.gate)) this.declare(undefined).catch(() => {});
    this.#grace = this.#setting('grace') ?? GRACE;
    const options = { priority: this.#setting('priority'), failback: this.#setting('failback') };
    if (isDeepStrictEqual(options, this.#campaign?.options)) return;
    this.#campaign?.stop.abort();
    this.#campaign = { options, stop: new AbortController() };
    const { signal } = this.#campaign.stop;
    const reporter = {
      error: (/** @type {string} */ message) => [...this.#gates][0].node.error(message),
      status: (/** @type {{ text?: string }} */ { text }) => {
        this.failure = text;
        this.#update();
      },
    };
    const mayPass = (/** @type {any} */ { code }) => !['OPTION', 'REFUSED'].includes(code);
    this.#ended = this.#ended.then(() => {
      this.#candidate = undefined;
      return persist(reporter, signal, (begun) => this.#stand(options, signal, begun), { mayPass });
    });
  };

  /** @param {keyof Settings} field */
  #setting(field) {
    const gates = [...this.#gates].filter(({ settings }) => settings[field] !== undefined);
    if (gates.length === 0) return undefined;
    const highest = Math.max(...gates.map(({ settings }) => settings[field]));
    const lower = gates.find(({ settings }) => settings[field] < highest);
    lower?.node.warn(`another node of the election "${this.#name}" has a higher ${field}, which counts: set the same`);
    return highest;
  }

  /** @param {Settings} options @param {AbortSignal} signal @param {() => void} begun */
  async #stand(options, signal, begun) {
    const { raft, member, stores } = this.#cluster;
    this.#candidate ??= await raft.candidate(this.#name, member, options);
    if (this.unfit) await this.declare(this.unfit);
    await running(this.#cluster, signal);
    begun();
    for (;;) {
      const claim = await this.#candidate._stand({ signal });
      const lost = AbortSignal.any([signal, claim.signal]);
      const work = async () => {
        this.claim = claim;
        this.#update();
        if (!lost.aborted) await once(lost, 'abort');
        this.claim = undefined;
        this.#update();
        // A flow cannot say when its messages have ended. Those of a flow that is closed have.
        if (this.#gates.size === 0) return;
        await sleep(this.#grace, undefined, { signal: this.#campaign?.stop.signal }).catch(() => {});
      };
      await stores.during(this.#name, claim, lost, work).finally(() => claim.release().catch(() => {}));
    }
  }

  #update() {
    for (const { update } of this.#gates) update();
  }
}

/** @type {(candidacy: Candidacy) => object} */
function statusOf({ claim, failure, unfit }) {
  if (claim) return { fill: 'green', shape: 'dot', text: 'elected' };
  if (failure || unfit) return { fill: 'red', shape: 'ring', text: failure ?? `unfit: ${unfit.why}` };
  return { fill: 'grey', shape: 'ring', text: 'standby' };
}

/** @type {(candidacy: Candidacy, gate: Gate, message: any) => Promise<void>} */
async function obey(candidacy, gate, { unfit, stepDown }) {
  if (!['string', 'boolean', 'undefined'].includes(typeof unfit) && unfit !== null) {
    throw wrong('msg.unfit is a reason as text, true or false');
  }
  if (!['boolean', 'undefined'].includes(typeof stepDown)) throw wrong('msg.stepDown is true or false');
  const why = unfit === true ? 'the flow says so' : unfit;
  await Promise.all([
    unfit !== undefined && candidacy.declare(why ? { why, gate } : undefined),
    stepDown && candidacy.stepDown(),
  ]);
}

/** @type {import('./common.js').Setup} */
function election(node, config, cluster) {
  const name = config.election ?? '';
  let candidacy = new Candidacy(cluster, name);
  let settings;
  try {
    const [failback, grace] = ['failback', 'grace'].map((field) => milliseconds(config, field));
    settings = { priority: number(config, 'priority'), failback, grace };
    candidacy = cluster.elections.get(name) ?? candidacy;
    cluster.elections.set(name, candidacy);
  } catch (error) {
    // It keeps a candidacy of its own, which never stands.
    candidacy.failure = error.message;
    node.error(error.message);
  }
  cluster.stores.addGate(node, name);
  const show = showing(node, cluster, () => statusOf(candidacy));
  /** The claim that was told last; `null` before the first message. */
  let told = null;
  const update = () => {
    show();
    if (waiting.has(begin) || told === candidacy.claim) return;
    told = candidacy.claim;
    node.send([null, { topic: name, payload: Boolean(told), token: told?.token }]);
  };
  const begin = () => {
    waiting.delete(begin);
    update();
  };
  const gate = { node, settings, update };
  waiting.add(begin);
  if (settings) candidacy.join(gate);
  node.on('input', (message, send, done) => {
    if (message.unfit !== undefined || message.stepDown !== undefined) {
      return obey(candidacy, gate, message).then(() => done(), done);
    }
    if (candidacy.claim?.isHeld) send([message, null]);
    done();
  });
  node.on('close', (done) => {
    waiting.delete(begin);
    candidacy.leave(gate).finally(done);
  });
}

module.exports = { election };
