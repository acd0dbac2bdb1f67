"""The health model with real clients: a healthy mixed system, and the same with one of each fault."""

import itertools
import json
import os
import re
import subprocess
import threading
import time
import urllib.request
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import boto3
import paho.mqtt.client as mqtt
import pika
import pytest
import yaml
from proton import Message
from proton.utils import BlockingConnection

import rawopenwire as wire
import stomp
from broker import Broker, binary
from helpers import eventually
from test_management import ask

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
ARN = "arn:aws:sqs:us-east-1:000000000000:"
ALERTS = Path(__file__).resolve().parents[3] / "config" / "monitoring" / "alerts.yml"


class Endpoint(BaseHTTPRequestHandler):
    """Web hooks and an SMS gateway. The path is the status that notifications get."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        is_confirmation = "SubscribeURL" in body
        self.send_response(200 if is_confirmation else int(self.path[1:4]))
        self.send_header("content-length", "0")
        self.end_headers()
        if is_confirmation:
            urllib.request.urlopen(body["SubscribeURL"]).close()

    def log_message(self, *_):
        pass


class System:
    """A broker with clients of every protocol. `step` does one round of their work."""

    def __init__(self, stack, directory, endpoint, sms_status):
        self.stack, self.endpoint, self.steps = stack, endpoint, []
        settings = {
            "aws.sns.targets": "127.0.0.1",
            "aws.sns.sms.gateway": f"{endpoint}/{sms_status}",
            "aws.sns.grants": '[{users = ["guest"], vhosts = ["*"], sms = ["*"]}]',
        }
        self.broker = stack.enter_context(Broker(directory, settings))
        self.aws = f"http://127.0.0.1:{self.broker.ports['aws']}"
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        self.sqs, self.sns = (
            boto3.client(name, endpoint_url=self.aws, region_name="us-east-1", **keys)
            for name in ("sqs", "sns")
        )
        self.amqp = pika.BlockingConnection(pika.ConnectionParameters(*self.broker.amqp))
        self.channel = stack.enter_context(closing(self.amqp)).channel()
        self.steps.append(self.amqp.process_data_events)

    def step(self):
        for step in self.steps:
            step()

    def queue(self, name, messages=0, **arguments):
        self.channel.queue_declare(name, durable=True, arguments=arguments)
        self.publish(name, messages)

    def publish(self, queue, messages=1):
        for _ in range(messages):
            self.channel.basic_publish("", queue, b"x")

    def jms(self, client_id=""):
        client = wire.OpenWire(self.broker.ports["any"]).login(client_id=client_id)
        return self.stack.enter_context(client)

    def bridge(self, name, value):
        path = f"parameters/shovel/%2F/{name}"
        assert ask(self.broker, "PUT", path, {"value": value}).status == 201

    def web_hook(self, topic, status, **attributes):
        arn = self.sns.create_topic(Name=topic)["TopicArn"]
        url = f"{self.endpoint}/{status}?token=s3cret"
        self.sns.subscribe(TopicArn=arn, Protocol="http", Endpoint=url, Attributes=attributes)
        confirmed = lambda: self.sns.get_topic_attributes(TopicArn=arn)["Attributes"]
        eventually(lambda: confirmed()["SubscriptionsConfirmed"] == "1")
        self.sns.publish(TopicArn=arn, Message="x")

    def findings(self, query="", user="guest:guest"):
        found = ask(self.broker, "GET", f"findings{query}", user=user).json["findings"]
        return {(one["kind"], one["about"].get("name")): one for one in found}

    def metrics(self):
        with urllib.request.urlopen(
            f"http://127.0.0.1:{self.broker.active.ports['http']}/metrics"
        ) as page:
            samples = re.findall(r"^(isthmus_\S+) (\S+)$", page.read().decode(), re.MULTILINE)
        return {name: float(value) for name, value in samples}

    def status(self, *words):
        url = f"http://127.0.0.1:{self.broker.ports['http']}"
        command = [binary(), "status", "--url", url, *words]
        return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)


def add_polling_consumers(system):
    """Their queues always have messages, and never an attached consumer with credit."""
    sqs, channel, jms = system.sqs, system.channel, system.jms()
    busy = sqs.create_queue(QueueName="busy")["QueueUrl"]
    system.publish("busy", 3)
    system.queue("fetched", 3)
    system.queue("received", 3)
    jms.consume("received", prefetch=0)
    # One long job blocks its group, so that further receives find nothing.
    fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true", "VisibilityTimeout": "600"}
    jobs = sqs.create_queue(QueueName="jobs.fifo", Attributes=fifo)["QueueUrl"]
    for body in "ab":
        sqs.send_message(QueueUrl=jobs, MessageBody=body, MessageGroupId="g")

    def step():
        sqs.send_message(QueueUrl=busy, MessageBody="x")
        [message] = sqs.receive_message(QueueUrl=busy, WaitTimeSeconds=5)["Messages"]
        sqs.delete_message(QueueUrl=busy, ReceiptHandle=message["ReceiptHandle"])
        sqs.receive_message(QueueUrl=jobs)
        system.publish("fetched")
        channel.basic_get("fetched", auto_ack=True)
        jms.send("received")
        jms.ack(jms.pull())

    system.steps.append(step)


def add_topics(system):
    """Subscribers that are offline, and publishes that nobody subscribes to."""
    ports = system.broker.ports

    def device(name):
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, clean_session=False)
        client.username_pw_set("guest", "guest")
        client.connect("127.0.0.1", ports["mqtt"])
        client.loop_start()
        system.stack.callback(client.disconnect)
        return client

    offline, sensor = device("offline"), device("sensor")
    offline.subscribe("commands/#", 1)
    offline.publish("hello", "x", 1).wait_for_publish(10)
    offline.disconnect()
    with system.jms("reports") as subscriber:
        subscriber.consume("topic://prices", durable="daily")
    jms, erp = system.jms(), stomp.Connection([("127.0.0.1", ports["stomp"])], vhost="/")
    erp.connect("guest", "guest", wait=True)
    system.stack.callback(erp.disconnect)
    sensor.publish("commands/reboot", "x", 1)
    jms.send("topic://prices")
    jms.send("later", wire.Message(properties={"AMQ_SCHEDULED_DELAY": 3_600_000}))
    unheard = system.sns.create_topic(Name="unheard")["TopicArn"]

    def step():
        sensor.publish("plant/temperature", "21", 1, retain=True)
        sensor.publish("plant/humidity", "40")
        erp.send("/topic/stock", "x")
        jms.send("topic://news")
        system.sns.publish(TopicArn=unheard, Message="x")

    system.steps.append(step)


def add_healthy_traffic(system):
    add_polling_consumers(system)
    add_topics(system)
    system.queue("orders")
    system.channel.basic_consume("orders", lambda on, got, *_: on.basic_ack(got.delivery_tag))
    system.queue("outgoing")
    system.bridge("relay", {"src-queue": "outgoing", "dest-queue": "orders"})
    delay = {"x-message-ttl": 3_600_000, "x-dead-letter-exchange": ""}
    system.queue("retry", 1, **delay, **{"x-dead-letter-routing-key": "orders"})
    url = "amqp://guest:guest@{}:{}".format(*system.broker.amqp)
    proton = system.stack.enter_context(closing(BlockingConnection(url)))
    sender = proton.create_sender("/queues/outgoing")
    system.steps.append(lambda: sender.send(Message(body="x")))
    system.web_hook("uploads", 200)
    for _ in range(5):
        system.sns.publish(PhoneNumber="+15555550123", Message="x")


def add_faults(system):
    """Returns the findings that they should cause, with their severities."""
    sqs, channel = system.sqs, system.channel
    system.queue("abandoned", 2)
    system.queue("selective", 2)
    system.jms().consume("selective", selector="region = 'us'")
    channel.exchange_declare("events", "direct")
    system.steps.append(lambda: channel.basic_publish("events", "typo", b"x"))

    for name in ("parked", "undelivered"):
        sqs.create_queue(QueueName=name)
    redrive = json.dumps({"deadLetterTargetArn": ARN + "parked", "maxReceiveCount": 1})
    work = sqs.create_queue(QueueName="work", Attributes={"RedrivePolicy": redrive})["QueueUrl"]
    sqs.send_message(QueueUrl=work, MessageBody="x")
    system.steps.append(lambda: sqs.receive_message(QueueUrl=work, VisibilityTimeout=1))
    discard = {"pattern": r"^amq\.parked\.amq\.sns\.", "definition": {"undeliverable": "discard"}}
    assert ask(system.broker, "PUT", "policies/%2F/discard", discard).status == 201
    system.web_hook("lossy", 404)
    system.web_hook(
        "kept", 404, RedrivePolicy=json.dumps({"deadLetterTargetArn": ARN + "undelivered"})
    )

    for name in ("to-partner", "to-nowhere", "held"):
        system.queue(name)
    partner = {"dest-protocol": "sqs", "dest-uri": f"{system.aws}/000000000000/missing"}
    keys = {"aws-access-key-id": "test", "aws-secret-access-key": "test", "aws-region": "us-east-1"}
    system.bridge(
        "partner", {"src-queue": "to-partner", "aws-endpoint": system.aws} | partner | keys
    )
    system.bridge("nowhere", {"src-queue": "to-nowhere", "dest-exchange": "amq.direct"})
    system.bridge("resting", {"src-queue": "held", "dest-queue": "orders"})
    ask(system.broker, "POST", "bridges/%2F/resting/pause")
    eventually(lambda: ask(system.broker, "GET", "bridges/%2F/resting").json["state"] == "paused")
    for name in ("to-partner", "to-nowhere", "held"):
        system.publish(name)
    system.queue("bridge.relay.dead-letters", 1)
    return {
        ("no_consumer", "abandoned"): "warning",
        ("unmatched_selector", "selective"): "warning",
        ("unroutable", "events"): "warning",
        ("dead_letters", "parked"): "warning",
        ("dead_letters", "undelivered"): "warning",
        ("dead_letters", "bridge.relay.dead-letters"): "warning",
        ("sns_dropped", "lossy"): "urgent",
        ("sns_failing", "kept"): "warning",
        ("provider_failing", None): "urgent",
        ("parked", "amq.parked.amq.sns.mobile.sms"): "warning",
        ("bridge_refused", "partner"): "urgent",
        ("bridge_failing", "nowhere"): "warning",
        ("unroutable", "amq.direct"): "warning",
        ("bridge_paused", "resting"): "warning",
    }


def add_slow_faults(system):
    """These take a minute to show."""
    system.queue("hanging", 5)
    hanging = system.amqp.channel()
    hanging.basic_qos(prefetch_count=2)
    hanging.basic_consume("hanging", lambda *_: None)
    url = system.sqs.create_queue(QueueName="slow")["QueueUrl"]

    def step():
        system.publish("slow", 5)
        for message in system.sqs.receive_message(QueueUrl=url).get("Messages", []):
            system.sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])

    system.steps.append(step)
    return {("stuck", "hanging"): "warning", ("falls_behind", "slow"): "warning"}


def problems(system):
    """Other processes decide how fast the disk fills."""
    found = system.findings().items()
    return {key: one["severity"] for key, one in found if key[0] != "disk_fills"}


def check_texts_and_filters(faulty):
    found = faulty.findings()
    assert "region = 'us'" in found["unmatched_selector", "selective"]["reason"]
    assert "QueueDoesNotExist" in found["bridge_refused", "partner"]["reason"]
    assert "1 message was dropped" in found["sns_dropped", "lossy"]["reason"]
    advice = [one["advice"] for (kind, _), one in found.items() if kind != "parked"]
    assert not any("delete" in each.lower() for each in advice)
    if SOAK:
        assert "prefetch limit" in found["stuck", "hanging"]["reason"]
    about_source = faulty.findings("?kind=queue&vhost=%2F&name=to-partner")
    assert list(about_source) == [("bridge_refused", "partner")]


def check_visibility(faulty):
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    ask(faulty.broker, "PUT", "vhosts/other", {})
    for user, vhost in [("inside", "%2F"), ("outside", "other")]:
        ask(faulty.broker, "PUT", f"users/{user}", {"password": "secret", "tags": "management"})
        ask(faulty.broker, "PUT", f"permissions/{vhost}/{user}", everything)
    assert faulty.findings(user="outside:secret") == {}
    inside = faulty.findings(user="inside:secret")
    assert ("provider_failing", None) not in inside
    assert "404" not in inside["sns_dropped", "lossy"]["reason"]
    assert "404" in faulty.findings()["sns_dropped", "lossy"]["reason"]


def check_status_and_metrics(healthy, faulty):
    assert re.search(r"health +ok", healthy.status("--check").stdout)
    assert healthy.status("--check").returncode == 0
    plain = faulty.status()
    assert plain.returncode == 0 and "URGENT   Bridge partner was refused" in plain.stdout
    assert re.search(r"partner +/ +refused", plain.stdout)
    assert faulty.status("--check=urgent").returncode == 1
    assert len(json.loads(faulty.status("--json").stdout)["bridges"]) == 4
    metrics = faulty.metrics()
    assert metrics['isthmus_findings{kind="dead_letters",severity="warning"}'] == 3
    states = [metrics[f'isthmus_bridges{{state="{state}"}}'] for state in ("failing", "paused")]
    assert states == [2, 1]
    failing = ask(faulty.broker, "GET", "bridges?page=1&having=failing&name=sqs").json
    assert [(one["name"], one["state"]) for one in failing["items"]] == [("partner", "refused")]


@pytest.mark.soak
@pytest.mark.timeout(180)
def test_only_faults_are_reported(tmp_path):
    with ExitStack() as stack:
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Endpoint))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        endpoint = f"http://127.0.0.1:{server.server_port}"
        healthy = System(stack, tmp_path / "healthy", endpoint, sms_status=202)
        faulty = System(stack, tmp_path / "faulty", endpoint, sms_status=400)
        add_healthy_traffic(healthy)
        add_healthy_traffic(faulty)
        expected = add_faults(faulty) | (add_slow_faults(faulty) if SOAK else {})

        def work_until(condition):
            deadline = time.monotonic() + (120 if SOAK else 45)
            while not condition() and time.monotonic() < deadline:
                healthy.step()
                faulty.step()
                assert problems(healthy) == {}
                time.sleep(0.5)

        # Nobody has asked this broker for its findings yet.
        refused = 'isthmus_findings{kind="bridge_refused",severity="urgent"}'
        work_until(lambda: faulty.metrics()[refused] == 1)
        assert faulty.metrics()[refused] == 1
        work_until(lambda: problems(faulty) == expected)
        assert problems(faulty) == expected
        check_texts_and_filters(faulty)
        check_visibility(faulty)
        check_status_and_metrics(healthy, faulty)


def test_every_problem_has_an_alert_rule(isthmus):
    with urllib.request.urlopen(f"http://127.0.0.1:{isthmus.active.ports['http']}/metrics") as page:
        kinds = set(re.findall(r'isthmus_findings\{kind="(\w+)"', page.read().decode()))
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    expressions = " ".join(rule["expr"] for group in groups for rule in group["rules"])
    named = re.findall(r'isthmus_findings\{kind=~?"([\w|]+)"', expressions)
    alerted = set(itertools.chain.from_iterable(names.split("|") for names in named))
    # These have rules on each node's own metrics, which cover standbys too.
    of_nodes = {"memory_alarm", "disk_alarm", "node_short", "disk_fills", "connection_limit"}
    of_nodes |= {"file_limit", "certificate", "revocation_list"}
    assert alerted | of_nodes | {"only_guest"} == kinds
