"""The broker's clients: replicas, and plain MQTT clients that show what the broker does for them."""

import json
import math
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from paho.mqtt import client as mqtt


def connect(name, broker, **callbacks):
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, protocol=mqtt.MQTTv5)
    for event, callback in callbacks.items():
        setattr(client, event, callback)
    client.reconnect_delay_set(1, 1)
    client.connect_async("127.0.0.1", broker.port, keepalive=10, clean_start=True)
    client.loop_start()
    return client


class Publisher:
    """Publishes numbered messages for the consumer, and notes which of them the broker acknowledges."""

    def __init__(self, broker):
        self.name, self.sent, self.accepted = f"source-{broker.name}", {}, []
        self.client = connect(self.name, broker, on_publish=self.on_publish)

    def on_publish(self, client, data, packet_id, reason, properties):
        if not reason.is_failure:
            self.accepted.append(packet_id)

    def publish(self):
        payload = f"{self.name}-{len(self.sent)}"
        packet_id = self.client.publish("readings", payload, qos=1).mid
        assert packet_id not in self.sent, "the run is too long for 65,535 packet ids"
        self.sent[packet_id] = payload

    def acknowledged(self):
        return {self.sent[packet_id] for packet_id in self.accepted}


@dataclass
class Turn:
    """The time from the first to the latest step of one call of the work."""

    name: str
    token: int
    first: float
    last: float


class Replica:
    """A process of replica.py with its files in memory, and a probe that shows whom it can reach.

    The probe connects at the same time and to the same port, and shares no code with the package.
    """

    def __init__(self, name, broker, options, folder):
        self.name, self.broker, self.has_started = name, broker, False
        self.turns, self.handler_times, self.handled, self.heard, self.unread = [], [], set(), {}, ""
        program = [sys.executable, Path(__file__).with_name("replica.py")]
        command = [*program, f"mqtt://127.0.0.1:{broker.port}", name, json.dumps(options)]
        with (folder / f"{name}.events").open("w") as events, (folder / f"{name}.log").open("w") as log:
            self.process = subprocess.Popen(command, stdout=events, stderr=log, env={"XDG_STATE_HOME": f"/run/{name}"})
        self.events = (folder / f"{name}.events").open()
        self.probe = connect(
            f"probe-{name}",
            broker,
            on_connect=lambda client, *_: client.subscribe("probes"),
            on_message=lambda client, data, message: self.heard.update({message.payload.decode(): time.monotonic()}),
        )

    def read_events(self):
        *lines, self.unread = (self.unread + self.events.read()).split("\n")
        for line in lines:
            match line.split():
                case _, "started", _:
                    self.has_started = True
                case at, "began", token:
                    self.turns.append(Turn(self.name, int(token), float(at), float(at)))
                case at, "worked", _:
                    self.turns[-1].last = float(at)
                case at, "handled", payload:
                    self.handled.add(payload)
                    self.handler_times.append(float(at))

    def hears(self, other):
        return time.monotonic() - self.heard.get(other.name, -math.inf) < 2

    def has_ended(self):
        return self.process.poll() is not None
