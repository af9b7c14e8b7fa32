"""Starts and stops replicas, and checks the promises during every wait."""

import itertools
import logging
import time

from clients import Publisher, Replica

# How long no replica may work while two reach each other, in seconds.
IDLE_LIMIT = 30


class TwoWorkers(AssertionError):
    pass


class Deployment:
    def __init__(self, options, folder):
        self.options, self.folder = options, folder
        self.replicas, self.running, self.publishers = [], [], []
        self.messages_before_consumer = set()
        self.last_out_of_contact, self.longest_idle = time.monotonic(), 0

    def start(self, broker):
        replica = Replica(f"app-{len(self.replicas)}", broker, self.options, self.folder)
        logging.info("  %s starts on %s", replica.name, broker.name)
        self.replicas.append(replica)
        self.running.append(replica)
        return replica

    def stop(self, replica, signal):
        logging.info("  %s gets %s", replica.name, signal.name)
        self.running.remove(replica)
        replica.process.send_signal(signal)
        replica.probe.disconnect()
        self.wait_for(f"the end of {replica.name}", replica.has_ended, 30)

    def start_messages(self, brokers):
        """The broker keeps messages only from the consumer's first subscription on."""
        self.publishers = [Publisher(broker) for broker in brokers]
        self.wait_for("a first message", lambda: all(self.handled() & it.acknowledged() for it in self.publishers))
        self.messages_before_consumer = {payload for it in self.publishers for payload in it.sent.values()}

    def acknowledged(self):
        return set().union(*(it.acknowledged() for it in self.publishers)) - self.messages_before_consumer

    def handled(self):
        return set().union(*(replica.handled for replica in self.replicas))

    def turns(self):
        return sorted((turn for replica in self.replicas for turn in replica.turns), key=lambda turn: turn.first)

    def last_worker(self):
        return max(self.running, key=lambda replica: replica.turns[-1].last if replica.turns else 0)

    def pairs_in_contact(self):
        return sum(a.hears(b) and b.hears(a) for a, b in itertools.combinations(self.running, 2))

    def check(self):
        now = time.monotonic()
        for replica in self.replicas:
            replica.read_events()
        for replica in self.running:
            assert not replica.has_ended(), f"{replica.name} has ended by itself"
        turns = self.turns()
        for earlier, later in itertools.pairwise(turns):
            if later.first <= earlier.last:
                raise TwoWorkers(f"two worked at once: {earlier} and {later}")
        if not self.pairs_in_contact():
            self.last_out_of_contact = now
        idle = now - max(self.last_out_of_contact, turns[-1].last if turns else 0)
        self.longest_idle = max(self.longest_idle, idle)
        assert idle < IDLE_LIMIT, f"no replica has worked for {IDLE_LIMIT} s, although two reach each other"

    def check_handlers(self):
        for turn, replica in itertools.product(self.turns(), self.replicas):
            if replica.name != turn.name and any(turn.first <= at <= turn.last for at in replica.handler_times):
                raise TwoWorkers(f"{replica.name} handled a message during {turn}")

    def observe(self, seconds, until=lambda: False):
        """Lets time pass, and returns whether the condition has ended it early."""
        deadline = time.monotonic() + seconds
        while not (holds := until()) and time.monotonic() < deadline:
            for publisher in self.publishers:
                publisher.publish()
            for replica in self.running:
                replica.probe.publish("probes", replica.name)
            time.sleep(0.25)
            self.check()
        return holds

    def wait_for(self, what, condition, seconds=120):
        assert self.observe(seconds, condition), f"waited {seconds} s for {what}"

    def wait_for_work(self, unless=lambda: False):
        """Waits until one replica has worked for two further seconds without a break."""
        since = time.monotonic()
        self.wait_for("work", lambda: unless() or any(it.last - max(it.first, since) > 2 for it in self.turns()))

    def wait_for_recovery(self):
        before = [(publisher, len(publisher.accepted)) for publisher in self.publishers]
        self.wait_for("the broker to accept messages", lambda: all(len(it.accepted) > count for it, count in before))
        self.wait_for("the broker to connect all probes", lambda: self.pairs_in_contact() == 3)
        self.wait_for_work()
        due = self.acknowledged()
        is_complete = self.observe(120, lambda: due <= self.handled())
        assert is_complete, f"acknowledged, but not handled: {sorted(due - self.handled())}"
