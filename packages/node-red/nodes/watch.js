// Tells what stands below a key, and every change.

const { decode } = require('../values.js');
const { persist, running, showing } = require('./common.js');

/** @type {import('./common.js').Setup} */
function watch(node, config, cluster) {
  const stop = new AbortController();
  const { signal } = stop;
  const range = { prefix: config.key ?? '' };
  /** The keys that were told, with their revisions: read anew, only what has changed meanwhile is told. */
  const told = new Map();
  const tell = (key, value, revision) => {
    if (value === null) told.delete(key);
    else told.set(key, revision);
    node.send({ topic: key, payload: decode(value, config.values === 'text') });
  };
  const show = showing(node, cluster);
  const follow = async (begun) => {
    const { raft } = cluster;
    await running(cluster, signal);
    await raft.waitForLeader({ timeout: 2 ** 31, signal });
    const { revision, entries } = await raft.list(range, { signal });
    begun();
    show();
    // What was missed is told in the order in which it was written.
    if (told.size > 0) entries.sort((one, other) => one.modified - other.modified);
    const there = new Map(entries.map((entry) => [String(entry.key), entry]));
    for (const key of told.keys()) if (!there.has(key)) tell(key, null);
    for (const [key, { value, modified }] of there) if (told.get(key) !== modified) tell(key, value, modified);
    const changes = raft.watch(range, { from: revision + 1, signal });
    for await (const change of changes) tell(String(change.key), change.value, change.revision);
  };
  persist(node, signal, follow);
  node.on('close', () => stop.abort());
}

module.exports = { watch };
