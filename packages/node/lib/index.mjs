import raft from './index.js';

export const { MQTTClient, NotNow, RaftClient, RaftError, RaftNode, generateKey } = raft;
export default raft;
