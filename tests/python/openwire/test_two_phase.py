"""What operators do with XA transactions whose coordinator is gone."""

import base64
import os
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

import rawopenwire as wire
from broker import Broker, binary
from helpers import get_all
from rawopenwire import Message, OpenWire, Refused, xid
from test_mqtt import api

# As long as real coordinators make them.
FIRST, SECOND = "a" * 64, "b" * 64


def shown(name: str) -> str:
    return f"1:{name.encode().hex()}:"


def url(broker: Broker) -> str:
    return f"http://127.0.0.1:{broker.ports['http']}"


def cli(broker: Broker, *words: str) -> str:
    command = [str(binary()), "transactions", "--url", url(broker), *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    return done.stdout + done.stderr


def queues(broker: Broker) -> list[list[bytes]]:
    """Takes what is visible in `in` and `out`."""
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        return [get_all(connection.channel(), queue) for queue in ("in", "out")]


@pytest.fixture
def abandoned(tmp_path: Path) -> Iterator[Broker]:
    """A broker that was killed with two prepared transactions. Each moves a message to `out`."""
    with Broker(tmp_path / "data") as broker:
        with OpenWire(broker.ports["any"]).login() as client:
            client.consume("in")
            for name, body in ((FIRST, b"first"), (SECOND, b"second")):
                client.send("in", Message(body))
                client.transact(xid(name), wire.BEGIN)
                client.ack(client.receive(), transaction=xid(name))
                client.send("out", Message(body), xid(name))
                client.transact(xid(name), wire.END)
                client.transact(xid(name), wire.PREPARE)
        broker.kill()
        yield broker.start()


def test_operators_complete_them_and_the_coordinator_is_told(abandoned: Broker) -> None:
    assert queues(abandoned) == [[], []]
    first = api(abandoned, "GET", "transactions")[1][0]
    assert first["consumed"] == [{"queue": "in", "messages": 1}]
    assert first["published"] == [{"exchange": "", "routing_key": "out", "messages": 1}]
    assert shown(FIRST) in cli(abandoned) and shown(FIRST) not in cli(abandoned, "--owner", "ben")
    assert "commit it or roll it back" in cli(abandoned, "forget", shown(FIRST))
    assert "committed" in cli(abandoned, "commit", shown(FIRST))
    assert "is already committed" in cli(abandoned, "rollback", shown(FIRST))
    assert "rolled back" in cli(abandoned, "rollback", shown(SECOND))
    assert "no transaction" in cli(abandoned, "commit", "1:00:")
    abandoned.kill()
    assert queues(abandoned.start()) == [[b"second"], [b"first"]]
    with OpenWire(abandoned.ports["any"]).login() as client:
        # XA_HEURRB
        with pytest.raises(Refused, match="xaErrorCode:6"):
            client.transact(xid(SECOND), wire.COMMIT_PREPARED)
        client.transact(xid(SECOND), wire.FORGET)
    assert "forgotten" in cli(abandoned, "forget", shown(FIRST))
    assert api(abandoned, "GET", "transactions")[1] == []


def test_only_monitors_see_those_of_others_and_only_administrators_act(abandoned: Broker) -> None:
    def ask(user: str, method: str, path: str) -> bytes:
        login = {"authorization": "Basic " + base64.b64encode(f"{user}:secret".encode()).decode()}
        address = f"{url(abandoned)}/api/transactions{path}"
        with urllib.request.urlopen(urllib.request.Request(address, None, login, method=method)) as got:
            return got.read()

    for tag, seen in (("management", 0), ("monitoring", 2)):
        api(abandoned, "PUT", f"users/{tag}", {"password": "secret", "tags": tag})
        assert ask(tag, "GET", "").count(b'"xid"') == seen
        for method, step in (("POST", "/commit"), ("POST", "/rollback"), ("DELETE", "")):
            with pytest.raises(urllib.error.HTTPError, match="40[13]"):
                ask(tag, method, f"/%2F/guest/{shown(FIRST)}{step}")
    assert queues(abandoned) == [[], []]


@pytest.mark.browser
@pytest.mark.timeout(120)
def test_the_console_completes_them(abandoned: Broker) -> None:
    subprocess.run(
        ["node", "--test", "browser/transactions.test.js"],
        cwd=Path(__file__).resolve().parents[2] / "clients" / "node",
        env=os.environ | {"ISTHMUS_TEST_CONSOLE": url(abandoned) + "/"},
        timeout=100,
        check=True,
    )
    assert queues(abandoned) == [[b"second"], [b"first"]]
