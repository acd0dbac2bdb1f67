"""A backup fails if it could not be restored, or may lack confirmed messages."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from at_rest import SMALL, is_paged, store_markers
from broker import Broker, DidNotStart
from cluster import Cluster
from encrypted import peek, publish, run
from faults import flip_bit
from helpers import eventually
from key_service import url_of


@pytest.mark.single_node("damages the only copy of a page file")
def test_damaged_and_interrupted_backups_are_refused(tmp_path: Path) -> None:
    good = tmp_path / "good"
    with Broker(tmp_path / "data", SMALL | {"storage.scrub_bytes_per_second": 0}) as broker:
        store_markers(broker)
        assert run("backup", url_of(broker), good)[0] == 0
        page_file = min(good.glob("pages-*")).name
        flip_bit(broker.data_dir / page_file)
        code, printed = run("backup", url_of(broker), tmp_path / "bad")
        assert code == 1
        assert f"data is damaged ({page_file}" in printed
        assert not list(tmp_path.glob("bad*"))
    assert run("storage", "verify", good)[0] == 0

    # These files are written last.
    for file in (*good.glob("log-*"), good / "state", good / "FORMAT"):
        file.unlink()
    assert run("storage", "verify", good)[0] == 1
    with pytest.raises(DidNotStart):
        Broker(good).start()


@pytest.mark.heavy
def test_a_stale_node_needs_an_override(tmp_path: Path) -> None:
    with Cluster(tmp_path, is_proxied=True) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        publish(leader, "orders", b"first")
        assert run("backup", url_of(standby), tmp_path / "current")[0] == 0
        cluster.divide([standby.number], set(cluster.nodes) - {standby.number})
        publish(leader, "orders", b"second")
        with ThreadPoolExecutor() as pool:
            stale = pool.submit(run, "backup", url_of(standby), tmp_path / "stale")
            with Broker(tmp_path / "current") as restored:
                assert peek(restored, "orders") == [b"first"]
        code, printed = stale.result()
        assert (code, "--allow-stale" in printed) == (1, True), printed
        assert not list(tmp_path.glob("stale*"))
        assert run("backup", url_of(standby), "--allow-stale", tmp_path / "stale")[0] == 0
    assert run("storage", "verify", tmp_path / "stale")[0] == 0


@pytest.mark.heavy
def test_a_member_repairs_the_damage_that_a_backup_finds(tmp_path: Path) -> None:
    with Cluster(tmp_path, SMALL | {"storage.scrub_bytes_per_second": 0}) as cluster:
        standby = cluster.standby()
        publish(cluster.leader(), "orders", *[bytes(200_000)] * 20)
        eventually(lambda: is_paged(standby), 60)
        flip_bit(min(standby.data_dir.glob("pages-*.pag")))
        backup = ("backup", url_of(standby), tmp_path / "backup")
        assert "data is damaged" in run(*backup)[1]
        eventually(lambda: run(*backup)[0] == 0, 90)
