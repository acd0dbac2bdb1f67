"""A real client library for each protocol, as `traffic.Ledger` uses it.

`sender(node)` yields a function that returns once a message is confirmed. `consume(node, record,
stop)` records each message before it acknowledges it. Both raise when the connection ends.
"""

import contextlib
import itertools
import json
import queue
import select
import subprocess

import boto3
import pika
import proton
from botocore.config import Config
from proton.utils import BlockingConnection

import mqttclient
import stomp
from java import QUICK_START, SOURCES, Java
from sites import DUPLICATE, REGION
from traffic import Received

TIMEOUT_S = 10


class Client:
    keeps_order = True
    # Only every so many sends wait for the broker.
    batch = 1

    def __init__(self, name):
        self.name = name

    def prepare(self, node):
        with node.connect() as connection:
            connection.channel().queue_declare(self.name, durable=True)


class Pika(Client):
    @property
    def source(self):
        return self.name

    @contextlib.contextmanager
    def sender(self, node):
        with node.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield lambda label, text: channel.basic_publish(
                "", self.name, text, pika.BasicProperties(delivery_mode=2, headers={"label": label})
            )

    def consume(self, node, record, stop):
        with node.connect() as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=50)
            for method, properties, body in channel.consume(self.source, inactivity_timeout=0.2):
                if stop.is_set():
                    return
                if method:
                    is_marked = method.redelivered or DUPLICATE in properties.headers
                    record(Received(properties.headers["label"], body.decode(), is_marked))
                    channel.basic_ack(method.delivery_tag)


class Transacted(Pika):
    batch = 25

    @contextlib.contextmanager
    def sender(self, node):
        with node.connect() as connection:
            channel, numbers = connection.channel(), itertools.count(1)
            channel.tx_select()

            def send(label, text):
                properties = pika.BasicProperties(delivery_mode=2, headers={"label": label})
                channel.basic_publish("", self.name, text, properties)
                if next(numbers) % self.batch == 0:
                    channel.tx_commit()

            yield send


class Bridged(Pika):
    @property
    def source(self):
        return f"{self.name}-out"

    def prepare(self, node):
        super().prepare(node)
        node.admin.bridge(self.name, src_queue=self.name, dest_queue=self.source)
        node.admin.wait_open(self.name)


class Proton(Client):
    @staticmethod
    def connect(node):
        url = f"amqp://guest:guest@127.0.0.1:{node.amqp_port}"
        return contextlib.closing(BlockingConnection(url, TIMEOUT_S, allowed_mechs="PLAIN"))

    @contextlib.contextmanager
    def sender(self, node):
        with self.connect(node) as connection:
            link = connection.create_sender(f"/queues/{self.name}")

            def send(label, text):
                delivery = link.send(
                    proton.Message(text, durable=True, properties={"label": label})
                )
                assert delivery.remote_state == proton.Delivery.ACCEPTED

            yield send

    def consume(self, node, record, stop):
        with self.connect(node) as connection:
            link = connection.create_receiver(f"/queues/{self.name}", credit=50)
            while not stop.is_set():
                got = link.receive(timeout=2)
                is_marked = got.delivery_count > 0 or not got.first_acquirer
                record(Received(got.properties["label"], got.body, is_marked))
                link.accept()


class Paho(Client):
    """QoS 1, to a persistent session."""

    def __init__(self, name, listener="mqtt", transport="tcp"):
        super().__init__(name)
        self.listener, self.transport = listener, transport

    def connect(self, node, **options):
        return mqttclient.Client(node.ports[self.listener], transport=self.transport, **options)

    def prepare(self, node):
        with self.connect(node, client_id=self.name, lasts_s=3600) as client:
            assert client.subscribe(self.name) == 1

    @contextlib.contextmanager
    def sender(self, node):
        with self.connect(node) as client:

            def send(label, text):
                assert client.publish(self.name, text, UserProperty=("label", label)) == "Success"

            yield send

    def consume(self, node, record, stop):
        client = self.connect(node, client_id=self.name, lasts_s=3600)
        # paho acknowledges when this callback returns.
        client._client.on_message = lambda _client, _data, got: record(
            Received(dict(got.properties.UserProperty)["label"], got.payload.decode(), got.dup)
        )
        with client:
            while not stop.wait(0.05):
                assert client.disconnected is None, client.disconnected


class Frames(stomp.ConnectionListener):
    def __init__(self):
        self.frames = queue.Queue()
        self.on_message = self.on_receipt = self.on_error = self.frames.put

    def on_disconnected(self):
        self.frames.put(None)

    def next(self, command, timeout):
        frame = self.frames.get(timeout=timeout)
        assert frame and frame.cmd == command, frame and frame.headers
        return frame


class StompPy(Client):
    @contextlib.contextmanager
    def connect(self, node):
        address = [("127.0.0.1", node.ports["stomp"])]
        connection, frames = (
            stomp.Connection12(address, reconnect_attempts_max=1, vhost="/"),
            Frames(),
        )
        connection.set_listener("", frames)
        # With `wait`, the library hangs if the broker closes the socket without an answer.
        connection.connect("guest", "guest")
        try:
            yield connection, frames
        finally:
            connection.transport.disconnect_socket()

    @contextlib.contextmanager
    def sender(self, node):
        with self.connect(node) as (connection, frames):

            def send(label, text):
                connection.send(
                    f"/queue/{self.name}", text, persistent="true", label=label, receipt=label
                )
                assert frames.next("RECEIPT", TIMEOUT_S).headers["receipt-id"] == label

            yield send

    def consume(self, node, record, stop):
        with self.connect(node) as (connection, frames):
            connection.subscribe(f"/queue/{self.name}", "s", "client-individual")
            while not stop.is_set():
                with contextlib.suppress(queue.Empty):
                    got = frames.next("MESSAGE", 0.2)
                    is_marked = got.headers.get("redelivered") == "true"
                    record(Received(got.headers["label"], got.body, is_marked))
                    connection.ack(got.headers["ack"])


class ActiveMq(Client):
    """The Java client, whose failover transport chooses the node and reconnects."""

    def __init__(self, name, nodes):
        super().__init__(name)
        self.url = "failover:({})".format(
            ",".join(f"tcp://127.0.0.1:{n.ports['any']}" for n in nodes)
        )

    @contextlib.contextmanager
    def pipe(self, mode):
        source = SOURCES / "upgrade" / "Pipe.java"
        command = [
            "java",
            *QUICK_START,
            "-cp",
            Java(source.parent).path,
            source,
            mode,
            self.url,
            self.name,
        ]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.kill()

    @contextlib.contextmanager
    def sender(self, _node):
        with self.pipe("send") as process:

            def send(label, text):
                process.stdin.write(f"{label} {text}\n".encode())
                process.stdin.flush()
                assert process.stdout.readline() == b"confirmed\n"

            yield send

    def consume(self, _node, record, stop):
        with self.pipe("receive") as process:
            rest = b""
            while not stop.is_set():
                if select.select([process.stdout], [], [], 0.2)[0]:
                    data = process.stdout.raw.read(1 << 20)
                    assert data, "the consumer has exited"
                    *lines, rest = (rest + data).split(b"\n")
                    for mark, label, text in (line.decode().split() for line in lines):
                        record(Received(label, text, mark == "true"))


class Sqs(Client):
    """A standard queue, or a FIFO queue with one group."""

    def __init__(self, name, key):
        super().__init__(name)
        self.key = key
        self.keeps_order = self.is_fifo = name.endswith(".fifo")
        self.undeleted = set()

    def connect(self, node, service):
        # A retry could store a message twice.
        config = Config(retries={"total_max_attempts": 1}, read_timeout=TIMEOUT_S)
        session = boto3.Session(self.key["id"], self.key["secret"], region_name=REGION)
        return session.client(
            service, endpoint_url=f"http://127.0.0.1:{node.ports['aws']}", config=config
        )

    def prepare(self, node):
        attributes = {"VisibilityTimeout": "3"} | ({"FifoQueue": "true"} if self.is_fifo else {})
        self.url = self.connect(node, "sqs").create_queue(
            QueueName=self.name, Attributes=attributes
        )["QueueUrl"]

    def options(self, label):
        fifo = {"MessageGroupId": "g", "MessageDeduplicationId": label} if self.is_fifo else {}
        return {
            "MessageAttributes": {"label": {"DataType": "String", "StringValue": label}},
            **fifo,
        }

    @contextlib.contextmanager
    def sender(self, node):
        sqs = self.connect(node, "sqs")
        yield lambda label, text: sqs.send_message(
            QueueUrl=self.url, MessageBody=text, **self.options(label)
        )

    @staticmethod
    def content(got):
        return got["MessageAttributes"]["label"]["StringValue"], got["Body"]

    def consume(self, node, record, stop):
        sqs = self.connect(node, "sqs")
        while not stop.is_set():
            answer = sqs.receive_message(
                QueueUrl=self.url,
                MaxNumberOfMessages=10,
                WaitTimeSeconds=1,
                AttributeNames=["All"],
                MessageAttributeNames=["All"],
            )
            for got in answer.get("Messages", []):
                record(Received(*self.content(got), self.is_redelivered(got)))
                self.undeleted.add(got["MessageId"])
                sqs.delete_message(QueueUrl=self.url, ReceiptHandle=got["ReceiptHandle"])
                self.undeleted.remove(got["MessageId"])

    def is_redelivered(self, got):
        # A standard queue may not count a receive just before a failover (docs/reference/sqs.md).
        may_be_uncounted = not self.is_fifo and got["MessageId"] in self.undeleted
        return may_be_uncounted or int(got["Attributes"]["ApproximateReceiveCount"]) > 1


class Sns(Sqs):
    """A topic with a subscribed queue."""

    def prepare(self, node):
        super().prepare(node)
        sns = self.connect(node, "sns")
        attributes = {"FifoTopic": "true"} if self.is_fifo else {}
        self.arn = sns.create_topic(Name=self.name, Attributes=attributes)["TopicArn"]
        sns.subscribe(
            TopicArn=self.arn, Protocol="sqs", Endpoint=self.arn.replace(":sns:", ":sqs:")
        )

    @contextlib.contextmanager
    def sender(self, node):
        sns = self.connect(node, "sns")
        yield lambda label, text: sns.publish(
            TopicArn=self.arn, Message=text, **self.options(label)
        )

    @staticmethod
    def content(got):
        envelope = json.loads(got["Body"])
        return envelope["MessageAttributes"]["label"]["Value"], envelope["Message"]
