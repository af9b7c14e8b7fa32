// A node of bench-stalls.js. It starts at the first line on stdin, and prints when it works and how many members it knows.

const { once } = require('node:events');

const { folder, port, name, options } = JSON.parse(process.argv[2]);
const { MQTTClient, RaftNode } = require(folder);

const POLL_MS = 500;

/** Unlike `performance.now()`, this clock is the same in all processes. */
const say = (facts) => console.log(JSON.stringify({ at: Number(process.hrtime.bigint()) / 1e6, ...facts }));

/** Returns a function that prints the value of `read` if that has changed. */
function reporter(fact, read, last) {
  return () => {
    const value = read();
    if (value !== last) say({ [fact]: value });
    last = value;
  };
}

async function elect() {
  const node = await RaftNode.elect(`mqtts://127.0.0.1:${port}`, name, {
    ca: 'authority.pem',
    certificate: 'certificate.pem',
    key: 'key.pem',
    clusterKeyFile: 'cluster.key',
    ...options,
  });
  node.on('log', (...record) => say({ log: record }));
  const countMembers = reporter('members', () => node.status()?.voters.length);
  setInterval(countMembers, POLL_MS);
  await node.tryLead(async (signal) => {
    say({ works: true });
    if (!signal.aborted) await once(signal, 'abort');
    say({ works: false });
  });
}

function version1() {
  // It prints each failed attempt to connect.
  console.error = () => {};
  const client = new MQTTClient();
  client.host = '127.0.0.1';
  client.port = port;
  client.certificateManager.loadCertificates('authority.pem', 'certificate.pem', 'key.pem');
  client.connect();
  const node = RaftNode.initialize(client, name);
  // It has no events, but logs each change of its role.
  node.logFunction = reporter('works', () => node.isLeader(), false);
  const countMembers = reporter('members', () => node.presenceManager.getActiveNodesCount());
  setInterval(countMembers, POLL_MS);
  node.start();
}

process.stdin.once('data', RaftNode.elect ? elect : version1).on('end', () => process.exit());
say({ loaded: true });
