// A program with one node, as a test asks for it; it prints what happens.

const { RaftNode } = require('node-raft-over-mqtt');

const { unref, hang, throws, claims, ...options } = JSON.parse(process.argv[2]);
const say = (line) => console.log(JSON.stringify({ at: Date.now(), ...line }));

async function main() {
  const node = new RaftNode(options);
  const report = (line) => {
    say(line);
    if (throws) throw new Error(Object.keys(line)[0]);
  };
  node.on('leader', (token) => report({ leader: token }));
  node.on('follower', () => report({ follower: true }));
  node.on('stop', () => report({ stop: true }));
  if (throws) process.on('uncaughtException', (error) => say({ uncaught: error.message }));
  await node.start();
  say({ started: true });
  if (claims) {
    // Nothing catches what these fail with.
    node.tryLead((signal) => new Promise((resolve) => signal.addEventListener('abort', resolve)));
    (async () => {
      for await (const change of node.watch('door')) say({ change });
    })();
  }
  process.stdin.on('data', (command) => {
    if (String(command).includes('hang')) {
      say({ hangs: true });
      const end = Date.now() + hang;
      while (Date.now() < end);
      say({ goesOn: true, isLeader: node.isLeader() });
    } else if (String(command).includes('stop')) node.stop().then(() => say({ stopped: true }));
    else process.exit(3);
  });
  process.stdin.unref();
  if (unref) node.unref();
}

main();
