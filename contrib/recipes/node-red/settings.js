const fs = require('node:fs');

// Services run in /etc/mqraft.
const password = fs.readFileSync('node-red.hash', 'utf8').trim();

module.exports = {
  userDir: '/var/lib/mqraft-services/node-red',
  // The default name differs from host to host.
  flowFile: 'flows.json',
  // Whoever can deploy a flow can read the cluster key.
  adminAuth: { type: 'credentials', users: [{ username: 'admin', password, permissions: '*' }] },
  contextStorage: {
    default: { module: require('node-red-contrib-raft-over-mqtt/context') },
    memory: { module: 'memory' },
  },
  // What the editor installed would be missing on the other machines.
  externalModules: { palette: { allowInstall: false }, modules: { allowInstall: false } },
};
