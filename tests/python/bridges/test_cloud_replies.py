"""The guide "Replies from a cloud service", with a second Isthmus as AWS and each kind of caller."""

import subprocess
import sys
import uuid
from contextlib import contextmanager
from queue import Queue

import pika
import pytest
from proton import Message, byte

import rawamqp10
import stomp
from cluster import STABLE_LEADER, Cluster
from guides import ConfiguredSite, examples, replaced, shell
from java import scenarios
from rawmqtt import Mqtt
from sites import KEY, PATIENCE_S, Client, Site, aws_client, receive, until

PAGE = "cloud-replies.md"
ANSWER = b"tea costs 42"
DEAD_LETTERS = "bridge.replies.dead-letters"
REPLY_TO = "JMS_SQSReplyToQueueName"
# More than SQS has attributes for.
HEADERS = {f"A{n}": str(n) for n in range(12)}


class Guide:
    """Runs the guide's commands and programs against the test's brokers."""

    def __init__(self, cloud, directory):
        self.directory = directory
        self.variables = replaced(
            examples(PAGE, "Setting up", "sh")[-1], "http://127.0.0.1:14566", cloud.aws_url
        )

    def run(self, heading, url):
        script = "".join([self.variables, *examples(PAGE, heading, "sh")])
        return shell(script, self.directory, ISTHMUS_URL=url)

    def command(self, heading, amqp_url=""):
        [program] = examples(PAGE, heading, "python")
        variables = replaced(self.variables, "amqp://127.0.0.1", amqp_url)
        return ["bash", "-c", f'{variables}exec "$0" -c "$1"', sys.executable, program]

    def call(self, amqp_url):
        return subprocess.check_output(self.command("A caller", amqp_url)).strip()

    @contextmanager
    def service(self):
        command = self.command("The service")
        with subprocess.Popen(command, stdout=subprocess.PIPE) as service:
            try:
                assert service.stdout.readline() == b"Polling\n"
                yield
            finally:
                service.kill()


@pytest.fixture(scope="module")
def cloud(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("cloud") / "data") as site:
        yield site


@pytest.fixture(scope="module")
def home(cloud, tmp_path_factory):
    """The callers' broker, with the guide's bridges and its service."""
    directory = tmp_path_factory.mktemp("home")
    guide = Guide(cloud, directory)
    with Site(directory / "data", {"listeners.stomp_dialect": '{any = "activemq"}'}) as site:
        for heading in "The bridges", "Through SNS":
            guide.run(heading, f"http://127.0.0.1:{site.ports['http']}")
        with guide.service():
            yield site


def reply(cloud, queue, to, body="reply"):
    attributes = {REPLY_TO: {"DataType": "String", "StringValue": to}} if to else {}
    aws_client("sqs", cloud.aws_url).send_message(
        QueueUrl=f"{cloud.aws_url}/000000000000/{queue}",
        MessageBody=body,
        MessageAttributes=attributes,
    )


def from_new_queue(cloud, name):
    url = aws_client("sqs", cloud.aws_url).create_queue(QueueName=name)["QueueUrl"]
    return {"src_protocol": "sqs", "src_uri": url} | KEY


def reasons(site, queue, count):
    """Why messages were dead-lettered, by their bodies."""
    return {it.body.decode(): it.headers["x-isthmus-error"] for it in site.take(queue, count)}


@pytest.mark.heavy
@pytest.mark.timeout(300)
@pytest.mark.single_node("it builds its own cluster")
def test_the_guide_works_through_standbys_across_a_rolling_restart(tmp_path):
    with Site(tmp_path / "cloud") as cloud, Cluster(tmp_path, STABLE_LEADER) as cluster:
        guide = Guide(cloud, tmp_path)
        guide.run("The bridges", cluster.standby().url)

        def standby():
            node = cluster.standby()
            return Client(amqp=node.amqp_port, http=node.http_port)

        # This request waits at AWS while its caller leaves.
        with standby().channel() as channel:
            channel.confirm_delivery()
            left = channel.queue_declare("", exclusive=True).method.queue
            channel.basic_publish("", "prices", "jam", pika.BasicProperties(reply_to=left))
            channel.queue_delete(left)
        with guide.service():
            leader = cluster.leader()
            for node in sorted(cluster.nodes.values(), key=lambda node: node is leader):
                assert guide.call(standby().uri()) == ANSWER
                assert node.stop() == 0
                cluster.heal()
            assert cluster.leader() is not leader
            assert guide.call(standby().uri()) == ANSWER
            assert "stray" in guide.run("Replies that cannot be delivered", cluster.standby().url)
        found = {}
        while not found.keys() >= {"jam costs 42", "stray"}:
            found |= reasons(standby(), DEAD_LETTERS, 1)
        assert found["jam costs 42"] == f"there is no queue '{left}'"
        assert "queue 'prices' in vhost '/' refused for user 'replier'" in found["stray"]


@pytest.mark.parametrize("requests", ["prices", "quotes"])
@pytest.mark.parametrize("is_direct", [False, True])
def test_an_amqp_caller(home, requests, is_direct):
    with home.channel() as channel:
        queue = "amq.rabbitmq.reply-to"
        if not is_direct:
            queue = channel.queue_declare("", exclusive=True).method.queue
        got = []
        channel.basic_consume(queue, lambda *delivery: got.append(delivery[2:]), auto_ack=True)
        request = pika.BasicProperties(reply_to=queue, correlation_id="call-1", headers=HEADERS)
        channel.basic_publish("", requests, "tea", request)
        [(properties, body)] = until(lambda: channel.connection.process_data_events(0) or got)
        assert (body, properties.correlation_id, properties.reply_to) == (ANSWER, "call-1", None)


@pytest.mark.jms
@pytest.mark.parametrize("scenario", scenarios("Callers"))
def test_a_jms_caller(home, java, scenario):
    java.run(scenario, f"tcp://127.0.0.1:{home.ports['any']}")


@pytest.mark.parametrize("listener", ["stomp", "any"], ids=["rabbitmq", "activemq"])
def test_a_stomp_caller(home, listener):
    frames, collector = Queue(), stomp.ConnectionListener()
    collector.on_message = frames.put
    caller = stomp.Connection12([("127.0.0.1", home.ports[listener])], vhost="/")
    caller.set_listener("", collector)
    caller.connect("guest", "guest", wait=True)
    # RabbitMQ subscribes by itself.
    if listener == "any":
        caller.subscribe("/temp-queue/answers", "answers")
    headers = {"reply-to": "/temp-queue/answers", "correlation-id": "call-1"}
    caller.send("/queue/prices", "tea", headers=HEADERS | headers)
    frame = frames.get(timeout=PATIENCE_S)
    caller.disconnect()
    assert (frame.body.encode(), frame.headers["correlation-id"]) == (ANSWER, "call-1")


@pytest.mark.parametrize("requests", ["prices", "quotes"])
@pytest.mark.parametrize("message_id", ["ID:caller-1:1:1-1", uuid.UUID(int=7), b"\xff\x00", 7])
def test_a_caller_that_sends_the_frames_of_qpid_jms(home, requests, message_id):
    with rawamqp10.connect(home.ports["amqp"], properties={"product": "QpidJMS"}) as caller:
        caller.sender(dynamic=True, capabilities=["temporary-queue"])
        address = caller.attached.target.address
        link = caller.receiver(address, 1, capabilities=["temporary-queue"])
        jms = {"x-opt-jms-msg-type": byte(5), "x-opt-jms-reply-to": byte(2)}
        fields = {"id": message_id, "reply_to": address, "properties": HEADERS}
        caller.put(requests, Message("tea", annotations=jms, **fields))
        got = caller.receive(link).message
        assert (got.body, got.correlation_id) == (ANSWER.decode(), message_id)


def test_a_list_of_attributes_keeps_what_a_reply_needs(near, cloud, name):
    sqs = aws_client("sqs", cloud.aws_url)
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    near.fill(name, [b"tea"], reply_to="answers", message_id="m-1", headers=HEADERS)
    only = {"dest_overflow": "drop", "dest_attributes": ["A3"], "dest_marks": False}
    near.bridge(name, src_queue=name, dest_protocol="sqs", dest_uri=url, **only, **KEY)
    [request] = receive(sqs, url, 1)
    assert request["MessageAttributes"].keys() == {REPLY_TO, "Isthmus.MessageId", "A3"}


@pytest.mark.parametrize(
    "destination",
    [{"dest_queue": "${reply_to}"}, {"dest_exchange": "", "dest_exchange_key": "${reply_to}"}],
    ids=["queue", "default exchange"],
)
def test_an_undeliverable_reply_is_kept_and_blocks_no_other(near, cloud, name, destination):
    near.api("PUT", f"users/{name}", {"password": name, "tags": ""})
    write = rf"^(amq\.|mqtt-|bridge\.|{name}\.)"
    near.api("PUT", f"permissions/%2F/{name}", {"configure": "", "read": "", "write": write})
    topics = {"exchange": "amq.default", "write": "[^7]$", "read": ""}
    near.api("PUT", f"topic-permissions/%2F/{name}", topics)
    for queue in f"{name}.ok", f"{name}.7", f"other.{name}.q":
        near.declare(queue)
    near.declare(f"{name}.full", x_max_length=0, x_overflow="reject-publish")
    dead_letters = f"bridge.{name}.dead-letters"
    near.declare(dead_letters)
    expected = {
        "": "no reply address",
        f"{name}.absent": "there is no queue",
        f"{name}.full": "is full",
        f"other.{name}.q": f"write access to queue 'other.{name}.q'",
        f"{name}.7": f"write access to topic '{name}.7'",
        "/topic/prices": "is a topic or an exchange",
        "/exchange/amq.fanout": "is a topic or an exchange",
        f"mqtt-subscription-{name}qos1": "is internal",
        dead_letters: "is internal",
        "q" * 256: "longer than 255 bytes",
    }
    with Mqtt(near.ports["mqtt"], 5, name) as device:
        device.subscribe(name)
        near.bridge(name, dest_uri=f"amqp://{name}@/", **destination, **from_new_queue(cloud, name))
        for address in [*expected, f"{name}.ok"]:
            reply(cloud, name, address, f"to {address}")
        assert near.bodies(f"{name}.ok", 1) == [f"to {name}.ok".encode()]
        found = reasons(near, dead_letters, len(expected))
    for address, reason in expected.items():
        assert reason in found[f"to {address}"]
    counts = [near.count(it) for it in (f"{name}.absent", f"{name}.7", f"other.{name}.q")]
    assert counts == [-1, 0, 0]
    near.wait_open(name)


def test_a_redriven_reply_still_has_its_address(near, cloud, name, tmp_path):
    near.bridge(name, dest_queue="${reply_to}", **from_new_queue(cloud, name))
    reply(cloud, name, name)
    dead_letters = f"bridge.{name}.dead-letters"
    until(lambda: near.count(dead_letters) == 1)
    near.declare(name)
    url = f"http://127.0.0.1:{near.ports['http']}"
    shell(f"isthmus queues redrive {dead_letters}", tmp_path, ISTHMUS_URL=url)
    assert near.bodies(name, 1) == [b"reply"]


def test_replies_stay_in_the_virtual_host_of_their_bridge(near, cloud, name):
    near.api("PUT", f"vhosts/{name}", {})
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    near.api("PUT", f"permissions/{name}/guest", everything)
    near.api("PUT", f"queues/{name}/{name}", {"durable": True})
    near.declare(name)
    keys = from_new_queue(cloud, name) | {"dest_queue": "${reply_to}"}
    near.bridge(name, dest_uri=f"amqp:///{name}", **keys)
    status, answer = near.try_bridge(f"{name}-2", **keys)
    assert status == 400 and "give each virtual host its own SQS queue" in str(answer)
    reply(cloud, name, name)
    until(lambda: near.api("GET", f"queues/{name}/{name}").get("messages") == 1)
    assert near.count(name) == 0


def test_a_queue_template_at_another_broker(near, far, name):
    far.declare(f"{name}.eu")
    for region in "us", "eu":
        near.fill(name, [region.encode()], headers={"region": region})
    near.bridge(name, src_queue=name, dest_uri=far.uri(), dest_queue=name + ".${header.region}")
    assert far.bodies(f"{name}.eu", 1) == [b"eu"]
    assert reasons(near, f"bridge.{name}.dead-letters", 1) == {
        "us": f"there is no queue '{name}.us'"
    }
    assert far.count(f"{name}.us") == -1


def test_the_guides_configuration_file(cloud, aws_keys, name, tmp_path):
    queues = "https://sqs.eu-central-1.amazonaws.com/123456789012/"
    sqs = aws_client("sqs", cloud.aws_url)
    [text] = examples(PAGE, "Connecting to AWS", "toml")
    for queue in "requests", "replies":
        url = sqs.create_queue(QueueName=f"{name}-{queue}")["QueueUrl"]
        text = replaced(text, f'{queues}{queue}"', f'{url}", aws_region = "eu-west-1"')
    site = ConfiguredSite(tmp_path / "data")
    site.config = tmp_path / "isthmus.toml"
    site.config.write_text(text)
    with site:
        site.api("PUT", "users/replier", {"password": name, "tags": ""})
        site.api("PUT", "permissions/%2F/replier", {"configure": "", "read": "", "write": ".*"})
        site.declare(name)
        site.act("replies", "restart")
        reply(cloud, f"{name}-replies", name)
        assert site.bodies(name, 1) == [b"reply"]
