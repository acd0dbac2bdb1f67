"""Idle connections, deleted queues, browsers and typed selectors, across protocols."""

import contextlib
import socket
import time
import urllib.error
from collections.abc import Iterator
from pathlib import Path

import pytest
from proton import symbol

import rawopenwire as wire
from broker import Broker
from helpers import PATIENCE_S, eventually
from rawamqp10 import connect
from rawopenwire import Message, OpenWire, Refused, command, sized
from rawstomp import Stomp
from test_mqtt import api, permit

IDLE = "isthmus_openwire_idle_connections"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {"limits.handshake_timeout": "1s", "openwire.idle_connections_max": "3"}
    with Broker(tmp_path_factory.mktemp("lifecycle") / "data", settings) as broker:
        yield broker


def login(broker: Broker, user: str = "guest") -> OpenWire:
    return OpenWire(broker.ports["any"]).login(user)


def metric(broker: Broker, name: str) -> int:
    lines = broker.get("/metrics")[1].splitlines()
    return int(next(line for line in lines if line.startswith(f"{name} ")).split()[1])


def browse(broker: Broker, queue: str, selector: str | None = None) -> list[bytes | None]:
    with login(broker) as client:
        client.consume(queue, prefetch=1000, browses=True, selector=selector)
        return [message.content for message in iter(client.receive, None)]


def delete(broker: Broker, queue: str) -> None:
    api(broker, "DELETE", f"queues/%2F/{queue}")


def wait_until_closed(connection: socket.socket) -> None:
    with contextlib.suppress(ConnectionError):
        while connection.recv(65536):
            pass


def test_idle_connections_displace_only_those_of_their_own_address(broker: Broker) -> None:
    port = broker.ports["any"]
    with contextlib.ExitStack() as stack:
        patient = stack.enter_context(OpenWire(port))
        eventually(lambda: metric(broker, IDLE) == 1)
        for _ in range(10):
            other = socket.create_connection(("127.0.0.1", port), source_address=("127.0.0.2", 0))
            stack.enter_context(other).sendall(wire.wire_format())
        eventually(lambda: metric(broker, f"{IDLE}_evicted_total") == 8)
        assert metric(broker, IDLE) == 3 and "openwire.idle_connections_max" in broker.log()
        stack.enter_context(login(broker))
        patient.login()
        eventually(lambda: metric(broker, IDLE) == 2)
    eventually(lambda: metric(broker, IDLE) == 0)


def test_a_dead_idle_connection_is_closed(broker: Broker) -> None:
    started = time.monotonic()
    with OpenWire(broker.ports["any"], MaxInactivityDuration=1500) as client:
        wait_until_closed(client.socket)
    assert time.monotonic() - started > 1.5


def test_answers_do_not_pile_up_before_a_login(broker: Broker) -> None:
    with OpenWire(broker.ports["any"]) as client, pytest.raises(ConnectionError):
        while True:
            client.socket.sendall(command(wire.KEEP_ALIVE, b"") * 10_000)


@pytest.mark.parametrize(
    "before, after",
    [([], [wire.COMMIT]), ([wire.END], [wire.COMMIT]), ([wire.END, wire.PREPARE], [wire.COMMIT_PREPARED])],
    ids=["local", "XA", "prepared"],
)
def test_a_commit_creates_a_deleted_queue_again(
    broker: Broker, name: str, before: list[int], after: list[int]
) -> None:
    with login(broker) as client:
        transaction = wire.xid(name) if before else client.local()
        client.transact(transaction, wire.BEGIN)
        client.send(name, Message(b"kept"), transaction)
        for step in before:
            client.transact(transaction, step)
        delete(broker, name)
        for step in after:
            client.transact(transaction, step)
    assert browse(broker, name) == [b"kept"]


def test_messages_on_their_way_keep_their_order(broker: Broker, name: str) -> None:
    """Whatever is left after the last deletion is the end of what was sent, without a gap."""
    bodies = [b"%d" % n for n in range(600)]

    def is_deleted() -> bool:
        # The sends may not have created it yet.
        with contextlib.suppress(urllib.error.HTTPError):
            delete(broker, name)
            return True
        return False

    with login(broker) as client:
        for at, body in enumerate(bodies):
            fields = client.message_fields(name, Message(body, persistent=at % 3 > 0))
            client.socket.sendall(command(wire.BYTES, fields, waits=False))
            if at % 100 == 50:
                eventually(is_deleted)
        client.send(name, Message(b"last"))
    *left, last = browse(broker, name)
    assert last == b"last" and len(left) >= 49 and left == bodies[-len(left) :]


def test_stomp_and_amqp10_create_a_deleted_queue_again(broker: Broker, name: str) -> None:
    with Stomp(broker.ports["stomp"]) as stomp, connect(broker.ports["amqp"]) as amqp:
        stomp.request("SEND", b"old", destination=f"/queue/{name}", x_max_length=5)
        link = amqp.sender(name)
        delete(broker, name)
        stomp.request("SEND", b"new", destination=f"/queue/{name}")
        assert browse(broker, name) == [sized(b"new")]
        assert api(broker, "GET", f"queues/%2F/{name}")[1]["arguments"]["x-max-length"] == 5
        delete(broker, name)
        assert amqp.send(link, "newer") == "accepted"
        assert browse(broker, name) == [sized(b"newer")]


@pytest.mark.parametrize("is_revoked", [False, True], ids=["never had", "revoked"])
def test_creating_a_queue_again_needs_the_permission(
    broker: Broker, name: str, is_revoked: bool
) -> None:
    api(broker, "PUT", f"queues/%2F/{name}", {"durable": True})
    permit(broker, name, configure=".*" if is_revoked else "^$")
    with login(broker, name) as client:
        client.send(name)
        permit(broker, name, configure="^$")

        def is_refused() -> bool:
            delete(broker, name)
            with contextlib.suppress(Refused):
                client.send(name)
                return False
            return True

        eventually(is_refused, within_s=PATIENCE_S if is_revoked else 0)
        with pytest.raises(Refused, match="SecurityException"):
            client.send(name)


def test_stomp_and_amqp10_browsers_see_held_messages(broker: Broker, name: str) -> None:
    with login(broker) as client, connect(broker.ports["amqp"]) as amqp:
        client.consume(name, prefetch=2)
        amqp.put(name, "a", "b", "c")
        client.receive()
        assert amqp.bodies(amqp.receiver(name, distribution_mode=symbol("copy"))) == ["a", "b", "c"]
        with Stomp(broker.ports["stomp"]) as stomp:
            stomp.subscribe(f"/queue/{name}", browser="true")
            assert [stomp.read("MESSAGE").body for _ in range(4)] == [b"a", b"b", b"c", b""]


def test_only_typed_strings_differ_from_numbers(broker: Broker, name: str) -> None:
    with login(broker) as client, Stomp(broker.ports["stomp"]) as stomp:
        client.send(name, Message(b"jms", properties={"code": "5"}))
        stomp.request("SEND", b"stomp", destination=f"/queue/{name}", code=5)
        assert browse(broker, name, "code = 5") == [sized(b"stomp")]
        assert browse(broker, name, "no_convert_string_expressions:code = 5") == []
        stomp.subscribe(f"/queue/{name}", browser="true", selector="code = 5")
        assert [stomp.read("MESSAGE").body for _ in range(2)] == [b"jms", b"stomp"]
        client.consume(f"topic://{name}", selector="code = 5")
        client.send(f"topic://{name}", Message(b"typed", properties={"code": "5"}))
        client.send(f"topic://{name}", Message(b"number", properties={"code": 5}))
        assert client.receive().content == b"number"


def test_no_idle_connections_are_allowed_with_a_limit_of_zero(tmp_path: Path) -> None:
    settings = {"limits.handshake_timeout": "1s", "openwire.idle_connections_max": "0"}
    with Broker(tmp_path / "data", settings) as broker, OpenWire(broker.ports["any"]) as client:
        wait_until_closed(client.socket)
        eventually(lambda: "handshake not completed" in broker.log())
