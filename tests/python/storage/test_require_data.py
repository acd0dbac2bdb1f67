"""`storage.require_data` and `isthmus storage init`."""

import shutil
from pathlib import Path

import pytest

from broker import Broker, DidNotStart
from cluster import Cluster
from encrypted import run

REQUIRED = {"storage.require_data": "true"}


def assert_refused(broker: Broker) -> None:
    with pytest.raises(DidNotStart, match="has no data.*isthmus storage init"):
        broker.start()


def init(broker: Broker) -> None:
    code, printed = run("storage", "init", broker.data_dir)
    assert code == 0, printed


@pytest.mark.single_node("initialises one data directory")
def test_init_allows_one_empty_start(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data", REQUIRED)
    assert_refused(broker)
    assert not broker.data_dir.exists()
    init(broker)
    with broker:
        broker.restart()
    code, printed = run("storage", "init", broker.data_dir)
    assert code == 1 and "already has data" in printed

    # The reserve, the locks and the other files are not data.
    for pattern in ("state", "log-*", "checkpoint-*"):
        for file in broker.data_dir.glob(pattern):
            file.unlink()
    assert_refused(broker)
    shutil.rmtree(broker.data_dir)
    (broker.data_dir / "lost+found").mkdir(parents=True)
    assert_refused(broker)


@pytest.mark.heavy
def test_an_empty_node_joins_only_after_init(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        node = cluster.standby()
        node.settings |= REQUIRED
        member = node.status()["member"]
        node.kill()
        node.wipe()
        assert_refused(node)
        assert member in [each["member"] for each in cluster.leader().status()["members"]]
        init(node)
        cluster.heal()
        assert node.status()["member"] != member
