"""A rehearsal. A second Isthmus plays RabbitMQ; suite_rehearse.py has the real peers."""

from pathlib import Path

from helpers import channel_closes
from members import Member
from moving import Commands
from rehearsing import rehearsal


def test_each_queue_gets_a_verdict_and_no_message_moves(tmp_path: Path) -> None:
    with Member(tmp_path / "old") as old, Member(tmp_path / "new") as new:
        for broker in (old, new):
            for queue in ("orders", "unbound", "quiet", "redeclared"):
                broker.declare(queue)
                broker.bind(queue, "amq.direct", queue)
        new.unbind("unbound", "amq.direct", "unbound")
        source = ["--from", old.uri(), "--management"]
        there, here = (f"http://guest:guest@127.0.0.1:{it.ports['http']}" for it in (old, new))
        with rehearsal(new, *source, there, seconds=4) as run:
            old.publish("orders", [b"1", b"2"], "amq.direct", headers={"n": 7})
            with new.channel() as canary, channel_closes(406):
                canary.queue_declare("redeclared", durable=True, arguments={"x-max-length": 1})
            assert run.finish(status=1) == {
                "orders": ("go", 2),
                "quiet": ("not observed", 0),
                "redeclared": ("no-go", 0),
                "unbound": ("no-go", 0),
            }
        assert "exists only at the old broker" in run.reasons("unbound")
        assert "x-max-length" in run.report["refusals"][0]
        assert "rehearsal" in str(new.api("GET", "activity"))
        assert "observing:" in run.progress
        assert (old.bodies("orders", 2), new.count("orders")) == ([b"1", b"2"], 0)

        for words, error in [
            ([*source, here], "Isthmus itself"),
            (
                ["$share/g/#", "--from", f"mqtt://127.0.0.1:{old.ports['http']}"],
                "shared subscription",
            ),
        ]:
            assert error in Commands(new.ports).migrate("rehearse", *words, status=1)
        new.api("PUT", "users/viewer", {"password": "viewer", "tags": "monitoring"})
        assert new.ask("GET", "migrations", user="viewer")[0] == 200
        assert new.ask("GET", "rehearsals", user="viewer")[0] in (401, 403)
