"""AMQP 1.0 clients of a cluster: through standbys, and while the leader is killed."""

import contextlib
import itertools
import os
from collections.abc import Iterator

import pytest
from proton import Message

from cluster import Cluster
from helpers import eventually
from rawamqp10 import Client, Refused, connect
from rawws import relay

pytestmark = pytest.mark.heavy

KILLS = 200 if os.environ.get("ISTHMUS_SOAK") else 2


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


def through_standby(cluster: Cluster) -> Client:
    """Connects once the standby knows its leader, and that stores durable messages."""
    clients = []

    def connects() -> bool:
        with contextlib.suppress(OSError, Refused, AssertionError):
            client = connect(cluster.standby().ports["amqp"])
            client.put("probe", Message(durable=True))
            clients.append(client)
        return bool(clients)

    eventually(connects)
    return clients[0]


@pytest.mark.parametrize("listener", ["any", "http"])
def test_a_standby_passes_websockets_through(cluster: Cluster, name: str, listener: str) -> None:
    with (
        through_standby(cluster) as plain,
        relay(cluster.standby().ports[listener], "amqp") as port,
        connect(port) as web,
    ):
        plain.put(name, "x" * 200_000)
        assert web.bodies(web.receiver(name)) == ["x" * 200_000]


@pytest.mark.soak
@pytest.mark.timeout(60 * KILLS)
def test_killing_the_leader_loses_nothing_accepted(cluster: Cluster, name: str) -> None:
    numbers, accepted, seen = itertools.count(), set(), set()
    topic, subscription = f"topic://{name}", {"link": {"name": name}, "durable": 2}
    for _ in range(KILLS):
        leader, sent = cluster.leader(), {}
        with through_standby(cluster) as client:
            link, sender = client.receiver(topic, 5, **subscription), client.sender(topic)
            kept, unfinished = client.declare(), client.declare()
            client.send(sender, Message(committed := next(numbers), durable=True), txn=kept)
            client.send(sender, Message("uncommitted", durable=True), txn=unfinished)
            client.discharge(kept)
            accepted.add(committed)
            seen.add(client.receive(link).body)
            client.early.clear()
            with contextlib.suppress(OSError, Refused):
                for turn in itertools.count():
                    for number in itertools.islice(numbers, 20):
                        sent[client.transfer(sender, Message(number, durable=True))] = number
                    if turn == 20:
                        leader.kill()
                    told = client.read("disposition")
                    assert told.state.kind == "accepted"
                    accepted.update(sent[each] for each in range(told.first, told.last + 1))
        if not leader.is_running:
            cluster.start_nodes(leader.number)
        cluster.wait_whole()
    with through_standby(cluster) as client:
        got = client.drain(client.receiver(topic, **subscription), next(numbers) + KILLS)
    bodies = [each.body for each in got]
    assert "uncommitted" not in bodies
    assert bodies == sorted(set(bodies))
    assert len(accepted) > 20 and accepted <= set(bodies)
    assert not any(each.message.first_acquirer for each in got if each.body in seen)
