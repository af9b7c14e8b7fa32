"""Stands in for a ZiGate coordinator on TCP, without a radio. It prints each network key that it is given.

One device joins as soon as that is permitted.
"""

import socketserver
import struct
import sys
from collections.abc import Iterator
from functools import reduce
from operator import xor

START, ESCAPE, STOP = 1, 2, 3
SET_KEY, PERMIT_JOIN = 0x22, 0x49
STATUS, DATA, DEVICE_ANNOUNCE = 0x8000, 0x8002, 0x4D

# What follows the status, for each command.
ANSWERS = {
    0x09: (0x8009, "0000 00158d0000000001 1a62 dddddddddddddddd 0b"),  # network state
    0x10: (0x8010, "00 05 0321"),  # version
    0x11: (0x8006, "02"),  # restarted, with its network
    0x24: (0x8024, "01 0000"),  # network started
    0x60: (0x8060, "0000 0385"),  # group added
}

# The same for Zigbee's device objects: the cluster, and what follows the device's address.
DESCRIPTIONS = {
    0x42: (0x8002, "01 40 8e 3412 52 5200 002c 5200 00"),  # node
    0x43: (0x8004, "08 01 0401 0500 00 00 00"),  # endpoint 1, without clusters
    0x45: (0x8005, "01 01"),  # list of endpoints
}


def frame(code: int, payload: bytes) -> bytes:
    payload += b"\xff"  # link quality
    head = struct.pack(">HH", code, len(payload))
    body = head + bytes([reduce(xor, head + payload)]) + payload
    escaped = (part for byte in body for part in ([ESCAPE, byte ^ 0x10] if byte < 0x10 else [byte]))
    return bytes([START, *escaped, STOP])


def answers(command: int, payload: bytes) -> Iterator[bytes]:
    yield frame(STATUS, struct.pack(">BBH", 0, 0, command))
    if command in ANSWERS:
        code, answer = ANSWERS[command]
        yield frame(code, bytes.fromhex(answer))
    elif command in DESCRIPTIONS:
        cluster, answer = DESCRIPTIONS[command]
        address = int.from_bytes(payload[:2], "big")
        head = struct.pack(">BHHBBBHBH", 0, 0, cluster, 0, 0, 2, address, 2, 0)
        yield frame(DATA, head + struct.pack("<BBH", 0, 0, address) + bytes.fromhex(answer))
    elif command == PERMIT_JOIN and payload[2] > 0:
        yield frame(DEVICE_ANNOUNCE, bytes.fromhex("1234 00158d0000000002 8e"))
    elif command == SET_KEY:
        print(payload[1:].hex(), flush=True)


class Connection(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        body = bytearray()
        while read := self.rfile.read(1):
            if read[0] == START:
                body.clear()
            elif read[0] == STOP:
                self.wfile.writelines(answers(int.from_bytes(body[:2], "big"), bytes(body[5:])))
            else:
                body.append(self.rfile.read(1)[0] ^ 0x10 if read[0] == ESCAPE else read[0])


socketserver.ThreadingTCPServer((sys.argv[1], 6638), Connection).serve_forever()
