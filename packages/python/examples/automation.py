"""Home automation on two or more machines, of which one acts: a light follows the motion in its room.

    python automation.py pi-1 mqtt://homeassistant.local cluster.key

Any MQTT client reports motion, and any sees what the light is to do (docs/mqtt-api.md):

    mosquitto_pub -t raft/home/req/hall -m '{"op":"put","key":"motion/hall","value":"on"}'
    mosquitto_sub -t raft/home/kv/light/hall
"""

import asyncio
import sys

from raft_over_mqtt import Claim, Prefix, RaftNode


async def main(name: str, broker: str, key_file: str) -> None:
    """Run a node, and the automation while it leads."""
    node = RaftNode(
        broker,
        name,
        cluster="home",
        auto=True,
        data_dir=f"data-{name}",
        cluster_key_file=key_file,
        requests=["motion/"],
        mirror=["light/"],
    )

    async def automation(lead: Claim) -> None:
        print(f"{name} acts, with fencing token {lead.token}", flush=True)
        async for change in node.watch(Prefix("motion/"), current=True):
            room = change.key.decode().removeprefix("motion/")
            await lead.kv.put(f"light/{room}", change.value or "off")

    async with node:
        await node.try_lead(automation)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
