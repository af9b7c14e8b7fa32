// The library's consumer as three nodes. Its handler sends a message into the flow, and returns when that message reaches
// a done node:
//
//     consume ──> any nodes ──> publish ──> done
//
// Flows clone messages, so a message carries only the id of its delivery. Each attempt has a new id, which keeps a late
// message from acknowledging another.

const { randomUUID } = require('node:crypto');
const { NotNow } = require('node-raft-over-mqtt');
const { filled, list, milliseconds, number } = require('../options.js');
const { decode, encode } = require('../values.js');
const { nameOf, persist, running, showing, waiting } = require('./common.js');

/** @typedef {import('node-raft-over-mqtt').Message} Message */
/** @typedef {import('node-raft-over-mqtt').Output} Output */
/** @typedef {Record<string, any>} FlowMessage */
/** @typedef {{ message: Message, out: Output, resolve: () => void, reject: (error: Error) => void }} Delivery */

/** In milliseconds. There is always a limit, since a flow can drop a message without a trace. */
const DEFAULT_TIMEOUT = 30_000;

/** @type {Map<string, Delivery>} The messages that are in the flows, at most one for each consume node. */
const deliveries = new Map();

const NO_DELIVERY = 'no consumer waits for this message: it is already done, came too late, or lacks msg.delivery';

/**
 * A function node that returns a new object keeps only `_msgid`, and a split node keeps everything else.
 * @type {(message: FlowMessage) => Delivery | undefined}
 */
const deliveryOf = (message) => deliveries.get(message.delivery ?? message._msgid);

/** @type {import('./common.js').Setup} */
function consume(node, config, cluster) {
  const stop = new AbortController();
  const { signal } = stop;
  /** Why the consumer has ended, and why its latest message has failed. */
  const state = { error: '', failure: '', hasReceived: false };
  const show = showing(node, cluster, () => {
    if (state.error) return { fill: 'red', shape: 'ring', text: state.error };
    if (!cluster.raft.isLeader()) return { fill: 'grey', shape: 'ring', text: 'standby' };
    return { fill: state.failure ? 'yellow' : 'green', shape: 'dot', text: state.failure || 'active' };
  });
  const note = (field, text) => {
    if (state[field] === text) return;
    state[field] = text;
    show();
  };
  const handle = async (message, out) => {
    state.hasReceived = true;
    try {
      await cluster.withContext(out, () => deliver(node, toFlow(message, config.format), message, out));
      note('failure', '');
    } catch (error) {
      if (signal.aborted) throw error;
      if (out.signal.aborted) node.warn(`the message on ${JSON.stringify(message.topic)} reached no done node in time`);
      note('failure', out.signal.aborted ? 'a message reached no done node' : error.message);
      throw error;
    }
  };
  const run = async () => {
    const options = { ...consumeOptions(config), signal };
    for (;;) {
      await running(cluster, signal);
      note('error', '');
      await cluster.raft.consume(config.consumer, list(config.topics), handle, options);
    }
  };
  const mayPass = (error) => {
    note('error', error.message);
    return error.code !== 'OPTION' || state.hasReceived;
  };
  cluster.stores.addGate(node);
  const withdraw = cluster.work.add(node);
  let ended;
  const begin = () => {
    ended = persist(node, signal, run, { mayPass }).then(() => signal.aborted || withdraw());
  };
  waiting.add(begin);
  cluster.raft.on('leader', show).on('follower', show);
  node.on('close', (closed) => {
    waiting.delete(begin);
    cluster.raft.off('leader', show).off('follower', show);
    stop.abort();
    Promise.resolve(ended).then(() => closed());
  });
}

/** @type {import('./common.js').Setup} */
function publish(node, config) {
  node.on('input', async (message, send, finished) => {
    try {
      const delivery = deliveryOf(message);
      if (!delivery) throw new Error(`not published, since ${NO_DELIVERY}`);
      const payload = encode(message.payload ?? '', true);
      if (config.to === 'reply') await delivery.out.reply(delivery.message, payload);
      else await delivery.out.publish(nameOf(config.topic, message, 'topic'), payload, publishOptions(config, message));
      send(message);
      finished();
    } catch (error) {
      finished(error);
    }
  });
}

/** @type {import('./common.js').Setup} */
function done(node, config) {
  node.on('input', (message, _send, finished) => {
    const delivery = deliveryOf(message);
    // An error would come straight back if a catch node is wired to this one.
    if (!delivery) node.warn(NO_DELIVERY);
    else if (config.result === 'failed') delivery.reject(errorOf(Error, message, 'the flow has rejected the message'));
    else if (config.result === 'later') delivery.reject(errorOf(NotNow, message, 'the flow has put the message off'));
    else delivery.resolve();
    finished();
  });
}

/** @type {(Kind: typeof NotNow, message: FlowMessage, otherwise: string) => Error} Takes the text from `msg.error`. */
const errorOf = (Kind, { error }, otherwise) => new Kind(error?.message ?? error ?? otherwise, { cause: error?.cause });

/**
 * Sends `fields` into the flow, and waits for a done node.
 * @type {(node: import('./common.js').Node, fields: FlowMessage, message: Message, out: Output) => Promise<void>}
 */
function deliver(node, fields, message, out) {
  const id = randomUUID();
  return new Promise((resolve, reject) => {
    out.signal.throwIfAborted();
    out.signal.addEventListener('abort', () => reject(out.signal.reason));
    deliveries.set(id, { message, out, resolve, reject });
    node.send({ ...fields, token: out.token, delivery: id, _msgid: id });
  }).finally(() => deliveries.delete(id));
}

/** @type {(config: Record<string, any>) => object} */
function consumeOptions(config) {
  return {
    timeout: milliseconds(config, 'timeout') ?? DEFAULT_TIMEOUT,
    ...filled({ retained: config.retained, availability: config.availability }),
    standbysListen: !config.metered,
    ...(config.deadLetter && { deadLetter: config.deadLetter, attempts: number(config, 'attempts') }),
  };
}

/** @type {(message: Message, format?: string) => FlowMessage} Uses the property names of Node-RED's own MQTT nodes. */
function toFlow(message, format) {
  const { topic, qos, redelivered, waited, responseTopic, correlationData, contentType, expiry } = message;
  const userProperties = message.userProperties?.length && Object.fromEntries(message.userProperties);
  const properties = { responseTopic, correlationData, contentType, messageExpiryInterval: expiry, userProperties };
  const payload = payloadOf(message.payload, format);
  return { topic, payload, qos, retain: message.retained, redelivered, waited, ...filled(properties) };
}

/** @type {(bytes: Buffer, format?: string) => unknown} */
function payloadOf(bytes, format) {
  const payload = format === 'buffer' ? bytes : decode(bytes, true);
  try {
    return format === 'json' && typeof payload === 'string' ? JSON.parse(payload) : payload;
  } catch {
    return payload;
  }
}

/** @type {(config: Record<string, any>, message: FlowMessage) => object} */
function publishOptions({ retain }, message) {
  const { responseTopic, correlationData, contentType, messageExpiryInterval: expiry } = message;
  const userProperties = Object.entries(message.userProperties ?? {});
  return filled({ retain, responseTopic, correlationData, contentType, expiry, userProperties });
}

module.exports = { consume, done, publish };
