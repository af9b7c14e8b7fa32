"""usage: warm.py DIR

Keeps a database and a mapped file open. When DIR.work appears, it adds a row, counts up, and prints the rows and the
count. When DIR.close appears, it closes the database.
"""

import mmap
import os
import sqlite3
import sys
import time
from pathlib import Path

name = sys.argv[1]
Path(name).mkdir(exist_ok=True)
Path(name, "count").write_bytes(bytes(1))
count = mmap.mmap(os.open(Path(name, "count"), os.O_RDWR), 1)
db = sqlite3.connect(Path(name, "data.db"), isolation_level=None)
db.executescript("pragma journal_mode=wal; create table rows(machine); select * from rows")
print("open", flush=True)
work = Path(f"{name}.work")
while not Path(f"{name}.close").exists():
    if work.exists():
        work.unlink()
        db.execute("insert into rows values (?)", (name,))
        count[0] += 1
        (rows,) = db.execute("select group_concat(machine, '') from rows").fetchone()
        print(rows, count[0], *db.execute("pragma integrity_check").fetchone(), flush=True)
    time.sleep(0.02)
db.close()
print("closed", flush=True)
