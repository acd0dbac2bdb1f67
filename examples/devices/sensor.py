"""A device: logs in with its certificate, and publishes one retained reading.

    sensor.py NAME CELSIUS [TOPIC]
"""

import json
import os
import sys
from typing import Any

import paho.mqtt.client as mqtt

HOST = os.environ.get("MQTT_HOST", "localhost")


def main(name: str, celsius: str, topic: str = "") -> None:
    topic = topic or f"devices/{name}/temperature"

    def on_connect(client: mqtt.Client, _data: Any, _flags: Any, reason: Any, _props: Any) -> None:
        if reason.is_failure:
            sys.exit(f"Login failed: {reason}")
        client.publish(topic, json.dumps({"celsius": float(celsius)}), qos=1, retain=True)

    def on_publish(client: mqtt.Client, _data: Any, _id: int, reason: Any, _props: Any) -> None:
        if reason.is_failure:
            sys.exit(f"Cannot publish to {topic}: {reason}")
        print(f"Published to {topic}")
        client.disconnect()

    def on_disconnect(_client: Any, _data: Any, _flags: Any, reason: Any, _props: Any) -> None:
        if reason.is_failure:
            sys.exit("The broker closed the connection. Is the certificate still valid?")

    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, protocol=mqtt.MQTTv5)
    # No user name or password: the certificate's common name is the user.
    client.tls_set("certs/ca.pem", f"certs/clients/{name}.pem", f"certs/clients/{name}.key")
    client.on_connect = on_connect
    client.on_publish = on_publish
    client.on_disconnect = on_disconnect
    client.connect(HOST, 8883)
    client.loop_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
