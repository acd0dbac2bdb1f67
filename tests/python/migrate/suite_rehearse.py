"""Rehearsals against the real RabbitMQ, ActiveMQ and Mosquitto."""

import os
import re
import signal
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pika
import pytest
from proton.utils import BlockingConnection

import mqttclient
from members import Client, Member, numbers, until
from moving import Commands, NewBroker
from old_activemq import OldActiveMq, xml_with
from ports import Ports
from rehearsing import rehearsal
from suite_move_activemq import Jms
from suite_move_mosquitto import OldMosquitto
from with_rabbitmq import PREFIX, RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.rabbitmq4, pytest.mark.timeout(600)]

PERSISTENT = pika.BasicProperties(delivery_mode=2)
TAP = r"isthmus\.rehearsal\.\w+\.\d+"

COMPOSITE = """<destinationInterceptors><virtualDestinationInterceptor><virtualDestinations>
  <compositeQueue name="orders" forwardOnly="false">
    <forwardTo><queue physicalName="audit"/><queue physicalName="forgotten"/></forwardTo>
  </compositeQueue>
</virtualDestinations></virtualDestinationInterceptor></destinationInterceptors>"""


@pytest.fixture(scope="module")
def rabbitmq(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RabbitMq]:
    config = "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\n"
    plugins = (
        "rabbitmq_management",
        "rabbitmq_consistent_hash_exchange",
        "rabbitmq_federation_management",
    )
    server = RabbitMq(tmp_path_factory.mktemp("old"), config=config, plugins=plugins, more_ports=1)
    yield server.start()
    server.stop()


@pytest.fixture
def old(rabbitmq: RabbitMq) -> Client:
    client = Client({"amqp": rabbitmq.amqp_port, "http": rabbitmq.more_ports[0]}, uuid.uuid4().hex)
    client.api("PUT", f"vhosts/{client.vhost}", {})
    return client


@pytest.fixture
def new(tmp_path: Path) -> Iterator[Member]:
    with Member(tmp_path / "new", {"limits.message_bytes_max": "1 MiB"}) as broker:
        yield broker


def source(old: Client) -> list[str]:
    return [
        "--from",
        old.uri(),
        "--management",
        f"http://guest:guest@127.0.0.1:{old.ports['http']}",
    ]


def taps(old: Client) -> list[int | None]:
    """The backlog of each."""
    queues = old.api("GET", f"queues/{old.vhost}")
    return [it.get("messages_ready") for it in queues if re.fullmatch(TAP, it["name"])]


def tap_bindings(old: Client) -> int:
    bindings = old.api("GET", f"bindings/{old.vhost}")
    return sum(it["destination_type"] == "exchange" for it in bindings)


def assert_returned(old: Client, key: str) -> None:
    with old.channel() as channel:
        channel.confirm_delivery()
        with pytest.raises(pika.exceptions.UnroutableError):
            channel.basic_publish("amq.direct", key, b"", mandatory=True)


def test_rabbitmq_routes_as_before(old: Client, new: Member) -> None:
    for broker in (old, new):
        with broker.channel() as channel:
            for name in ("rest", "side", "lost"):
                channel.exchange_declare(name, "fanout", durable=True)
            channel.exchange_declare(
                "shop", "topic", durable=True, arguments={"alternate-exchange": "rest"}
            )
            channel.exchange_declare("hash", "x-consistent-hash", durable=True)
            channel.exchange_bind("side" if broker is new else "lost", "shop", "order.*")
        for queue, exchange, key, arguments in [
            ("orders", "shop", "order.*", None),
            ("unrouted", "rest", "", None),
            ("extra", "side", "", None),
            ("missed", "lost", "", None),
            ("large", "amq.direct", "large", None),
            ("matched", "amq.headers", "", {"x-match": "all", "size": 7}),
            ("shard-1", "hash", "1", None),
            ("shard-2", "hash", "1", None),
        ]:
            broker.declare(queue)
            broker.bind(queue, exchange, key, arguments)
    with rehearsal(new, *source(old), seconds=15) as run:
        old.publish("order.new", numbers(30), "shop", headers={"a": [1, "b"]}, message_id="m")
        old.publish("other", numbers(5), "shop")
        old.publish("large", [bytes(2 << 20)], "amq.direct")
        for size in (7, 8):
            old.publish("", [b""], "amq.headers", headers={"size": size})
        with old.channel() as channel:
            for key in range(40):
                channel.basic_publish("hash", str(key), b"")
        assert_returned(old, "nowhere")
        assert run.finish(status=1) == {
            "orders": ("go", 30),
            "unrouted": ("go", 5),
            "matched": ("go", 1),
            "extra": ("no-go", 0),
            "missed": ("no-go", 0),
            "large": ("no-go", 0),
            "shard-1": ("not observed", 0),
            "shard-2": ("not observed", 0),
        }
    assert "it would get 30 here, and its tap got 0" in run.reasons("extra")
    assert "would not reach it here" in run.reasons("missed")
    assert "limits.message_bytes_max" in run.reasons("large")
    assert old.bodies("orders", 30) == numbers(30)
    assert (old.count("unrouted"), old.count("shard-1") + old.count("shard-2")) == (5, 40)
    assert not any(new.count(queue["name"]) for queue in run.report["queues"])
    until(lambda: not taps(old))


def test_a_body_that_would_change_is_a_no_go(old: Client, new: Member) -> None:
    """RabbitMQ shows an AMQP 1.0 string to AMQP 0-9-1 consumers as an encoded section."""
    section = b"\x00\x53\x77\xa1\x04text"
    for broker in (old, new):
        broker.declare("values")
        broker.bind("values", "amq.direct", "values")
    with rehearsal(new, *source(old)) as run:
        old.publish("values", [section], "amq.direct", type="amqp-1.0")
        assert run.finish(status=1) == {"values": ("no-go", 0)}
    assert "the body of a message to 'amq.direct'" in run.reasons("values")
    assert old.bodies("values", 1) == [section]


def test_rabbitmq_under_load_with_consumers(old: Client, new: Member) -> None:
    names, done = ("a", "b", "c"), threading.Event()
    for broker in (old, new):
        for queue in names:
            broker.declare(queue, x_queue_type="quorum")
            broker.bind(queue, "amq.fanout")

    def publish() -> None:
        with old.channel() as channel:
            channel.basic_consume("a", lambda *_: None, auto_ack=True)
            while not done.is_set():
                channel.basic_publish("amq.fanout", "key", b"same")
                channel.connection.sleep(0.02)

    publisher = threading.Thread(target=publish)
    publisher.start()
    try:
        if PREFIX:
            url = f"amqp://guest:guest@127.0.0.1:{old.ports['amqp']}"
            amqp10 = BlockingConnection(
                url,
                allowed_mechs="PLAIN",
                allow_insecure_mechs=True,
                virtual_host=f"vhost:{old.vhost}",
            )
            receiver = amqp10.create_receiver("/queues/c")
            assert bytes(receiver.receive(30).body) == b"same"
        until(lambda: len(old.api("GET", "consumers/{vhost}")) == (2 if PREFIX else 1), within_s=60)
        with rehearsal(new, *source(old)) as run:
            verdicts = run.finish(status=2 if PREFIX else 0)
    finally:
        done.set()
        publisher.join()
    assert [verdicts[name][0] for name in names] == [
        "go",
        "go",
        "not observed" if PREFIX else "go",
    ], run.report


def test_rabbitmq_taps_end_with_their_binding_and_their_command(old: Client, new: Member) -> None:
    for queue in ("kept", "unbound"):
        old.declare(queue)
        old.bind(queue, "amq.direct", queue)
    old.add_upstream("new", new.uri())
    old.add_policy("all", ".*", "queues", federation_upstream="new")
    with rehearsal(new, *source(old), seconds=3600) as run:
        assert len(taps(old)) == 2
        links = until(lambda: old.api("GET", "federation-links/{vhost}"), lambda it: len(it) >= 2)
        assert {link["queue"] for link in links} == {"kept", "unbound"}
        old.unbind("unbound", "amq.direct", "unbound")
        until(lambda: tap_bindings(old) == 1, within_s=60)
        assert_returned(old, "unbound")
        run.process.kill()
        until(
            lambda: new.api("GET", "rehearsals")[0]["error"] == "its command was interrupted",
            within_s=60,
        )
        until(lambda: not tap_bindings(old))


def test_rabbitmq_taps_overflow_harmlessly_and_end_with_isthmus(old: Client, new: Member) -> None:
    for queue, exchange in [("orders", "amq.direct"), ("dead", "amq.fanout")]:
        old.declare(queue)
        old.bind(queue, exchange, queue)
    old.add_policy("all", ".*", overflow="reject-publish", dead_letter_exchange="amq.fanout")
    words = source(old)
    words[1] += "?heartbeat=120"
    with rehearsal(new, "orders", *words, seconds=3600):
        os.kill(new.pid, signal.SIGSTOP)
        try:
            with old.channel() as channel:
                channel.confirm_delivery()
                for body in numbers(1100):
                    channel.basic_publish("amq.direct", "orders", body)
            until(lambda: taps(old) == [1000], within_s=60)
        finally:
            new.kill()
        until(lambda: not tap_bindings(old))
        until(lambda: not taps(old), within_s=120)
    assert "isthmus" not in str(old.api("GET", f"exchanges/{old.vhost}"))
    assert (old.count("orders"), old.count("dead")) == (1100, 0)
    new.start()


def test_no_end_of_a_tap_disturbs_publishers(old: Client, new: Member) -> None:
    for queue in "abcd":
        old.declare(queue, x_max_length=50)
        old.bind(queue, "amq.topic", "order.#")
    done, nacks = threading.Event(), []

    def note(frame: pika.frame.Method) -> None:
        if isinstance(frame.method, pika.spec.Basic.Nack):
            nacks.append(frame)

    def publish() -> None:
        with old.channel() as channel:
            # Only the asynchronous channel keeps several publishes unconfirmed.
            channel._impl.confirm_delivery(note)
            while not done.is_set():
                for _ in range(2):
                    channel.basic_publish("amq.topic", "order.paid", b"", PERSISTENT)
                channel.connection.sleep(0.005)
            channel.connection.sleep(1)

    with ThreadPoolExecutor() as pool:
        publisher = pool.submit(publish)
        try:
            for _ in range(3):
                with rehearsal(new, *source(old), seconds=2) as run:
                    run.finish(status=1)
            with rehearsal(new, *source(old), seconds=3600):
                old.bind("a", "amq.topic", "changed")
                until(lambda: tap_bindings(old) == 3, within_s=60)
            # It replaces the previous rehearsal, and ends in a crash.
            with rehearsal(new, *source(old), seconds=3600):
                until(lambda: len(taps(old)) == 8 and tap_bindings(old) == 5, within_s=60)
                new.kill()
            until(lambda: not taps(old), within_s=120)
        finally:
            done.set()
        publisher.result()
    assert not nacks
    new.start()


def test_activemq_keeps_its_messages(tmp_path: Path, new: Member) -> None:
    jms, virtual = Jms(tmp_path), "Consumer.a.VirtualTopic.t"
    new.add_policy(
        "copy", "^orders$", "queues", forward_to=[{"queue": "audit"}], forward_mode="copy"
    )
    with OldActiveMq(tmp_path / "old", xml_with(COMPOSITE)) as old:
        sent = jms.send(old.url, "orders", "a", 70)
        jms.send(old.url, virtual, "b", 1)
        management = old.jolokia.replace("//", "//admin:admin@")
        with rehearsal(new, "--from", old.url, "--management", management, seconds=12) as run:
            assert run.finish(status=1) == {
                "orders": ("go", 50),
                "audit": ("go", 50),
                "forgotten": ("no-go", 0),
                virtual: ("not observed", 0),
            }, run.report
        with NewBroker(tmp_path / "other") as other:
            words = [
                "--from",
                f"tcp://guest@127.0.0.1:{other.ports['any']}",
                "--management",
                management,
            ]
            assert "not the same broker" in Commands(new.ports).migrate(
                "rehearse", *words, status=1
            )
        with rehearsal(new, "--from", old.url, "--management", management, seconds=3600):
            received = jms.receive(old.url, "orders")
        assert [it.content for it in received] == [it.content for it in sent]
        until(lambda: old.read("CurrentConnectionsCount") == 0, within_s=60)
        assert old.read("QueueSize", "destinationType=Queue,destinationName=audit") == 70
    assert new.api("GET", "queues") == []


def test_mosquitto_copies_reach_no_subscriber(
    tmp_path: Path, new: Member, request: pytest.FixtureRequest
) -> None:
    old, ports = OldMosquitto(tmp_path), Ports()
    request.addfinalizer(ports.release)
    (old.ports["mqtt"],) = ports.take(1)
    request.addfinalizer(old.start().stop)
    uri = f"mqtt://127.0.0.1:{old.ports['mqtt']}"
    with (
        mqttclient.Client(old.ports["mqtt"]) as there,
        mqttclient.Client(new.ports["mqtt"]) as here,
    ):
        there.publish("plant/state", b"on", retain=True)
        there.subscribe("$share/g/plant/a.b")
        here.subscribe("plant/#")
        with rehearsal(new, "plant/#", "firmware", "quiet", "--from", uri) as run:
            there.publish("plant/a.b", b"\xff", ContentType="raw", UserProperty=[("a", "b")])
            there.publish("firmware", bytes(2 << 20))
            with pytest.raises(mqttclient.Refused):
                mqttclient.Client(new.ports["mqtt"], user="canary").connect()
            assert run.finish(status=1) == {
                "plant/#": ("go", 2),
                "firmware": ("no-go", 0),
                "quiet": ("not observed", 0),
            }
        assert "user 'canary'" in run.report["refusals"][0]
        assert there.receive().payload == b"\xff"
        assert here.drain(0.25) == []
        for name, status, verdict in [("plant/#", 0, ("go", 1)), ("quiet", 2, ("not observed", 0))]:
            with rehearsal(new, name, "--from", uri, seconds=3) as run:
                assert run.finish(status) == {name: verdict}
        here.publish("plant/state", b"off", retain=True)
        there.publish("plant/mode", b"auto", retain=True)
        with rehearsal(new, "--from", uri, seconds=3) as run:
            assert run.finish(status=1) == {"#": ("no-go", 2)}
        assert run.report["retained"] == {"total": 2, "to_copy": 1, "conflicting": 1}
    with rehearsal(new, "--from", uri, seconds=3600) as run:
        old.process.send_signal(signal.SIGSTOP)
        request.addfinalizer(lambda: old.process.send_signal(signal.SIGCONT))
        assert run.finish(status=1)["#"][0] == "not observed"
    assert "fell behind" in run.report["error"]
