"""A plain MQTT client that knows one address, stays connected, and prints each retained message that it is sent."""

import sys
import time

from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion


def on_message(_client: Client, _data: None, message: MQTTMessage) -> None:
    if message.retain:
        print(message.payload.decode(), flush=True)


client = Client(CallbackAPIVersion.VERSION2)
client.username_pw_set("device", "secret")
client.on_connect = lambda *_: client.subscribe("plant/#")
client.on_connect_fail = lambda *_: time.sleep(0.05)
client.on_message = on_message
# Tries four times a second: the kernel repeats an unanswered SYN only after a second.
client.connect_timeout = 0.2
client.reconnect_delay_set(0, 0)
client.connect(sys.argv[1], keepalive=1)
client.loop_forever(timeout=0.1)
