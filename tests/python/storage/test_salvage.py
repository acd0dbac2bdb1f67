"""`isthmus storage salvage` on damaged directories: the report must match what clients then get."""

import json
import os
import random
import shutil
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pika
import pytest

from at_rest import SMALL
from broker import Broker, DidNotStart
from encrypted import files_of, files_with, key_file, run
from faults import flip_bit
from helpers import Consumer, eventually, message_count
from key_service import url_of
from rawmqtt import Mqtt
from streamload import channel_of
from test_management import ask

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
PERSISTENT = pika.BasicProperties(delivery_mode=2)
CONSUMED = 3
STORED = {"orders": range(CONSUMED, 60), "events": range(60), "recent": range(5), "last": range(2)}

pytestmark = pytest.mark.single_node("damages and salvages the only copy of the data")


def label(queue: str, number: int) -> bytes:
    return f"<{queue} {number} >".encode()


def publish(broker: Broker, queue: str, numbers: Iterable[int], size: int = 0) -> None:
    with channel_of(broker) as channel:
        channel.confirm_delivery()
        for number in numbers:
            channel.basic_publish("", queue, label(queue, number).ljust(size), PERSISTENT)


def page_out(broker: Broker) -> None:
    """Publishes until the current log segments are purged."""
    newest = max(broker.data_dir.glob("log-*.seg"))

    def is_purged() -> bool:
        publish(broker, "filler", [0], 200_000)
        ask(broker, "DELETE", "queues/%2F/filler/contents?permanent=true")
        return not newest.exists()

    eventually(is_purged, 90)


def read(broker: Broker, queue: str, count: int) -> list[int]:
    with channel_of(broker) as channel:
        channel.basic_qos(prefetch_count=1000)
        is_stream = queue == "events"
        assert is_stream or message_count(channel, queue) == count
        arguments = {"x-stream-offset": "first"} if is_stream else {}
        got = Consumer(channel, queue, arguments=arguments).wait_for(count)
    numbers = [int(body.split()[1]) for _, _, body in got]
    if is_stream:
        assert [properties.headers["x-stream-offset"] for _, properties, _ in got] == numbers
    return numbers


@dataclass
class Data:
    path: Path
    key: Path | None = None

    @property
    def new(self) -> Path:
        return self.path.with_name("new")

    def broker(self, path: Path) -> Broker:
        return Broker(path, SMALL | {"encryption.key_file": self.key})

    def fill(self) -> "Data":
        """`orders` and the stream `events` are in pages; `recent` and `last` only in the log."""
        with self.broker(self.path) as broker:
            with channel_of(broker) as channel:
                for queue in (*STORED, "filler"):
                    kind = "stream" if queue == "events" else "classic"
                    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
            for queue in ("orders", "events"):
                publish(broker, queue, range(60), 40_000)
            page_out(broker)
            broker.settings["storage.checkpoint_after_bytes"] = "64 MiB"
            with channel_of(broker.restart()) as channel:
                for _ in range(CONSUMED):
                    channel.basic_get("orders", auto_ack=True)
            for queue in ("recent", "last"):
                publish(broker, queue, STORED[queue])
            broker.kill()
        return self

    def copy(self, directory: Path) -> "Data":
        return replace(self, path=shutil.copytree(self.path, directory / "data"))

    def files_with(self, text: bytes, kind: str = "pages-") -> list[Path]:
        names = [name for name in files_with(self.path, text) if name.startswith(kind)]
        assert names
        return [self.path / name for name in names]

    def damage(self, text: bytes, kind: str = "pages-") -> None:
        for file in self.files_with(text, kind):
            flip_bit(file, file.read_bytes().index(text))

    def salvage(self) -> dict[str, Any]:
        """Returns the report of each queue, after comparing it with the new directory."""
        before, key = files_of(self.path), ["--key-file", self.key] if self.key else []
        code, printed = run("storage", "salvage", self.path, self.new, "--json", *key)
        assert code in (0, 1), printed
        report = json.loads(printed)
        assert report["complete"] == (code == 0)
        assert files_of(self.path) == before
        code, printed = run("storage", "verify", self.new, *key)
        assert code == 0, printed
        queues = {queue["name"]: queue for queue in report["queues"]}
        assert queues.keys() >= STORED.keys() or not report["definitions_complete"]
        with self.broker(self.new) as broker:
            for name in STORED.keys() & queues.keys():
                numbers = queues[name]["numbers"] = read(broker, name, queues[name]["kept"])
                assert numbers == sorted(set(numbers))
                missing = set(STORED[name]) - set(numbers)
                assert queues[name]["lost"] in (None, len(missing)), report
                assert not (missing and report["complete"])
        return queues


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Data:
    return Data(tmp_path_factory.mktemp("plain") / "data").fill()


@pytest.fixture(scope="module")
def encrypted(tmp_path_factory: pytest.TempPathFactory) -> Data:
    directory = tmp_path_factory.mktemp("encrypted")
    return Data(directory / "data", key_file(directory / "key")).fill()


@pytest.fixture
def data(plain: Data, tmp_path: Path) -> Data:
    return plain.copy(tmp_path)


def test_damaged_pages_lose_only_their_messages(data: Data) -> None:
    for queue, number in ("orders", CONSUMED), ("events", 30), ("events", 59):
        data.damage(label(queue, number))
    queues = data.salvage()
    assert 1 <= queues["orders"]["lost"] <= 6
    assert queues["recent"]["lost"] == 0
    events = queues["events"]
    gaps = [n for first, last in events["missing_offsets"] for n in range(first, last + 1)]
    assert sorted(gaps + events["numbers"]) == list(range(60))
    assert len(gaps) <= 8
    assert (data.new / "keys.secret").read_bytes() == (data.path / "keys.secret").read_bytes()

    code, text = run("storage", "salvage", data.path, data.path.with_name("again"))
    assert code == 1
    assert f"events in /: {60 - len(gaps)} kept, {len(gaps)} lost" in text
    assert "isthmus storage salvage" in run("storage", "verify", data.path)[1]
    with pytest.raises(DidNotStart, match="isthmus storage salvage"):
        data.broker(data.path).start()


def test_a_stream_keeps_its_gaps_when_segments_are_merged(data: Data) -> None:
    for number in (*range(45), 52, 59):
        data.damage(label("events", number))
    kept = data.salvage()["events"]["numbers"]
    with data.broker(data.new) as broker:
        publish(broker, "events", range(60, 90), 40_000)
        page_out(broker)
        assert read(broker.restart(), "events", len(kept) + 30) == kept + list(range(60, 90))


def test_damaged_headers_and_indexes_lose_nothing(data: Data) -> None:
    for file in data.path.glob("pages-*"):
        flip_bit(file, 25)
        flip_bit(file, file.stat().st_size - 42)
    for file in data.path.glob("log-*"):
        flip_bit(file, 2000)
    for name in ("state", "FORMAT"):
        (data.path / name).unlink()
    assert {queue["lost"] for queue in data.salvage().values()} == {0}


def test_missing_page_files(data: Data) -> None:
    for queue in ("orders", "events"):
        for file in data.files_with(label(queue, 30)):
            file.unlink()
    queues = data.salvage()
    assert (queues["orders"]["lost"], queues["recent"]["lost"]) == (None, 0)
    assert queues["events"]["lost"] > 0


def test_the_log_continues_after_a_damaged_entry(data: Data) -> None:
    data.damage(label("recent", 2), "log-")
    queues = data.salvage()
    assert queues["recent"]["numbers"] == [0, 1, 3, 4]
    assert [queues[name]["lost"] for name in ("recent", "orders", "last")] == [None, None, 0]


def test_a_truncated_log_is_not_reported_as_complete(tmp_path: Path) -> None:
    data = Data(tmp_path / "data")
    with Broker(data.path, {"storage.segment_bytes": "1 MiB"}) as broker:
        with channel_of(broker) as channel:
            channel.queue_declare("orders", durable=True)
        publish(broker, "orders", range(20))
        assert run("backup", url_of(broker), tmp_path / "backup")[0] == 0
        broker.kill()
    assert run("storage", "salvage", tmp_path / "backup", tmp_path / "whole")[0] == 0
    [segment] = data.files_with(label("orders", 10), "log-")
    content = segment.read_bytes()
    # Several cuts, because a pause may have put a seal right before one of them.
    codes = set()
    for number in 12, 11, 10:
        os.truncate(segment, content.index(label("orders", number)))
        codes.add(run("storage", "salvage", data.path, tmp_path / str(number))[0])
    assert codes - {0} == {1}


def test_a_missing_log_leaves_the_checkpoint(data: Data) -> None:
    for file in data.path.glob("log-*"):
        file.unlink()
    queues = data.salvage()
    assert queues["orders"]["numbers"] == list(range(60))
    assert {queue["lost"] for queue in queues.values()} == {None}


def test_without_a_checkpoint_messages_go_to_lost_and_found(data: Data) -> None:
    flip_bit(max(data.path.glob("checkpoint-*.ckp")))
    queues = data.salvage()
    assert {(queue["vhost"], queue["lost"]) for queue in queues.values()} == {("lost+found", None)}
    with data.broker(data.new) as broker:
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        assert ask(broker, "PUT", "permissions/lost%2Bfound/guest", everything).status == 201
        parameters = pika.ConnectionParameters(*broker.amqp, virtual_host="lost+found")
        with pika.BlockingConnection(parameters) as connection:
            found = {
                body.rstrip()
                for name, queue in queues.items()
                for _, _, body in Consumer(connection.channel(), name).wait_for(queue["kept"])
            }
    assert found >= {label(queue, n) for queue, numbers in STORED.items() for n in numbers}


def test_the_format_survives_a_lost_checkpoint(data: Data) -> None:
    """In an older format, the next start would convert the definitions."""
    flip_bit(max(data.path.glob("checkpoint-*.ckp")))
    run("storage", "salvage", data.path, data.new)
    assert (data.new / "FORMAT").read_text() == (data.path / "FORMAT").read_text()


def test_definitions_before_the_damage_in_a_checkpoint_are_kept(data: Data) -> None:
    # The checkpoint of a backup contains bodies, so it has several blocks.
    backup = replace(data, path=data.path.with_name("backup"))
    with Broker(data.path, {"storage.segment_bytes": "1 MiB"}) as broker:
        publish(broker, "recent", range(5, 25), 40_000)
        assert run("backup", url_of(broker), backup.path)[0] == 0
    backup.damage(label("recent", 20), "checkpoint-")
    queues = backup.salvage()
    for name in ("orders", "events"):
        assert queues[name]["numbers"] == list(STORED[name])
    assert 5 < queues["recent"]["kept"] <= 20


def test_encrypted_data_needs_its_key_and_stays_encrypted(encrypted: Data, tmp_path: Path) -> None:
    data = encrypted.copy(tmp_path)
    for file in data.path.glob("pages-*"):
        flip_bit(file)
    for options in [], ["--key-file", key_file(tmp_path / "wrong")]:
        assert run("storage", "salvage", data.path, data.new, *options)[0] == 2
    assert not list(tmp_path.glob("new*"))
    orders = data.salvage()["orders"]
    assert min(orders["kept"], orders["lost"]) > 0
    assert not files_with(data.new, b"orders")


def test_unsafe_arguments_are_refused(data: Data) -> None:
    for target, reason in (data.path, "not empty"), (data.path / "new", "outside"):
        code, printed = run("storage", "salvage", data.path, target)
        assert (code, reason in printed) == (2, True), printed
    with data.broker(data.path):
        assert "in use" in run("storage", "salvage", data.path, data.new)[1]


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(60 if SOAK else 2))
def test_random_damage(plain: Data, encrypted: Data, tmp_path: Path, seed: int) -> None:
    data, rng = (plain, encrypted)[seed % 2].copy(tmp_path), random.Random(seed)
    files = sorted(file for file in data.path.iterdir() if file.name[:3] in ("pag", "log", "che"))
    # The loss of the log's end cannot be told from a crash.
    last = max(data.path.glob("log-*"))
    files.remove(last)
    if rng.random() < 0.5:
        flip_bit(last, rng.randrange(3900, len(last.read_bytes().rstrip(b"\0")[:4900])))
    for file in rng.sample(files, 3):
        offset, kind = rng.randrange(file.stat().st_size), rng.randrange(4)
        if kind == 0:
            file.unlink()
        elif kind == 1:
            os.truncate(file, offset)
        else:
            with file.open("r+b") as opened:
                os.pwrite(opened.fileno(), rng.randbytes(4096), offset if kind == 2 else 0)
    assert data.salvage()


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_subscription_shares_the_fate_of_its_retained_message(data: Data, is_damaged: bool) -> None:
    """The log has the body only once."""
    image = b"<firmware>".ljust(200_000)
    with data.broker(data.path) as broker:
        broker.settings["storage.checkpoint_after_bytes"] = "64 MiB"
        port = broker.restart().ports["mqtt"]
        with Mqtt(port) as backend, Mqtt(port, 5, "device", lasts_s=600) as device:
            backend.publish("firmware", image, retain=True)
            assert device.subscribe("firmware", 1) == 1
            publish(broker, "filler", range(3))
            broker.kill()
    assert sum(file.read_bytes().count(b"<firmware>") for file in data.files_with(b"<firmware>", "log-")) == 1
    if is_damaged:
        data.damage(b"<firmware>", "log-")
    [queue] = [queue for name, queue in data.salvage().items() if "device" in name]
    assert (queue["kept"], queue["lost"]) in ([(0, 1), (0, None)] if is_damaged else [(1, 0)])
    if not is_damaged:
        with data.broker(data.new) as broker, Mqtt(broker.ports["mqtt"], 5, "device", lasts_s=600) as device:
            assert device.receive().payload == image
