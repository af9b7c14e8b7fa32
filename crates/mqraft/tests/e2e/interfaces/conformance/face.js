// Answers each line of stdin, a JSON request, by the npm package's own function for it.

const readline = require('node:readline');
const { RaftClient } = require('./lib/index.js');

const pair = ({ key, value }) => ({ key: String(key), value: String(value) });
const claims = new Map();

function hold({ name, owner }, claim) {
  claims.set(`${name}/${owner}`, claim);
  return { held: claim !== null };
}

async function release({ name, owner }) {
  const claim = claims.get(`${name}/${owner}`);
  await claim?.release();
  return { released: Boolean(claim) };
}

const operations = (client) => ({
  get: async ({ key }) => ({ value: await client.get(key, 'utf8') }),
  list: async ({ prefix }) => ({ pairs: (await client.list({ prefix })).entries.map(pair) }),
  put: ({ key, value }) => client.put(key, value),
  delete: ({ key }) => client.delete(key),
  cas: ({ key, expected, value }) => client.cas(key, expected, value),
  async txn({ op: _, ...document }) {
    const { succeeded, results } = await client.txn(document);
    const result = (one) => (one === null ? { put: true } : one.map ? { pairs: one.map(pair) } : { value: one });
    return { succeeded, results: results.map(result) };
  },
  lock: async (request) => hold(request, await client.tryLock(request.name, { permits: request.permits })),
  campaign: async (request) => hold(request, await client.campaign(request.name, request.owner)),
  unlock: release,
  resign: release,
  elected: async ({ name }) => ({ value: (await client.elected(name))?.value.toString() ?? null }),
  async members() {
    const { leader, members } = await client.members();
    return { leader, members: members.map(({ name, voter }) => ({ node: name, voter })) };
  },
  transfer: async ({ to }) => ({ leader: await client.transfer(to) }),
  revoke: ({ lease }) => client.revoke(lease),
});

async function main() {
  const client = await RaftClient.connect({ broker: process.argv[2], insecure: true });
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const request = JSON.parse(line);
    const operation = operations(client)[request.op] ?? ((other) => client.request(other));
    console.log(JSON.stringify(await operation(request).catch(({ code, message }) => ({ code, message }))));
  }
  await client.close();
}

main();
