"""A client without `asyncio` that wins the election `pump`, says so and keeps it."""

import json
import sys

from raft_over_mqtt.sync import RaftClient

with RaftClient(**json.loads(sys.argv[1])) as client, client.campaign("pump", "a") as claim:
    print(json.dumps({"token": claim.token}), flush=True)
    sys.stdin.read()
