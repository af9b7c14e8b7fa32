// Passes messages on only where this Node-RED leads; the second output tells when that begins and ends.

const { showing, waiting } = require('./common.js');

/** @type {import('./common.js').Setup} */
function leader(node, _config, cluster) {
  const { raft, lead } = cluster;
  cluster.stores.addGate(node);
  cluster.work.add(node, { isGate: true });
  const show = showing(node, cluster, () => {
    if (lead.isLeader()) return { fill: 'green', shape: 'dot', text: 'leads' };
    const leader = raft.status()?.leader;
    return { fill: 'grey', shape: 'ring', text: leader === cluster.member ? 'about to lead' : `follows ${leader}` };
  });
  let isThere = false;
  /** The token of the lead that was told last; `null` for none. */
  let told;
  const tell = (token) => {
    show();
    if (!isThere || told === token) return;
    told = token;
    node.send([null, { topic: 'leader', payload: token !== null, token: token ?? undefined }]);
  };
  const begin = () => {
    isThere = true;
    tell(lead.isLeader() ? raft.status().token : null);
  };
  const events = { leader: tell, follower: () => tell(null) };
  for (const [event, listener] of Object.entries(events)) lead.on(event, listener);
  waiting.add(begin);
  node.on('input', (message, send, done) => {
    if (lead.isLeader()) send([message, null]);
    done();
  });
  node.on('close', () => {
    waiting.delete(begin);
    for (const [event, listener] of Object.entries(events)) lead.off(event, listener);
  });
}

module.exports = { leader };
