"""A deleted or truncated newest log segment is damage, also after a crash."""

import os
from pathlib import Path

import pytest

from broker import Broker, DidNotStart
from encrypted import run
from streamload import channel_of
from test_salvage import label, publish

pytestmark = pytest.mark.single_node("damages the only copy of the log")


@pytest.mark.parametrize(
    ("count", "loss"),
    [(2, "truncated"), (15, "truncated"), (15, "missing")],
    ids=["first segment truncated", "later segment truncated", "deleted"],
)
def test_a_lost_end_is_reported(tmp_path: Path, count: int, loss: str) -> None:
    with Broker(tmp_path / "data", {"storage.segment_bytes": "1 MiB"}) as broker:
        with channel_of(broker) as channel:
            channel.queue_declare("orders", durable=True)
        publish(broker, "orders", range(count), 100_000)
        broker.kill()
        assert run("storage", "verify", broker.data_dir)[0] == 0
        newest = max(broker.data_dir.glob("log-*.seg"))
        if loss == "missing":
            newest.unlink()
        else:
            os.truncate(newest, newest.read_bytes().index(label("orders", count - 1)))
        code, printed = run("storage", "verify", broker.data_dir)
        assert code == 1 and newest.name in printed and f"segment is {loss}" in printed
        with pytest.raises(DidNotStart, match=f"segment is {loss}"):
            broker.start()
        code, printed = run("storage", "salvage", broker.data_dir, tmp_path / "new")
        assert code == 1 and "entries at the end of the log may be lost" in printed


def test_a_new_broker_preallocates_little_and_detects_its_truncation(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"storage.segment_bytes": "64 MiB"}) as broker:
        with channel_of(broker) as channel:
            channel.queue_declare("orders", durable=True)
        publish(broker, "orders", range(100), 100)
        broker.kill()
        [segment] = broker.data_dir.glob("*.seg*")
        assert 256 << 10 <= segment.stat().st_size < 1 << 20
        assert run("storage", "verify", broker.data_dir)[0] == 0
        os.truncate(segment, segment.read_bytes().index(label("orders", 99)))
        with pytest.raises(DidNotStart, match="segment is truncated"):
            broker.start()
