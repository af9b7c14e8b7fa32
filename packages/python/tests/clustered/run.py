"""Runs three replicas with new names and no disks through seeded faults, on a cluster of three RabbitMQ nodes.

Needs root, the packages raft_over_mqtt and paho-mqtt, and rabbitmq-server 4, erl_call, haproxy, ip and nft in PATH.
"""

import argparse
import logging
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from signal import SIGKILL, SIGTERM

import brokers
from deployment import Deployment, TwoWorkers
from raft_over_mqtt import generate_key


class Faults:
    def __init__(self, seed, options, folder):
        self.dice = random.Random(seed)
        self.brokers = brokers.create(folder)
        self.app = Deployment({"cluster_key": generate_key(), **options}, folder)
        self.app.wait_for("the brokers", lambda: all(broker.has_started() for broker in self.brokers), 300)
        for broker in self.brokers[0], self.brokers[0], self.brokers[1]:
            self.app.start(broker)
        self.app.wait_for_work()
        self.app.start_messages(self.brokers)
        self.app.wait_for_recovery()

    def start_replica(self):
        return self.app.start(self.dice.choice(self.brokers))

    def split(self):
        """The first fault of every run: two replicas are on a node that is cut off, and the third is replaced."""
        self.brokers[0].cut_off()
        self.app.observe(15)
        self.app.stop(self.app.running[2], SIGKILL)
        self.app.start(self.brokers[1])
        self.app.observe(45)
        self.heal(self.brokers[0])

    def kill_worker(self):
        self.app.stop(self.app.last_worker(), SIGKILL)
        self.app.wait_for_work()
        self.start_replica()

    def kill_some(self):
        victims = self.dice.sample(self.app.running, self.dice.randint(1, 3))
        for replica in victims:
            self.app.stop(replica, SIGKILL)
        for _ in victims:
            self.start_replica()

    def roll_out(self):
        dwell = self.dice.choice([0, 1, 3])
        for old in self.dice.sample(self.app.running, 3):
            self.app.stop(old, SIGTERM)
            self.start_replica()
            self.app.wait_for("the new replica", lambda: self.app.running[-1].has_started)
            self.app.observe(dwell)

    def restart(self, broker):
        logging.info("  %s restarts", broker.name)
        broker.terminate()
        if not self.app.observe(15, until=broker.has_ended):
            logging.info("  %s hangs in its shutdown, and is killed", broker.name)
            broker.kill()
            self.app.wait_for(f"the end of {broker.name}", broker.has_ended)
        self.app.wait_for_work()
        broker.start()
        self.app.wait_for(f"the start of {broker.name}", broker.has_started)

    def restart_brokers(self):
        for broker in self.dice.sample(self.brokers, 3):
            self.restart(broker)
            self.app.wait_for_recovery()

    def heal(self, lone):
        """In RabbitMQ 4.2.5, the lone node's copy of a queue sometimes stays behind, and then delivers nothing.

        Only the broker's own figures lead to its restart, which could otherwise hide a consumer that is stuck.
        """
        logging.info("  %s is reconnected; %d pairs were in contact", lone.name, self.app.pairs_in_contact())
        position = max(broker.queue_position() for broker in self.brokers if broker is not lone)
        lone.reconnect()
        if not self.app.observe(40, until=lambda: lone.queue_position() >= position):
            logging.info("  the queue on %s is stuck at %d of %d", lone.name, lone.queue_position(), position)
            self.restart(lone)

    def partition(self):
        lone = self.dice.choice([*self.brokers, self.app.last_worker().broker])
        logging.info("  %s is cut off", lone.name)
        lone.cut_off()
        for replica in self.dice.sample(self.app.running, self.dice.randint(1, 3)):
            self.app.observe(self.dice.uniform(0, 8))
            self.app.stop(replica, self.dice.choice([SIGKILL, SIGTERM]))
            self.start_replica()
        self.app.observe(15)
        # The lone node serves only the subscriptions that it had before, so its replicas may not reach each other.
        are_two_with_majority = sum(replica.broker is not lone for replica in self.app.running) >= 2
        self.app.wait_for_work(unless=lambda: not are_two_with_majority and not self.app.pairs_in_contact())
        self.heal(lone)

    def run(self, count, seconds):
        """Runs `count` faults, and further ones until `seconds` have passed."""
        deck = [self.kill_worker, self.kill_some, self.roll_out] * 2 + [self.partition] * 3 + [self.restart_brokers]
        faults = [self.split]
        number, deadline = 0, time.monotonic() + seconds
        while number < count or time.monotonic() < deadline:
            while len(faults) < max(count, number + 1):
                faults += self.dice.sample(deck, len(deck))
            fault = faults[number]
            number += 1
            logging.info("fault %d: %s", number, fault.__name__)
            fault()
            self.app.wait_for_recovery()
        self.app.check_handlers()
        handled = len(self.app.acknowledged() & self.app.handled())
        print(f"{number} faults passed, with {len(self.app.replicas)} replicas and {handled} acknowledged messages")
        print(f"the longest time without work while two reached each other was {self.app.longest_idle:.1f} s")


def run_control(seed, folder):
    faults = Faults(seed, {}, folder)
    try:
        faults.split()
    except TwoWorkers as found:
        print(f"as expected without `replicas`, {found}")
    else:
        sys.exit("the control found no second worker, so the test proves nothing")


def run_apart():
    folder = tempfile.mkdtemp(prefix="clustered-")
    apart = ["unshare", "--net", "--uts", "--pid", "--fork", "--mount-proc", "--kill-child"]
    if subprocess.run([*apart, sys.executable, "-B", *sys.argv, "--folder", folder], check=False).returncode:
        sys.exit(f"FAILED: the logs are in {folder}")
    shutil.rmtree(folder)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--faults", type=int, default=50)
    parser.add_argument("--seconds", type=int, default=0, help="start further faults for this long")
    parser.add_argument("--control", action="store_true", help="leave out `replicas`, and expect two workers")
    parser.add_argument("--folder", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    if not options.folder:
        run_apart()
    elif options.control:
        run_control(options.seed, options.folder)
    else:
        Faults(options.seed, {"replicas": 3}, options.folder).run(options.faults, options.seconds)


if __name__ == "__main__":
    main()
