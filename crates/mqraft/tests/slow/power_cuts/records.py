"""usage: records.py DIR [STARTS]

Prints the records in DIR. With STARTS, it writes them to a new file there instead, and then adds records for ever.

The file `ways` says how it stores them. None of the ways uses fsync.
"""

import functools
import itertools
import os
import re
import sqlite3
import sys
import time
from pathlib import Path

directory, started_ns = Path(sys.argv[1]), time.time_ns()


@functools.cache
def database() -> sqlite3.Connection:
    db = sqlite3.connect(directory / "records.db", isolation_level=None)
    db.executescript("pragma synchronous=off; pragma journal_mode=wal; create table if not exists records(line)")
    return db


def read(name: str) -> str:
    return "".join(file.read_text(errors="replace") for file in directory.glob(name))


def rows() -> str:
    if not (directory / "records.db").exists():
        return ""
    try:
        return "".join(line for (line,) in database().execute("select line from records"))
    except sqlite3.DatabaseError as error:
        print(error, file=sys.stderr)
        return ""


stores = {name: read(name) for name in ("appended", "in-place", "renamed", "single-*")} | {"sqlite": rows()}
# A power cut can leave zeros at the end of a file, also on a single machine.
found = "".join(f"{name} {record}\n" for name, text in stores.items() for record in re.findall(r"\w{15}", text))
if len(sys.argv) == 2:
    print(found, end="")
    sys.exit()
report = Path(sys.argv[2], f"{started_ns} {os.environ['MQRAFT_NODE']}")
Path("report").write_text(found)
os.replace("report", report)

ways, offset = Path("ways").read_text().split(), len(stores["in-place"].rstrip(" "))
for number in itertools.count():
    line = f"{time.time_ns() // 1000:015x}\n"
    if "appended" in ways:
        with open(directory / "appended", "a") as file:
            file.write(line)
    if "in-place" in ways:
        # The file seldom grows, so its size does not show what it has lost.
        descriptor = os.open(directory / "in-place", os.O_WRONLY | os.O_CREAT)
        os.pwrite(descriptor, line.ljust(4096 - offset % 4096).encode(), offset)
        os.close(descriptor)
        offset += len(line)
    if "renamed" in ways:
        (directory / "next").write_text(read("renamed") + line)
        os.replace(directory / "next", directory / "renamed")
    if "single" in ways and number % 10 == 0:
        (directory / f"single-{line.strip()}").write_text(line)
    if "sqlite" in ways:
        database().execute("insert into records values (?)", [line])
    time.sleep(0.3)
