"""A login that cannot be verified gets a temporary error, never "wrong password"."""

import asyncio
import contextlib
import os
import socket
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pika
import pytest

import rawamqp10
from broker import DEFAULT_PASSWORDS, Broker
from cluster import Cluster
from helpers import eventually
from rawmqtt import Mqtt, connect_packet
from rawopenwire import OpenWire
from rawstomp import Stomp
from test_mqtt import api

EVERYONE = {f"auth.ldap.{name}_access_query": "{constant=true}" for name in ("vhost", "resource")}


def test_every_protocol_reports_a_backend_outage_as_temporary(tmp_path):
    with socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        settings = {"auth.backends": "internal,ldap",
                    "auth.ldap.servers": f"ldap://127.0.0.1:{down.getsockname()[1]}"} | EVERYONE
        with Broker(tmp_path / "data", settings) as broker:
            port = broker.ports["any"]
            for version, reason in [(4, 3), (5, 0x88)]:
                with Mqtt(port, version, user="app", password="secret") as client:
                    assert client.reason == reason
            with Stomp(port, connect=False) as client:
                client.send("CONNECT", login="app", passcode="secret")
                assert client.read("ERROR").headers["message"].startswith("Try again")
            with pytest.raises(pika.exceptions.AMQPConnectionError, match=r"\(320\)"):
                pika.BlockingConnection(pika.URLParameters(f"amqp://app:secret@127.0.0.1:{port}"))
            with pytest.raises(ConnectionRefusedError, match="outcome 4"):
                rawamqp10.connect(port, "app", "secret")
            with OpenWire(port) as client, pytest.raises(EOFError):
                client.login("app")
            with pytest.raises(urllib.error.HTTPError) as refused:
                api(broker, "POST", "login", {"username": "app", "password": "secret"})
            assert (refused.value.code, refused.value.headers["retry-after"]) == (503, "1")
            node = api(broker, "GET", "nodes")[1][0]["name"]
            assert api(broker, "GET", f"auth/attempts/{node}/source")[1] == []


def test_waiting_for_a_backend_does_not_use_up_the_handshake_timeout(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        settings = {"auth.backends": "ldap,internal", "limits.handshake_timeout": "2s",
                    "auth.ldap.timeout": "2500ms",
                    "auth.ldap.servers": f"ldap://127.0.0.1:{silent.getsockname()[1]}"} | EVERYONE
        with Broker(tmp_path / "data", settings) as broker, ThreadPoolExecutor(5) as pool:
            port = broker.ports["any"]
            logins = [
                lambda: Mqtt(port).ping(),
                lambda: Stomp(port).connected,
                lambda: OpenWire(port).login(),
                lambda: rawamqp10.connect(port, "guest", "guest"),
                lambda: pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)).is_open,
            ]
            assert all(pool.map(lambda login: login(), logins))


@pytest.mark.heavy
def test_mqtt_reports_a_cluster_without_a_leader_as_unavailable(tmp_path):
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()
        cluster.kill(*(node.number for node in cluster.running if node is not leader))
        eventually(lambda: not cluster.leads(leader))
        with Mqtt(leader.ports["mqtt"], 4) as client:
            assert client.reason == 3


def test_password_threads_have_the_priority_of_the_broker(isthmus):
    def priority(thread):
        return os.sched_getscheduler(thread), os.getpriority(os.PRIO_PROCESS, thread)

    found = set()
    for task in Path(f"/proc/{isthmus.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text() == "passwords\n":
                found.add(priority(int(task.name)))
    assert found == {priority(isthmus.pid)}


async def reconnect(port, user):
    """Retries after "server unavailable", and fails on any other refusal."""
    while True:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(connect_packet(4, user, user=user, password="secret"))
        code = (await reader.readexactly(4))[3]
        writer.close()
        if code == 0:
            return
        assert code == 3
        await asyncio.sleep(1)


@pytest.mark.soak
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_a_fleet_reconnects_after_a_restart_while_an_operator_logs_in(tmp_path):
    names = [f"device-{n}" for n in range(1000 if os.environ.get("ISTHMUS_SOAK") else 200)]

    async def storm(broker):
        devices = [asyncio.create_task(reconnect(broker.ports["mqtt"], name)) for name in names]
        await asyncio.wait(devices, return_when=asyncio.FIRST_COMPLETED)
        assert (await asyncio.to_thread(api, broker, "GET", "whoami"))[0] == 200
        assert sum(device.done() for device in devices) < len(names) * 0.9, "the operator was last"
        await asyncio.gather(*devices)

    with Broker(tmp_path / "data", DEFAULT_PASSWORDS) as broker:
        hashed = api(broker, "GET", "auth/hash_password/secret")[1]["ok"]
        rights = {"vhost": "/", "configure": "", "write": ".*", "read": ".*"}
        api(broker, "POST", "definitions", {
            "users": [{"name": name, "password_hash": hashed} for name in names],
            "permissions": [{"user": name} | rights for name in names]})
        asyncio.run(storm(broker.restart()))
