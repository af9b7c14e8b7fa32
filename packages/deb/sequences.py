#!/usr/bin/env python3
"""Random sequences of setting up, joining, leaving, wiping, cloning, updating and rebooting, on machines with systemd.

The service must never run twice. Afterwards, the printed remedies must lead to a site in which all machines work.
Needs root, systemd-container, needrestart and Mosquitto.
"""

import argparse
import itertools
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import containers
from containers import ROOT, within

SERVICE = "flock -nE 9 /shared/lock sleep 4321; test $? != 9 || date >>/shared/twice"
CONFIG, KEY, IDENTITY = "/etc/mqraft/mqraft.toml", "/etc/mqraft/cluster.key", "/var/lib/mqraft/identity"
WIPES = [CONFIG, KEY, "/etc/mqraft", "/var/lib/mqraft", "/var/lib/mqraft/*", "/etc/mqraft /var/lib/mqraft"]
REMEDY = re.compile(r"`(mqraft (?:leave --force|setup --start-anew|forget|take-over gw-\d))`|add (--start-anew)")
STEPS = 2 * ["join", "leave", "wipe", "clone"] + ["setup", "reboot", "cut", "shutdown", "restart", "update"]
# Replaces the C library as a package would, so that every process needs a restart.
UPDATE = "for f in /usr/lib/*/libc.so.6; do cp $f $f.new; mv $f.new $f; done; timeout 60 needrestart -l -r a"
NODE_PID = "systemctl show -p MainPID mqraft"
UNITS = "systemctl list-units --plain --no-legend --state=active 'mqraft*' app.service | cut -d ' ' -f 1"


def is_clone(machine):
    records = "/etc/mqraft/mqraft.machine /var/lib/mqraft/.machine"
    return machine.holds(f"grep -hs ^machine-id {records} | head -1 | grep -vf /etc/machine-id")


def is_intact(machine):
    return machine.holds(f"test -e {CONFIG} -a -e {KEY} -a -e {IDENTITY}")


class Site:
    def __init__(self, seed, program, group):
        self.dice = random.Random(seed)
        count = self.dice.choice([2, 2, 3])
        self.machines, self.url = containers.create(program, group, count, self.dice.choice([99, 1, count]))
        self.service = self.dice.choice(["--unit app", f"--user pi -- sh -c '{SERVICE}'"])
        for machine in self.machines:
            unit = f"[Service]\nUser=pi\nExecStart=sh -c '{SERVICE.replace('$', '$$')}'\n"
            (machine.disk / "etc/systemd/system/app.service").write_text(unit)

    def enrol(self, machine, inviter=None, flags=""):
        """Runs `join`, or without an inviter `setup`, and adds the service. Returns the error."""
        if inviter:
            error = machine.run("mqraft join --install", inviter.ask("mqraft invite").stdout)
        else:
            error = machine.run(f"mqraft setup {self.url} --install --yes --failover 10s --take-over-after 20s {flags}")
        if not error and not machine.holds(f"grep -q '^.service.app' {CONFIG}"):
            assert not machine.run(f"mqraft service add app {self.service}")
        return error

    def restart(self, machine):
        """Restarts some units in one command. It may fail, since mqraft cancels jobs of its service, but not hang."""
        if units := machine.ask(UNITS).stdout.split():
            chosen = " ".join(self.dice.sample(units, self.dice.randint(1, len(units))))
            assert not machine.run(f"timeout 60 systemctl restart {chosen}; test $? != 124")

    def clone(self, machine, original):
        if is_clone(original) or not is_intact(original):
            return
        machine.power_off(original)
        machine.copy_disk(original)
        machine.boot()
        assert within(20, lambda: machine.holds("journalctl -u mqraft | grep -e --moved")), "the clone names no remedy"
        assert not machine.holds("systemctl is-active mqraft"), "the clone has started"
        original.boot()

    def survive_restarts(self):
        """A working site has to come back without any remedy."""
        for machine in self.dice.sample(self.machines, 2):
            if self.dice.random() < 0.5:
                self.restart(machine)
            else:
                before = machine.ask(NODE_PID).stdout
                assert not machine.run(UPDATE)
                assert machine.ask(NODE_PID).stdout != before, "needrestart has not restarted the node"
            assert within(60, self.works), "the site does not work after a restart"

    def step(self):
        machine, other = self.dice.sample(self.machines, 2)
        match self.dice.choice(STEPS):
            case "setup":
                self.enrol(machine)
            case "join":
                self.enrol(machine, other)
            case "leave":
                machine.run("mqraft leave --yes")
            case "wipe":
                machine.run(f"systemctl stop mqraft; rm -rf {self.dice.choice(WIPES)}")
            case "clone":
                self.clone(machine, other)
            case "restart":
                self.restart(machine)
            case "update":
                assert not machine.run(UPDATE)
            case "shutdown":
                order = self.dice.sample(self.machines, len(self.machines))
                order[0].power_off(*order[1:])
                for machine in self.dice.sample(order, len(order)):
                    machine.boot()
            case kind:
                machine.power_off() if kind == "reboot" else machine.cut_power()
                machine.boot()

    def enrol_with_remedies(self, machine, inviter):
        flags = ""
        for _ in range(4):
            error = self.enrol(machine, inviter, flags)
            if not error or not (remedies := REMEDY.findall(error)):
                return
            command, flag = remedies[-1]
            print(f"remedy: {command}{flag}")
            flags = flag or flags
            if command:
                machine.run(f"{command} --yes")

    def works(self):
        status = self.machines[0].ask("mqraft status --timeout 5s").stdout
        row = re.search(r"^app +running .*", status, re.MULTILINE)
        count = len(self.machines)
        is_whole = row and row[0].count("gw-") == count and "(" not in row[0]
        return is_whole and f"{count} of {count} voters online" in status and "survives: " in status

    def repair(self):
        """Continues from a machine with a leader, or else from one with all its files, as a person would."""
        for _ in range(3):
            originals = [it for it in self.machines if not is_clone(it)]
            first = max(originals, key=lambda it: (it.holds("mqraft leader --timeout 5s"), is_intact(it)))
            self.enrol_with_remedies(first, None)
            for machine in self.machines:
                if machine is not first:
                    self.enrol_with_remedies(machine, first)
            if within(40, self.works):
                return
        raise AssertionError("the remedies do not lead to a working site")

    def run(self):
        first, *others = self.dice.sample(self.machines, len(self.machines))
        try:
            assert first.run("mqraft join --install", "no invitation")
            assert not first.holds("id mqraft"), "a refused command has installed"
            assert not self.enrol(first)
            for machine in others[: self.dice.randint(1, 2)]:
                assert not self.enrol(machine, first)
            for _ in range(self.dice.randint(3, 6)):
                self.step()
            self.repair()
            self.survive_restarts()
            assert within(30, lambda: sum(it.holds("pgrep -fx 'sleep 4321'") for it in self.machines) == 1)
            assert not (ROOT / "shared/twice").exists(), "the service has run twice"
        except Exception:
            for machine in self.machines:
                machine.run("cat /shared/twice; mqraft status; journalctl -u 'mqraft*' -n 120")
            raise


def run_apart(program, seed):
    """Runs one sequence in its own namespaces, and returns whether it has passed."""
    group = tempfile.mkdtemp(prefix="mqraft-", dir=subprocess.getoutput("findmnt -fno TARGET -t cgroup2"))
    os.chmod(group, 0o755)
    with tempfile.TemporaryDirectory() as folder:
        apart = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", "env", f"TMPDIR={folder}"]
        own = [sys.executable, "-B", __file__, program, "--seed", str(seed), "--group", group]
        done = subprocess.run([*apart, *own], capture_output=True, text=True, check=False)
    within(10, lambda: subprocess.getstatusoutput(f"find {group} -depth -type d -delete")[0] == 0)
    remedies = re.findall(r"^remedy: (.*)", done.stdout, re.MULTILINE)
    result = f"FAILED\n{done.stdout}{done.stderr}" if done.returncode else f"ok, with the remedies {remedies}"
    print(f"seed {seed}: {result}", flush=True)
    return done.returncode == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=50)
    parser.add_argument("--seconds", type=int, default=0, help="start further sequences for this long")
    parser.add_argument("--lanes", type=int, default=6, help="how many sequences run at once")
    parser.add_argument("--group", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.group:
        Site(options.seed, options.program, options.group).run()
        return
    numbers, deadline = itertools.count(), time.monotonic() + options.seconds

    def run_lane(_):
        mine = itertools.takewhile(lambda number: number < options.count or time.monotonic() < deadline, numbers)
        return [run_apart(options.program, options.seed + number) for number in mine]

    with ThreadPoolExecutor(options.lanes) as pool:
        results = [passed for lane in pool.map(run_lane, range(options.lanes)) for passed in lane]
    print(f"{sum(results)} of {len(results)} sequences passed")
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
