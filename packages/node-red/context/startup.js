// The start of the flows: they wait for the stored context, and what they set merely because they start is told apart.

const { trackOnStart } = require('./on-start.js');

/** How long the flows wait for the context, in milliseconds. */
const PATIENCE = 5_000;

/** @type {(event: any) => boolean} Whether such a message is due to the start, if it is the first of its node. */
function isOpening({ msg, source: { node, port } }) {
  if (node?.type === 'inject') return node.once;
  return port === 1 && msg.payload === false && ['raft-leader', 'raft-election'].includes(node?.type);
}

/**
 * Returns a function that tells whether On Start code runs, or a node handles a message that was sent for the start:
 * by an inject node, or to say that this instance is not active.
 * @param {any} RED
 * @returns {(keys: string[], isActive: boolean) => boolean}
 */
function trackInitialization(RED) {
  const [fired, injected] = [new WeakSet(), new Set()];
  const isFirstInOnStart = trackOnStart(RED);
  let [isStarting, isInjected] = [false, false];
  RED.events.on('flows:starting', () => {
    isStarting = true;
    injected.clear();
  });
  RED.events.on('flows:started', () =>
    setImmediate(() => {
      isStarting = false;
    }),
  );
  RED.hooks.add('onSend', (/** @type {any[]} */ events) => {
    const first = events.find((event) => isOpening(event) && !fired.has(event.source.node));
    if (!first) return;
    fired.add(first.source.node);
    injected.add(first.msg._msgid);
  });
  RED.hooks.add('onReceive', (/** @type {any} */ { msg }) => {
    isInjected = injected.has(msg?._msgid);
    if (!isInjected) return;
    setImmediate(() => {
      isInjected = false;
    });
  });
  // The active instance's sets are stored in any case, so it is spared the look at the call stack.
  return (keys, isActive) => isStarting || isInjected || (!isActive && isFirstInOnStart(keys));
}

/** @type {Promise<unknown>[] | undefined} What the flows wait for, while they do. */
let awaited;

/**
 * Lets the tabs start only after `loaded`, or after {@link PATIENCE}.
 *
 * A store's `open` cannot wait for that, since the cluster's settings are part of the flows, and Node-RED has no hook
 * between its configuration nodes and its tabs. But it awaits the `start` of each tab. So that method is wrapped, for
 * this one start. If the runtime looks different, the flows start at once.
 * @param {any} RED
 * @param {any} node a configuration node that is being made
 * @param {Promise<unknown>} loaded
 */
function delayFlows(RED, node, loaded) {
  if (awaited) return void awaited.push(loaded);
  if (!node._flow?.isGlobalFlow) return;
  const flows = Object.getPrototypeOf(node._flow);
  const { start, stop } = flows;
  if (start?.constructor.name !== 'AsyncFunction' || !stop) return;
  const all = [loaded];
  awaited = all;
  const { promise: impatient, resolve: giveUp } = Promise.withResolvers();
  const timer = setTimeout(giveUp, PATIENCE);
  const started = new Promise((resolve) => RED.events.once('flows:started', resolve));
  let isAbandoned = false;
  const restore = () => {
    Object.assign(flows, { start, stop });
    awaited = undefined;
    clearTimeout(timer);
    RED.events.off('flows:started', restore).off('flows:stopping', onStopping);
  };
  // A full deployment or a shutdown discards the tabs, so they never start. A partial one goes on from running tabs.
  const onStopping = (/** @type {{ type: string }} */ { type }) => {
    isAbandoned = type === 'full';
    if (isAbandoned) restore();
    giveUp();
  };
  RED.events.on('flows:started', restore).on('flows:stopping', onStopping);
  flows.start = async function (/** @type {unknown[]} */ ...args) {
    await Promise.race([Promise.all(all), impatient]);
    if (isAbandoned) return new Promise(() => {});
    flows.start = start;
    return start.apply(this, args);
  };
  flows.stop = async function (/** @type {unknown[]} */ ...args) {
    await started;
    return stop.apply(this, args);
  };
}

module.exports = { delayFlows, trackInitialization };
