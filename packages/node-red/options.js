// The options of the node that this Node-RED is, from the fields of its configuration and the flow's own settings.

const fs = require('node:fs');
const path = require('node:path');

/** @typedef {Partial<import('node-raft-over-mqtt').NodeOptions>} Options */

/** @type {(message: string) => Error} */
const wrong = (message) => Object.assign(new Error(message), { code: 'OPTION' });

/** @type {(text?: string) => string[]} Of a text with commas. */
const list = (text) =>
  (text ?? '')
    .split(',')
    .map((word) => word.trim())
    .filter(Boolean);

/** @type {(options: object) => Options} A field that is left empty is left to the library. */
const filled = (options) =>
  Object.fromEntries(Object.entries(options).filter(([, value]) => value && value.length !== 0));

/** The longest time of a timer, in milliseconds. */
const MAX_TIME = 2 ** 31 - 1;

/** @type {(config: Record<string, any>, field: string) => number | undefined} A number from 0 on, or nothing. */
function number(config, field) {
  const text = String(config[field] ?? '').trim();
  if (text === '') return undefined;
  if (Number.isFinite(Number(text)) && Number(text) >= 0) return Number(text);
  throw wrong(`${field} is a number, not ${JSON.stringify(text)}`);
}

/** @type {typeof number} A field with seconds. */
function milliseconds(config, field) {
  const seconds = number(config, field);
  return seconds && Math.min(Math.round(seconds * 1_000), MAX_TIME);
}

/** @type {(config: Record<string, any>) => number | undefined} */
function failover(config) {
  const seconds = number(config, 'failover');
  if (seconds < 1 || seconds > 900) throw wrong(`failover is 1 to 900 seconds or empty, not ${seconds}`);
  return milliseconds(config, 'failover');
}

/** Stands for a certificate in a PFX file, which the library cannot read. Another setting may still override it. */
const PFX = Symbol('PFX');

/** @type {(options: Record<string, any>) => Options} Of what Node-RED gives to `tls.connect`. */
function ofTls({ ca, cert, key, pfx, passphrase, ALPNProtocols }) {
  return filled({ ca, certificate: pfx ? PFX : cert, key, passphrase: key && passphrase, alpn: ALPNProtocols?.[0] });
}

/** @type {(RED: any, config: Record<string, any>) => Options} Of the `mqtt-broker` and `tls-config` that it names. */
function ofFlow(RED, config) {
  const [broker, tls] = ['mqtt', 'tls'].map((field) => {
    const node = config[field] && RED.nodes.getNode(config[field]);
    if (config[field] && (!node || node.valid === false))
      throw wrong(`its ${field.toUpperCase()} settings cannot be used`);
    return node;
  });
  const { username, password } = broker ? broker.options : {};
  return {
    // Not its client id, which only one connection may have.
    ...(broker && { ...filled({ broker: broker.brokerurl, username, password }), ...ofTls(broker.options) }),
    ...(tls && ofTls(tls.addTLSOptions({}))),
  };
}

/** @type {(dir: string) => boolean} */
const holdsNode = (dir) => fs.existsSync(path.join(dir, 'identity'));

/**
 * The data directory, below the user directory unless its path is absolute. Data that lies at the same path below the
 * working directory is moved there.
 * @type {(userDir: string, config: Record<string, any>, log: (line: string) => void) => string}
 */
function dataDir(userDir, config, log) {
  const given = config.dataDir || path.join('raft-data', config.cluster || 'default');
  const [dir, found] = [path.resolve(userDir, given), path.resolve(given)];
  if (!config.dataDir || holdsNode(dir) || !holdsNode(found)) return dir;
  try {
    fs.mkdirSync(path.dirname(dir), { recursive: true });
    fs.renameSync(found, dir);
    log(`moved the data folder from ${found} to ${dir}`);
    return dir;
  } catch (error) {
    log(`the data folder stays at ${found}, since it cannot be moved (${error.code}): move it to ${dir}`);
    return found;
  }
}

/** @type {(RED: any, node: any, config: Record<string, any>) => Options} */
function optionsOf(RED, node, config) {
  const userDir = RED.settings.userDir ?? '.';
  const voters = list(config.voters);
  const { clusterKey, username, password } = node.credentials ?? {};
  const { ca, certificate, key } = config;
  const options = {
    ...ofFlow(RED, config),
    ...filled({ broker: list(config.broker), username, password, ca, certificate, key }),
    ...filled({ cluster: config.cluster, id: config.member, tiebreaker: config.tiebreaker, fence: config.fence }),
    ...filled({ failover: failover(config), direct: config.direct, replicas: number(config, 'replicas') }),
    ...(config.singleBroker === true && { singleBroker: true }),
    ...(config.ephemeral === true && { ephemeral: true }),
    dataDir: dataDir(userDir, config, (line) => node.warn(line)),
    ...(voters.length > 0 ? { voters } : { auto: true }),
    // Flows from before this field existed lack it.
    ...(config.elect === true && voters.length === 0 && !config.fence && { elect: true }),
    ...(clusterKey ? { clusterKey } : { insecure: true }),
  };
  if (!options.broker) throw wrong('no broker: choose the MQTT settings of the flow, or give a URL');
  if (options.certificate === PFX) {
    throw wrong(
      'the TLS settings use a PFX (PKCS #12) file, which is not supported: convert it with `openssl pkcs12`, and ' +
        'give this cluster the authority, the certificate and the key as PEM files',
    );
  }
  return options;
}

module.exports = { filled, list, milliseconds, number, optionsOf, wrong };
