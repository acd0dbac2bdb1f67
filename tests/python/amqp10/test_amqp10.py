"""AMQP 1.0 frame by frame: connections, sessions, links, flow control and malformed input."""

import struct
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from proton import Described, Message, symbol

from broker import Broker
from helpers import eventually
from rawamqp10 import AMQP, SASL, Client, Refused, connect, encode, frame, make, section
from test_mqtt import api, permit


@pytest.fixture
def port(isthmus: Broker) -> int:
    return isthmus.ports["amqp"]


@pytest.fixture
def client(port: int) -> Iterator[Client]:
    with connect(port) as client:
        yield client


def refused(text: str) -> Any:
    return pytest.raises(Refused, match=text)


@pytest.mark.parametrize("header", [AMQP, b"AMQP\2\1\0\0", b"AMQP\3\1\1\0"])
def test_a_header_that_is_not_served_gets_the_sasl_header(port: int, header: bytes) -> None:
    with Client(port) as client:
        assert client.header(header) == SASL
        assert client.stream.read() == b""


@pytest.mark.parametrize(
    ("mechanism", "response"),
    [
        ("PLAIN", b"\0guest\0wrong"),
        ("PLAIN", b"\0guest\0"),
        ("PLAIN", b"guest"),
        ("ANONYMOUS", b"guest"),
        ("EXTERNAL", b"guest"),
    ],
)
def test_a_failed_login_ends_the_connection(port: int, mechanism: str, response: bytes) -> None:
    with Client(port) as client:
        client.sasl(mechanism, response)
        client.socket.sendall(AMQP + frame(encode(make("open", container_id="early"))))
        assert (client.mechanisms, client.read("outcome").code) == (["PLAIN"], 1)
        assert client.stream.read() == b""


def test_plain_without_an_initial_response_is_challenged(port: int) -> None:
    with Client(port) as client:
        client.sasl("PLAIN", None)
        client.read("challenge")
        client.write("response", response=b"\0guest\0guest")
        assert client.read("outcome").code == 0


def test_anonymous_clients_act_as_the_configured_user(tmp_path: Path) -> None:
    settings = {"amqp.anonymous_user": "visitor", "amqp.anonymous_password": "secret"}
    with Broker(tmp_path / "data", settings) as broker:
        permit(broker, "visitor", configure="^public")
        for uses_sasl in (True, False):
            with Client(broker.ports["amqp"]) as client:
                if uses_sasl:
                    client.sasl("ANONYMOUS", None)
                    assert client.read("outcome").code == 0
                assert client.header(AMQP) == AMQP
                client.open().put("public", Message("hello", user_id=b"visitor"))
                with refused("unauthorized-access.*visitor"):
                    client.sender("private")


def test_open_states_product_capabilities_and_own_limits(port: int) -> None:
    with connect(port, max_frame_size=512) as client:
        opened = client.opened
        assert (opened.max_frame_size, opened.channel_max) == (64 * 1024, 2047)
        assert client.largest <= 512
        assert {"ANONYMOUS-RELAY", "DELAYED_DELIVERY", "SHARED-SUBS"} < set(opened.offered)
        assert [opened.properties[key] for key in ("product", "version", "product_name")] == [
            "RabbitMQ",
            "4.3.0",
            "Isthmus",
        ]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"hostname": "vhost:missing", "properties": {"product": "QpidJMS"}}, "missing"),
        ({"max_frame_size": 511}, "at least 512"),
        ({"idle_time_out": 1}, "at least 100"),
    ],
)
def test_a_refused_open_gets_one_error(port: int, fields: dict[str, Any], error: str) -> None:
    with Client(port) as client:
        with refused(f"close.*{error}"):
            client.log_in().open(**fields)
        assert client.opened.properties["amqp:connection-establishment-failed"]
        assert client.stream.read() == b""


def test_hostname_selects_the_virtual_host(isthmus: Broker, port: int, name: str) -> None:
    api(isthmus, "PUT", f"vhosts/{name}")
    permit(isthmus, name, name)
    with connect(port, name, "secret", hostname=f"vhost:{name}") as client:
        assert client.manage("PUT", "/queues/q", {})[1]["vhost"] == name
        api(isthmus, "DELETE", f"vhosts/{name}")
        with refused("close amqp:resource-deleted"):
            client.read("close")
    with refused("close amqp:unauthorized-access"):
        connect(port, name, "secret")


def test_idle_time_outs_in_both_directions(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"amqp.heartbeat": "1s"}) as broker:
        started = time.monotonic()
        clients = [
            connect(broker.ports["amqp"], idle_time_out=ms) for ms in (500, 0, None, 2**32 - 1)
        ]
        for client in clients:
            with client, refused("close.*idle time-out"):
                client.read("close")
            assert client.opened.idle_time_out == 1000
            assert time.monotonic() - started >= 2
        assert [bool(client.early) for client in clients] == [True, False, False, False]


def test_channels_and_handles_can_be_reused_at_once(client: Client, name: str) -> None:
    for number in range(6):
        client.write("attach", name="l", handle=0, role=False, target=make("target", address=name))
        client.transfer(0, Message(number, durable=True))
        if number % 2:
            client.write("detach", handle=0, closed=True)
        else:
            client.write("end")
            client.write("begin", **client.windows())
    client.write("close")
    client.read("close")
    kinds = " ".join(each.kind for each in client.early if each.kind != "flow")
    assert kinds == " ".join(["attach disposition end begin attach disposition detach"] * 3)
    assert client.stream.read() == b""


@pytest.mark.parametrize(
    ("kind", "fields", "error"),
    [
        ("attach", {"name": "again", "handle": 1, "role": False}, "end amqp:session:handle-in-use"),
        ("transfer", {"handle": 9}, "end amqp:session:unattached-handle"),
        ("detach", {"handle": 9}, "end amqp:session:unattached-handle"),
        ("transfer", {"handle": 1}, "detach amqp:invalid-field.*delivery-id"),
        (
            "transfer",
            {"handle": 1, "delivery_id": 0, "resume": True},
            "detach amqp:not-implemented",
        ),
        ("attach", {"name": "no handle"}, "close amqp:decode-error: Attach.handle"),
        ("open", {}, "close amqp:illegal-state"),
        ("end", {"channel": 5}, "close amqp:illegal-state"),
        (
            "begin",
            {"channel": 2048, "next_outgoing_id": 0, "incoming_window": 1, "outgoing_window": 1},
            "close amqp:connection:framing-error",
        ),
    ],
)
def test_an_error_ends_no_more_than_it_must(
    client: Client, kind: str, fields: dict[str, Any], error: str
) -> None:
    client.sender()
    client.write(kind, **fields)
    with refused(error):
        client.read("close")
    if error.startswith("end"):
        client.transfer(1, "discarded")
        client.write("end")
        client.write("begin", **client.windows())
    if not error.startswith("close"):
        client.sync()


def test_a_refused_link_has_its_settle_modes_and_a_null_terminus(client: Client) -> None:
    for source, error in [
        (make("source", address="/queues/missing"), "not-found"),
        (None, "not-found"),
        (make("source"), "invalid-field"),
    ]:
        with refused(f"detach amqp:{error}"):
            client.attach(role=True, source=source, snd_settle_mode=1, rcv_settle_mode=1)
        assert (client.attached.snd_settle_mode, client.attached.rcv_settle_mode) == (1, 1)
    with refused("rejected.*needs 'to'"):
        client.send(client.attach(role=False, target=None), "to nowhere")


def test_no_more_is_sent_than_credit_allows(client: Client, name: str) -> None:
    client.put(name, *map(str, range(20)))
    link = client.receiver(name)
    for credit, seen, expected in [(0, 0, 0), (1, 0, 1), (1, 0, 0), (4, 0, 3), (2, 4, 2)]:
        client.flow(link, credit, delivery_count=seen)
        client.sync()
        assert len(client.arrived(link)) == expected
    client.flow(link, 0, echo=True)
    assert client.read("flow", handle=link).delivery_count == 6


def test_credit_that_is_taken_back_frees_the_messages(client: Client, name: str) -> None:
    client.put(name, "a", "b")
    link, client.window = client.receiver(name), 0
    client.flow(link, 10)
    client.sync()
    client.window = 100
    client.flow(link, 0)
    assert client.bodies(client.receiver(name)) == ["a", "b"]
    assert client.arrived(link) == []


def test_every_drain_is_answered(port: int, name: str) -> None:
    with connect(port, max_frame_size=512) as client:
        sender, link, got = client.sender(name), client.receiver(name), []
        # These carry the delivery count past 2³².
        assert [client.drain(link, credit) for credit in (0, 0, 2**31 - 1, 2**31 - 9)] == [[]] * 4
        for number in range(100):
            if number % 2:
                client.transfer(sender, "x" * 3000, settled=True)
            got += client.drain(link, 1)
        assert len(got + client.drain(link)) == 50


def test_the_session_window_counts_frames(port: int, name: str) -> None:
    with connect(port, max_frame_size=512) as client:
        client.put(name, "x" * 2000, "y" * 2000)
        links, client.window = [client.receiver(name), client.receiver(name)], 0
        for link in links:
            client.flow(link, 1, drain=True)
        client.window = 1
        for frames in range(1, 11):
            client.flow()
            client.sync()
            assert client.frames_in == frames
        assert {client.receive(link).body[0] for link in links} == {"x", "y"}
        assert all(client.read("flow", handle=link, drain=True) for link in links)


def test_messages_are_split_at_the_frame_size(port: int, name: str) -> None:
    with Client(port) as client:
        client.next_id = client.frames_out = 2**32 - 20
        client.log_in().open(max_frame_size=512)
        sender, link = client.sender(name), client.receiver(name, 1000)
        for number, size in enumerate([*range(440, 480), *range(920, 960), 300_000]):
            body = section(0x75, bytes([number]) * size)
            assert client.send(sender, body, piece=size // 3) == "accepted"
            delivery = client.receive(link)
            assert (delivery.id, delivery.payload[-len(body) :]) == (number, body)
        assert client.largest == 512


def test_deliveries_interleave_and_can_be_aborted(client: Client, name: str) -> None:
    first, second, body = client.sender(name), client.sender(name), section(0x77, "slow")
    client.transfer(second, b"\xff", more=True)
    number = client.transfer(first, body[:4], more=True)
    client.write("transfer", handle=second, aborted=True)
    client.send(second, "fast")
    client.write("transfer", body[4:], handle=first)
    assert client.outcome(number).kind == "accepted"
    assert client.bodies(client.receiver(name)) == ["fast", "slow"]


def test_both_maximum_message_sizes_hold(tmp_path: Path) -> None:
    with (
        Broker(tmp_path / "data", {"limits.message_bytes_max": "1 MiB"}) as broker,
        connect(broker.ports["amqp"]) as client,
    ):
        with refused("detach amqp:link:message-size-exceeded.*limits.message_bytes_max"):
            client.put("q", "x" * 2**20)
        assert client.attached.max_message_size == 2**20
        client.put("q", "x" * 200)
        with refused("detach amqp:link:message-size-exceeded"):
            client.drain(client.receiver("q", link={"max_message_size": 100}))
        assert client.bodies(client.receiver("q")) == ["x" * 200]


def test_messages_count_although_the_client_hangs_up(port: int, client: Client, name: str) -> None:
    with connect(port) as hasty:
        link = hasty.sender()
        hasty.read("flow")
        for body in "ab":
            hasty.transfer(link, Message(body, address=name), settled=True)
    link = client.receiver(name, 2)
    assert [client.receive(link).body for _ in range(2)] == ["a", "b"]


def test_descriptors_may_be_names_and_headers_extended(client: Client, name: str) -> None:
    client.put(name, encode(Described(symbol("amqp:amqp-value:*"), "named")))
    assert client.drain(client.receiver(name))[0].payload.endswith(b"\xa1\5named")
    with refused("rejected amqp:decode-error.*unknown section"):
        client.put(name, encode(Described(symbol("amqp:amqp-value:*more"), "prefix")))
    close = encode(Described(symbol("amqp:close:list"), []))
    client.socket.sendall(frame(b"") + struct.pack(">IBBHI", 12 + len(close), 3, 0, 0, 0) + close)
    client.read("close")


def listed(value: bytes, depth: int = 1) -> bytes:
    for _ in range(depth):
        value = b"\xd0" + struct.pack(">II", len(value) + 4, 1) + value
    return value


VALUES = {
    "zero-width array": b"\xf0\0\0\0\5\xff\xff\xff\xff\x40",
    "arrays of zero-width arrays": b"\xe0\xf2\x50\xe0" + b"\2\x20\x40" * 80,
    "endless array": b"\xf0\0\0\0\6\xff\xff\xff\xff\x50\1",
    "endless list": b"\xd0\0\0\0\5\xff\xff\xff\xff\x40",
    "endless string": b"\xb1\xff\xff\xff\xffa",
    "deep lists": listed(b"\x40", 800),
    "deep descriptors": b"\0" * 3000 + b"\x40" * 3001,
    "odd map": b"\xc1\2\1\x40",
    "unknown code": b"\x57\0",
    "invalid UTF-8": b"\xa1\1\xff",
}
FRAMES = {name: frame(b"\0\x53\x10" + listed(value)) for name, value in VALUES.items()} | {
    "huge": b"\xff\xff\xff\xff\2\0\0\0",
    "too short": b"\0\0\0\4\2\0\0\0",
    "offset 1": b"\0\0\0\x08\1\0\0\0",
    "offset beyond": b"\0\0\0\x08\3\0\0\0",
    "type 2": b"\0\0\0\x08\2\2\0\0",
    "no descriptor": frame(b"\x45"),
}


@pytest.mark.parametrize("case", FRAMES)
def test_a_malformed_frame_gets_an_error_in_every_phase(port: int, case: str) -> None:
    wrong = FRAMES[case]
    with Client(port) as stranger:
        stranger.header(SASL + wrong[:5] + bytes([wrong[5] or 1]) + wrong[6:])
        assert stranger.read("outcome").code != 0
    for client in (Client(port).log_in(), connect(port)):
        client.socket.sendall(wrong)
        with client, refused("close amqp:(decode-error|connection:framing-error)"):
            client.read("close")


def test_a_malformed_message_is_rejected_and_the_link_stays(client: Client, name: str) -> None:
    link = client.sender(name)
    bodies = [b"\0\x53\x77" + value for value in VALUES.values()]
    heads = [b"\0\x53\x73" + listed(value) for value in VALUES.values()]
    orders = [section(0x73, []) * 2, section(0x77, 1) * 2, section(0x75, b"") + section(0x73, [])]
    for message in bodies + heads + orders:
        with refused("rejected amqp:decode-error"):
            client.send(link, message)
    with refused("rejected amqp:not-implemented"):
        client.send(link, "batched", format=0x80013700)
    client.send(link, "good")
    assert client.bodies(client.receiver(name)) == ["good"]


def test_senders_get_no_credit_during_an_alarm(own_isthmus: Broker) -> None:
    with connect(own_isthmus.ports["amqp"]) as client:
        client.put("q", Message("stored", durable=True))
    own_isthmus.settings["alarms.disk_free"] = "1000000 GiB"
    own_isthmus.restart()
    eventually(lambda: own_isthmus.get_json("/health/ready").get("alarms"))
    with connect(own_isthmus.ports["amqp"]) as client:
        client.read("flow", handle=client.sender("q"), link_credit=0)
        assert client.bodies(client.receiver("q")) == ["stored"]
