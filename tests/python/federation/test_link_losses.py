"""Links keep confirmed messages after a restore, under broad policies, and with missing or full queues."""

import json
import shutil
import threading
from contextlib import contextmanager
from urllib.parse import quote

import boto3
import pytest
from pika.exceptions import NackError

from helpers import Consumer
from members import Mesh, numbers, until
from rawmqtt import Mqtt

FALLBACK = "federation.dead-letters"
BUFFER = "mesh: amq.direct -> west"
LOSSY = {"message-ttl": 1, "max-length": 1, "overflow": "drop-head", "delivery-limit": 0}


@pytest.fixture
def mesh(tmp_path):
    shared = {"queues": "^q-", "exchanges": r"^(amq\.direct|x-.*)$"}
    with Mesh(tmp_path, ["east", "west"], is_relayed=True, **shared) as mesh:
        mesh.wait_links(exchange="amq.direct")
        yield mesh


@pytest.fixture(params=["mesh", "federation"])
def exchange(request, mesh):
    """An exchange with a link from east to west."""
    if request.param == "mesh":
        return "amq.direct"
    return federate(mesh)


def federate(mesh):
    east, west = mesh
    west.add_upstream("up", east.uri(mesh.relays["west", "east"].port))
    west.add_policy("up", r"^amq\.topic$", federation_upstream="up")
    west.wait_links(1, exchange="amq.topic")
    return "amq.topic"


def subscribe(mesh, exchange, queue="inbox", **arguments):
    east, west = mesh
    west.declare(queue, **arguments)
    west.bind(queue, exchange, "k")
    east.wait_bound(exchange, "k")


def set_operator_policy(member, name, pattern, definition, priority=0):
    body = {"pattern": pattern, "apply-to": "queues", "priority": priority, "definition": definition}
    member.api("PUT", f"operator-policies/{{vhost}}/{name}", body)


def operator_policy(member, queue):
    return member.api("GET", f"queues/{{vhost}}/{quote(queue, safe='')}").get("operator_policy")


def findings(member, kind):
    return [one for one in member.api("GET", "findings")["findings"] if one["kind"] == kind]


def reject(member, queue, count):
    with member.channel() as channel:
        for method, _, _ in Consumer(channel, queue).wait_for(count):
            channel.basic_reject(method.delivery_tag, requeue=False)


@contextmanager
def publishing(member, exchange):
    """Publishes in the background, and yields the list of confirmed bodies."""
    confirmed, done = [], threading.Event()

    def run():
        with member.channel() as channel:
            channel.confirm_delivery()
            while not done.wait(0.005):
                body = b"%d" % len(confirmed)
                channel.basic_publish(exchange, "k", body)
                confirmed.append(body)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        until(lambda: confirmed)
        yield confirmed
    finally:
        done.set()
        thread.join()


@pytest.mark.parametrize("restored", ["east", "west"])
@pytest.mark.single_node("starts a standalone broker from a copy of its data")
def test_a_restore_of_either_end_leaves_no_gap_in_the_bindings(mesh, exchange, restored, tmp_path):
    (east, west), member, relay = mesh, mesh[restored], mesh.relays["west", "east"]

    @contextmanager
    def stopped():
        relay.cut()
        member.stop()
        yield
        member.start()
        west.wait_links(1, "error", exchange=exchange)

    def reconnect():
        relay.heal()
        west.wait_links(1, exchange=exchange)

    subscribe(mesh, exchange)
    with stopped():
        # Like a snapshot of the volume, which starts without a pause.
        identity = shutil.ignore_patterns("DIRECTORY", "isthmus.lock")
        shutil.copytree(member.data_dir, tmp_path / "copy", ignore=identity)
    reconnect()
    with stopped():
        shutil.rmtree(member.data_dir)
        shutil.copytree(tmp_path / "copy", member.data_dir)
    relay.delay_s = 0.02
    with publishing(east, exchange) as confirmed:
        reconnect()
    assert west.bodies("inbox", len(confirmed)) == confirmed
    east.wait_bound(exchange, "k")


def test_a_broad_policy_skips_the_buffer_of_a_link(mesh, exchange):
    east, west = mesh
    subscribe(mesh, exchange)
    east.add_policy("all", r"^(?!amq\.)", "queues", expires=1, forward_to=[{"queue": "tap"}],
                    forward_mode="only", **LOSSY)
    with mesh.relays["west", "east"].outage():
        east.publish("k", numbers(7), exchange)
    assert west.bodies("inbox", 7) == numbers(7)


def test_a_broad_policy_skips_the_buffer_of_a_bridge(mesh):
    (east, west), relay = mesh, mesh.relays["east", "west"]
    value = {"src-uri": "amqp://", "src-exchange": "amq.fanout", "src-exchange-key": "k",
             "dest-uri": west.uri(relay.port), "dest-queue": "inbox"}
    west.declare("inbox")
    east.api("PUT", "parameters/shovel/{vhost}/out", {"value": value})
    east.wait_bound("amq.fanout", "k")
    east.add_policy("all", "", **LOSSY)
    with relay.outage():
        east.publish("k", numbers(7), "amq.fanout")
    assert west.bodies("inbox", 7) == numbers(7)
    set_operator_policy(east, "all", "", LOSSY | {"max-length": 7})
    with relay.outage():
        east.publish("k", numbers(7), "amq.fanout")
    assert west.bodies("inbox", 7) == numbers(7)


def test_a_broad_operator_policy_skips_only_real_mesh_buffers(mesh):
    east, west = mesh
    set_operator_policy(east, "all", ".", LOSSY)
    with west.channel() as channel:
        channel.exchange_declare("x-new", durable=True)
    subscribe(mesh, "x-new")
    until(lambda: not operator_policy(east, "mesh: x-new -> west"))
    with mesh.relays["west", "east"].outage():
        east.publish("k", numbers(7), "x-new")
        east.restart()
    assert west.bodies("inbox", 7) == numbers(7)

    for imitation in ["mesh: amq.direct -> mine", "mesh: x-missing -> west"]:
        east.declare(imitation, x_internal_purpose="mesh")
        assert operator_policy(east, imitation) == "all"
    set_operator_policy(east, "buffers", "^mesh: ", {"max-length": 9})
    assert operator_policy(east, BUFFER) == "buffers"


def test_a_broad_operator_policy_bounds_a_federation_buffer_without_loss(mesh):
    east, buffer = mesh["east"], "federation: x -> away"
    set_operator_policy(east, "all", "", LOSSY | {"max-length": 3})
    east.declare(buffer, x_internal_purpose="federation")
    east.publish(buffer, numbers(3), "")
    with east.channel() as channel, pytest.raises(NackError):
        channel.confirm_delivery()
        channel.basic_publish("", buffer, b"one too many")
    assert east.bodies(buffer, 3) == numbers(3)


def test_a_redrive_policy_works_at_the_other_member(mesh):
    east, west = (boto3.client("sqs", "us-east-1", aws_access_key_id="test", aws_secret_access_key="test",
                               endpoint_url=f"http://127.0.0.1:{member.ports['aws']}") for member in mesh)

    def attribute(sqs, queue, name):
        url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]
        return sqs.get_queue_attributes(QueueUrl=url, AttributeNames=[name])["Attributes"][name]

    east.create_queue(QueueName="failed", Attributes={"MessageRetentionPeriod": "1209600"})
    redrive = {"deadLetterTargetArn": attribute(east, "failed", "QueueArn"), "maxReceiveCount": 1}
    url = east.create_queue(QueueName="q-jobs", Attributes={"RedrivePolicy": json.dumps(redrive)})["QueueUrl"]
    east.send_message(QueueUrl=url, MessageBody="poison")
    mesh.wait_links(queue="q-jobs")
    assert attribute(west, "failed", "MessageRetentionPeriod") == "1209600"
    url = west.get_queue_url(QueueName="q-jobs")["QueueUrl"]
    until(lambda: west.receive_message(QueueUrl=url, VisibilityTimeout=0) and mesh["west"].count("failed"))
    assert mesh["west"].bodies("failed", 1) == [b"poison"]


def test_a_retry_loop_works_at_the_other_member(mesh):
    east, west = mesh
    for queue, target in [("wait-2", "q-work"), ("wait-1", "wait-2")]:
        east.declare(queue, x_message_ttl=1, x_dead_letter_exchange="", x_dead_letter_routing_key=target)
    east.declare("q-work", x_dead_letter_exchange="", x_dead_letter_routing_key="wait-1")
    mesh.wait_links(queue="q-work")
    east.publish("q-work", [b"again"])
    reject(west, "q-work", 1)
    [got] = west.take("q-work", 1)
    assert [death["queue"] for death in got.headers["x-death"]] == ["wait-2", "wait-1", "q-work"]


def test_dead_letters_without_a_target_are_kept_only_for_linked_queues(mesh):
    east, west = mesh
    federate(mesh)
    west.add_policy("queues", "^federated$", federation_upstream="up")
    for queue in ["local", "q-shared", "federated"]:
        west.declare(queue, x_dead_letter_exchange="only-in-the-east")
        if queue != "local":
            west.wait_links(1, queue=queue)
        (west if queue == "local" else east).publish(queue, [queue.encode()])
        reject(west, queue, 1)
    west.wait_count(FALLBACK, 2)
    assert FALLBACK in until(lambda: findings(west, "dead_letters"))[0]["title"]
    # It expires as soon as the member restarts.
    west.publish("q-shared", [b"expired"], expiration="100")
    west.kill()
    west.start()
    assert west.bodies(FALLBACK, 3) == [b"q-shared", b"federated", b"expired"]


def test_the_copies_of_a_full_mqtt_session_are_kept(mesh):
    east, west = mesh
    exchange = federate(mesh)
    west.add_policy("sessions", "^mqtt-subscription-", max_length=2, overflow="reject-publish")
    with Mqtt(west.ports["mqtt"], client_id="device", lasts_s=600) as device:
        device.subscribe("k")
    subscribe(mesh, exchange)
    east.publish("k", numbers(9), exchange)
    assert west.bodies("inbox", 9) == numbers(9)
    assert west.bodies(FALLBACK, 7) == numbers(9)[2:]


def test_a_queue_that_stays_full_does_not_stall_other_subscribers(mesh, exchange):
    east, west = mesh
    limit = {"x-max-length": 2, "x-overflow": "reject-publish"}
    subscribe(mesh, exchange)
    subscribe(mesh, exchange, "full", **limit)
    west.declare("spill")
    subscribe(mesh, exchange, "spilling", x_dead_letter_exchange="", x_dead_letter_routing_key="spill", **limit)
    with west.channel() as channel:
        channel.queue_declare("temporary", exclusive=True, arguments=limit)
        channel.queue_bind("temporary", exchange, "k")
        east.publish("k", numbers(9), exchange)
        assert west.bodies("inbox", 9) == numbers(9)
    until(lambda: west.links(exchange=exchange, state="running", diverted=21, discarded=7))
    until(lambda: any(it["severity"] == "urgent" for it in findings(west, "federation_diverting")))
    metrics = west.api("GET", "/metrics/detailed?family=federation_link_metrics").splitlines()
    assert any(line.startswith("isthmus_federation_link_diverted_total") and line.endswith(" 21") for line in metrics)
    west.kill()
    west.start()
    lost = [(it["name"], it["reason"], it["messages"]) for it in west.api("GET", "losses")]
    assert lost == [("temporary", "link_queue_full", 7)]
    assert west.bodies("spilling", 2) + west.bodies("spill", 7) == numbers(9)
    kept = west.take(FALLBACK, 7)
    assert west.bodies("full", 2) + [got.body for got in kept] == numbers(9)
    assert kept[0].headers["x-death"][0]["queue"] == "full"


def test_a_link_keeps_waiting_for_its_only_subscriber(mesh):
    east, west = mesh
    other, limit = federate(mesh), {"x-max-length": 1, "x-overflow": "reject-publish"}
    subscribe(mesh, "amq.direct", "alone", **limit)
    east.publish("k", numbers(3), "amq.direct")
    until(lambda: west.links(state="full"))
    # A link that starts to wait later shows when the time is up.
    subscribe(mesh, other, "full", **limit)
    subscribe(mesh, other)
    east.publish("k", numbers(2), other)
    west.wait_count("inbox", 2)
    assert west.bodies("alone", 3) == numbers(3)


def test_a_buffer_stores_transient_messages_for_a_quorum_queue(mesh, exchange):
    east, west = mesh
    subscribe(mesh, exchange, x_queue_type="quorum")
    with mesh.relays["west", "east"].outage():
        with east.channel() as channel:
            channel.confirm_delivery()
            channel.basic_publish(exchange, "k", b"transient")
        east.kill()
        east.start()
    assert west.bodies("inbox", 1) == [b"transient"]


def test_a_message_without_a_mode_is_stored_behind_a_link(mesh, exchange):
    east, west = mesh
    subscribe(mesh, exchange)
    east.publish("k", [b"confirmed"], exchange, delivery_mode=None)
    until(lambda: west.count("inbox") == 1)
    # Otherwise the link could deliver it again.
    with mesh.relays["west", "east"].outage():
        west.kill()
        west.start()
        assert west.bodies("inbox", 1) == [b"confirmed"]
