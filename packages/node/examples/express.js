// A web service on several machines, of which one sends the reminders. All answer requests, from one agreed state.
//
//   ID=web-1 BROKER=mqtt://broker.example CLUSTER_KEY=… node express.js

const { setInterval } = require('node:timers/promises');
const express = require('express');
const { RaftNode } = require('node-raft-over-mqtt');

const { BROKER = 'mqtt://127.0.0.1', CLUSTER_KEY, ID = 'web-1', PORT = '8080', DATA = `./data-${ID}` } = process.env;

async function main() {
  const node = await RaftNode.start({
    broker: BROKER,
    cluster: 'reminders',
    id: ID,
    auto: true, // on a clustered or bridged broker, list the `voters` instead
    dataDir: DATA,
    ...(CLUSTER_KEY ? { clusterKey: CLUSTER_KEY } : { insecure: true }),
  });

  const app = express();
  app.use(express.text());
  app.put('/reminders/:name', async (request, response) => {
    await node.put(`reminder/${request.params.name}`, request.body);
    response.sendStatus(204);
  });
  app.get('/sent', async (_request, response) => {
    const { entries } = await node.list({ prefix: 'sent/' });
    response.json(Object.fromEntries(entries.map(({ key, value }) => [String(key).slice(5), String(value)])));
  });
  const server = app.listen(Number(PORT), () => console.log(JSON.stringify({ port: server.address().port })));

  await node.tryLead(async (signal, _token, kv) => {
    for await (const _ of setInterval(1_000, undefined, { signal })) await send(kv);
  });
}

/** Sends each reminder once: the transaction fails where another node was faster. */
async function send(kv) {
  const { entries } = await kv.list({ prefix: 'reminder/' });
  for (const { key, value, modified } of entries) {
    const name = String(key).slice('reminder/'.length);
    const { succeeded } = await kv.txn({
      if: [{ key, modified }],
      then: [{ delete: key }, { put: `sent/${name}`, value: `${ID}: ${value}` }],
    });
    if (succeeded) console.log(JSON.stringify({ remind: name }));
  }
}

main();
