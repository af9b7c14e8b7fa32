// usage: node packages/node/bench.js PACKAGE…
//
// Compares installed versions of node-raft-over-mqtt, each given by its folder. Three copies of the same program run
// on Mosquitto, and their leader is killed twice. The versions take turns. Needs Mosquitto and openssl.

const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { certificates, endAll, run, tlsMosquitto, until } = require('./test/support.js');

const ROUNDS = 5;
const DEADLINE_MS = 60_000;
/** How long a leader leads before it is killed, at least: two presence messages of version 1.2.1. */
const TENURE_MS = 6_000;
/** The heartbeat interval of version 1.2.1, over which the kills are spread evenly. */
const HEARTBEAT_MS = 2_000;
const ROWS = [
  'three nodes start',
  'the leader of three is killed',
  'its successor is killed too',
  'messages missed at the first kill',
];

/** The programs use only the interface of version 1.2.1. */
const CONNECT = `
const [folder, port, id] = process.argv.slice(2);
const { MQTTClient, RaftNode } = require(folder);
const client = new MQTTClient();
client.host = 'localhost';
client.port = Number(port);
client.protocol = MQTTClient.Protocol.MQTTS;
client.certificateManager.loadCertificates('authority.pem', 'certificate.pem', 'key.pem');
client.connect();`;

const SENSOR = `${CONNECT}
let number = 0;
setInterval(() => client.publish('sensor', String(++number), { qos: 1 }, () => {}), 100);`;

const PROGRAM = `${CONNECT}
const node = RaftNode.initialize(client, id);
node.logFunction = () => {};
node.start();
client.subscribe('sensor', { qos: 1 }, () => {});
client.onMessage((topic, number) => {
  if (topic.endsWith('/sensor') && node.isLeader()) console.log(JSON.stringify({ leads: true, handled: Number(number) }));
});
let leads;
setInterval(() => {
  if (leads === node.isLeader()) return;
  leads = node.isLeader();
  console.log(JSON.stringify({ leads }));
}, 10);`;

/**
 * Returns a value for each of the rows: the seconds from three events until a node leads, and a count of messages.
 * @param {string} folder
 * @param {number} tenureMs
 * @returns {Promise<number[]>}
 */
async function measure(folder, tenureMs) {
  // Version 1.2.1 reads only RSA certificates.
  const dir = certificates('plant', ['rsa:2048']);
  try {
    fs.writeFileSync(path.join(dir, 'app.js'), PROGRAM);
    fs.writeFileSync(path.join(dir, 'sensor.js'), SENSOR);
    const broker = await tlsMosquitto(dir);
    run('sensor.js', [folder, String(broker.port)], dir);
    let nodes = ['a', 'b', 'c'].map((id) => run('app.js', [folder, String(broker.port), id], dir));
    const leader = () => until('a node leads', () => nodes.find((node) => node.lines.at(-1)?.leads), DEADLINE_MS);
    const seconds = [];
    const victims = [];
    for (;;) {
      const began = performance.now();
      await leader();
      seconds.push((performance.now() - began) / 1000);
      if (nodes.length === 1) return [...seconds, missed(victims[0].lines, victims[1].lines)];
      await sleep(tenureMs);
      const killed = await leader();
      killed.child.kill('SIGKILL');
      victims.push(killed);
      nodes = nodes.filter((node) => node !== killed);
    }
  } finally {
    endAll();
    fs.rmSync(dir, { recursive: true, maxRetries: 3 });
  }
}

/**
 * Counts the messages between the last that a leader handled and the next that its successor did.
 * @param {{ handled?: number }[]} leader
 * @param {{ handled?: number }[]} successor
 * @returns {number}
 */
function missed(leader, successor) {
  const last = leader.findLast((line) => line.handled).handled;
  return successor.find((line) => line.handled > last).handled - last - 1;
}

/** @param {string[]} folders */
async function compare(folders) {
  const packages = folders.map((folder) => ({
    folder,
    version: require(`${folder}/package.json`).version,
    rounds: [],
  }));
  for (let round = 0; round < ROUNDS; round++) {
    const tenureMs = TENURE_MS + (HEARTBEAT_MS * (round + 0.5)) / ROUNDS;
    for (const { folder, rounds } of packages) rounds.push(await measure(folder, tenureMs));
  }
  console.log(`Seconds until a node leads, and messages of ten a second, as medians of ${ROUNDS} rounds`);
  for (const [index, row] of ROWS.entries()) {
    const cells = packages.map(({ version, rounds }) => {
      const sorted = rounds.map((values) => values[index]).sort((a, b) => a - b);
      return `${version}: ${sorted[Math.floor(ROUNDS / 2)].toFixed(2)}`;
    });
    console.log(row.padEnd(36), cells.join('   '));
  }
}

if (process.argv.length > 2) {
  compare(process.argv.slice(2).map((folder) => path.resolve(folder)));
} else {
  console.error('usage: node packages/node/bench.js PACKAGE…, where each is the folder of an installed version');
  process.exitCode = 2;
}
