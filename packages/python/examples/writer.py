"""A database writer that fails over: it stores each reading once, with one commit for many, and waits out an outage.

    python writer.py mqtt://127.0.0.1 gw-1 readings.db
    mosquitto_pub -q 1 -t sensors/hall -m '{"time": 1, "value": 20.5}'

SQLite stands for a database that all nodes can reach.
"""

import json
import sqlite3
import sys
from contextlib import closing

from raft_over_mqtt import Message, NotNow
from raft_over_mqtt.sync import Output, RaftNode

broker, name, path = sys.argv[1:]


def row(message: Message) -> tuple[str, float, float]:
    """Parse a reading."""
    reading = json.loads(message.payload)
    return message.topic, float(reading["time"]), float(reading["value"])


def store(messages: list[Message], _out: Output) -> None:
    """Commit a batch. A crash can repeat it, so the primary key keeps out a second copy."""
    try:
        with closing(sqlite3.connect(path, timeout=1)) as database, database:
            database.execute("CREATE TABLE IF NOT EXISTS readings (sensor, time, value, PRIMARY KEY (sensor, time))")
            database.executemany("INSERT OR IGNORE INTO readings VALUES (?, ?, ?)", map(row, messages))
    except sqlite3.OperationalError as error:
        # The database is locked, full or unreachable. That is not the fault of these messages.
        raise NotNow from error


with RaftNode.elect(broker, name, cluster="writer") as node:
    # A message that cannot be parsed goes to the dead-letter topic, and the rest of its batch is kept.
    node.consume_batches("writer", "sensors/#", store, batch=500, batch_wait=0.5, dead_letter="dead/writer")
