"""Random states are applied in turn. Each ends with an empty diff, and no message or client's object is lost."""

import random

import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from helpers import eventually
from node_cli import must
from test_destructive_routes import COUNT, Host
from test_pruning import EVERYTHING, Files, binding, exchange, parameter, policy, queue

# A name always has the same properties, because no import can change them.
EXCHANGES = [exchange("direct"), exchange("topic", "topic"), exchange("dead", "fanout"),
             exchange("brief", auto_delete=True), exchange("first", arguments={"alternate-exchange": "dead"})]
QUEUES = [queue("a"), queue("b"), queue("c", queue_type="quorum"), queue("log", queue_type="stream"),
          queue("d", dead_letter_exchange="dead"), queue("e", dead_letter_exchange="", dead_letter_routing_key="a")]


def random_state(rng):
    def some(entries):
        return [entry for entry in entries if rng.random() < 0.55]

    exchanges, queues = some(EXCHANGES), some(QUEUES)
    queues = [it | {"attributes": {"VisibilityTimeout": rng.choice(["5", "60"])}}
              if it["name"] == "b" and rng.random() < 0.5 else it for it in queues]
    users = [{"name": name, "tags": some(["monitoring", "management"])} for name in some(["anna", "ben"])]
    limits = dict(some([("max-length", rng.choice([500, 900])), ("dead-letter-exchange", "direct")]))
    return {
        "exchanges": exchanges,
        "queues": queues,
        "bindings": some(some([binding(source["name"], target["name"], key)
                               for source in exchanges for target in queues for key in ("one", "two")])),
        "policies": some([policy("limits", "^[ab]$", **{"message-ttl": 86_400_000} | limits)]),
        "parameters": some([parameter("vhost-limits", "limits", {"max-connections": rng.choice([50, 60])}),
                            parameter("shovel", "copy", {"src-queue": "b", "dest-queue": "c"}),
                            parameter("operator_policy", "cap",
                                      {"pattern": "^none$", "definition": {"max-length": rng.choice([5, 6])}})]),
        "users": users,
        "permissions": [{"user": "guest"} | EVERYTHING] + some([{"user": it["name"]} | EVERYTHING for it in users]),
        "topics": some([{"name": "news"}, {"name": "alerts", "attributes": dict(some([("DisplayName", "Alerts")]))}]),
    }


class Run:
    def __init__(self, host, directory, seed):
        self.host, self.directory, self.rng = host, directory, random.Random(seed)
        self.published, self.own_queues, self.own_bindings = 0, set(), set()

    def act_as_client(self, files):
        """Fills queues, and declares one of its own, sometimes under the name of a pruned one."""
        rng, existing = self.rng, files.names("queues")
        new = rng.choice(["own.1", "own.2", "own.3", "a"])
        with self.host.connect() as connection:
            channel = connection.channel()
            if new not in existing:
                channel.queue_declare(new, durable=True)
                self.own_queues.add(new)
            sources = [it for it in files.names("exchanges") if it in ("direct", "topic")]
            if sources and new in self.own_queues and rng.random() < 0.3:
                self.own_bindings.add((source := rng.choice(sources), new))
                channel.queue_bind(new, source, "own")
        for name in rng.sample(existing, min(2, len(existing))):
            self.host.publish("", name)
            self.published += COUNT

    def step(self):
        files, state = Files(self.host, self.directory), random_state(self.rng)
        files.apply(**state)
        assert files.run("diff --prune").startswith("no differences")
        queues, kept = files.names("queues"), files.kept()
        assert set(queues) == {it["name"] for it in state["queues"]} | (kept.keys() & set(queues)) >= self.own_queues
        assert all(kept[name].startswith(("a client", "the dead letters", "the unroutable", "bridge", "exchange"))
                   for name in kept.keys() & set(queues)), kept
        bound = {(it["source"], it["destination"]) for it in self.host("GET", "bindings/{vhost}") if it["routing_key"] == "own"}
        assert bound == self.own_bindings
        held = sum(self.host.held("queue", name) for name in queues)
        assert (held + sum(it["messages"] for it in self.host.trash()), self.host.losses()) == (self.published, [])
        self.act_as_client(files)


@pytest.mark.parametrize("seed", [1, 2])
def test_random_states_across_a_crash_and_a_backup(tmp_path, seed):
    with Broker(tmp_path / "data") as broker:
        run = Run(Host(broker, "shop"), tmp_path, seed)
        for step in range(8):
            if step == 4:
                broker.kill()
                broker.start()
            run.step()
        must(broker, "backup", tmp_path / "backup")
        broker.copy_secret(tmp_path / "backup")
    with Broker(tmp_path / "backup") as run.host.broker:
        for _ in range(4):
            run.step()


def test_random_states_through_a_standby_across_a_failover(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader = cluster.leader()
        run = Run(Host(cluster.standby(), "shop"), tmp_path, 3)
        for step in range(8):
            if step == 4:
                cluster.kill(leader.number)
                cluster.leader(60)
                run.host.broker = cluster.standby()
                eventually(lambda: run.host.ask("GET", "vhosts/shop").status == 200, 60)
            run.step()
