// Help for the operator: the editor's take-over, and a warning about MQTT settings that cannot run twice.

/** @type {(RED: any) => void} Serves the state and the take-over in the cluster's dialog. */
function serveEditor(RED) {
  const route = (method, path, permission, answer) =>
    RED.httpAdmin[method](path, RED.auth.needsPermission(permission), async (request, response) => {
      const cluster = RED.nodes.getNode(request.params.id);
      if (cluster?.type !== 'raft-cluster') return response.status(404).json({ message: 'not deployed' });
      try {
        response.json(await answer(cluster, request));
      } catch (error) {
        response.status(409).json({ message: error.message });
      }
    });
  route('get', '/raft-cluster/:id', 'raft-cluster.read', (cluster) => {
    const status = cluster.raft.status();
    const message = status?.trouble ?? cluster.problem() ?? `${status.leader} leads`;
    return { message, isWaiting: Boolean(status && !status.leader) };
  });
  route('post', '/raft-cluster/:id/take-over', 'raft-cluster.write', async (cluster, request) => {
    // A form on another site cannot send a boolean.
    if (request.body?.confirmed !== true) throw new Error('the take-over was not confirmed');
    cluster.warn('a take-over was requested in the editor');
    await cluster.raft.takeOver();
    return {};
  });
}

/** @type {WeakSet<object>} The MQTT settings that have had their warning. */
const warned = new WeakSet();

/** @type {(RED: any) => void} Warns of fixed client ids in flows that are meant for several instances. */
function checkClientIds(RED) {
  const configs = [];
  RED.nodes.eachNode((config) => configs.push(config));
  const isActive = ({ id, type }) => /^raft-(leader|election|consume)$/.test(type) && RED.nodes.getNode(id);
  if (!configs.some(isActive)) return;
  for (const { id, type, clientid } of configs) {
    const broker = type === 'mqtt-broker' && clientid && !/^\$[{(].+[})]$/.test(clientid) && RED.nodes.getNode(id);
    if (!broker || warned.has(broker) || Object.keys(broker.users ?? {}).length === 0) continue;
    warned.add(broker);
    broker.warn(
      `instances that share the client id ${JSON.stringify(clientid)} disconnect each other and lose messages: ` +
        'leave it empty or use a variable, and receive with a consume node if you need a persistent session',
    );
  }
}

module.exports = { checkClientIds, serveEditor };
