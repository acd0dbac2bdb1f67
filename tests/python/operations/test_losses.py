"""A loss that nobody asked for stays until an operator acknowledges it."""

from pathlib import Path
from urllib.parse import quote

import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from helpers import eventually
from test_cli import Cli
from test_management import ask
from test_mqtt import api

WAIT_S = 40
EVERYTHING = dict.fromkeys(("configure", "write", "read"), ".*")


def losses(broker: Broker, query: str = "") -> list[tuple[str, str, str, int | None]]:
    rows = api(broker, "GET", f"losses{query}")[1]
    return sorted((it["kind"], it["name"], it["reason"], it["messages"]) for it in rows)


def findings(broker: Broker) -> dict[str, str]:
    """Leaves out those of streams, which also report for a while that any consumer was overtaken."""
    found = api(broker, "GET", "findings")[1]["findings"]
    return {it["kind"]: it["severity"] for it in found if it["about"]["kind"] != "stream"}


def publish(broker: Broker, vhost: str, queue: str, count: int) -> None:
    for _ in range(count):
        message = {"routing_key": queue, "payload": "m", "properties": {"delivery_mode": 2}}
        api(broker, "POST", f"exchanges/{vhost}/amq.default/publish", message)


class Reader:
    """A bridge from a stream, whose retention can overtake it."""

    def __init__(self, broker, name, vhost="/"):
        self.broker, self.path = broker, f"{quote(vhost, safe='')}/{name}"
        api(broker, "PUT", f"queues/{self.path}", {"arguments": {"x-queue-type": "stream"}})
        api(broker, "PUT", f"queues/{self.path}.out", {"durable": True})
        bridge = {"src-queue": name, "dest-queue": f"{name}.out"}
        api(broker, "PUT", f"parameters/shovel/{self.path}", {"value": bridge})
        self.wait("idle", "running")

    def status(self):
        status = api(self.broker, "GET", f"bridges/{self.path}")[1]
        return status | status["counts"]

    def wait(self, *states):
        eventually(
            lambda: ask(self.broker, "GET", f"bridges/{self.path}").json.get("state") in states,
            WAIT_S,
        )

    def lose(self, count):
        (vhost, name), before = self.path.split("/"), self.status()
        publish(self.broker, vhost, name, 1)
        eventually(lambda: self.status()["forwarded"] > before["forwarded"], WAIT_S)
        api(self.broker, "POST", f"bridges/{self.path}/pause", {})
        self.wait("paused")
        publish(self.broker, vhost, name, count)
        policy = {"pattern": f"^{name}$", "definition": {"max-age": "1s"}}
        api(self.broker, "PUT", f"operator-policies/{self.path}", policy)
        eventually(
            lambda: api(self.broker, "GET", f"queues/{self.path}")[1]["messages"] == 0, WAIT_S
        )
        api(self.broker, "DELETE", f"operator-policies/{self.path}")
        api(self.broker, "POST", f"bridges/{self.path}/resume", {})
        eventually(lambda: self.status()["gaps"] > before["gaps"], WAIT_S)


@pytest.mark.single_node("starts a standalone broker from a backup")
def test_an_acknowledgement_covers_only_what_was_listed(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        cli, reader = Cli(broker, tmp_path), Reader(broker, "feed")
        reader.lose(3)
        eventually(lambda: losses(broker) == [("bridge", "feed", "overtaken", 3)])
        [seen] = cli.json("losses list")
        reader.lose(2)
        eventually(lambda: losses(broker) == [("bridge", "feed", "overtaken", 5)])
        assert cli(f"losses acknowledge {seen['id']}") == "acknowledged 1 loss\n"
        assert cli(f"losses acknowledge {seen['id']}") == "acknowledged 0 losses\n"
        assert cli("losses").splitlines()[1].split()[1:6] == [
            "/",
            "bridge",
            "feed",
            "overtaken",
            "2",
        ]
        assert "acknowledged loss bridge feed in / with 3 messages" in cli("audit-log list")
        assert "no unacknowledged loss 9-1" in cli("losses acknowledge 9-1", code=1)
        assert "no loss 1-6" in cli("losses acknowledge 1-6", code=1)
        assert ask(broker, "POST", "losses", {"ids": ["feed"]}).status == 400
        assert findings(broker)["stream_overtaken"] == "urgent"
        assert 'isthmus_lost_messages{reason="overtaken"} 2\n' in broker.get("/metrics")[1]
        assert "overtaken" not in str(api(broker, "GET", "definitions")[1])

        cli(f"backup {tmp_path / 'backup'}")
        broker.copy_secret(tmp_path / "backup")
        assert cli("losses acknowledge --all") == "acknowledged 1 loss\n"
        assert losses(broker) == [] and "stream_overtaken" not in findings(broker)
    with Broker(tmp_path / "backup") as restored:
        assert losses(restored) == [("bridge", "feed", "overtaken", 2)]


def test_users_see_and_acknowledge_only_the_losses_of_their_virtual_hosts(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        api(broker, "PUT", "vhosts/shop", {})
        api(broker, "PUT", "permissions/shop/guest", EVERYTHING)
        users = {"owner": "policymaker", "viewer": "management", "other": "policymaker"}
        for user, tags in (users | {"monitor": "monitoring,policymaker"}).items():
            api(broker, "PUT", f"users/{user}", {"password": "secret", "tags": tags})
        for user, vhost in [("owner", "shop"), ("viewer", "shop"), ("other", "%2F")]:
            api(broker, "PUT", f"permissions/{vhost}/{user}", EVERYTHING)

        def seen_by(user):
            return [it["id"] for it in ask(broker, "GET", "losses", user=f"{user}:secret").json]

        def acknowledge(user):
            return ask(broker, "POST", "losses", {"ids": ids}, user=f"{user}:secret")

        reader = Reader(broker, "feed", "shop")
        reader.lose(1)
        eventually(lambda: seen_by("owner"))
        ids = seen_by("owner")
        assert (seen_by("viewer"), seen_by("monitor"), seen_by("other")) == (ids, ids, [])
        assert ask(broker, "GET", "losses/shop", user="other:secret").status in (401, 403)
        assert all(acknowledge(user).status in (401, 403) for user in ("viewer", "monitor"))
        assert acknowledge("other").json["acknowledged"] == []
        assert acknowledge("owner").json == {"acknowledged": ids, "remaining": []}

        reader.lose(4)
        eventually(lambda: seen_by("owner"))
        api(broker, "DELETE", "vhosts/shop")
        assert losses(broker, "/shop") == [("bridge", "feed", "overtaken", 4)]
        assert seen_by("owner") == []
        eventually(lambda: findings(broker).get("messages_lost") == "urgent")
        assert Cli(broker, tmp_path)("losses acknowledge --all") == "acknowledged 1 loss\n"


@pytest.mark.heavy
def test_losses_outlive_the_leader_and_their_object(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        standby = cluster.standby()
        Reader(standby, "feed").lose(3)
        api(standby, "DELETE", "parameters/shovel/%2F/feed")
        arguments = {"x-max-length": 1, "x-dead-letter-exchange": "missing"}
        api(standby, "PUT", "queues/%2F/short", {"durable": True, "arguments": arguments})
        publish(standby, "%2F", "short", 3)
        requested = [("queue", "short", "dead_letter_unroutable", 2)]
        eventually(lambda: losses(standby, "?requested=true") == requested)

        killed = cluster.leader()
        cluster.kill(killed.number)
        leader = cluster.leader(60)
        assert losses(leader) == [("bridge", "feed", "overtaken", 3)]
        assert losses(leader, "?requested=true") == requested
        expected = {"stream_overtaken": "urgent", "dead_letters_discarded": "warning"}
        eventually(lambda: findings(leader).items() >= expected.items())

        cluster.start_nodes(killed.number)
        cluster.wait_whole(60)
        assert (
            Cli(cluster.standby(), tmp_path)("losses acknowledge --all") == "acknowledged 1 loss\n"
        )
        cluster.kill(leader.number)
        assert losses(cluster.leader(60)) == []
