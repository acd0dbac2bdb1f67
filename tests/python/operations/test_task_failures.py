"""Injects a panic into each kind of task."""

import signal

import pytest

from broker import Broker
from encrypted import peek, publish
from helpers import eventually
from test_mqtt import api

pytestmark = pytest.mark.single_node("the panic must hit the node that the test watches")


@pytest.fixture
def node(tmp_path):
    broker = Broker(tmp_path / "data")
    broker.extra_env["ISTHMUS_TEST_PANICS"] = str(tmp_path)
    with broker:
        yield broker


@pytest.mark.parametrize("task", ["checkpointer", "timers", "revocation", "listener", "alarms"])
def test_a_critical_task_stops_the_node(node, tmp_path, task):
    publish(node, "orders", b"kept")
    (tmp_path / task).touch()
    assert node.end_stop() == -signal.SIGABRT
    assert "a critical task has failed" in node.log()
    assert peek(node.start(), "orders") == [b"kept"]


@pytest.mark.parametrize("task", ["bridges", "federation", "audit-log", "findings"])
def test_a_service_restarts_and_is_reported(node, tmp_path, task):
    def reasons():
        findings = api(node, "GET", "findings")[1]["findings"]
        return str([each["reason"] for each in findings if each["kind"] == "task_failed"])

    # Only a restarted task can take the second file.
    for _ in range(2):
        (tmp_path / task).touch()
        eventually(lambda: not (tmp_path / task).exists(), 30)
    eventually(lambda: f"{task} (2 times)" in reasons(), 30)
    eventually(lambda: "isthmus_task_panics_total 2" in node.get("/metrics")[1])


@pytest.mark.parametrize("task", ["bridge", "bridges"])
def test_a_bridge_continues_after_a_panic(node, tmp_path, task):
    publish(node, "from")
    publish(node, "to")
    ends = {"src-uri": "amqp://", "src-queue": "from", "dest-uri": "amqp://", "dest-queue": "to"}
    api(node, "PUT", "parameters/shovel/%2F/copy", {"value": ends})
    (tmp_path / task).touch()
    eventually(lambda: "injected this panic" in node.log())
    publish(node, "from", b"later")
    eventually(lambda: b"later" in peek(node, "to"), 30)
