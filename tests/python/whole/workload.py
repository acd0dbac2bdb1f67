"""The topology: which publishers feed which destinations, and what the manual promises for each."""

import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from enum import Enum, auto

from firehose.objects import Bucket
from firehose.streams import DeliveryStream, from_kinesis
from kinesis.objects import Stream
from members import until

from . import jms, publishers, readers, windows
from .clients import Client
from .ledger import Flow, MovedFlow, Tally

GROUPS = 5
ORDERS_STREAM = "orders.log"
LOCAL_BRIDGE = "copy"
# During a partition, a reconnected reader would compete with its old connection.
IN_ORDER = {"x-single-active-consumer": True}


class Kind(Enum):
    # Its reader removes the messages.
    QUEUE = auto()
    # Nobody reads it during the run, so a second copy cannot pass for a redelivery.
    BACKLOG = auto()
    # It can be read any number of times.
    STREAM = auto()
    BUCKET = auto()


@dataclass(eq=False)
class Path:
    name: str
    flow: Flow
    kind: Kind
    reader: Callable
    is_ordered: bool = True
    selects: Callable = lambda _: True
    starts_at_peer: bool = False
    ends_at_peer: bool = False
    # Replaces `reader` during the run, but not in audits.
    worker: Callable | None = None

    def read(self, endpoint, reader=None):
        """A new tally, and the client that fills it once it is started."""
        tally = Tally(self.flow, self.is_ordered, self.selects)
        return tally, Client(f"reader of {self.name}", (reader or self.reader)(endpoint, tally))


class Workload:
    def __init__(self, deployment, seed):
        self.deployment, self.seed = deployment, seed
        self.endpoint, self.peer = deployment.endpoint, deployment.peer
        self.management = deployment.management()
        self.flows, self.publishers, self.paths = [], [], []
        for create in (self._amqp, self._from_peer, self._mqtt, self._stomp, self._jms, self._sqs,
                       self._sns, self._records):
            create()
        self.tallies, self.readers = {}, []
        for path in self.paths:
            if path.kind is not Kind.BACKLOG:
                endpoint = deployment.peer_endpoint if path.ends_at_peer else self.endpoint
                self.tallies[path], reader = path.read(endpoint, path.worker)
                self.readers.append(reader)

    def _flow(self, name, publisher, *target, groups=1, endpoint=None):
        flow = Flow(name, self.seed, groups)
        self.flows.append(flow)
        work = publisher(endpoint or self.endpoint, flow, *target)
        self.publishers.append(Client(f"publisher of {name}", work))
        return flow

    def _bridge(self, name, definition):
        self.management.api("PUT", f"parameters/shovel/%2F/{name}", {"value": definition})

    def _amqp(self):
        flow = self._flow("orders", publishers.amqp, "orders")
        for name in (ORDERS_STREAM, "orders.copy"):
            self.management.create_stream(name)
        with self.endpoint.channel() as channel:
            channel.exchange_declare("orders", "fanout", durable=True)
            channel.queue_bind(ORDERS_STREAM, "orders")
            for name in ("orders.work", "orders.backlog", "orders.out"):
                in_order = IN_ORDER if name == "orders.work" else None
                channel.queue_declare(name, durable=True, arguments=in_order)
                channel.queue_bind(name, "orders")
        self.peer.declare("orders.in")
        self._bridge("out", {"src-queue": "orders.out", "dest-uri": self.deployment.peer_uri,
                             "dest-queue": "orders.in"})
        self._bridge(LOCAL_BRIDGE, {"src-queue": ORDERS_STREAM, "dest-queue": "orders.copy",
                                    "src-consumer-args": {"x-stream-offset": "first"}})
        windows.create_query(self.management, ORDERS_STREAM, "orders.sql")
        self.paths += [
            Path("queue", flow, Kind.QUEUE, readers.queue("orders.work")),
            Path("backlog", flow, Kind.BACKLOG,
                 readers.queue("orders.backlog", allows_duplicates=False)),
            Path("stream", flow, Kind.STREAM, readers.stream(ORDERS_STREAM)),
            Path("bridge between streams", flow, Kind.STREAM, readers.stream("orders.copy")),
            Path("bridge to the peer", flow, Kind.QUEUE, readers.queue("orders.in"),
                 ends_at_peer=True),
            Path("SQL", flow, Kind.STREAM, readers.stream("orders.sql", is_sql_result=True)),
        ]

    def _from_peer(self):
        flow = self._flow("returns", publishers.amqp, "amq.fanout",
                          endpoint=self.deployment.peer_endpoint)
        for title, name, arguments, keys in [
            ("bridge from the peer", "returns", {}, {}),
            ("bridge as sole consumer", "returns-sole", {"x_single_active_consumer": True}, {}),
            ("bridge in strict order", "returns-strict", {}, {"order": "strict"}),
        ]:
            self.peer.declare(name, **arguments)
            self.peer.bind(name, "amq.fanout")
            self._bridge(name, {"src-uri": self.deployment.peer_uri, "src-queue": name,
                                "dest-queue": self.management.create_stream(name)} | keys)
            # By default, a bridge overtakes the messages that a frozen leader's consumer holds.
            self.paths.append(Path(title, flow, Kind.STREAM, readers.stream(name),
                                   is_ordered=bool(arguments or keys), starts_at_peer=True))
        self.peer.declare("shared.returns")
        self.peer.bind("shared.returns", "amq.fanout")
        until(lambda: self.management.request("GET", "queues/%2F/shared.returns")[0] == 200)
        self.paths.append(Path("mesh queue", flow, Kind.QUEUE, readers.queue("shared.returns"),
                               is_ordered=False, starts_at_peer=True))

    def _mqtt(self):
        flow = self._flow("readings", publishers.mqtt, "devices/boiler")
        with closing(self.endpoint.mqtt(**readers.MQTT_SESSION).connect()) as client:
            assert client.subscribe("devices/#") == 1
        self.peer.declare("readings")
        self.peer.bind("readings", "amq.topic", "devices.#")
        until(lambda: self.management.api("GET", "exchanges/%2F/amq.topic/bindings/source"),
              lambda bindings: any(each["destination"].startswith("mesh:") for each in bindings))
        self.paths += [
            Path("MQTT session", flow, Kind.QUEUE, readers.mqtt_session),
            Path("mesh topic", flow, Kind.QUEUE, readers.queue("readings"), ends_at_peer=True),
        ]

    def _stomp(self):
        flow = self._flow("tickets", publishers.stomp, "/exchange/tickets")
        with self.endpoint.channel() as channel:
            channel.exchange_declare("tickets", "fanout", durable=True)
            for ack in ("client", "client-individual"):
                name = f"tickets.{ack}"
                channel.queue_declare(name, durable=True, arguments=IN_ORDER)
                channel.queue_bind(name, "tickets")
                self.paths.append(Path(f"STOMP {ack}", flow, Kind.QUEUE, readers.stomp(name, ack)))

    def _jms(self):
        source, target = "payments", "payments.moved"
        with self.endpoint.channel() as channel:
            channel.queue_declare(source, durable=True, arguments=IN_ORDER)
        flow = self._flow(source, jms.sender, source, endpoint=self.deployment.start_jvm("sender"))
        moved = MovedFlow(target, self.seed)
        self.flows.append(moved)
        worker = jms.worker(self.deployment.start_jvm("worker"), source, moved, target)
        self.jms_source = Path("JMS transactions", flow, Kind.QUEUE, readers.queue(source),
                               worker=worker)
        self.jms_target = Path("JMS worker", moved, Kind.BACKLOG,
                               readers.queue(target, allows_duplicates=False))
        self.paths += [self.jms_source, self.jms_target]

    def _sqs_queue(self, name):
        attributes = {"FifoQueue": "true"} if name.endswith(".fifo") else {}
        return self.endpoint.aws("sqs").create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def _sqs(self):
        for title, name, is_fifo in ("SQS", "jobs", False), ("SQS FIFO", "jobs.fifo", True):
            url = self._sqs_queue(name)
            flow = self._flow(name, publishers.sqs, url, groups=GROUPS)
            self.paths.append(Path(title, flow, Kind.QUEUE, readers.sqs(url), is_ordered=is_fifo))

    def _subscribe(self, topic, name, **attributes):
        url = self._sqs_queue(name)
        found = self.endpoint.aws("sqs").get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])
        self.endpoint.aws("sns").subscribe(
            TopicArn=topic, Protocol="sqs", Endpoint=found["Attributes"]["QueueArn"],
            Attributes={"RawMessageDelivery": "true"} | attributes)
        return readers.sqs(url)

    def _sns(self):
        sns = self.endpoint.aws("sns")
        topic = sns.create_topic(Name="news")["TopicArn"]
        flow = self._flow("news", publishers.sns, topic, groups=GROUPS)
        even = self._subscribe(topic, "news-even", FilterPolicy=json.dumps({"soakParity": ["even"]}))
        self.paths.append(Path("SNS with a filter", flow, Kind.QUEUE, even, is_ordered=False,
                               selects=lambda number: number % 2 == 0))

        topic = sns.create_topic(Name="steps.fifo", Attributes={"FifoTopic": "true"})["TopicArn"]
        flow = self._flow("steps.fifo", publishers.sns, topic, groups=GROUPS)
        self.paths.append(Path("SNS FIFO", flow, Kind.QUEUE, self._subscribe(topic, "steps.fifo")))

    def _records(self):
        stream = Stream(self.endpoint.aws("kinesis"), 2, "clicks")
        clicks = self._flow("clicks", publishers.kinesis, stream.name, groups=GROUPS)
        self.paths.append(Path("Kinesis", clicks, Kind.STREAM, readers.kinesis(stream.name)))
        logs = self._flow("logs", publishers.firehose, "logs", groups=GROUPS)
        for title, flow, source in [("Firehose", logs, {}),
                                    ("Firehose from Kinesis", clicks, from_kinesis(stream.arn))]:
            bucket = Bucket(self.deployment.s3)
            destination = bucket.destination(BufferingHints={"SizeInMBs": 1, "IntervalInSeconds": 3})
            DeliveryStream(self.endpoint.aws("firehose"), destination, flow.name, **source)
            self.paths.append(Path(title, flow, Kind.BUCKET, readers.bucket(bucket), is_ordered=False))

    def wait_for_progress(self, within_s):
        """Waits until every path has delivered a message that was sent after this call."""
        sent = {flow: len(flow.sent) for flow in self.flows}
        before = {path: tally.newest for path, tally in self.tallies.items()}
        until(lambda: [f"{path.name} went from {before[path]} to {tally.newest} of {sent[path.flow]}"
                       for path, tally in self.tallies.items() if tally.newest < sent[path.flow]],
              lambda stalled: not stalled, within_s)
        moved = self.jms_target.flow
        until(lambda: max(moved.confirmed.copy(), default=-1), lambda newest: newest >= sent[moved],
              within_s)

    def tally(self, name):
        return next(tally for path, tally in self.tallies.items() if path.name == name)
