"""The short form of test_rolling_move.py: one queue, one node, and forwarding in each direction."""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from broker import Broker
from shop import Shop
from shop_move import Move, create_plan, use_plan
from shop_peers import celery, spring

pytestmark = [pytest.mark.migration_peers, pytest.mark.timeout(600)]


@pytest.mark.parametrize("start_peer", [celery, spring])
def test_messages_follow_their_consumer(tmp_path: Path, start_peer: Callable) -> None:
    with (
        start_peer(tmp_path / "old") as peer,
        closing(Shop(peer, {"web": 1, "orders": 1}, 30, tmp_path)) as shop,
    ):
        shop.open(peer.url([peer.port]))
        broker = Broker(tmp_path / "new")
        use_plan(broker, create_plan(peer, tmp_path / "plan"))
        with broker:
            move = Move(shop, peer, [broker])
            with move.running("--hold=1s"):
                # The producer rolls back, because it restarts faster than a worker.
                for service in ("web", "web", "orders", "web"):
                    move.redeploy(service, starts_first=service == "web")
                    shop.flow(0.5)
    assert not shop.changed()
    assert not shop.duplicated()
