"""A device on one of AWS's IoT SDKs, with its default login. Prints the messages of its backlog.

Arguments: the SDK's major version, port, CA, certificate, key, client ID, number of messages.
"""

import queue
import sys
from pathlib import Path

sys.path.insert(0, str(Path(sys.prefix) / "iot"))
version, port, ca, certificate, key, name, count = sys.argv[1:]
received: queue.Queue[bytes] = queue.Queue()
topic = f"$aws/things/{name}/#"


def print_backlog() -> None:
    for _ in range(int(count)):
        print(received.get(timeout=30).decode())


if version == "1":
    from AWSIoTPythonSDK.MQTTLib import AWSIoTMQTTClient

    client = AWSIoTMQTTClient(name, cleanSession=False)
    client.configureEndpoint("localhost", int(port))
    client.configureCredentials(ca, key, certificate)
    client.configureMQTTOperationTimeout(30)
    client.onMessage = lambda message: received.put(message.payload)
    client.connect()
    client.subscribe(topic, 1, None)
    print_backlog()
    client.disconnect()
else:
    from awscrt.mqtt import QoS
    from awsiot.mqtt_connection_builder import mtls_from_path

    connection = mtls_from_path(
        certificate,
        key,
        endpoint="localhost",
        port=int(port),
        ca_filepath=ca,
        client_id=name,
        clean_session=False,
    )
    connection.on_message(lambda topic, payload, **_: received.put(payload))
    connection.connect().result(30)
    connection.subscribe(topic, QoS.AT_LEAST_ONCE)[0].result(30)
    print_backlog()
    connection.disconnect().result(30)
