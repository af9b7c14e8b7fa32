// The context of a Node-RED that `mqraft run` has started: it is active from its start to its end.

const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { RaftClient } = require('node-raft-over-mqtt');
const { filled, list, wrong } = require('../options.js');

/** @typedef {import('node-raft-over-mqtt').ClusterOptions} ClusterOptions */

/** Where `mqraft` looks for a cluster key that is not named. */
function usualKeyFile() {
  const own = path.join(process.env.XDG_CONFIG_HOME || path.join(os.homedir(), '.config'), 'mqraft');
  return [own, '/etc/mqraft'].map((dir) => path.join(dir, 'cluster.key')).find((file) => fs.existsSync(file));
}

/** @type {(env: NodeJS.ProcessEnv) => ClusterOptions} The connection that a node passes to its services. */
function connectionOf(env) {
  if (!env.MQRAFT_BROKER) throw wrong("no broker: set MQRAFT_BROKER, or `connect` in the context store's config");
  const isOn = (text = '') => /^(1|true|yes|on)$/i.test(text);
  const security = filled({
    clusterKey: env.MQRAFT_CLUSTER_KEY,
    clusterKeyFile: env.MQRAFT_CLUSTER_KEY_FILE,
    insecure: isOn(env.MQRAFT_INSECURE),
    trustBroker: isOn(env.MQRAFT_TRUST_BROKER),
  });
  const options = filled({
    cluster: env.MQRAFT_CLUSTER,
    prefix: env.MQRAFT_PREFIX,
    username: env.MQRAFT_USERNAME,
    password: env.MQRAFT_PASSWORD,
    passwordFile: env.MQRAFT_PASSWORD_FILE,
    ca: env.MQRAFT_CA,
    certificate: env.MQRAFT_CERT,
    key: env.MQRAFT_CERT_KEY || env.MQRAFT_KEY,
    mqttVersion: env.MQRAFT_MQTT_VERSION,
    alpn: env.MQRAFT_ALPN,
    proxy: env.MQRAFT_PROXY,
    ...(Object.keys(security).length > 0 ? security : { clusterKeyFile: usualKeyFile() }),
  });
  return { ...options, broker: list(env.MQRAFT_BROKER) };
}

/**
 * Loads the context, however long that takes. Returns the function that stores the last changes.
 * @param {import('./replicator.js').Replicator} replicator
 * @param {ClusterOptions | undefined} connect
 * @returns {Promise<() => Promise<void>>}
 */
async function openAsService(replicator, connect) {
  const { MQRAFT_NAME: service, MQRAFT_NODE: machine } = process.env;
  if (!service || !machine) throw wrong('`connect` is for a Node-RED that `mqraft run` starts: remove it');
  const client = await RaftClient.connect(connect ?? connectionOf(process.env));
  // Not by its token: with `--on-outage keep` a program goes on under a later claim of its machine.
  const isActive = async () => (await client.elected(service))?.value.toString() === machine;
  replicator.member = machine;
  const { loaded, finish } = replicator.act(client, isActive);
  await loaded;
  return async () => {
    await finish();
    await client.close();
  };
}

module.exports = { openAsService };
