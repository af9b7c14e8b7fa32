// Compiled, not run: programs that the types must admit, and mistakes that they must refuse.

import { generateKey, MQTTClient, NotNow, RaftClient, RaftError, RaftNode } from 'node-raft-over-mqtt';

export async function modern(signal: AbortSignal): Promise<void> {
  await using node = await RaftNode.start({
    broker: ['mqtts://a', 'mqtts://b'],
    id: 'gw-1',
    voters: ['gw-1', 'gw-2', 'gw-3'],
    dataDir: '/var/lib/raft',
    clusterKey: generateKey(),
  });
  node.on('leader', (token) => token.toFixed()).on('error', (error) => error.code === 'DATA_DIR');
  const door: string | null = await node.get('door', 'utf8');
  const bytes: Buffer | null = await node.get(Buffer.from('door'), { signal });
  for await (const change of node.watch({ prefix: 'door/' }, { current: true })) change.value?.toString();
  const changes = node.watch('door', { from: (await node.watch('door').begun) + 1 });
  await changes.return();
  const sum: number = await node.add('sum', 2n ** 60n);
  const count: number | undefined = await node.tryLead(async (until, token) => (until.aborted ? 0 : token));
  await using lock = await node.lock('press-7', { signal });
  const candidate = await node.candidate('pump', 'gw-1', { priority: 150, failback: 30_000 });
  await candidate.whileElected(() => candidate.setUnfit('no adapter'), { signal });
  await node.whileElected('fan', 'gw-1', () => candidate.stepDown(), { priority: 150 });
  // @ts-expect-error: a lock has no priority.
  await node.lock('press-7', { priority: 150 });
  await node.txn({
    if: [{ key: 'a', absent: true }],
    then: [{ put: 'a', value: `${door}${bytes}${count}${sum}${lock.token}` }, { add: 'b' }, { add: 'c', delta: -1 }],
    else: [{ get: 'a/', prefix: true }, { delete: 'a' }],
  });
  // @ts-expect-error: a node needs a data directory.
  await RaftNode.start({ broker: 'mqtt://a', id: 'gw-1' });
  // @ts-expect-error: a sum has a `delta`.
  await node.txn({ then: [{ add: 'a', by: 1 }] });
  // @ts-expect-error: there is no such comparison.
  await node.txn({ if: [{ key: 'a', version: 1, is: '>=' }] });
  node.on('log', (line, level) => console[level](line));
  const pem = Buffer.from('');
  const client = await RaftClient.connect({
    broker: 'mqtts://a',
    trustBroker: true,
    ca: [pem],
    cert: pem,
    key: 'a.key',
  });
  await client.close().catch((error: unknown) => error instanceof RaftError && error.missing);
}

export async function elected(): Promise<void> {
  await using node = await RaftNode.elect('mqtt://a', 'gw-1', { metric: 10, stderrWarnings: false });
  node.on('presence', (kind, peer) => kind === 'departed' && peer.metric.toFixed());
  await node.tryLead((_signal, token, kv) => kv.put('token', `${token}`));
  await node.consume('meter', 'pulse', async (_, { kv }) => (await kv.get('total', 'utf8'))?.trim());
  const later = (cause: unknown) => Promise.reject(new NotNow('no database', { cause }));
  await node.consumeBatches('writer', 'in', ([first]) => later(first?.waited.toFixed()), { batchWait: 500 });
  await (await node.leadership()).kv.add('total');
  // @ts-expect-error: only a leadership has keys.
  (await node.lock('press-7')).kv;
  await node.stepDown(30_000);
  await (await RaftNode.elect(['mqtt://a'], 'gw-2')).stepDown();
  // @ts-expect-error: this mode has no list of voters.
  await RaftNode.elect('mqtt://a', 'gw-1', { voters: ['gw-1'] });
}

export function classic(): void {
  const client = new MQTTClient();
  client.host = 'localhost';
  client.protocol = MQTTClient.Protocol.MQTTS;
  client.certificateManager.loadCertificates('authority.pem', 'certificate.pem', 'key.pem');
  client.connect().subscribe('door', { qos: 1 }, (error, granted) => error ?? granted?.[0]?.topic);
  client.publish('door', null, { retain: true }).onMessage((_topic, _message, packet) => packet.retain);
  client.client?.on('offline', () => client.client?.end(true));
  const node = RaftNode.initialize(client, 'node-1');
  node.logFunction = console.log;
  node.metric = node.leaderMetric ?? node.presenceManager.getActiveNodesCount();
  node.start();
}
