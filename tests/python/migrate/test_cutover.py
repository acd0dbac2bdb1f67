"""The start of a migration, and what it reports. A second Isthmus plays RabbitMQ."""

import json

import pytest

from cutovers import Migration, source_of, wait
from members import Member, numbers


@pytest.fixture
def new(tmp_path):
    with Member(tmp_path / "new") as broker:
        yield broker


@pytest.fixture
def old(tmp_path):
    with Member(tmp_path / "old") as broker:
        broker.declare("orders")
        yield broker


def test_a_migration_is_checked_before_it_starts(old, new, tmp_path):
    migration, source = Migration(new.ports), source_of(old)

    def refusal(*words):
        return migration.migrate("start", *words, status=1)

    assert "virtual hosts" in refusal("--from", old.uri() + "/shop", *source[2:])
    assert "Isthmus itself" in refusal(*source_of(new))
    assert "Isthmus itself" in refusal(*source[:2], *source_of(new)[2:])
    with new.channel():
        assert "clients" in refusal(*source)
    wait(lambda: new.api("GET", "connections") == [])
    preview = json.loads(migration.migrate("start", *source, "--dry-run", "--json"))
    assert (preview["vhosts"], preview["queues"]) == (1, 1)
    assert (migration.status(), new.api("GET", "queues")) == ("null", [])

    new.declare("orders")
    migration.migrate("move", "orders", *source, "--detach")
    assert "move" in refusal(*source)


def test_only_administrators_change_a_migration(old, new):
    new.api("PUT", "users/planner", {"password": "planner", "tags": "policymaker,monitoring"})
    for action in ("", "/preview", "/check", "/cutover", "/rollback", "/finish"):
        assert new.ask("POST", f"migration{action}", {}, user="planner")[0] in (401, 403)


def test_each_stage_is_in_the_status_the_metrics_and_the_audit_log(old, new):
    migration = Migration(new.ports)

    def assert_state(state):
        assert json.loads(migration.migrate("status", "--migration", "--json"))["state"] == state
        assert f'isthmus_migration_state{{state="{state}"}} 1' in new.ask("GET", "/metrics")[1]

    migration.migrate("start", *source_of(old))
    assert_state("relaying")
    new.publish("orders", numbers(3))
    with new.channel():
        wait(lambda: "isthmus_migration_relayed_connections 1" in new.ask("GET", "/metrics")[1])
    assert migration.cut_over()["messages"] == 3
    assert_state("serving")
    assert migration.roll_back()["messages"] == 3
    assert_state("relaying")
    migration.cut_over()
    migration.migrate("finish")
    assert_state("finished")
    assert new.bodies("orders", 3) == numbers(3)
    entries = new.api("GET", "activity")
    for kind, count in {"cutover": 2, "rollback": 1, "end of migration": 1}.items():
        users = [it["user"] for it in entries for each in it["changes"] if each["kind"] == kind]
        assert users == ["guest"] * count


def test_starting_again_changes_the_addresses(old, new):
    migration, other = Migration(new.ports), ["--from", old.uri(old.ports["any"])]
    migration.migrate("start", *source_of(old), *other)
    before = migration.status()
    migration.migrate("start", *other, *source_of(old))
    after = migration.status()
    assert after["from"].endswith(f":{old.ports['any']}")
    assert after["started"] == before["started"]
