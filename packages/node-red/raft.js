// Nodes for Node-RED: a member of a cluster as configuration, and what flows do with it.

const { hostname } = require('node:os');
const { checkBindings, runtime } = require('./context/flows.js');
const { checkClientIds, serveEditor } = require('./nodes/admin.js');
const { member } = require('./nodes/cluster.js');
const { waiting } = require('./nodes/common.js');
const { consume, done, publish } = require('./nodes/consumer.js');
const { election } = require('./nodes/election.js');
const { get, put } = require('./nodes/keys.js');
const { leader } = require('./nodes/leader.js');
const { lock } = require('./nodes/lock.js');
const { watch } = require('./nodes/watch.js');

// Flows name this instance by it. Shells have it for themselves, and services not at all.
process.env.HOSTNAME ||= hostname();

module.exports = (RED) => {
  runtime.RED = RED;

  function Cluster(config) {
    RED.nodes.createNode(this, config);
    member(RED, this, config);
  }
  RED.nodes.registerType('raft-cluster', Cluster, {
    credentials: { clusterKey: { type: 'password' }, username: { type: 'text' }, password: { type: 'password' } },
  });

  for (const [type, setUp] of Object.entries({ consume, leader, election, lock, get, put, watch })) {
    RED.nodes.registerType(`raft-${type}`, function Node(config) {
      RED.nodes.createNode(this, config);
      const cluster = RED.nodes.getNode(config.cluster);
      if (cluster) setUp(this, config, cluster);
      else this.status({ fill: 'red', shape: 'ring', text: 'no cluster' });
    });
  }

  // These find their consumer through the message, so they need no cluster.
  for (const [type, setUp] of Object.entries({ publish, done })) {
    RED.nodes.registerType(`raft-${type}`, function Node(config) {
      RED.nodes.createNode(this, config);
      setUp(this, config);
    });
  }

  serveEditor(RED);
  RED.events.on('flows:started', () => {
    for (const begin of waiting) begin();
    waiting.clear();
    checkBindings();
    checkClientIds(RED);
  });
};
