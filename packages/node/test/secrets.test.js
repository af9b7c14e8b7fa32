// Certificates and keys as content, and that no error repeats a secret, wherever it was given.

const assert = require('node:assert/strict');
const { createPrivateKey } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');
const { after, test } = require('node:test');
const { inspect } = require('node:util');
const { MQTTClient, RaftClient, RaftNode, generateKey } = require('node-raft-over-mqtt');
const { certificates, endAll, temporary, tlsMosquitto, until } = require('./support.js');

after(endAll);

const dir = certificates('gateways');
const [ca, cert, key, otherKey] = ['authority.pem', 'certificate.pem', 'key.pem', 'ca.key'].map((name) =>
  fs.readFileSync(path.join(dir, name)),
);

test('certificates and keys are taken as MQTT.js takes them, also for a new connection', async () => {
  const broker = await tlsMosquitto(dir);
  const cluster = { broker: `mqtts://127.0.0.1:${broker.port}`, trustBroker: true };
  const node = await RaftNode.start({ ...cluster, ca, cert, key, id: 'a', voters: ['a'], dataDir: temporary() });
  await node.put('door', 'open');
  await broker.stop();
  await until('it notices', () => !node.status().connected);
  await broker.start();
  await until('it is connected again', () => node.status().connected);
  const passphrase = 'sesame';
  const locked = createPrivateKey(key).export({ type: 'pkcs8', format: 'pem', cipher: 'aes-128-cbc', passphrase });
  const client = await RaftClient.connect({ ...cluster, ca: [ca], certificate: String(cert), key: locked, passphrase });
  assert.equal(await client.get('door', 'utf8'), 'open');
  await client.close();
  await node.stop();
});

test('no error repeats a secret', async () => {
  const clusterKey = generateKey();
  const lines = String(key).split('\n').slice(1, -2);
  const secrets = [...lines, clusterKey.split(':')[1].trim(), '47114711'];
  const good = { broker: 'mqtts://127.0.0.1:1', ca, cert, key, clusterKey, id: 'a', auto: true, dataDir: temporary() };
  const keeps = (message) => (error) => {
    assert.match(error.message, message);
    assert.ok(!secrets.some((secret) => inspect(error).includes(secret)), error.message);
    return true;
  };
  const starts = [
    [{ cert: key }, /the given PEM text holds no PEM certificate/],
    [{ key: otherKey }, /the given PEM text does not belong to/],
    [{ key: String(key).slice(0, -30) }, /the given PEM text holds a damaged/],
    [{ key: lines.join('\n') }, /`key` is neither/],
    [{ key: lines.join('') }, /`key` is neither/],
    [{ key: path.join(dir, 'key.pem'), passphrase: '47114711' }, /needs the content/],
    [{ clusterKey: undefined, clusterKeyFile: clusterKey }, /give the key itself as `clusterKey`/],
    [{ clusterKey: String(key) }, /cluster key cannot be used/],
    [{ username: 'a', passwordFile: key }, /`passwordFile`/],
    [{ username: 'a', password: 47114711 }, /`password`: expected a string/],
    [{ insecure: clusterKey }, /`insecure`: expected a boolean/],
    [{ id: clusterKey }, /hidden/],
    [{ id: String(key) }, /hidden/],
    [{ id: String(key).slice(0, -30) }, /hidden/],
    [{ id: lines.join('') }, /hidden/],
    ...['id', 'cluster', 'tiebreaker', 'mqttVersion'].map((name) => [
      { [name]: 'mqtt://a:47114711@127.0.0.1' },
      /hidden/,
    ]),
  ];
  for (const [wrong, message] of starts) await assert.rejects(RaftNode.start({ ...good, ...wrong }), keeps(message));
  const manager = new MQTTClient().certificateManager;
  assert.equal(manager.loadCertificates(ca, String(cert), key).commonName, 'gateways');
  assert.throws(() => manager.loadCertificates(ca, key, key), keeps(/given as the certificate holds no/));
  assert.throws(() => manager.loadCertificates(ca, cert, lines.join('\n')), keeps(/the key must be/));
});
