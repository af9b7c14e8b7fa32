"""usage: judge.py GROUP FILE

Watches the processes of the machines below a control group, without asking mqraft, systemd or Docker. Keeps a line
`SERVICE MACHINE` in FILE for each service that runs, and prints those that run on two machines at once.
"""

import os
import re
import sys
import time
from pathlib import Path

PROGRAMS = re.compile(
    r"(?:\S*busybox )?\S*sh /srv/work (\w+)|(nginx): |/usr/sbin/(mosquitto) |/usr/lib/(postgresql)/\S+/postgres -D"
)


def identify(pid: str, group: str) -> tuple[str, str] | None:
    """The service and the machine of a process. A zombie has no command line."""
    try:
        with open(f"/proc/{pid}/cmdline", errors="replace") as line:
            program = PROGRAMS.match(line.read().replace("\0", " "))
        machine = program and re.search(rf"{group}/(gw-\d)", Path(f"/proc/{pid}/cgroup").read_text())
    except OSError:
        return None
    return ("".join(program.groups("")), machine[1]) if program and machine else None


def main(group: str, file: str) -> None:
    reported: set[str] = set()
    while True:
        seen = [pid for pid in os.listdir("/proc") if pid.isdigit() and identify(pid, group)]
        # Those that are still there have all lived at one moment.
        running = {found for pid in seen if (found := identify(pid, group))}
        for service, machine in running:
            if machine == "gw-1" and (service, "gw-2") in running and service not in reported:
                reported.add(service)
                print(f"{service} ran on both machines at {time.strftime('%X')}", flush=True)
        Path(f"{file}.new").write_text("".join(f"{service} {machine}\n" for service, machine in running))
        os.replace(f"{file}.new", file)
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
