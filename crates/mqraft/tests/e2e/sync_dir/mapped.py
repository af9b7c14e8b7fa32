"""usage: mapped.py DIR

Counts in a file that it has mapped into memory, so that the file's times do not show its changes. Each start and each
number are also noted outside the directory.
"""

import mmap
import sys
import time
from pathlib import Path

path = Path(sys.argv[1]) / "count"
if not path.exists():
    path.write_bytes(b"%8d" % 0)
with path.open("r+b") as file, open("counted", "a", buffering=1) as notes:
    count = mmap.mmap(file.fileno(), 0)
    notes.write("start\n")
    while True:
        number = int(count[:]) + 1
        count[:] = b"%8d" % number
        notes.write(f"{number}\n")
        time.sleep(0.02)
