"""The back end: prints the last reading of every device, and then each new one."""

import contextlib
import os
import sys
from typing import Any

import paho.mqtt.client as mqtt

HOST = os.environ.get("MQTT_HOST", "localhost")


def on_connect(client: mqtt.Client, _data: Any, _flags: Any, reason: Any, _props: Any) -> None:
    if reason.is_failure:
        sys.exit(f"Login failed: {reason}")
    # Subscribing here renews the subscription after a reconnect.
    client.subscribe("devices/#", qos=1)


def on_message(_client: mqtt.Client, _data: Any, message: mqtt.MQTTMessage) -> None:
    print(message.topic, message.payload.decode(), flush=True)


def main() -> None:
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "monitor", protocol=mqtt.MQTTv5)
    client.tls_set("certs/ca.pem", "certs/clients/monitor.pem", "certs/clients/monitor.key")
    client.on_connect = on_connect
    client.on_message = on_message
    client.connect(HOST, 8883)
    client.loop_forever()


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        main()
