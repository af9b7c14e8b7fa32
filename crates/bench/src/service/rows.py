"""usage: rows.py DIR JOURNAL_MODE

Adds one row a second to a database that has been in use for some hours.
"""

import random
import sqlite3
import sys
import time
from pathlib import Path

db = sqlite3.connect(Path(sys.argv[1], "readings.db"), isolation_level=None)
db.executescript(f"""
    pragma journal_mode={sys.argv[2]}; pragma synchronous=off;
    create table reading(at, sensor, value); create index by_time on reading(at);
""")


def add(rows: int) -> None:
    for _ in range(rows):
        sensor = f"sensor.temperature_{random.randrange(20)}"
        db.execute("insert into reading values (?, ?, ?)", (time.time(), sensor, random.random()))


db.execute("begin")
add(20_000)
db.execute("commit")
# The write-ahead log reaches its full size.
add(700)
print("ready", flush=True)
while True:
    add(1)
    time.sleep(1)
