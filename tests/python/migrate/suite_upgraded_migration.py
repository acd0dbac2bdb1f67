"""A migration that release 0.5 has started becomes manual moves."""

import subprocess
from pathlib import Path

import pytest

from broker import binary
from members import Member, until
from moving import Commands
from releases import release_binary
from test_switch_off import management

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(1800)]


def test_its_moves_keep_working_or_name_their_command(tmp_path: Path) -> None:
    def directions() -> dict:
        return {it["name"]: it["direction"] for it in new.api("GET", "migration")["queues"]}

    new = Member(tmp_path / "new")
    new.program = release_binary()
    with Member(tmp_path / "old") as old, new:
        for queue in ("orders", "idle"):
            old.declare(queue)
            new.declare(queue)
        with old.channel() as channel:
            channel.basic_consume("orders", lambda *_: None)
            request = {"from": [old.uri()], "management": management(old), "hold_seconds": 1}
            new.api("POST", "migration", request)
            until(directions, lambda found: found == {"orders": "old", "idle": "none"})
            new.stop()
        listed = subprocess.check_output([binary(), "upgrade", "check", new.data_dir], text=True)
        assert "migration from amqp://127.0.0.1" in listed
        new.program = None
        new.start()
        until(lambda: "It becomes manual moves" in new.log())
        cli = Commands(new.ports)
        new.publish("orders", [b"1"])
        assert old.bodies("orders", 1) == [b"1"]
        old.publish("idle", [b"2"])
        assert "idle: these moves are paused in both directions" in cli.migrate("status")
        cli.migrate("move", "--all")
        assert new.bodies("idle", 1) == [b"2"]
        until(lambda: new.api("GET", "old-brokers")[0], lambda it: it["answer"] == "yes")
        cli.migrate("finish", "--all")
        assert new.api("GET", "bridges") == []
