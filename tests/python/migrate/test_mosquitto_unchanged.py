"""What MQTT applications see while Mosquitto and Isthmus both run, and after an import."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from from_plan import Plan
from members import Client, numbers, until
from moving import NewBroker
from old_mosquitto import PersistentMosquitto, backlog, connect, import_file, mosquitto

pytestmark = pytest.mark.skipif(not PersistentMosquitto.is_installed(), reason="needs mosquitto")


@pytest.fixture
def new(tmp_path: Path) -> Iterator[NewBroker]:
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def test_qos_0_is_not_queued_and_shared_subscriptions_warn(tmp_path: Path, new: NewBroker) -> None:
    with mosquitto(tmp_path) as old:
        new.migrate("prepare", "--all", "--from", old.uri)
        for topic, source, target in ("in", old, new), ("out", new, old):
            with connect(target, topic) as device:
                device.subscribe(topic)
            with connect(target) as online, connect(source) as sender:
                online.subscribe(topic)
                for qos in (0, 1):
                    sender.publish(topic, b"%d" % qos, qos)
                assert [online.receive()[1:3] for _ in range(2)] == [(b"0", 0), (b"1", 1)]
            with connect(target, topic) as device:
                assert [each.payload for each in backlog(device, topic)] == [b"1"]
        assert not new.move("#")["warnings"]
        with connect(new) as worker:
            worker.subscribe("$share/workers/jobs")
            assert "$share/workers/jobs: a shared subscription" in new.migrate("status")


@pytest.mark.parametrize("is_move", [True, False])
def test_a_denied_topic_does_not_block_the_others(tmp_path: Path, new: NewBroker, is_move: bool) -> None:
    (tmp_path / "acl").write_text("topic read #\ntopic read $SYS/#\ntopic write plant/#\nuser guest\ntopic read #\n")
    api, name = Client(new.ports), "rollback.#" if is_move else "out"
    with mosquitto(tmp_path, f"acl_file {tmp_path}/acl") as old, connect(old) as subscriber, connect(new) as sender:
        subscriber.subscribe("plant/#")
        if is_move:
            new.migrate("prepare", "--all", "--from", old.uri)
        else:
            source = {"src-uri": "amqp://", "src-exchange": "amq.topic", "src-exchange-key": "#"}
            value = source | {"dest-protocol": "mqtt", "dest-uri": old.uri}
            api.api("PUT", "parameters/shovel/{vhost}/out", {"value": value})
        until(lambda: api.bound_keys("amq.topic"))
        for body in numbers(20):
            for topic in ("cmd/x", "cmd/y", "plant/t") if body == b"0" else ("cmd/x", "plant/t"):
                sender.publish(topic, body)
        assert [subscriber.receive().payload for _ in range(20)] == numbers(20)
        denied = api.take(f"bridge.{name}.dead-letters", 21)
        assert all("Not authorized" in each.headers["x-isthmus-error"] for each in denied)


@pytest.mark.parametrize("client_id", [None, "uplink"])
def test_a_bridge_s_backlog_arrives(tmp_path: Path, new: NewBroker, client_id: str | None) -> None:
    folders = {name: tmp_path / name for name in ("cloud", "edge")}
    for folder in folders.values():
        folder.mkdir()
    with mosquitto(folders["cloud"]) as cloud:
        with connect(cloud, "ledger") as ledger:
            ledger.subscribe("site/#")
        cloud.stop()
        config = f"connection my.cloud\naddress 127.0.0.1:{cloud.ports['mqtt']}\n"
        config += 'topic up/# out 1 "" site/\ntopic alarm out 1 "" site/\n'
        config += f"local_clientid {client_id}\n" if client_id else ""
        with mosquitto(folders["edge"], config) as edge:
            with connect(edge, "sleeper") as device:
                device.subscribe("alarm")
            with connect(edge) as sender:
                for number in range(30):
                    sender.publish("up/meter", b"%d" % number + bytes(50_000))
                sender.publish("alarm", b"on", retain=True)
            file = edge.save()
        words = ["--skip=sleeper"]
        if not client_id:
            assert "apply the plan" in import_file(new, file, *words, status=2)["problems"][0]
        plan = Plan(folders["edge"] / "mosquitto.conf", tmp_path / "plan")
        for each in json.loads((plan.out / "definitions.json").read_text())["parameters"]:
            new.run("bridges", "create", each["name"], json.dumps(each["value"]))
        if client_id:
            assert "--bridge uplink=" in import_file(new, file, *words, status=2)["problems"][0]
            words.append("--bridge=uplink=my.cloud")
        results = [import_file(new, file, *words) for _ in range(2)]
        assert [each["messages"] for each in results] == [31, 0]
        assert results[0]["skipped"] == ["session 'sleeper' with 1 messages: --skip names it"]
        with connect(cloud.start(), "ledger") as ledger:
            got = []
            while len(got) < 31:
                got.append(ledger.receive())
                ledger.settle(got[-1])
        readings = [int(each.payload.rstrip(b"\0")) for each in got if each.topic == "site/up/meter"]
        assert readings == list(range(30))
        assert [each.payload for each in got if each.topic == "site/alarm"] == [b"on"]
