"""The connection of an application in `chain`, with confirms and manual acknowledgements."""

import contextlib
import queue
from collections.abc import Callable
from typing import NamedTuple

import paho.mqtt.client as paho
import pika

import stomp
from mqttclient import properties

POLL_S = 0.3
RESPONSE_S = 60
LOST = (OSError, queue.Empty, pika.exceptions.AMQPError, stomp.exception.StompException)


class Message(NamedTuple):
    number: int
    body: bytes
    header: str | None
    correlation_id: str | None


Delivery = tuple[Message, Callable[[], object]]


class Amqp:
    """Publishes through the exchange `shop`."""

    def __init__(self, port: int, source: str | None) -> None:
        parameters = pika.ConnectionParameters("127.0.0.1", port, heartbeat=0)
        try:
            self.channel = pika.BlockingConnection(parameters).channel()
        except pika.adapters.utils.connection_workflow.AMQPConnectorException as error:
            raise ConnectionError from error
        self.channel.confirm_delivery()
        self.channel.basic_qos(prefetch_count=10)
        self.deliveries = self.channel.consume(source, inactivity_timeout=POLL_S)

    def publish(self, target: str, message: Message) -> None:
        headers = {"n": message.number, "trace": message.header}
        sent = pika.BasicProperties(
            delivery_mode=2, headers=headers, correlation_id=message.correlation_id
        )
        self.channel.basic_publish("shop", f"{target}.new", message.body, sent, mandatory=True)

    def receive(self) -> Delivery | None:
        delivery = next(self.deliveries, None)
        if delivery is None:
            raise ConnectionError("the consumer was cancelled")
        method, got, body = delivery
        if method is None:
            return None
        message = Message(got.headers["n"], body, got.headers.get("trace"), got.correlation_id)
        return message, lambda: self.channel.basic_ack(method.delivery_tag)

    def close(self) -> None:
        self.channel.connection.close()


class Threaded:
    """A client whose library reads in a thread."""

    def __init__(self) -> None:
        self.deliveries: queue.Queue[Delivery] = queue.Queue()
        self.responses: queue.Queue[bool] = queue.Queue()
        self.loss: str | None = None

    def lose(self, *details: object) -> None:
        self.loss = self.loss or " ".join(map(str, ("disconnected", *details)))
        self.responses.put(False)

    def confirm(self) -> None:
        if not self.responses.get(timeout=RESPONSE_S):
            raise ConnectionError(self.loss or "refused")

    def receive(self) -> Delivery | None:
        if self.loss:
            raise ConnectionError(self.loss)
        with contextlib.suppress(queue.Empty):
            return self.deliveries.get(timeout=POLL_S)
        return None


class Stomp(Threaded):
    def __init__(self, port: int, source: str | None) -> None:
        super().__init__()
        self.connection = stomp.Connection12(
            [("127.0.0.1", port)], auto_decode=False, reconnect_attempts_max=1
        )
        listener = stomp.ConnectionListener()
        listener.on_message = self.deliver
        listener.on_connected = listener.on_receipt = lambda _: self.responses.put(True)
        listener.on_disconnected = listener.on_error = self.lose
        self.connection.set_listener("", listener)
        self.connection.connect("guest", "guest")
        self.confirm()
        if source:
            self.connection.subscribe(f"/queue/{source}", "1", "client-individual", receipt="r")
            self.confirm()

    def deliver(self, frame: stomp.utils.Frame) -> None:
        def acknowledge() -> None:
            self.connection.ack(got["ack"], receipt="r")
            self.confirm()

        got = frame.headers
        message = Message(int(got["n"]), frame.body, got.get("trace"), got.get("correlation-id"))
        self.deliveries.put((message, acknowledge))

    def publish(self, target: str, message: Message) -> None:
        headers = {
            "n": message.number,
            "trace": message.header,
            "correlation-id": message.correlation_id,
        }
        self.connection.send(
            f"/queue/{target}", message.body, headers=headers, persistent="true", receipt="r"
        )
        self.confirm()

    def close(self) -> None:
        self.connection.transport.disconnect_socket()


class Mqtt(Threaded):
    """A subscriber has a persistent session, which is named after its topic."""

    def __init__(self, port: int, source: str | None) -> None:
        super().__init__()
        self.client = client = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            source or "producer",
            protocol=paho.MQTTv5,
            reconnect_on_failure=False,
            manual_ack=True,
        )
        client.on_connect = client.on_publish = lambda *got: self.responses.put(
            not got[3].is_failure
        )
        client.on_subscribe = lambda *got: self.responses.put(not got[3][0].is_failure)
        client.on_message, client.on_disconnect = lambda *got: self.deliver(got[2]), self.lose
        client.username_pw_set("guest", "guest")
        session = properties(paho.PacketTypes.CONNECT, SessionExpiryInterval=3600 if source else 0)
        client.connect("127.0.0.1", port, clean_start=not source, properties=session)
        client.loop_start()
        self.confirm()
        if source:
            client.subscribe(f"shop/{source}", 1)
            self.confirm()

    def deliver(self, got: paho.MQTTMessage) -> None:
        user, correlation = dict(got.properties.UserProperty), got.properties.CorrelationData
        message = Message(int(user["n"]), got.payload, user.get("trace"), correlation.decode())
        self.deliveries.put((message, lambda: self.client.ack(got.mid, got.qos)))

    def publish(self, target: str, message: Message) -> None:
        user = [("n", str(message.number)), ("trace", message.header)]
        sent = properties(UserProperty=user, CorrelationData=message.correlation_id.encode())
        self.client.publish(f"shop/{target}", message.body, 1, properties=sent)
        self.confirm()

    def close(self) -> None:
        self.client.disconnect()
        self.client.loop_stop()


Client = Amqp | Stomp | Mqtt
