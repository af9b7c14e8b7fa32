// A candidate of the election `pump`, on a node or a client. It prints what happens, and fails as its stdin tells it.

const { once } = require('node:events');
const fs = require('node:fs');
const { RaftClient, RaftNode } = require('node-raft-over-mqtt');

const { machine, election, ...options } = JSON.parse(process.argv[2]);
const say = (text) => fs.writeSync(1, `${text}\n`);

let current;
let fail;

const faults = {
  /** Until the file exists. With `look` it reads its signal before the event loop has had a turn. */
  hang(file, look) {
    say('hangs');
    while (!fs.existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    say(look && current.aborted ? 'knows' : 'wakes');
    if (current) current.hasHung = true;
  },
  reject: () => fail(new Error('the work fails')),
  exit: () => process.exit(1),
};

process.stdin.on('data', (line) => {
  const [fault, ...args] = JSON.parse(line);
  faults[fault](...args);
});

function work(signal) {
  current = signal;
  say('works');
  const steps = setInterval(() => {
    if (signal.hasHung) say('goes on');
    signal.hasHung = false;
  }, 20);
  signal.addEventListener('abort', () => clearInterval(steps));
  return new Promise((resolve, reject) => {
    fail = reject;
    once(signal, 'abort').then(() => resolve(say('ended')));
  });
}

(options.id ? RaftNode.start(options) : RaftClient.connect(options)).then((raft) =>
  raft.whileElected('pump', machine, work, election).catch(() => process.exit(0)),
);
