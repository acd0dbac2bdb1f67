"""RabbitMQ's command-line tools, compared with a recording of RabbitMQ 4.2's."""

import json
import os
import shlex
import socket
import time
from dataclasses import replace
from pathlib import Path

import pika
import pytest

from broker import Broker, binary
from fleet import api
from helpers import PATIENCE_S, connection_closes, eventually
from rabbitmqctl_recording import Case, Tools, application, cases


def tools_of(broker: Broker, directory: Path) -> Tools:
    for name in ("rabbitmqctl", "rabbitmq-diagnostics", "rabbitmq-plugins"):
        (directory / name).symlink_to(binary())
    environment = os.environ | {"ISTHMUS__LISTENERS__HTTP": f"127.0.0.1:{broker.ports['http']}"}
    node = f"isthmus@{socket.gethostname()}"
    return Tools(directory, environment, directory, node, broker.ports["amqp"])


def comparable(case: Case) -> tuple[int, list[str], list[str]]:
    """RabbitMQ lists in no particular order, and ends some empty lists with an empty line."""
    lines = [line for line in case["output"].splitlines() if line]
    return case["status"], [] if " -s " in case["command"] else lines[:1], sorted(lines)


def replay(tools: Tools, state: str | None = None, leader: Tools | None = None) -> None:
    differences = []
    assert cases(state)
    for case in cases(state):
        # Statistics are sampled, so they can lag behind a change.
        may_lag = any(word in case["command"] for word in ("list_q", "list_c", "status"))
        deadline = time.monotonic() + PATIENCE_S * may_lag
        asked = tools
        if leader and case["command"].endswith("{node} status"):
            # At any node of a cluster, `status` describes the leader.
            case["command"] = case["command"].replace("{node}", tools.node)
            asked = leader
        while comparable(seen := asked.observe(case)) != comparable(case):
            if time.monotonic() >= deadline:
                differences.append(f"RabbitMQ: {case}\nIsthmus:  {seen}")
                break
            time.sleep(0.2)
    assert not differences, "\n".join(differences)


def test_output_and_exit_codes_are_rabbitmqs(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker, application(broker.ports["amqp"]):
        tools, node = tools_of(broker, tmp_path), api(broker, "overview")["node"]
        replay(tools, leader=replace(tools, node=node, port=broker.active.ports["amqp"]))


def test_checks_fail_as_rabbitmqs_do(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"alarms.disk_free": "100000 GiB"}) as broker:
        tools = tools_of(broker, tmp_path)
        eventually(lambda: broker.get_json("/health/live")["alarms"])
        replay(tools, "alarm")
    replay(tools, "stopped")


def test_logins_and_refusals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RABBITMQ_DEFAULT_USER", "ops")
    monkeypatch.setenv("RABBITMQ_DEFAULT_PASS", "secret")
    with Broker(tmp_path / "data") as broker:
        tools = tools_of(broker, tmp_path)
        # Without the local credential.
        tools.environment["ISTHMUS__DATA_DIR"] = str(tmp_path / "elsewhere")

        def fails(arguments: str, status: int, advice: str, stdin: str = "") -> None:
            done = tools.run(f"rabbitmqctl {arguments}", stdin)
            assert (done.returncode, advice in done.stderr) == (status, True), done

        tools.run("rabbitmqctl -n rabbit add_user app", stdin="piped\n").check_returncode()
        fails("-n rabbit@elsewhere delete_user app", 64, "--url")
        tools.run("rabbitmqctl authenticate_user app piped").check_returncode()
        for arguments in ("clear_topic_permissions app ''", "add_vhost ''", "list_queues -p ''"):
            fails(arguments, 64, "must not be empty")
        fails("clear_permissions -p typo app", 0, "nothing was cleared")
        fails("join_cluster rabbit@elsewhere", 64, "isthmus cluster")
        partial = {"exchanges": [{"name": "x", "vhost": "/", "type": "unknown"}]}
        fails("import_definitions", 65, "left out", json.dumps(partial))
        # The container's password is not sent to a URL.
        fails(f"--url http://127.0.0.1:{broker.ports['http']} list_users", 69, "ISTHMUS_USER")
        tools.environment |= {"ISTHMUS_USER": "app", "ISTHMUS_PASSWORD": "piped"}
        fails("set_user_tags app administrator", 69, "Not a management user")
        tools.environment["ISTHMUS_PASSWORD"] = "wrong"
        for probe in ("ping", "check_running", "check_local_alarms", "await_startup"):
            tools.run(f"rabbitmq-diagnostics {probe}").check_returncode()


def test_connections_are_closed_and_queues_deleted(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        tools = tools_of(broker, tmp_path)

        def pids() -> list[str]:
            """Scripts split this output at spaces."""
            return tools.run("rabbitmqctl -s list_connections pid").stdout.split()

        for command in (
            "close_connection {pid} bye",
            "close_all_connections bye",
            "close_all_connections --global bye",
            "close_all_user_connections guest bye",
        ):
            connection = pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp))
            eventually(pids)
            (pid,) = pids()
            done = tools.run(f"rabbitmqctl {command.format(pid=shlex.quote(pid))}")
            assert (done.returncode, done.stderr) == (0, "")
            with connection_closes(320):
                connection.sleep(PATIENCE_S)
            eventually(lambda: not pids())
        assert "no such connection" in tools.run(f"rabbitmqctl close_connection '{pid}' bye").stderr
        with application(broker.ports["amqp"]):
            assert tools.run("rabbitmqctl delete_queue jobs --if-empty").returncode == 69
            assert "with 2 ready messages" in tools.run("rabbitmqctl delete_queue jobs").stdout
        assert api(broker, "queues") == []


def test_wait_needs_no_pid_file(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        tools = tools_of(broker, tmp_path)
        tools.run("rabbitmqctl wait missing.pid").check_returncode()
        nodes = json.loads(tools.run("rabbitmqctl cluster_status --formatter json").stdout)
        assert nodes["running_nodes"] == [node["name"] for node in api(broker, "nodes")]
        done = tools.run("rabbitmqctl eval 'os:cmd(\"secret\").'")
        assert (done.returncode, "secret" in done.stderr) == (64, False)
    assert tools.run("rabbitmqctl wait missing.pid --timeout 2").returncode == 75


def test_plugins_follow_the_listeners(tmp_path: Path) -> None:
    settings = {"listeners.stomp": "off", "listeners.prometheus": "127.0.0.1:0"}
    with Broker(tmp_path / "data", settings) as broker:
        tools = tools_of(broker, tmp_path)

        def listed(options: str) -> list[str]:
            return tools.run(f"rabbitmq-plugins list -q -m {options}").stdout.split()

        def fails(arguments: str, status: int, advice: str) -> None:
            done = tools.run(f"rabbitmq-plugins {arguments}")
            assert (done.returncode, advice in done.stderr) == (status, True), done

        assert listed("-e '^rabbitmq_(mqtt|stomp|prometheus|event_exchange)$'") == [
            "rabbitmq_mqtt",
            "rabbitmq_prometheus",
        ]
        assert "[  ] rabbitmq_stomp" in tools.run("rabbitmq-plugins list -v stomp").stdout
        fails("enable rabbitmq_mqtt rabbitmq_stomp", 69, "ISTHMUS__LISTENERS__STOMP")
        fails("enable rabbitmq_tracing", 70, "isthmus trace")
        fails("enable rabbitmq_top", 70, "does not need it")
        fails("enable mqtt", 70, "did you mean rabbitmq_mqtt")
        fails("disable rabbitmq_mqtt", 69, "listeners.mqtt")
        fails("disable rabbitmq_shovel", 69, "cannot be disabled")
        assert listed("-E") == []
        for name in ("rabbitmq_shovel", "rabbitmq_mqtt"):
            tools.run(f"rabbitmq-plugins enable --online {name}").check_returncode()
        assert listed("-E") == ["rabbitmq_mqtt", "rabbitmq_shovel"]
        assert "enabled_plugins" in json.dumps(api(broker, "activity"))
        fails("set rabbitmq_management", 0, "stay on")
        assert listed("-E") == ["rabbitmq_management"]
        tools.run("rabbitmq-plugins enable --all").check_returncode()
        assert listed("-E") == listed("-e")
        # A refused login is not mistaken for a stopped broker.
        tools.environment |= {"ISTHMUS_USER": "guest", "ISTHMUS_PASSWORD": "wrong"}
        fails("list", 69, "login")

    # Without a broker, the configuration decides.
    fails("enable --online rabbitmq_mqtt", 69, "running")
    fails("enable --offline rabbitmq_prometheus", 69, "listeners.prometheus")
    tools.environment |= {
        "ISTHMUS__LISTENERS__PROMETHEUS": "127.0.0.1:0",
        "ISTHMUS__AMQP__EVENT_EXCHANGE_VHOST": "/",
    }
    fails("enable --offline rabbitmq_prometheus rabbitmq_event_exchange", 0, "")
    assert "*" not in tools.run("rabbitmq-plugins list -q").stdout


def test_usual_health_checks_need_no_user(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        tools = tools_of(broker, tmp_path)
        tools.environment["ISTHMUS__DATA_DIR"] = str(broker.data_dir)
        api(broker, "queues/%2F/jobs", {"durable": True}, "PUT")
        checks = """ping status check_port_connectivity check_running check_local_alarms
            check_virtual_hosts is_running node_health_check await_startup list_queues
            cluster_status shovel_status"""
        for command in (
            "rabbitmqctl delete_user guest",
            *(f"rabbitmq-diagnostics -q {check}" for check in checks.split()),
            "rabbitmqctl wait --pid 1",
            "rabbitmq-plugins is_enabled rabbitmq_management",
            "rabbitmqctl delete_queue jobs",
        ):
            done = tools.run(command)
            assert (done.returncode, done.stderr) == (0, ""), done
