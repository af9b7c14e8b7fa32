// The broker and the certificates, as node-raft-over-mqtt 1.2.1 is told them. Messages of the program itself go
// through a session of their own, which begins with the first of them.

const { X509Certificate, createPrivateKey } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');
const { fileURLToPath } = require('node:url');
const { isPem } = require('./arguments.js');
const { RaftError, wrong } = require('./errors.js');
const { MQTTSession, optionsAndCallback, subscriptionsOf } = require('./mqtt-session.js');

const Protocol = Object.freeze({ WS: 'ws', WSS: 'wss', MQTT: 'mqtt', MQTTS: 'mqtts' });

/** The certificates by which the broker knows its clients. */
class CertificateManager {
  #client;
  #files;
  #certificates;
  #commonName = '';

  constructor(client) {
    this.#client = client;
  }

  get MQTTClient() {
    return this.#client;
  }

  /** The first common name of the client's certificate, or empty: all topics begin with it and a slash. */
  get commonName() {
    return this.#commonName;
  }

  /** The files, which are read again at each connect, or the content that was given in their place. */
  get files() {
    return this.#files;
  }

  loadCertificates(...given) {
    const [ca, certificate, key] = ['authority', 'certificate', 'key'].map((what, at) => load(given[at], what));
    const files = { ca: ca.option, certificate: certificate.option, key: key.option };
    const certificates = { ca: ca.content, cert: certificate.content, key: key.content };
    const client = parse(() => new X509Certificate(certificates.cert), certificate.name, 'certificate');
    parse(() => new X509Certificate(certificates.ca), ca.name, 'certificate of an authority');
    const secret = parse(() => createPrivateKey(certificates.key), key.name, 'private key');
    if (!client.checkPrivateKey(secret)) {
      throw fileError(`${key.name} is the key of another certificate than ${certificate.name}`);
    }
    this.#commonName = [client.toLegacyObject().subject?.CN ?? ''].flat()[0];
    this.#files = files;
    this.#certificates = certificates;
    return this;
  }

  getCertificates() {
    if (!this.#certificates) throw wrong('no certificates are loaded: call certificateManager.loadCertificates first');
    return this.#certificates;
  }
}

const fileError = (message, cause) => Object.assign(new RaftError({ code: 'FILE', message }), { cause });

/** A file or PEM content: what it holds, what a node is told, and what messages call it. */
function load(given, what) {
  if (given instanceof URL && given.protocol === 'file:') return load(fileURLToPath(given), what);
  if (Buffer.isBuffer(given) && fs.existsSync(given)) return load(String(given), what);
  if (isPem(given)) {
    const content = Buffer.from(given);
    return { content, option: String(content), name: `the content given as the ${what}` };
  }
  // A key without its `BEGIN` line is not repeated either.
  if (typeof given !== 'string' || (/\n|^[A-Za-z0-9+/=]{43,}$/.test(given) && !fs.existsSync(given))) {
    throw wrong(`the ${what} must be the name of a file, or PEM content with its \`BEGIN\` and \`END\` lines`);
  }
  const file = path.resolve(given);
  return { content: read(file), option: file, name: file };
}

function read(file) {
  try {
    return fs.readFileSync(file);
  } catch (error) {
    throw fileError(`cannot read ${file}: ${error.code === 'ENOENT' ? 'there is no such file' : error.message}`, error);
  }
}

function parse(reading, file, what) {
  try {
    return reading();
  } catch (error) {
    throw fileError(`${file} holds no ${what} in PEM format`, error);
  }
}

/** A client of an MQTT broker, as 1.2.1 has it: topics are below the common name of its certificate. */
class MQTTClient {
  static Protocol = Protocol;
  static NOSUFFIX = 'nosuffix';

  #host = 'your-mqtt-broker-host';
  #port = 8883;
  #protocol = Protocol.MQTTS;
  #certificateManager = new CertificateManager(this);
  #isConnected = false;
  #session = new MQTTSession(() => this.#sessionOptions());

  get certificateManager() {
    return this.#certificateManager;
  }

  /** The session of the program's own messages; null before `connect()`. */
  get client() {
    return this.#isConnected ? this.#session : null;
  }

  get host() {
    return this.#host;
  }

  set host(host) {
    if (typeof host !== 'string' || !host) throw wrong('host must be the name or address of the broker');
    this.#host = host;
  }

  get port() {
    return this.#port;
  }

  set port(port) {
    if (!Number.isInteger(port) || port <= 0 || port > 65_535) throw wrong('port must be a number from 1 to 65535');
    this.#port = port;
  }

  get hostProtocol() {
    return this.#protocol;
  }

  set hostProtocol(protocol) {
    const all = Object.values(Protocol);
    if (!all.includes(protocol)) throw wrong(`protocol must be one of ${all.join(', ')}`);
    this.#protocol = protocol;
  }

  /** The name that the README of 1.2.1 uses. */
  get protocol() {
    return this.#protocol;
  }

  set protocol(protocol) {
    this.hostProtocol = protocol;
  }

  /** What a node or a session is told of the broker. */
  get options() {
    this.certificateManager.getCertificates();
    const host = this.#host.includes(':') ? `[${this.#host}]` : this.#host;
    return {
      broker: `${this.#protocol}://${host}:${this.#port}`,
      ...(this.isTls ? this.certificateManager.files : {}),
    };
  }

  get isTls() {
    return this.#protocol === Protocol.MQTTS || this.#protocol === Protocol.WSS;
  }

  connect() {
    // Wrong settings are told here, as they were.
    void this.options;
    this.#isConnected = true;
    if (this.#session.disconnecting) this.#session = new MQTTSession(() => this.#sessionOptions());
    return this;
  }

  /** Calls back with `(error, granted, topic)`. */
  subscribe(topic, options, callback) {
    const [given, done] = optionsAndCallback(options, callback);
    const wanted = subscriptionsOf(topic, given).map(({ topic, qos }) => [this.#full(topic, given), { qos }]);
    const names = wanted.map(([name]) => name);
    const full = names.length === 1 ? names[0] : names;
    this.#session.subscribe(Object.fromEntries(wanted), done && ((error, granted) => done(error, granted, full)));
    return this;
  }

  /** Calls back with `(error, topic)`. */
  unsubscribe(topic, options, callback) {
    const [given, done] = optionsAndCallback(options, callback);
    const full = Array.isArray(topic) ? topic.map((name) => this.#full(name, given)) : this.#full(topic, given);
    this.#session.unsubscribe(full, done && ((error) => done(error, full)));
    return this;
  }

  publish(topic, message, options, callback) {
    const [given, done] = optionsAndCallback(options, callback);
    this.#session.publish(this.#full(topic, given), message, given, done);
    return this;
  }

  /** Calls `callback(topic, message, packet)` for each message. */
  onMessage(callback) {
    this.#session.on('message', callback);
    return this;
  }

  #full(topic, { nosuffix = false }) {
    return nosuffix ? topic : `${this.certificateManager.commonName}/${topic}`;
  }

  #sessionOptions() {
    if (!this.#isConnected) throw wrong('call connect() first');
    return this.options;
  }
}

module.exports = { MQTTClient };
