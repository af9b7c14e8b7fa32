// A home automation that fails over: at night, motion in a room switches its light on.
//
//   node automation.js mqtt://127.0.0.1 pi-1
//   mosquitto_pub -q 1 -r -t home/mode -m night
//   mosquitto_pub -q 1 -t home/hall/motion -m on

const { RaftNode } = require('node-raft-over-mqtt');

let mode = 'day';

/** @type {(message: import('node-raft-over-mqtt').Message, out: import('node-raft-over-mqtt').Output) => Promise<void>} */
async function handle({ topic, payload, retained }, out) {
  if (topic === 'home/mode') {
    mode = `${payload}`;
  } else if (!retained) {
    const room = topic.split('/')[1];
    await out.publish(`home/${room}/light`, mode === 'night' && `${payload}` === 'on' ? 'on' : 'off');
  }
}

async function main() {
  const [broker, name] = process.argv.slice(2);
  const node = await RaftNode.elect(broker, name, { cluster: 'automation' });
  await node.consume('lights', ['home/mode', 'home/+/motion'], handle, {
    // A new leader learns the mode before it gets the motion that it has missed.
    retained: true,
    // This says `online` or `offline`, as Home Assistant expects.
    availability: 'home/lights/status',
  });
}

main();
