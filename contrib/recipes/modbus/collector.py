"""Reads holding registers each second, and keeps each reading in SQLite until an MQTT broker has acknowledged it."""

import argparse
import json
import logging
import os
import signal
import socket
import sqlite3
import time
from pathlib import Path
from queue import SimpleQueue

from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion
from pymodbus import ModbusException
from pymodbus.client import ModbusTcpClient

INTERVAL_SECONDS = 1
MAX_UNACKNOWLEDGED = 500

log = logging.getLogger("collector")


class Outbox:
    """Readings on their way to the broker, oldest first."""

    def __init__(self, path: str, broker: str, topic: str, username: str | None, password: str | None) -> None:
        self.topic = topic
        self.database = sqlite3.connect(path)
        self.database.execute("PRAGMA journal_mode = WAL")
        self.database.execute("CREATE TABLE IF NOT EXISTS readings (id INTEGER PRIMARY KEY AUTOINCREMENT, json TEXT)")
        self.last_sent = 0
        self.row_of_message: dict[int, int] = {}
        self.acknowledged: SimpleQueue[int] = SimpleQueue()
        self.client = Client(CallbackAPIVersion.VERSION2)
        self.client.username_pw_set(username, password)
        self.client.on_publish = lambda _client, _data, message, *_: self.acknowledged.put(message)
        self.client.on_connect = lambda _client, _data, _flags, reason, _: log.info("connect to %s: %s", broker, reason)
        self.client.on_connect_fail = lambda *_: log.warning("cannot reach the broker %s: buffering", broker)
        self.client.reconnect_delay_set(max_delay=10)
        self.client.connect_async(broker, keepalive=10)
        self.client.loop_start()

    def add(self, registers: list[int]) -> None:
        reading = json.dumps({"time_ms": time.time_ns() // 1_000_000, "registers": registers})
        with self.database:
            self.database.execute("INSERT INTO readings (json) VALUES (?)", [reading])

    def forward(self) -> None:
        with self.database:
            while not self.acknowledged.empty():
                row = self.row_of_message.pop(self.acknowledged.get())
                self.database.execute("DELETE FROM readings WHERE id = ?", [row])
        room = MAX_UNACKNOWLEDGED - len(self.row_of_message) if self.client.is_connected() else 0
        unsent = "SELECT id, json FROM readings WHERE id > ? ORDER BY id LIMIT ?"
        for row, reading in self.database.execute(unsent, [self.last_sent, room]):
            # The client sends it again after a reconnect.
            self.row_of_message[self.client.publish(self.topic, reading, qos=1).mid] = row
            self.last_sent = row


def report_alive() -> None:
    """Answers `check = "notify"`."""
    if path := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            notify.sendto(b"WATCHDOG=1", path)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--device", required=True, help="host of the Modbus TCP device")
    parser.add_argument("--unit", type=int, default=1, help="its unit identifier")
    parser.add_argument("--register", type=int, default=0, help="address of the first holding register")
    parser.add_argument("--count", type=int, default=1, choices=range(1, 126), metavar="1..125")
    parser.add_argument("--broker", required=True, help="host of the MQTT broker")
    parser.add_argument("--username", help="for the broker")
    parser.add_argument("--password-file", type=Path)
    parser.add_argument("--topic", required=True)
    parser.add_argument("--buffer", required=True, help="the SQLite file")
    return parser.parse_args()


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    args = arguments()
    # SIGTERM waits until the reading under way is stored.
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    password = args.password_file.read_text().rstrip("\r\n") if args.password_file else None
    outbox = Outbox(args.buffer, args.broker, args.topic, args.username, password)
    device = ModbusTcpClient(args.device, timeout=2, retries=0)
    while signal.SIGTERM not in signal.sigpending():
        try:
            answer = device.read_holding_registers(args.register, count=args.count, device_id=args.unit)
            if answer.isError():
                log.warning("%s refuses the read (%s): check --unit, --register and --count", args.device, answer)
            else:
                outbox.add(answer.registers)
        except (ModbusException, OSError) as error:
            log.warning("cannot read %s: %s", args.device, error)
            device.close()
        outbox.forward()
        report_alive()
        time.sleep(INTERVAL_SECONDS - time.monotonic() % INTERVAL_SECONDS)


if __name__ == "__main__":
    main()
