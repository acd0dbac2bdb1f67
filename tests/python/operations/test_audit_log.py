"""Storage, retention and protection of the audit log."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

import pytest
from pika.exceptions import AMQPError

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import connect, run
from faults import Shim
from helpers import eventually
from rawmqtt import Mqtt
from rawstomp import Stomp
from releases import release_binary_or_skip
from test_management import ask
from test_mqtt import api, permit

WITHIN_S = 60


def cli(broker: Broker, *words: object) -> tuple[int, str]:
    return run(*words, "--url", f"http://127.0.0.1:{broker.ports['http']}")


def status(broker: Broker) -> dict[str, Any]:
    return ask(broker, "GET", "activity/status").json


def wait_stored(broker: Broker) -> None:
    eventually(lambda: status(broker).get("pending") == 0, WITHIN_S)


def names(broker: Broker) -> list[str]:
    """Oldest first; empty while there is no leader."""
    response = ask(broker, "GET", "activity")
    entries = response.json if response.status == 200 else []
    return [entry["changes"][0]["name"] for entry in reversed(entries)]


def test_entries_survive_a_crash_and_expire(own_isthmus: Broker) -> None:
    broker = own_isthmus
    with connect(broker) as connection:
        connection.channel().queue_declare("orders", durable=True)
    api(broker, "DELETE", "queues/%2F/orders")
    api(broker, "DELETE", "vhosts/%2F")
    wait_stored(broker)
    before = api(broker, "GET", "activity")[1]
    broker.kill()
    broker.start()
    assert api(broker, "GET", "activity")[1] == [entry | {"can_undo": False} for entry in before]
    deletion = before[1]["id"]
    assert "restart" in ask(broker, "POST", f"activity/{deletion}/undo").json["reason"]
    api(broker, "PUT", "vhosts/later")
    assert names(broker) == ["orders", "orders", "/", "later"]

    options = "--since", "1h", "--filter", "ORDERS", "--limit", 1, "--json"
    [listed] = json.loads(cli(broker, "audit-log", "list", *options)[1])
    assert listed["id"] == deletion
    assert "deleted queue orders in /" in cli(broker, "audit-log", "show", deletion)[1]
    assert "90d" in cli(broker, "audit-log", "status")[1]

    broker.settings["audit_log.retention"] = "1s"
    broker.restart()
    eventually(lambda: status(broker)["entries"] == 0, WITHIN_S)
    # This entry is stored after the deletions.
    api(broker, "PUT", "vhosts/last")
    wait_stored(broker)
    del broker.settings["audit_log.retention"]
    broker.restart()
    assert set(names(broker)) <= {"last"}


def test_users_cannot_read_forge_or_purge_it(own_isthmus: Broker) -> None:
    broker = own_isthmus
    api(broker, "PUT", "users/ops", {"password": "x", "tags": "monitoring,policymaker"})
    for path in "activity", "activity/status":
        assert ask(broker, "GET", path, user="ops:x").status == 403
        assert ask(broker, "GET", path, user="ops:wrong").status == 401
        assert ask(broker, "DELETE", path).status == 405
    [entry] = api(broker, "GET", "activity")[1]
    for path in "definitions", "parameters", "global-parameters":
        assert str(entry["id"]) not in str(api(broker, "GET", path))
    namesake = f"global-parameters/audit-log.{entry['id']}"
    api(broker, "PUT", namesake, {"value": {"entry": json.dumps(entry | {"user": "ops"})}})
    api(broker, "DELETE", namesake)
    wait_stored(broker)
    broker.restart()
    assert api(broker, "GET", "activity")[1][2:] == [entry]


def test_an_anonymous_flood_in_an_alarm_displaces_no_fix(tmp_path: Path) -> None:
    settings = {
        "audit_log.bytes_max": "64 KiB",
        "alarms.disk_free": "1000 TiB",
        "listeners.anonymous_users": '{ stomp = "anybody" }',
    }
    with Broker(tmp_path / "data", settings) as broker:
        eventually(lambda: "disk" in broker.get_json("/health/live")["alarms"], WITHIN_S)
        permit(broker, "anybody")
        with Stomp(broker.ports["stomp"], login=None, passcode=None) as client:
            for number in range(120):
                client.subscribe(f"/queue/q{number}", id=str(number))
        api(broker, "DELETE", "queues/%2F/q0")
        kept, counts = names(broker), status(broker)
        assert (kept[:2], kept[-2:]) == (["anybody", "anybody"], ["q119", "q0"])
        assert counts["bytes"] <= counts["bytes_max"]
        assert (counts["evicted"], counts["dropped"]) == (123 - len(kept), 0)
        assert (
            f"\nisthmus_audit_log_evicted_total {counts['evicted']}\n" in broker.get("/metrics")[1]
        )
        broker.kill()
        assert names(broker.start()) == kept


def declare_until_killed(broker: Broker, prefix: str) -> None:
    declared = []

    def over_amqp() -> None:
        with suppress(AMQPError), connect(broker) as connection:
            channel = connection.channel()
            for number in range(500):
                declared.append(channel.queue_declare(f"{prefix}-amqp-{number}", durable=True))

    def over_http() -> None:
        with suppress(OSError, HTTPException):
            for number in range(500):
                ask(broker, "PUT", f"queues/%2F/{prefix}-http-{number}", {"durable": True})

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(over_amqp), pool.submit(over_http)]
        eventually(lambda: len(declared) > 20, WITHIN_S)
        broker.kill()
    for client in clients:
        client.result()


def assert_all_queues_are_audited(broker: Broker) -> None:
    eventually(lambda: names(broker), WITHIN_S)
    queues = [queue["name"] for queue in api(broker, "GET", "definitions")[1]["queues"]]
    assert sorted(names(broker)) == sorted(queues)


def test_a_crash_keeps_a_change_only_with_its_entry(own_isthmus: Broker) -> None:
    for prefix in "abc":
        declare_until_killed(own_isthmus, prefix)
        assert_all_queues_are_audited(own_isthmus.start())


@pytest.mark.heavy
def test_a_failover_keeps_a_change_only_with_its_entry(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        declare_until_killed(cluster.leader(), "a")
        assert_all_queues_are_audited(cluster.leader(WITHIN_S))


@pytest.mark.parametrize("kind", ["queue", "exchange"])
def test_a_deletion_in_steps_is_one_restorable_entry(own_isthmus: Broker, kind: str) -> None:
    broker = own_isthmus
    named = [{"vhost": "/", "name": "busy", "type": "direct", "durable": True}]
    binding = {"vhost": "/", "source": "busy", "destination": "busy", "destination_type": "queue"}
    bindings = [binding | {"routing_key": str(number)} for number in range(700)]
    api(broker, "PUT", "queues/%2F/busy", {"durable": True})
    api(broker, "POST", "definitions", {"exchanges": named, "bindings": bindings})
    with connect(broker) as connection:
        getattr(connection.channel(), f"{kind}_delete")("busy")
    deletion, _, _ = api(broker, "GET", "activity")[1]
    assert [(it["action"], it["kind"]) for it in deletion["changes"]] == [("deleted", kind)]
    assert api(broker, "POST", f"activity/{deletion['id']}/undo")[0] == 204
    assert len(api(broker, "GET", "definitions")[1]["bindings"]) == len(bindings)
    before = api(broker, "GET", "activity")[1]
    broker.kill()
    assert api(broker.start(), "GET", "activity")[1] == before


def test_an_interrupted_operation_stays_as_requested(own_isthmus: Broker) -> None:
    broker = own_isthmus
    api(broker, "PUT", "queues/%2F/events", {"arguments": {"x-queue-type": "stream"}})
    shim = Shim(broker)
    broker.restart()
    assert names(broker) == ["events"]

    def actions() -> list[str]:
        return [entry["changes"][0]["action"] for entry in api(broker, "GET", "activity")[1]]

    path = "streams/%2F/events/offsets/reader"
    assert api(broker, "PUT", path, {"to": "first"})[0] == 200
    assert actions() == ["created", "created"]
    shim.delay(3)
    with ThreadPoolExecutor() as pool:
        pool.submit(ask, broker, "DELETE", path)
        eventually(lambda: "requested" in actions() and not status(broker)["pending"], WITHIN_S)
        broker.kill()
    shim.heal()
    broker.start()
    assert actions() == ["requested", "created", "created"]


def test_a_bad_query_string_is_rejected_in_json(own_isthmus: Broker) -> None:
    response = ask(own_isthmus, "GET", "log-level?nod=1")
    assert (response.status, response.json["error"]) == (400, "bad_request")
    assert "nod" in response.json["reason"]


@pytest.mark.soak
@pytest.mark.heavy
def test_a_cluster_with_the_previous_release(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER, program=release_binary_or_skip()) as cluster:
        old, new = cluster.leader(), cluster.standby()
        new.program = None
        new.restart()
        cluster.wait_whole(WITHIN_S)
        assert cli(new, "log-level")[0] == 0
        cluster.transfer(new.number)
        eventually(lambda: ask(old, "PUT", "vhosts/mixed").status < 300, WITHIN_S)
        assert cli(old, "log-level", "reset")[0] == 0
        wait_stored(new)
        cluster.transfer(old.number)
        eventually(lambda: "mixed" in names(new), WITHIN_S)
        eventually(lambda: ask(new, "PUT", "vhosts/later").status < 300, WITHIN_S)
        wait_stored(old)
        cluster.transfer(new.number)
        eventually(lambda: {"mixed", "later"} <= set(names(old)), WITHIN_S)


def test_closing_connections_is_audited(isthmus: Broker, name: str) -> None:
    permit(isthmus, name)
    clients = [Mqtt(isthmus.ports["mqtt"], 5, f"{name}-{n}", user=name, password="secret") for n in range(4)]
    first = api(isthmus, "GET", f"connections/username/{name}?sort=client")[1][0]["name"]
    api(isthmus, "DELETE", f"connections/{first}")
    api(isthmus, "DELETE", f"sessions/%2F/{name}-1")
    eventually(lambda: len(api(isthmus, "GET", f"connections/username/{name}")[1]) == 2)
    api(isthmus, "DELETE", f"connections/username/{name}")
    entries = api(isthmus, "GET", f"activity?name={name}")[1][:3]
    assert [(one["user"], one["changes"][0]["kind"], one["changes"][0]["name"]) for one in entries] == [
        ("guest", "connection", f"2 connections of user {name}"),
        ("guest", "session", f"{name}-1"),
        ("guest", "connection", f"{first} of user {name}"),
    ]
    for client in clients:
        client.socket.close()
