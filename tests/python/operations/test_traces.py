"""Following messages: live, by command and API, and as spans for OpenTelemetry."""

import base64
import contextlib
import http.server
import json
import os
import subprocess
import threading
import urllib.request

import mqttclient
import pika
import pytest
from helpers import eventually, get_all
from rawstomp import Stomp
from test_management import ask

from broker import Broker, binary
from cluster import Cluster

TRACE = "0af7651916cd43dd8448eb211c80319c"
PARENT = "b7ad6b7169203331"
SAMPLED = f"00-{TRACE}-{PARENT}-01"
NOT_SAMPLED = f"00-{TRACE}-{PARENT}-00"


class Collector:
    """Takes spans by OTLP over HTTP, or refuses them with another status."""

    def __init__(self):
        self.spans = []
        self.requests = 0
        self.status = 200
        collector = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["content-length"])))
                collector.requests += 1
                if collector.status == 200:
                    assert self.path == "/v1/traces"
                    assert self.headers["content-type"] == "application/json"
                    assert self.headers["x-key"] == "secret"
                    for resource in body["resourceSpans"]:
                        for scope in resource["scopeSpans"]:
                            collector.spans += scope["spans"]
                self.send_response(collector.status)
                self.send_header("content-length", "2")
                self.end_headers()
                self.wfile.write(b"{}")

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def named(self, name):
        return [span for span in self.spans if span["name"] == name]

    def wait_for(self, *names):
        """The first span of each name, once all are there."""
        eventually(lambda: all(self.named(name) for name in names))
        return [self.named(name)[0] for name in names]


@pytest.fixture
def collector():
    collector = Collector()
    yield collector
    collector.server.shutdown()


@pytest.fixture
def traced(tmp_path, collector):
    """A broker that sends spans to the collector."""
    settings = {"traces.endpoint": f"http://127.0.0.1:{collector.server.server_port}",
                "traces.headers": '{ x-key = "secret" }'}
    with Broker(tmp_path / "data", settings) as broker:
        yield broker


def connect(broker):
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp))


def attributes(span):
    return {each["key"]: next(iter(each["value"].values())) for each in span["attributes"]}


def check_parents(spans):
    for span in spans:
        assert (span["traceId"], span["parentSpanId"]) == (TRACE, PARENT), span


def test_spans_continue_the_trace_of_the_publisher(traced, collector, name):
    with connect(traced) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=True)
        for context in (NOT_SAMPLED, SAMPLED, None):
            headers = {"traceparent": context, "tracestate": "a=b"} if context else {}
            properties = pika.BasicProperties(headers=headers, delivery_mode=2, message_id="m1")
            channel.basic_publish("", name, b"hello", properties)
        for _ in range(3):
            method, properties, _ = channel.basic_get(name)
            channel.basic_ack(method.delivery_tag)
        receive, deliver, ack = collector.wait_for(
            f"receive {name}", f"deliver {name}", f"ack {name}")
    check_parents([receive, deliver])
    assert (ack["traceId"], ack["parentSpanId"]) == (TRACE, deliver["spanId"])
    assert receive["traceState"] == "a=b"
    assert int(receive["startTimeUnixNano"]) < int(receive["endTimeUnixNano"])
    told = attributes(receive)
    assert (told["messaging.message.id"], told["messaging.message.body.size"]) == ("m1", "5")
    assert told["isthmus.queues"] == {"values": [{"stringValue": name}]}
    assert traced.stop() == 0
    # Neither the one that is not sampled, nor the one without a context.
    assert len(collector.spans) == 3, collector.spans


def test_every_protocol_carries_the_context(traced, collector, name):
    with connect(traced) as connection:
        channel = connection.channel()
        channel.queue_declare(name)
        channel.queue_bind(name, "amq.topic", name)
        with Stomp(traced.ports["stomp"]) as stomp:
            stomp.send("SEND", b"x", destination=f"/amq/queue/{name}", traceparent=SAMPLED,
                       receipt="1")
            stomp.read("RECEIPT")
        with mqttclient.Client(traced.ports["mqtt"]) as client:
            client.publish(name.replace(".", "/"), b"y", UserProperty=("traceparent", SAMPLED))
        receive = collector.wait_for(f"receive {name}", "receive amq.topic")
        check_parents(receive)
        assert {attributes(span)["isthmus.protocol"][:4] for span in receive} == {"STOM", "MQTT"}
        assert len(get_all(channel, name)) == 2
        check_parents(collector.wait_for(f"deliver {name}"))


def test_a_collector_that_fails_holds_up_nothing(traced, collector, name):
    collector.status = 400
    with connect(traced) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name)
        properties = pika.BasicProperties(headers={"traceparent": SAMPLED})

        def dropped():
            page = traced.get("/metrics")[1]
            line = next(line for line in page.splitlines()
                        if line.startswith("isthmus_trace_spans_dropped_total"))
            return int(line.split()[1])

        for _ in range(2):
            before = dropped()
            channel.basic_publish("", name, b"", properties)
            eventually(lambda before=before: dropped() > before)
        assert len(get_all(channel, name)) == 2
    complaints = [line for line in traced.output if "is not accepting spans" in line]
    assert len(complaints) == 1 and "status 400" in complaints[0], complaints


def test_nothing_is_sent_by_default(own_isthmus):
    assert "isthmus_trace" not in own_isthmus.get("/metrics")[1]


def follow(broker, *options, port=None):
    """`isthmus trace`, which begins within a moment."""
    url = f"http://127.0.0.1:{port or broker.ports['http']}"
    environment = os.environ | {"ISTHMUS_URL": url}
    return subprocess.Popen([binary(), "trace", "--duration", "60s", *options], env=environment,
                            stdout=subprocess.PIPE, text=True)


def test_messages_are_followed_up_to_the_dead_letter_queue(isthmus, name):
    dead = f"{name}.dead"
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.queue_declare(dead, durable=True)
        channel.queue_declare(name, durable=True, arguments={
            "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead})
        trace = follow(isthmus, "--json", "--queue", name, "--count", "6", "--payload")
        properties = pika.BasicProperties(delivery_mode=2)
        # The first ones may come before the trace has begun.
        lines = []
        reader = threading.Thread(target=lambda: lines.extend(trace.stdout), daemon=True)
        reader.start()
        while reader.is_alive():
            channel.basic_publish("", name, b"hello", properties)
            method, _, _ = channel.basic_get(name)
            channel.basic_reject(method.delivery_tag, requeue=False)
            connection.process_data_events(0.05)
        assert trace.wait(20) == 0
    events = [json.loads(line) for line in lines]
    kinds = [event["event"] for event in events]
    assert len(kinds) == 6
    assert {"publish", "deliver", "reject", "dead_letter"} == set(kinds), kinds
    publish = next(event for event in events if event["event"] == "publish")
    assert (publish["queues"], publish["payload"], publish["user"]) == ([name], "hello", "guest")
    letter = next(event for event in events if event["event"] == "dead_letter")
    assert (letter["queues"], letter["reason"]) == ([dead], "rejected")


@pytest.mark.heavy
@pytest.mark.timeout(120)
def test_a_trace_goes_on_with_the_next_leader(tmp_path, name):
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()
        standby = next(node for node in cluster.running if node is not leader)
        trace = follow(standby, "--json", "--queue", name, port=standby.http_port)
        lines = []
        reader = threading.Thread(target=lambda: lines.extend(trace.stdout), daemon=True)
        reader.start()

        def is_seen(body):
            """Publishes until the trace tells of it."""
            with contextlib.suppress(pika.exceptions.AMQPError), cluster.leader().connect() as own:
                channel = own.channel()
                channel.queue_declare(name, durable=True)
                channel.basic_publish("", name, b"x" * body)
                own.process_data_events(0.2)
            return any(json.loads(line).get("payload_bytes") == body for line in lines)

        eventually(lambda: is_seen(1))
        leader.stop()
        eventually(lambda: is_seen(2))
        trace.terminate()
        reader.join(20)


def test_a_monitoring_user_sees_what_he_may_read(isthmus, name):
    seen, hidden = f"{name}.seen", f"{name}.hidden"
    user = f"{name}:secret"
    assert ask(isthmus, "PUT", f"users/{name}", {"password": "secret", "tags": "monitoring"}
               ).status == 201
    nothing = {"configure": "^$", "write": "^$", "read": f"^{name}.seen$"}
    assert ask(isthmus, "PUT", f"permissions/%2F/{name}", nothing).status == 201
    with connect(isthmus) as connection:
        channel = connection.channel()
        for queue in (seen, hidden):
            channel.queue_declare(queue)
        answers = []

        def read():
            answers.append(ask_lines(isthmus, "trace/%2F?seconds=3&payload=true", user))

        reader = threading.Thread(target=read)
        reader.start()
        while reader.is_alive():
            for queue in (hidden, seen):
                channel.basic_publish("", queue, queue.encode())
            connection.process_data_events(0.05)
    published = [event for event in answers[0] if event["event"] == "publish"]
    assert published
    assert {event["routing_key"] for event in published} == {seen}
    assert {event["payload"] for event in published} == {seen}
    assert answers[0][-1]["reason"] == "time"

    with open_lines(isthmus, "trace/%2F?seconds=60", user) as trace:
        assert ask(isthmus, "DELETE", f"users/{name}").status == 204
        assert json.loads(trace.read().strip().splitlines()[-1])["reason"] == "not_allowed"


def open_lines(broker, path, user):
    """The response, once its headers have come."""
    login = base64.b64encode(user.encode()).decode()
    request = urllib.request.Request(f"http://127.0.0.1:{broker.ports['http']}/api/{path}",
                                     headers={"authorization": f"Basic {login}"})
    return urllib.request.urlopen(request, timeout=20)


def ask_lines(broker, path, user):
    """The events of an answer."""
    with open_lines(broker, path, user) as response:
        return [json.loads(line) for line in response if line.strip()]
