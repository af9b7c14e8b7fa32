"""usage: files.py DIR

A service that says when it starts. While the file `busy` exists it changes DIR/file every millisecond, and prints each
new longest time, in seconds, for which it did not get to run.
"""

import os
import sys
import time

file = os.open(f"{sys.argv[1]}/file", os.O_RDWR)
print(0, flush=True)
longest, last = 0.0, time.monotonic()
while True:
    is_busy = os.path.exists("busy")
    if is_busy:
        os.pwrite(file, os.urandom(8), 100_000)
    time.sleep(0.001 if is_busy else 0.02)
    before, last = last, time.monotonic()
    if is_busy and last - before > longest:
        longest = last - before
        print(longest, flush=True)
