"""Pausing a queue, finding a hung consumer, and tracing who changed what."""

import json
import time
from pathlib import Path

import pika
import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import connect
from helpers import eventually
from rawstomp import Stomp
from test_cli import Cli
from test_management import ask
from test_mqtt import api
from test_previews import fill, ready


@pytest.fixture
def cli(isthmus: Broker, tmp_path: Path) -> Cli:
    return Cli(isthmus, tmp_path)


def take(broker: Broker, queue: str, mode: str = "ack_requeue_false") -> list[str]:
    request = {"count": 10, "ackmode": mode, "encoding": "auto"}
    return [one["payload"] for one in api(broker, "POST", f"queues/%2F/{queue}/get", request)[1]]


def test_a_paused_queue_delivers_to_no_protocol(isthmus, cli, name) -> None:
    fill(isthmus, name, 0)
    with connect(isthmus) as connection, Stomp(isthmus.ports["stomp"]) as stomp:
        stomp.subscribe(f"/amq/queue/{name}")
        cli(f"queues pause {name}")
        fill(isthmus, name, 3)
        assert connection.channel().basic_get(name)[0] is None and stomp.reads_nothing()
        assert api(isthmus, "POST", f"queues/%2F/{name}/receive", {})[1]["messages"] == []
        assert take(isthmus, name) == [] and "is paused" in cli(f"get {name} --take")
        assert take(isthmus, name, "ack_requeue_true") == ["0000", "0001", "0002"]
        assert cli.json(f"queues list --filter {name}")[0]["state"] == "paused"
        nodes = api(isthmus, "GET", f"flow/%2F?focus=queue:{name}")[1]["nodes"]
        assert [node["state"] for node in nodes if node["kind"] == "queue"] == ["paused"]
        found = api(isthmus, "GET", f"findings?name={name}")[1]["findings"]
        assert [finding["kind"] for finding in found] == ["queue_paused"]
        assert "paused" not in json.dumps(api(isthmus, "GET", "definitions/%2F")[1]["queues"])
        act = {"do": "delete", "text": "0001"}
        assert api(isthmus, "POST", f"queues/%2F/{name}/messages/act?permanent=true", act)[1]["done"] == 1
        cli(f"queues resume {name}")
        assert [stomp.read("MESSAGE").body for _ in range(2)] == [b"0000", b"0002"]
    said = cli(f"audit-log list --filter {name}")
    assert all(text in said for text in ("paused queue", "deleted 1 message of", "resumed queue"))


def test_the_api_takes_no_more_than_the_delivery_rate(isthmus, cli, name) -> None:
    fill(isthmus, name, 5)
    cli(f"policies create {name} ^{name}$ delivery-rate=0.01 delivery-burst=2")
    taken = take(isthmus, name)
    assert len(taken + take(isthmus, name)) <= 2


def test_the_preview_of_a_move_counts_what_fits(isthmus, name) -> None:
    fill(isthmus, name, 5)
    api(isthmus, "PUT", f"queues/%2F/{name}.to", {"durable": True, "arguments": {"x-max-length": 2}})
    move = {"do": "move", "to": f"{name}.to", "all": True, "dry_run": True}
    preview = api(isthmus, "POST", f"queues/%2F/{name}/messages/act", move)[1]
    assert (preview["messages"], preview["left"][0]["messages"]) == (2, 3)


def test_the_search_finds_the_trash_for_those_who_may_list_it(isthmus, cli, name) -> None:
    fill(isthmus, name, 2)
    cli(f"queues delete {name}")
    [group] = cli.json(f"search {name}")["groups"]
    assert (group["kind"], group["items"][0]["detail"]) == ("trash", "deleted, 2 messages")
    api(isthmus, "PUT", f"users/{name}", {"password": "secret", "tags": "monitoring"})
    assert ask(isthmus, "GET", f"search?q={name}", user=f"{name}:secret").json["groups"] == []


def test_a_found_message_is_loaded_by_its_sequence(isthmus, name) -> None:
    body = f"{name} {'x' * 10_000}"
    fill(isthmus, f"{name}.other", 3)
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=True, arguments={"x-max-priority": 5})
        channel.basic_publish("", name, body)
        channel.basic_get(name)
        channel.basic_publish("", name, "urgent", pika.BasicProperties(priority=5))
        search = f"message-search/%2F?queue={name}"
        [found] = api(isthmus, "GET", f"{search}&text=%20{name}%20x%0A")[1]["matches"]
        search += f"&sequence={found['message']['sequence']}&truncate=20000"
        [found] = api(isthmus, "GET", search)[1]["matches"]
    assert (found["state"], found["message"]["payload"]) == ("unacknowledged", body)


@pytest.mark.heavy
def test_a_pause_and_its_audit_log_survive_a_failover(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader = cluster.leader()
        fill(leader, "jobs", 2)
        api(cluster.standby(), "DELETE", "queues/%2F/jobs/contents")
        fill(leader, "jobs", 1)
        eventually(lambda: ask(cluster.standby(), "PUT", "queues/%2F/jobs/pause").status == 204)
        cluster.kill(leader.number)
        leader = cluster.leader(60)
        with connect(leader) as connection:
            channel = connection.channel()
            assert channel.basic_get("jobs")[0] is None
            api(leader, "PUT", "queues/%2F/jobs/resume")
            assert channel.basic_get("jobs")[2] == b"0000"
        changes = [entry["changes"][0] for entry in api(leader, "GET", "activity")[1][:3]]
        found = [(change["operation"], change.get("messages")) for change in changes]
        assert found == [("resumed", None), ("paused", None), ("purged", 2)]


def test_the_audit_log_has_counts_and_values_but_no_secrets(isthmus, cli, name) -> None:
    def last() -> str:
        return cli(f"audit-log show {cli.json(f'audit-log list --filter {name}')[0]['id']}")

    fill(isthmus, f"{name}.to", 0)
    fill(isthmus, name, 5)
    cli(f"queues move {name} --to {name}.to --text 0001")
    assert f'moved 1 message of queue {name} in /\n  to: "{name}.to"' in last()
    cli(f"get {name} --take")
    assert "consumed 1 message of" in last()
    with connect(isthmus) as connection:
        connection.channel().queue_purge(name)
    assert "(AMQP 0-9-1)\npurged 3 messages of" in last()
    cli(f"queues delete {name}.to")
    assert f"deleted queue {name}.to in / with 1 message" in last()
    cli(f"audit-log restore {cli.json(f'audit-log list --filter {name}')[0]['id']}")
    assert ready(cli, f"{name}.to") == 0
    cli(f"policies create {name} ^{name}$ max-length=7")
    cli(f"policies update {name} max-length=8")
    assert last().endswith("\n  definition.max-length: 7 -> 8\n")
    for secret in "hush-1", "hush-2":
        api(isthmus, "PUT", f"users/{name}", {"password": secret, "tags": "management"})
        value = {"uri": f"amqp://user:{secret}@127.0.0.1:1"}
        api(isthmus, "PUT", f"parameters/federation-upstream/%2F/{name}", {"value": value})
    assert "secrets (not shown)" in last()
    entries = cli(f"--json audit-log list --filter {name}")
    assert "hush-" not in entries and "$argon" not in entries and "password_hash" in entries
    api(isthmus, "DELETE", f"parameters/federation-upstream/%2F/{name}")


def test_a_message_is_found_in_every_state(isthmus, cli, name) -> None:
    dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{name}.dead"}
    delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}}
    api(isthmus, "PUT", f"exchanges/%2F/{name}", delayed)
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(f"{name}.dying", arguments=dead)
        for state in "ready", "held", "leased", "later", "dead":
            fill(isthmus, f"{name}.{state}", 0 if state == "dead" else 2)
        by_id = pika.BasicProperties(message_id="Order-4711", headers={"x-delay": 600_000})
        for state in "ready", "held", "leased", "dying":
            channel.basic_publish("", f"{name}.{state}", b"", by_id)
        channel.basic_publish(name, "", b"", by_id)
        cli(f"queues publish {name}.later order-4711 --delay 10m")
        cli(f"queues receive {name}.leased --count 10")
        channel.basic_reject(channel.basic_get(f"{name}.dying")[0].delivery_tag, requeue=False)
        channel.basic_consume(f"{name}.held", lambda *_: None, consumer_tag="worker-1")
        eventually(lambda: ready(cli, f"{name}.dead") == 1 and not ready(cli, f"{name}.held"))

        find = f"find order-4711 --queue {name}"
        found = {one["queue"].replace(name, ""): one for one in cli.json(find)["matches"]}
        assert {queue: one["state"] for queue, one in found.items()} == {
            ".ready": "ready",
            ".dead": "ready",
            ".held": "unacknowledged",
            ".leased": "unacknowledged",
            ".later": "delayed",
            "amq.delayed.": "delayed",
        }
        assert found[".held"]["holder"]["consumer_tag"] == "worker-1" and found[".later"]["visible_at"]
        assert f"rejected in {name}.dying" in cli(find)
        steps, after = [], ""
        while after is not None:
            _, page = api(isthmus, "GET", f"message-search/%2F?text=000&queue={name}&limit=1&after={after}")
            steps += [(one["queue"], one["message"]["payload"]) for one in page["matches"]]
            after = page["next"]
        assert len(steps) == len(set(steps)) == 8

        cli(f"users create {name} --tags management")
        cli(f"permissions create {name} --read ^{name}.held$")
        own = json.loads(cli(f"--json {find} --user {name}", ISTHMUS_PASSWORD="hush-hush"))
        assert [one["queue"] for one in own["matches"]] == [f"{name}.held"] and own["queues_skipped"] == 5
    api(isthmus, "DELETE", f"exchanges/%2F/{name}")


@pytest.mark.parametrize("arguments", [{}, {"x-max-priority": 3}], ids=["plain", "priorities"])
def test_a_search_of_many_steps_finds_each_match_once(isthmus, cli, name, arguments) -> None:
    bodies = [f"{'needle' if number % 449 == 0 else 'hay'} {number}" for number in range(3000)]
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.queue_declare(name, arguments=arguments)
        for number, body in enumerate(bodies):
            channel.basic_publish("", name, body, pika.BasicProperties(priority=number % 3))
        channel.basic_qos(prefetch_count=1200)
        channel.basic_consume(name, lambda *_: None)
        eventually(lambda: ready(cli, name) == 1800)
        page = cli.json(f"find needle --queue {name}")
        found = sorted(one["message"]["payload"] for one in page["matches"])
        assert found == sorted(body for body in bodies if "needle" in body)
        assert page["looked_at"] == len(bodies)
        channel.queue_delete(name)


def test_a_misspelt_section_is_not_reported_as_no_drift(cli, tmp_path) -> None:
    (tmp_path / "file.json").write_text(json.dumps({"polices": [{"name": "limits"}]}))
    assert "no such section" in cli("definitions diff file.json", code=1)


def test_limits_and_topic_permissions_have_commands(cli: Cli, name: str) -> None:
    cli(f"users create {name}")
    cli(f"limits create max-connections 20 --for-user {name}")
    assert {"user": name, "value": {"max-connections": 20}} in cli.json("limits")["users"]
    cli(f"limits create max-conections 20 --for-user {name}", code=1)
    cli(f"limits delete max-connections --for-user {name}")
    assert name not in cli("limits list")
    cli(f"topic-permissions create {name} --write ^orders")
    (permission,) = [one for one in cli.json("topic-permissions") if one["user"] == name]
    assert [permission[key] for key in ("exchange", "write", "read")] == ["amq.topic", "^orders", ""]
    cli(f"topic-permissions delete {name}")
    assert name not in cli("topic-permissions list --vhost /")


def test_queues_are_filtered_and_sorted(isthmus, cli, name) -> None:
    for count in 1, 3, 2:
        fill(isthmus, f"{name}.{count}", count)
    found = cli.json(f"queues list --filter {name.upper()} --sort ready --limit 2")
    assert [queue["name"] for queue in found] == [f"{name}.3", f"{name}.2"]


@pytest.mark.parametrize("path", ["exchanges/%2F/amq.default/publish", "definitions"])
def test_json_with_too_many_objects_is_refused(isthmus: Broker, path: str) -> None:
    response = ask(isthmus, "POST", path, {"rows": [{"a": 1}] * 1_000_000})
    assert response.status == 400 and "too many objects" in response.json["reason"]


def test_a_consumer_reports_how_long_it_has_been_silent(isthmus, cli, name) -> None:
    fill(isthmus, name, 2)

    def silent() -> int | None:
        (consumer,) = cli.json(f"queues show {name}")["consumer_details"]
        return consumer.get("silent_seconds")

    with Stomp(isthmus.ports["stomp"]) as stomp:
        stomp.subscribe(f"/amq/queue/{name}", ack="client-individual")
        first, second = stomp.read("MESSAGE"), stomp.read("MESSAGE")
        time.sleep(2)
        before = silent()
        stomp.request("ACK", id=first.headers["ack"])
        assert before >= 2 and silent() < before
        stomp.request("ACK", id=second.headers["ack"])
        eventually(lambda: silent() is None)
