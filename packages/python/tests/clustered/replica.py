"""usage: replica.py URL NAME OPTIONS

The program under test. It prints each step of its work and each message, with the machine's monotonic time.
"""

import asyncio
import json
import logging
import sys
import time

from raft_over_mqtt import RaftNode


def record(event, value):
    print(time.monotonic(), event, value, flush=True)


async def work(lead):
    record("began", lead.token)
    while True:
        await asyncio.sleep(0.05)
        record("worked", lead.token)


async def handle(message, out):
    record("handled", message.payload.decode())


async def main(url, name, options):
    async with RaftNode.elect(url, name, **json.loads(options)) as node:
        record("started", name)
        await asyncio.gather(node.try_lead(work), node.consume("readings", "readings", handle))


logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
asyncio.run(main(*sys.argv[1:]))
