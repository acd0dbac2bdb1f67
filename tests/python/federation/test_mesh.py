"""A triangle of members, with clients of every protocol."""

import time

import boto3
import pytest

from helpers import Consumer
from interop import MADE, speaker
from members import Mesh, numbers, until
from mqttclient import Client as MqttClient
from rawstomp import Stomp

SHARED = {"queues": r"^(q[.-]|Consumer\.)", "exchanges": r"^(amq\.topic|x\..*)$"}


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    names = ["east", "west", "north"]
    with Mesh(tmp_path_factory.mktemp("mesh"), names, is_relayed=True, **SHARED) as mesh:
        mesh.wait_links(exchange="amq.topic")
        yield mesh


def wait_bound(member, key, count, exchange="amq.topic"):
    until(lambda: member.bound_keys(exchange).count(key), lambda seen: seen == count)


def shared_queue(mesh, name, **arguments):
    mesh["east"].declare(name, **arguments)
    mesh.wait_links(queue=name)
    return name


def aws(member, service):
    return boto3.client(service, "us-east-1", aws_access_key_id="test", aws_secret_access_key="test",
                        endpoint_url=f"http://127.0.0.1:{member.ports['aws']}")


def test_each_subscriber_gets_one_copy_from_each_member(mesh):
    for name, member in mesh.members.items():
        member.declare(f"copies-{name}")
        member.bind(f"copies-{name}", "amq.topic", "copies.*")
    for member in mesh:
        wait_bound(member, "copies.*", 3)
    # A second copy of the first round would arrive before the last message of the second.
    for round_ in "12":
        sent = [f"{round_} {name} {n}".encode() for name in mesh.members for n in range(20)]
        for name, member in mesh.members.items():
            member.publish("copies.a", [each for each in sent if name.encode() in each], "amq.topic")
        for name, member in mesh.members.items():
            got = member.bodies(f"copies-{name}", len(sent))
            by_sender = sorted(got, key=lambda body: list(mesh.members).index(body.split()[1].decode()))
            assert by_sender == sent


def test_only_subscribed_topics_cross(mesh):
    east, west, _ = mesh
    west.declare("narrow")
    west.bind("narrow", "amq.topic", "narrow.yes")
    wait_bound(east, "narrow.yes", 1)
    before = west.links(exchange="amq.topic", upstream="east")[0]["forwarded"]
    east.publish("narrow.no", numbers(10), "amq.topic")
    east.publish("narrow.yes", [b"yes"], "amq.topic")
    assert west.bodies("narrow", 1) == [b"yes"]
    until(lambda: west.links(exchange="amq.topic", upstream="east")[0]["forwarded"] == before + 1)
    west.unbind("narrow", "amq.topic", "narrow.yes")
    wait_bound(east, "narrow.yes", 0)


PAIRS = {
    "AMQP 0-9-1": [("headers.count", 7), ("content_type", "text/plain"), ("user_id", "guest")],
    "AMQP 1.0": [("application.count", 7), ("subject", "order"), ("body", "text")],
    "MQTT 5.0": [("User Property colour", "red"), ("Content Type", "text/plain")],
    "STOMP 1.2": [("colour", "red"), ("body", "text")],
}


@pytest.mark.parametrize("protocol", PAIRS)
def test_a_remote_subscriber_gets_what_a_local_one_gets(mesh, protocol):
    east, west, _ = mesh
    key = f"same{list(PAIRS).index(protocol)}"
    listeners = [(speaker(east, name), speaker(west, name)) for name in MADE]
    for local, remote in listeners:
        remote.listen(key)
        local.listen(key)
    wait_bound(east, f"{key}.#", len(listeners) + 1)
    sender = speaker(east, protocol)
    sender.send(f"{key}.a", PAIRS[protocol], b"body")
    for name, (local, remote) in zip(MADE, listeners, strict=True):
        assert vars(remote.receive()) == vars(local.receive()), name
        local.close()
        remote.close()
    sender.close()


def test_a_retained_message_is_delivered_everywhere_and_stored_once(mesh):
    east, west, _ = mesh
    long_topic = "kept/" + "x" * 300
    with MqttClient(west.ports["mqtt"]) as there, MqttClient(east.ports["mqtt"]) as here:
        there.subscribe(long_topic)
        wait_bound(east, "kept.#", 1)
        here.publish(long_topic, b"kept", retain=True)
        assert there.receive().topic == long_topic
        there.subscribe("kept/+")
        there.publish("kept/end", b"end")
        assert there.receive().payload == b"end"


def test_an_sns_subscription_gets_what_is_published_elsewhere(mesh):
    east, west, _ = mesh
    url = aws(west, "sqs").create_queue(QueueName="inbox")["QueueUrl"]
    arn = aws(west, "sqs").get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])
    topic = aws(west, "sns").create_topic(Name="news")["TopicArn"]
    aws(west, "sns").subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn["Attributes"]["QueueArn"])
    wait_bound(east, "news", 1)
    sent = aws(east, "sns").publish(TopicArn=aws(east, "sns").create_topic(Name="news")["TopicArn"],
                                    Message="hello")
    [got] = aws(west, "sqs").receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"]
    assert sent["MessageId"] in got["Body"] and '"hello"' in got["Body"]


def test_a_virtual_topic_queue_gets_each_message_once(mesh):
    queue = "Consumer.A.VirtualTopic.Orders"
    # A plain subscriber makes the same messages cross the exchange links too.
    mesh["west"].declare("plain")
    mesh["west"].bind("plain", "amq.topic", "VirtualTopic.*")
    with Stomp(mesh["west"].ports["stomp"]) as client:
        client.subscribe(f"/queue/{queue}")
    mesh.wait_links(queue=queue)
    for name, member in mesh.members.items():
        until(lambda member=member: {"VirtualTopic.Orders", "VirtualTopic.*"}
              <= set(member.bound_keys("amq.topic")))
        member.publish("VirtualTopic.Orders", [name.encode()], "amq.topic")
    mesh["west"].take("plain", 3)
    assert [member.count(queue) for member in mesh] == [1, 1, 1]
    assert sorted(mesh["north"].bodies(queue, 3)) == [b"east", b"north", b"west"]


def test_an_exchange_that_is_created_again_gets_the_members_bindings_back(mesh):
    east, west, _ = mesh
    with west.channel() as channel:
        channel.exchange_declare("x.again", "direct", durable=True)
    west.declare("again")
    west.bind("again", "x.again", "k")
    mesh.wait_links(exchange="x.again")
    wait_bound(east, "k", 1, "x.again")
    with east.channel() as channel:
        channel.exchange_delete("x.again")
        channel.exchange_declare("x.again", "direct", durable=True)
    wait_bound(east, "k", 1, "x.again")
    east.publish("k", [b"back"], "x.again")
    assert west.bodies("again", 1) == [b"back"]


def test_a_consumer_that_hops_between_members_gets_everything(mesh):
    queue = shared_queue(mesh, "q.hopping")
    mesh["east"].publish(queue, numbers(300))
    assert [member.count(queue) for member in mesh] == [300, 0, 0]
    got = []
    for name in ["west", "north", "east", "north", "west"]:
        got += mesh[name].bodies(queue, 60)
    assert sorted(got) == sorted(numbers(300))


def test_a_stuck_consumer_pulls_only_what_it_can_take(mesh):
    east, west, _ = mesh
    queue = shared_queue(mesh, "q.stuck")
    east.publish(queue, numbers(300))
    with west.channel() as channel:
        channel.basic_qos(prefetch_count=1)
        Consumer(channel, queue).wait_for(1)
        until(lambda: not any(link["consuming"] for link in west.links(queue=queue)))
        assert east.count(queue) >= 295
    assert sorted(east.bodies(queue, 300)) == sorted(numbers(300))


def test_a_browser_is_no_demand_and_a_selector_pulls_only_its_messages(mesh):
    east, west, north = mesh
    queue = shared_queue(mesh, "q.colours")
    for colour in ["red", "green", "blue"]:
        east.publish(queue, [colour.encode()] * 20, headers={"colour": colour})
    with Stomp(west.ports["stomp"]) as one, Stomp(north.ports["stomp"]) as browser:
        browser.subscribe(f"/queue/{queue}", browser="true")
        for colour in ["blue", "green"]:
            one.subscribe(f"/queue/{queue}", id=colour, selector=f"colour = '{colour}'")
            assert {one.read("MESSAGE").body for _ in range(20)} == {colour.encode()}
        assert [member.count(queue) for member in mesh] == [20, 0, 0]


def test_sqs_receives_and_basic_get_are_demand(mesh):
    east, west, north = mesh
    url = aws(east, "sqs").create_queue(QueueName="q-sqs", Attributes={"VisibilityTimeout": "77"})
    mesh.wait_links(queue="q-sqs")
    attributes = {"n": {"DataType": "Number.custom", "StringValue": "1"}}
    sent = aws(east, "sqs").send_message(QueueUrl=url["QueueUrl"], MessageBody="one",
                                         MessageAttributes=attributes)
    sqs = aws(west, "sqs")
    url = sqs.create_queue(QueueName="q-sqs", Attributes={"VisibilityTimeout": "77"})["QueueUrl"]
    [got] = until(lambda: sqs.receive_message(QueueUrl=url, MessageAttributeNames=["All"]).get("Messages"))
    assert (got["MessageId"], got["MessageAttributes"]) == (sent["MessageId"], attributes)

    queue = shared_queue(mesh, "q.get")
    east.publish(queue, [b"two"])
    with north.channel() as channel:
        assert until(lambda: channel.basic_get(queue, auto_ack=True)[2]) == b"two"


def test_a_moved_message_keeps_its_address_deaths_and_remaining_time(mesh):
    east, west, _ = mesh
    queue = shared_queue(mesh, "q.dead")
    east.declare("short", x_message_ttl=0, x_dead_letter_exchange="", x_dead_letter_routing_key=queue)
    east.publish("short", [b"dead"])
    [got] = west.take(queue, 1)
    assert (got.method.routing_key, got.headers["x-death"][0]["queue"]) == (queue, "short")

    with MqttClient(west.ports["mqtt"]) as there, MqttClient(east.ports["mqtt"]) as here:
        there.subscribe("late/#")
        wait_bound(east, "late.#", 1)
        with mesh.relays["west", "east"].outage():
            here.publish("late/a", b"late", MessageExpiryInterval=1000)
            time.sleep(1.1)
        assert there.receive().properties.MessageExpiryInterval <= 999


def test_a_queue_that_cannot_be_shared_says_why(mesh):
    east, west, _ = mesh
    aws(east, "sqs").create_queue(QueueName="q-orders.fifo", Attributes={"FifoQueue": "true"})
    links = east.wait_links(2, "error", queue="q-orders.fifo")
    assert "FIFO queues cannot be federated" in links[0]["error"]
    assert west.count("q-orders.fifo") is None
    east.api("DELETE", "queues/{vhost}/q-orders.fifo")
    east.add_policy("keyed", "^q-keyed$", order_by_header="customer")
    east.declare("q-keyed")
    assert "ordered by key" in east.wait_links(2, "error", queue="q-keyed")[0]["error"]
    east.api("DELETE", "queues/{vhost}/q-keyed")
    east.api("DELETE", "policies/{vhost}/keyed")


def test_a_queue_that_is_created_again_gets_the_members_bindings_back(mesh):
    east, west, _ = mesh
    with east.channel() as channel:
        channel.exchange_declare("x.bound", "direct", durable=True)
    mesh.wait_links(exchange="x.bound")
    queue = shared_queue(mesh, "q.bound")
    east.bind(queue, "x.bound", "k")
    wait_bound(west, "k", 1, "x.bound")
    with west.channel() as channel:
        channel.queue_delete(queue)
        channel.queue_declare(queue, durable=True)
        wait_bound(west, "k", 1, "x.bound")
        channel.exchange_delete("x.bound")
        channel.exchange_declare("x.bound", "direct", durable=True)
    wait_bound(west, "k", 1, "x.bound")
    west.publish("k", [b"back"], "x.bound")
    assert east.bodies(queue, 1) == [b"back"]
    for member in mesh:
        until(lambda member=member: not any(link["consuming"] for link in member.links(queue=queue)))
    for member in mesh:
        member.api("DELETE", f"queues/{{vhost}}/{queue}")
    until(lambda: [member.count(queue) for member in mesh], lambda counts: counts == [None] * 3)


def test_a_mesh_queue_behind_a_local_exchange_gets_remote_messages(mesh):
    east, west, _ = mesh
    queue = shared_queue(mesh, "q.behind")
    east.bind(queue, "amq.topic", "behind.a")
    with east.channel() as channel:
        channel.exchange_declare("inner", "fanout", durable=True)
        channel.exchange_bind("inner", "amq.topic", "behind.b")
    east.bind(queue, "inner")
    for key in ["behind.a", "behind.b"]:
        wait_bound(west, key, 1)
        west.publish(key, [key.encode()], "amq.topic")
    with east.channel() as channel:
        consumer = Consumer(channel, queue, arguments={"x-priority": -1})
        assert sorted(body for *_, body in consumer.wait_for(2)) == [b"behind.a", b"behind.b"]


def test_a_briefly_full_subscriber_holds_the_link_and_keeps_the_order(mesh):
    east, west, _ = mesh
    west.declare("full", x_max_length=1, x_overflow="reject-publish")
    west.declare("roomy")
    west.bind("full", "amq.topic", "held.a")
    west.bind("roomy", "amq.topic", "held.*")
    for key in ["held.a", "held.*"]:
        wait_bound(east, key, 1)
    with mesh.relays["west", "east"].outage():
        for number, key in enumerate("ababab"):
            east.publish(f"held.{key}", [b"%d" % number], "amq.topic")
    until(lambda: west.links(exchange="amq.topic", upstream="east", state="full"))
    assert west.bodies("full", 3) == [b"0", b"2", b"4"]
    assert west.bodies("roomy", 6) == numbers(6)
