const { NotNow, RaftError } = require('./errors.js');
const { MQTTClient } = require('./mqtt-client.js');
const { RaftClient, RaftNode } = require('./node.js');

/** A new cluster key, the same for every node and client of a cluster. */
function generateKey() {
  return require('./native.js').load().generateKey();
}

module.exports = { MQTTClient, NotNow, RaftClient, RaftError, RaftNode, generateKey };
