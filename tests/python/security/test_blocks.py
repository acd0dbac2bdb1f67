"""Blocks by client ID, user and address."""

import json
import urllib.error
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest
from botocore.exceptions import ClientError

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import run
from fleet import api, refusal
from helpers import eventually
from iam import make_user
from node_cli import on_node
from rawmqtt import DISCONNECT, Mqtt
from rawopenwire import ERROR, OpenWire, Refused
from rawstomp import Stomp
from test_mqtt import permit

BAD_LOGIN, ADMINISTRATIVE_ACTION = 0x86, 0x98


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("blocks")) as started:
        permit(started, "meter")
        yield started


def attempt(broker: Broker, *words: str) -> tuple[int, str]:
    code, printed = run("devices", *words, "--url", f"http://127.0.0.1:{broker.ports['http']}")
    return code, printed


def devices(broker: Broker, *words: str) -> str:
    code, printed = attempt(broker, *words)
    assert code == 0, printed
    return printed


def meter(broker: Broker, client_id: str = "m1", password: str = "secret") -> Mqtt:
    return Mqtt(broker.ports["mqtt"], 5, client_id, user="meter", password=password)


def reason(broker: Broker, client_id: str = "m1", password: str = "secret") -> int:
    with meter(broker, client_id, password) as client:
        return int(client.reason)


@pytest.mark.parametrize(
    ("option", "name", "closed"),
    [("--client-id", "m1", 1), ("--username", "meter", 2), ("--ip", "127.0.0.0/8", 2)],
)
def test_a_block_closes_and_refuses(broker: Broker, option: str, name: str, closed: int) -> None:
    eventually(lambda: not api(broker, "connections"))
    with meter(broker) as first, meter(broker, "m2") as second:
        printed = devices(broker, "block", option, name)
        assert f"closed {closed} connection" in printed
        assert "m1" in printed
        assert first.read(DISCONNECT).body[0] == ADMINISTRATIVE_ACTION
        assert second.ping() if closed == 1 else second.read(DISCONNECT)
    assert reason(broker) == BAD_LOGIN
    # The block is the cause, so the password was not verified.
    assert reason(broker, password="wrong") == BAD_LOGIN
    eventually(lambda: refusal(broker, f"'{name}' is blocked")["count"] == 2)
    assert devices(broker, "list") == f"{option} {name}\n"
    devices(broker, "unblock", option, name)
    assert reason(broker) == 0


def test_a_user_is_blocked_in_every_protocol(broker: Broker) -> None:
    sqs = make_user(broker, "plant").sqs
    queue = sqs.create_queue(QueueName="plant")["QueueUrl"]
    login = pika.ConnectionParameters(
        *broker.amqp, credentials=pika.PlainCredentials("plant", "secret")
    )
    amqp = pika.BlockingConnection(login)
    with Stomp(broker.ports["stomp"], login="plant", passcode="secret") as stomp:
        result = api(broker, "blocks/user/plant", {}, "PUT")
        assert (result["connections_closed"], result["warning"]) == (3, None)
        stomp.read("ERROR")
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker):
        amqp.sleep(20)
    with pytest.raises(pika.exceptions.ProbableAuthenticationError):
        pika.BlockingConnection(login)
    with pytest.raises(ClientError, match="is blocked"):
        sqs.send_message(QueueUrl=queue, MessageBody="blocked")
    api(broker, "blocks/user/plant", method="DELETE")
    assert sqs.send_message(QueueUrl=queue, MessageBody="unblocked")["MessageId"]
    sqs.close()


def test_a_jms_client_id_is_blocked(broker: Broker) -> None:
    with OpenWire(broker.ports["any"]) as client:
        client.login(client_id="billing")
        assert api(broker, "blocks/client_id/billing", {}, "PUT")["connections_closed"] == 1
        assert client.frame()[0] == ERROR
    with OpenWire(broker.ports["any"]) as client, pytest.raises(Refused, match="is blocked"):
        client.login(client_id="billing")
    api(broker, "blocks/client_id/billing", method="DELETE")


def test_a_block_expires(broker: Broker) -> None:
    assert "no open connection matched" in devices(broker, "block", "--client-id=m3", "--for=1h")
    assert reason(broker, "m3") == BAD_LOGIN
    assert devices(broker, "list").startswith("--client-id m3 (expires in ")
    devices(broker, "block", "--client-id=m3", "--for=200ms")
    eventually(lambda: reason(broker, "m3") == 0)
    assert (api(broker, "blocks"), devices(broker, "list")) == ([], "")
    devices(broker, "block", "--client-id=m4")
    devices(broker, "unblock", "--client-id=m4")
    assert "blocked-" not in json.dumps(api(broker, "global-parameters"))


def test_a_block_is_never_weaker_than_it_seems(broker: Broker) -> None:
    devices(broker, "block", "--client-id=m4")
    for words, advice in [
        (["--client-id=m4", "--for=1s"], "unblock it first"),
        (["--client-id=gw@template:acme"], "block the user 'acme/gw'"),
    ]:
        code, output = on_node(broker, "devices", "block", *words)
        assert code != 0 and advice in output
    devices(broker, "unblock", "--client-id=m4")


def test_blocks_are_exported_and_audited(broker: Broker) -> None:
    block = api(broker, "blocks/client_id/m5", {"duration_ms": 3_600_000}, "PUT")["block"]
    exported = api(broker, "definitions")["global_parameters"]
    api(broker, "blocks/client_id/m5", method="DELETE")
    assert "blocked-client-id:m5" in json.dumps(api(broker, "activity"))
    api(broker, "definitions", {"global_parameters": exported}, "POST")
    assert (api(broker, "blocks"), reason(broker, "m5")) == ([block], BAD_LOGIN)
    api(broker, "blocks/client_id/m5", method="DELETE")


def test_a_block_of_the_wrong_kind_is_reported(broker: Broker) -> None:
    code, printed = attempt(broker, "block", "meter")
    assert (code, "can still log in without a certificate" in printed) == (1, True), printed
    devices(broker, "unblock", "meter")
    assert "no internal user 'nobody'" in devices(broker, "block", "--username", "nobody")
    devices(broker, "unblock", "--username", "nobody")


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("blocks/address/host", {}),
        ("blocks/colour/red", {}),
        ("blocks/user/meter", {"duration_ms": 0}),
        ("blocks/user/meter", {"until": 1}),
        ("global-parameters/blocked-address:192.0.2.7%2F24", {"value": True}),
        ("global-parameters/blocked-user:meter", {"value": False}),
        ("global-parameters/blocked-user:meter", {"value": {"expires_at": "tomorrow"}}),
    ],
)
def test_an_invalid_block_is_refused(broker: Broker, path: str, body: object) -> None:
    with pytest.raises(urllib.error.HTTPError, match="400"):
        api(broker, path, body, "PUT")


def test_only_administrators_block(broker: Broker) -> None:
    api(broker, "users/viewer", {"password": "secret", "tags": "monitoring"}, "PUT")
    with pytest.raises(urllib.error.HTTPError, match="40[13]"):
        api(broker, "blocks/user/meter", {}, "PUT", "viewer:secret")


@pytest.mark.heavy
def test_a_block_applies_at_standbys_and_after_a_failover(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        permit(leader, "meter")
        with meter(standby) as client:
            assert "closed 1 connection" in devices(standby, "block", "--client-id=m1", "--for=1h")
            assert client.read(DISCONNECT).body[0] == ADMINISTRATIVE_ACTION
        leader.kill()
        cluster.leader(within_s=60)
        assert [reason(cluster.standby(), name) for name in ("m1", "m2")] == [BAD_LOGIN, 0]
