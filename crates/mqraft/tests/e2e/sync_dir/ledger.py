"""usage: ledger.py DIR JOURNAL_MODE PAUSE

Checks the files that it finds, reports on them, and then changes them with PAUSE seconds between two writes.

Each step moves money between accounts in one transaction, and then replaces two files by rename. So at any one moment the
sum is 0, and database, first and second file are at most one step apart, in this order.
"""

import os
import random
import sqlite3
import sys
import time
from pathlib import Path

directory, mode, pause = Path(sys.argv[1]), sys.argv[2], float(sys.argv[3])
files = [directory / "z-first", directory / "a-second"]
db = sqlite3.connect(directory / "ledger.db")
db.executescript(f"""
    pragma journal_mode={mode}; pragma synchronous=off; pragma cache_size=5;
    create table if not exists account(id integer primary key, amount, note);
    create index if not exists by_amount on account(amount);
    create table if not exists progress as select 0 as step, 0.0 as at;
""")
(integrity,) = db.execute("pragma integrity_check").fetchone()
(total,) = db.execute("select total(amount) from account").fetchone()
step, at = db.execute("select step, at from progress").fetchone()
first, second = (int(file.read_text()) if file.exists() else 0 for file in files)
if total != 0 or not step >= first >= second >= step - 1:
    integrity = f"sum {total}, steps {step} {first} {second}"
print(step, at, integrity, flush=True)

while True:
    for file in files:
        (directory / "next").write_text(str(step))
        os.replace(directory / "next", file)
    step += 1
    with db:
        for amount in (step, -step) * 3:
            db.execute(
                "insert into account values (?, ?, hex(randomblob(100))) on conflict do update set amount = amount + ?",
                (random.randrange(2000), amount, amount),
            )
            time.sleep(pause)
        db.execute("update progress set step = ?, at = ?", (step, time.time()))
