"""Scheduled backups, alerts through SNS, and muted findings."""

import json
import os
import resource
import shutil
import subprocess
from pathlib import Path

import pika
import pytest

from broker import Broker, binary
from cluster import STABLE_LEADER, Cluster
from encrypted import connect
from helpers import eventually
from test_cli import Cli
from test_management import ask
from test_mqtt import api
from test_previews import fill, ready


@pytest.fixture
def cli(own_isthmus: Broker, tmp_path: Path) -> Cli:
    return Cli(own_isthmus, tmp_path)


def kinds(broker: Broker) -> set[str]:
    findings = api(broker, "GET", "findings")[1]["findings"]
    return {finding["kind"] for finding in findings if finding["severity"] != "note"}


def last_backup(broker: Broker) -> dict:
    return api(broker, "GET", "backup-schedule")[1]["last"] or {}


def subscribe_inbox(broker: Broker, cli: Cli) -> None:
    cli("topics create operations")
    cli("queues create inbox")
    subscription = {"protocol": "sqs", "endpoint": "arn:aws:sqs:us-east-1:000000000000:inbox"}
    assert ask(broker, "POST", "topics/%2F/operations/subscriptions", subscription).status == 201
    cli("findings mute no_consumer inbox --for 1h")


def alerts(broker: Broker, kind: str) -> list[tuple[str, str]]:
    request = {"count": 10, "visibility_timeout": 0}
    answer = ask(broker, "POST", "queues/%2F/inbox/receive", request)
    bodies = [json.loads(json.loads(one["body"])["Message"]) for one in answer.json["messages"]]
    return [(one["state"], one["about"].get("name")) for one in bodies if one["kind"] == kind]


def test_scheduled_backups_are_pruned_and_restore(own_isthmus, cli, tmp_path) -> None:
    directory = tmp_path / "backups"
    assert "create it" in cli(f"backup-schedule enable {directory}", code=1)
    assert "backup.s3_region" in cli("backup-schedule enable s3://backups", code=1)
    assert "absolute" in cli("backup-schedule enable backups", code=1)
    foreign = ["isthmus-00000000-20200101T000000Z", "monday"]
    for name in foreign:
        (directory / name).mkdir(parents=True)
    fill(own_isthmus, "jobs", 3)
    cli(f"backup-schedule enable {directory} --every 1s --keep 2")
    seen = set()
    eventually(lambda: seen.add(last_backup(own_isthmus).get("location")) or len(seen) > 4, 40)
    assert "keeping 2" in cli(f"backup-schedule enable {directory} --every 300d")
    eventually(lambda: not cli.json("backup-schedule show")["running"])
    eventually(lambda: len(list(directory.iterdir())) == 4)
    assert all((directory / name).exists() for name in foreign)
    assert "isthmus_backup_last_success_timestamp_seconds 1" in str(own_isthmus.get("/metrics"))
    assert "isthmus.backup-schedule" in cli("definitions export")
    assert "keep" in cli(f"audit-log show {cli.json('audit-log list')[1]['id']}")

    shutil.copytree(last_backup(own_isthmus)["location"], tmp_path / "restored")
    own_isthmus.copy_secret(tmp_path / "restored")
    with Broker(tmp_path / "restored") as restored:
        drill = Cli(restored, tmp_path)
        assert ready(drill, "jobs") == 3
        assert "paused until" in drill("backup-schedule show")


@pytest.mark.single_node("it copies the data directory")
def test_a_copy_leaves_the_originals_later_backups(own_isthmus, cli, tmp_path) -> None:
    def wait_for_backups(broker: Broker) -> None:
        seen = set()
        eventually(lambda: seen.add(last_backup(broker).get("location")) or len(seen) > 3, 40)

    directory = tmp_path / "backups"
    directory.mkdir()
    cli(f"backup-schedule enable {directory} --every 1s --keep 1")
    own_isthmus.stop()
    shutil.copytree(own_isthmus.data_dir, tmp_path / "copy")
    own_isthmus.start()
    cli = Cli(own_isthmus, tmp_path)
    wait_for_backups(own_isthmus)
    cli(f"backup-schedule enable {directory} --every 300d")
    eventually(lambda: not cli.json("backup-schedule show")["running"])
    with Broker(tmp_path / "copy") as copy:
        Cli(copy, tmp_path)("resume-outgoing")
        wait_for_backups(copy)
    assert Path(last_backup(own_isthmus)["location"]).exists()


def test_a_failing_backup_is_reported_and_retried(own_isthmus, cli, tmp_path) -> None:
    directory = tmp_path / "backups"
    directory.mkdir()
    cli(f"backup-schedule enable {directory} --every 2s")
    eventually(lambda: last_backup(own_isthmus))
    directory.rename(tmp_path / "unmounted")
    eventually(lambda: kinds(own_isthmus) == {"backup_failing", "backup_overdue"}, 40)
    cli("backup-schedule show", code=1)
    directory.mkdir()
    eventually(lambda: not kinds(own_isthmus))


@pytest.mark.single_node("it needs the leader's data directory")
def test_backups_stay_out_of_the_data_directory(own_isthmus, cli, tmp_path) -> None:
    (tmp_path / "link").symlink_to(own_isthmus.data_dir)
    for directory in own_isthmus.data_dir, tmp_path / "link":
        assert "outside it" in cli(f"backup {directory}/today", code=1)
        assert "outside it" in cli(f"backup-schedule enable {directory}", code=1)
    assert not list(own_isthmus.data_dir.glob("today*"))
    value = {"destination": str(own_isthmus.data_dir), "interval_seconds": 60, "keep": 1}
    document = {"global_parameters": [{"name": "isthmus.backup-schedule", "value": value}]}
    api(own_isthmus, "POST", "definitions", document)
    eventually(lambda: "outside it" in str(api(own_isthmus, "GET", "backup-schedule")[1]["error"]))
    cli(f"backup {tmp_path}/today")
    assert "created backup" in cli("audit-log list")


@pytest.mark.single_node("it fills the only data volume")
def test_a_backup_causes_no_disk_alarm_and_evicts_no_trash(small_disk, tmp_path) -> None:
    disk = small_disk(640)
    with Broker(disk.path / "data", {"alarms.disk_free": "8MiB"}) as broker:
        cli, backup = Cli(broker, tmp_path), f"backup {disk.path}/today"
        fill(broker, "purged", 1)
        fill(broker, "large", 0)
        with connect(broker) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for _ in range(30):
                channel.basic_publish("", "large", os.urandom(1 << 20), pika.BasicProperties(delivery_mode=2))
        cli("queues purge purged")
        eventually(lambda: "isthmus_trash_messages 1" in str(broker.get("/metrics")))
        with disk.filled(leave_bytes=(8 + 512 + 20) << 20):
            assert "before the trash is evicted" in cli(backup, code=1)
        cli("trash restore purged")
        broker.stop()
        broker.settings["alarms.disk_free"] = "200MiB"
        broker.start()
        cli = Cli(broker, tmp_path)
        # Only now, because the start removes files that it does not need.
        with disk.filled(leave_bytes=(200 + 15) << 20):
            assert "before a disk alarm" in cli(backup, code=1)
        assert not list(disk.path.glob("today*"))
        cli(f"backup {tmp_path}/elsewhere")


def test_an_invalid_schedule_is_not_imported(own_isthmus) -> None:
    value = {"destination": "relative", "interval_seconds": 60, "keep": 1}
    document = {"global_parameters": [{"name": "isthmus.backup-schedule", "value": value}]}
    assert "absolute" in str(ask(own_isthmus, "POST", "definitions", document).json)
    assert api(own_isthmus, "GET", "backup-schedule")[1]["schedule"] is None


def test_findings_are_published_unless_they_are_muted(own_isthmus, cli) -> None:
    assert "does not exist" in cli("alert-topic enable operations", code=1).lower()
    cli("topics create unheard")
    assert "no confirmed subscription" in cli.on_terminal("alert-topic enable unheard", "")[1]
    assert "no confirmed subscription" in cli("alert-topic test", code=1)
    eventually(lambda: "alerts_failing" in kinds(own_isthmus), 30)
    assert "no confirmed subscription" in cli("alert-topic show")
    assert "no current finding" in cli.on_terminal("findings mute node_away 3 --for 1h", "")[1]
    subscribe_inbox(own_isthmus, cli)
    cli("alert-topic enable operations")
    cli("alert-topic test")
    eventually(lambda: alerts(own_isthmus, "test") == [("test", None)])
    assert "is not a kind" in cli("findings mute paused --for 1h", code=1)
    cli("findings mute queue_paused quiet --for 1h --reason maintenance")
    for queue in "quiet", "loud":
        fill(own_isthmus, queue, 1)
        cli(f"queues pause {queue}")
    eventually(lambda: alerts(own_isthmus, "queue_paused") == [("firing", "loud")], 30)
    cli("status --check", code=1)
    cli("queues delete loud")
    eventually(lambda: "loud" not in cli("findings list"), 30)
    assert "MUTED" in cli("status --check")
    assert 'kind="queue_paused",severity="warning"} 0' in str(own_isthmus.get("/metrics"))
    eventually(lambda: ("resolved", "loud") in alerts(own_isthmus, "queue_paused"), 40)
    assert "maintenance" in cli("findings list --mutes")
    cli("findings unmute queue_paused quiet")
    eventually(lambda: ("firing", "quiet") in alerts(own_isthmus, "queue_paused"), 30)
    assert "unmuted finding queue_paused of quiet" in cli("audit-log list")

    cli("topics delete operations")
    eventually(lambda: "alerts_failing" in kinds(own_isthmus), 30)
    cli("alert-topic disable")
    eventually(lambda: "alerts_failing" not in kinds(own_isthmus))


@pytest.mark.heavy
def test_muted_findings_and_alarms_do_not_suppress_alerts(own_isthmus, cli) -> None:
    def received(kind: str) -> list[str | None]:
        request = {"count": 10, "visibility_timeout": 600}
        for one in ask(own_isthmus, "POST", "queues/%2F/inbox/receive", request).json["messages"]:
            bodies.append(json.loads(json.loads(one["body"])["Message"]))
        return [one["about"].get("name") for one in bodies if one["kind"] == kind]

    bodies = []
    subscribe_inbox(own_isthmus, cli)
    for number in range(11):
        fill(own_isthmus, f"q{number}", 1)
        cli(f"queues pause q{number}")
    cli("alert-topic enable operations")
    eventually(lambda: len(received("queue_paused")) == 11, 30)
    names = received("queue_paused")
    assert names.count(None) == 1
    for name in filter(None, names):
        cli(f"findings mute queue_paused {name} --for 1h")
    eventually(lambda: {f"q{n}" for n in range(11)} <= set(received("queue_paused")), 30)

    own_isthmus.stop()
    own_isthmus.settings["alarms.disk_free"] = "1000TiB"
    own_isthmus.start()
    eventually(lambda: received("disk_alarm"), 30)


def test_queues_with_a_ttl_or_a_bridge_are_reported_after_a_restart(own_isthmus, cli) -> None:
    def reported(kind: str) -> set[str]:
        findings = api(own_isthmus, "GET", "findings")[1]["findings"]
        return {one["about"]["name"] for one in findings if one["kind"] == kind}

    arguments = {"x-message-ttl": 86_400_000, "x-dead-letter-exchange": "amq.fanout"}
    with connect(own_isthmus) as connection:
        channel = connection.channel()
        for queue in "orders", "delay", "polled", "restored", "redeclared":
            channel.queue_declare(queue, durable=True, arguments=arguments)
        for queue in "orders", "restored", "redeclared":
            channel.basic_consume(queue, print)
        channel.confirm_delivery()
        channel.basic_publish("", "polled", b"order")
        assert channel.basic_get("polled", auto_ack=True)[0]
        connection.sleep(3)
        kinds(own_isthmus)
    fill(own_isthmus, "bridged", 0)
    cli("queues pause bridged")
    ends = {"src-uri": "amqp://", "src-queue": "bridged", "dest-uri": "amqp://", "dest-queue": "out"}
    api(own_isthmus, "PUT", "parameters/shovel/%2F/bridge", {"value": ends})
    own_isthmus.stop()
    own_isthmus.start()
    message = {"properties": {"delivery_mode": 2}, "payload": "order", "payload_encoding": "string"}
    cli = Cli(own_isthmus, cli.home)
    cli("queues delete redeclared")
    api(own_isthmus, "PUT", "queues/%2F/redeclared", {"durable": True, "arguments": arguments})
    work = {"orders", "polled", "restored", "redeclared"}
    for queue in "delay", "bridged", *work:
        api(own_isthmus, "POST", "exchanges/%2F/amq.default/publish", message | {"routing_key": queue})
    cli("queues delete restored")
    cli("trash restore restored")
    eventually(lambda: reported("no_consumer") == work, 45)
    assert reported("queue_paused") == {"bridged"}


def test_the_next_leader_continues_backups_and_alerts(tmp_path: Path) -> None:
    (tmp_path / "backups").mkdir()
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader = cluster.leader()
        cli = Cli(leader, tmp_path)
        # The first node of the list is the one that fails.
        others = [node.url for node in cluster.running if node is not leader]
        cli(f"contexts create all --url {','.join([leader.url, *others])}")
        subscribe_inbox(leader, cli)
        del cli.env["ISTHMUS_URL"]
        cli("contexts use all")
        cli("alert-topic enable operations")
        cli(f"backup-schedule enable {tmp_path / 'backups'} --every 3s --keep 1")
        fill(leader, "jobs", 1)
        cli("queues pause jobs")
        eventually(lambda: alerts(leader, "queue_paused"), 30)
        eventually(lambda: last_backup(leader))
        first = last_backup(leader)["node"]
        # The firing alerts are stored just after they are published.
        cli("alert-topic test")
        cluster.kill(leader.number)
        leader = cluster.leader(60)
        eventually(lambda: last_backup(leader)["node"] != first, 30)
        eventually(lambda: alerts(leader, "node_away"), 30)
        assert alerts(leader, "queue_paused") == [("firing", "jobs")]
        assert cli("status").split()[1] in others
        assert "one node" in cli("cluster recover --context all", code=1)


def test_a_configuration_in_the_environment_overrides_the_default_context(cli, tmp_path) -> None:
    (tmp_path / "isthmus.toml").write_text(f'listeners.http = "{cli.url[len("http://") :]}"')
    cli.env = {"HOME": str(tmp_path)}
    cli("contexts create elsewhere --url http://127.0.0.1:1")
    cli("contexts use elsewhere")
    assert "127.0.0.1:1" in cli("status", code=1)
    assert cli("status", ISTHMUS_CONFIG="isthmus.toml").split()[:2] == ["url", cli.url]


def test_a_disk_limit_above_the_free_space_fails_the_strict_check(cli, tmp_path) -> None:
    (tmp_path / "isthmus.toml").write_text(f'data_dir = "{tmp_path}"\nalarms.disk_free = "1000TiB"')
    cli.env = {}
    assert "less free space than alarms.disk_free" in cli("check --strict isthmus.toml", code=1)


def test_a_low_open_file_limit_fails_both_checks(own_isthmus, cli, tmp_path) -> None:
    (tmp_path / "isthmus.toml").touch()
    checked = subprocess.run(
        [binary(), "check", "--strict", "isthmus.toml"],
        cwd=tmp_path,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024)),
        capture_output=True,
        text=True,
        check=False,
    )
    assert checked.returncode == 1 and "open file limit is too low" in checked.stderr
    resource.prlimit(own_isthmus.pid, resource.RLIMIT_NOFILE, (1024, 1024))
    eventually(lambda: kinds(own_isthmus) == {"file_limit"})
    cli("status --check", code=1)
