"""Previews of policies, moves and imports agree with what then happens."""

import json
from copy import deepcopy
from pathlib import Path

import pika
import pytest

from broker import Broker
from encrypted import connect
from helpers import eventually
from test_cli import Cli
from test_management import ask
from test_mqtt import api


@pytest.fixture
def cli(isthmus: Broker, tmp_path: Path) -> Cli:
    return Cli(isthmus, tmp_path)


def fill(broker: Broker, queue: str, count: int, **headers: str) -> None:
    api(broker, "PUT", f"queues/%2F/{queue}", {"durable": True})
    with connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        properties = pika.BasicProperties(delivery_mode=2, headers=headers)
        for number in range(count):
            channel.basic_publish("", queue, b"%04d" % number, properties)


def ready(cli: Cli, queue: str) -> int:
    return cli.json(f"queues show {queue}")["messages_ready"]


@pytest.mark.parametrize(
    ("keys", "left", "field"),
    [
        ("max-length=10", 10, "discarded"),
        ("max-length-bytes=100", 25, "discarded"),
        ("max-length=10 overflow=reject-publish", 50, "discarded"),
        ("max-length=10 dead-letter-queue=DLQ.{queue}", 10, "dead_lettered"),
        ("max-length=10 dead-letter-exchange=misspelt", 10, "discarded"),
        ("max-length=10 dead-letter-exchange= dead-letter-routing-key=misspelt", 10, "discarded"),
        ("last-value-key=key", 1, "at_risk"),
    ],
)
def test_a_policy_removes_what_its_preview_says(isthmus, cli, name, keys, left, field) -> None:
    fill(isthmus, name, 50, key="same")
    create = f"policies create {name} ^{name}$ {keys}"
    (queue,) = cli.json(f"{create} --dry-run")["effects"]["queues"]
    assert (queue["name"], queue[field], ready(cli, name)) == (name, 50 - left, 50)
    code, screen = cli.on_terminal(create, "n")
    if left < 50 and field != "dead_lettered":
        assert code == 1 and f"{50 - left} messages at" in screen and ready(cli, name) == 50
    cli(create)
    eventually(lambda: ready(cli, name) == left)
    cli(f"policies delete {name} --yes")


def test_a_preview_counts_a_backlog_that_returns_to_its_ttl(isthmus, cli, name) -> None:
    def policy(ttl_ms: int) -> str:
        return f"policies update {name} message-ttl={ttl_ms}"

    cli(f"policies create {name} ^{name}$ message-ttl=3000")
    fill(isthmus, name, 5)
    cli(policy(600_000))
    eventually(lambda: [it["at_risk"] for it in cli.json(f"{policy(3000)} --dry-run")["effects"]["queues"]] == [5])
    assert ready(cli, name) == 5
    cli(policy(3000))
    eventually(lambda: ready(cli, name) == 0)
    cli(f"policies delete {name}")


def test_a_preview_follows_dead_letters_and_counts_held_messages(isthmus, cli, name) -> None:
    def preview(keys: str) -> tuple[int, int, int]:
        created = cli.json(f"policies create {name} ^{name}$ max-length=10 {keys} --dry-run")
        (queue,) = created["effects"]["queues"]
        return queue["discarded"], queue["dead_lettered"], queue["at_risk"]

    fill(isthmus, name, 50)
    fill(isthmus, f"{name}-dead", 0)
    cli(f"exchanges create {name} --type direct")
    exchange = f"dead-letter-exchange={name}"
    assert preview(exchange) == (40, 0, 0)
    cli(f"bindings create {name} {name}-dead dead")
    assert preview(exchange) == (0, 0, 40)
    assert preview(f"{exchange} dead-letter-routing-key=dead") == (0, 40, 0)
    cli(f"bindings create {name} {name}-dead {name}")
    assert preview(exchange) == (0, 40, 0)
    cli(f"bindings create amq.direct {name} other")
    assert preview(exchange) == (0, 0, 40)
    with connect(isthmus) as connection:
        channel = connection.channel()
        assert all(channel.basic_get(name)[0] for _ in range(45))
        assert preview("") == (0, 0, 40)
        cli(f"policies create {name}-dead ^{name}-dead$ max-length=15")
        assert preview(f"{exchange} dead-letter-routing-key=dead") == (0, 0, 25)


@pytest.mark.parametrize(
    ("pattern", "of_target", "target", "lost"),
    [
        ("-[ab]$", None, "dead-letter-exchange={}", 0),
        ("-", None, "dead-letter-exchange={}", 70),
        ("-[ab]$", "max-length=50", "dead-letter-exchange={}", 30),
        ("-[ab]$", "max-length-bytes=200", "dead-letter-exchange={}", 30),
        ("-[ab]$", "max-length=50", "dead-letter-queue={}-dead", 30),
    ],
)
def test_a_preview_counts_dead_letters_without_room(
    isthmus, cli, name, pattern, of_target, target, lost
) -> None:
    fill(isthmus, f"{name}-a", 50)
    fill(isthmus, f"{name}-b", 50)
    if "exchange" in target:
        fill(isthmus, f"{name}-dead", 0)
        cli(f"exchanges create {name} --type fanout")
        cli(f"bindings create {name} {name}-dead any")
    if of_target:
        cli(f"policies create {name}-dead ^{name}-dead$ {of_target}")
    create = f"policies create {name} ^{name}{pattern} max-length=10 {target.format(name)}"
    effects = cli.json(f"{create} --dry-run")["effects"]
    assert (effects["discarded"], effects["at_risk"]) == (0, lost)
    cli(create)
    left = [10, 10, 80 - lost]
    eventually(lambda: [ready(cli, f"{name}-{end}") for end in ("a", "b", "dead")] == left)


@pytest.mark.parametrize(
    ("limit", "reasons"),
    [
        ("message-ttl=600000", ["expired", "rejected"]),
        ("max-length=10", ["maxlen", "rejected"]),
        ("delivery-limit=2", ["delivery_limit", "rejected"]),
        ("max-length=10 overflow=reject-publish", ["rejected"]),
    ],
)
def test_a_preview_reports_lost_dead_lettering(isthmus, cli, name, limit, reasons) -> None:
    def preview(command: str) -> tuple[int, list[str]]:
        effects = cli.json(f"policies {command} --dry-run")
        (queue,) = effects.get("effects", effects)["queues"]
        return queue["at_risk"], queue["stops_dead_lettering"]

    def create(policy: str, keys: str) -> str:
        return f"create {policy} ^{name}$ {limit} {keys} --apply-to classic_queues"

    fill(isthmus, f"{name}-work", 0)
    cli("policies " + create(name, f"dead-letter-exchange= dead-letter-routing-key={name}-work"))
    fill(isthmus, name, 5)
    lost = (5 if len(reasons) > 1 else 0, reasons)
    assert preview(create(f"{name}-2 --priority 1", "")) == lost
    assert preview(f"update {name} dead-letter-routing-key=misspelt") == lost
    assert preview(f"update {name} dead-letter-exchange=misspelt") == lost
    assert preview(create(f"{name}-2 --priority 1", f"dead-letter-queue={name}-dead")) == (0, [])
    assert preview(f"update {name} consumer-timeout=600000") == (0, [])


def test_a_preview_follows_the_alternate_of_a_dead_letter_exchange(isthmus, cli, name) -> None:
    def preview(command: str) -> list:
        effects = cli.json(f"policies {command} --dry-run")
        return [(it["name"], it["at_risk"], it["stops_dead_lettering"]) for it in effects.get("effects", effects)["queues"]]

    for exchange, kind in ("dead", "direct"), ("rest", "fanout"), ("other", "fanout"):
        api(isthmus, "PUT", f"exchanges/%2F/{name}-{exchange}", {"type": kind, "durable": True})
    for queue in "rest", "other":
        fill(isthmus, f"{name}-{queue}", 0)
        api(isthmus, "POST", f"bindings/%2F/e/{name}-{queue}/q/{name}-{queue}", {})
    cli(f"policies create {name} ^{name}$ message-ttl=600000 dead-letter-exchange={name}-dead --apply-to queues")
    fill(isthmus, name, 5)
    create = f"create {name}-rest ^{name}-dead$ alternate-exchange={name}-rest --apply-to exchanges"
    assert preview(create) == []
    cli(f"policies {create}")
    lost = [(name, 5, ["expired", "rejected"])]
    assert preview(f"delete {name}-rest") == lost
    assert preview(f"update {name}-rest alternate-exchange=misspelt") == lost
    assert preview(f"update {name}-rest alternate-exchange={name}-other") == []


@pytest.mark.parametrize("count", [0, 5])
def test_a_retry_queue_does_not_lose_its_target_unnoticed(isthmus, cli, name, tmp_path, count) -> None:
    api(isthmus, "PUT", f"queues/%2F/{name}", {"durable": True, "arguments": {"x-message-ttl": 600_000}})
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for _ in range(count):
            channel.basic_publish("", name, b"later")
    cli(f"policies create {name} ^{name}$ dead-letter-queue={name}-work")
    file = tmp_path / "file.json"
    for definition in {"max-length": 100}, {"dead-letter-queue": f"{name}-work", "dead-letter-expired": False}:
        file.write_text(json.dumps({"policies": [{"vhost": "/", "name": name, "pattern": f"^{name}$", "definition": definition}]}))
        effects = cli.json(f"definitions import {file} --dry-run")["effects"]
        assert (effects["at_risk"], effects["stop_dead_lettering"]) == (count, 1)
    code, screen = cli.on_terminal(f"policies delete {name}", "n")
    assert code == 1 and "(expired, rejected)" in screen and "stop dead-lettering in 1 queue" in screen


def test_a_redrive_to_a_deleted_queue_promises_nothing(isthmus, cli, name) -> None:
    fill(isthmus, name, 6)
    cli(f"policies create {name} ^{name}$ max-length=1 dead-letter-queue={name}-dead")
    eventually(lambda: ready(cli, name) == 1)
    redrive = f"queues redrive {name}-dead --dry-run"
    cli(f"policies delete {name} --yes")
    eventually(lambda: cli.json(redrive)["messages"] == 5)
    cli(f"queues delete {name}")
    assert cli.json(redrive)["messages"] == 0 and "does not exist" in cli(redrive)


def test_a_policy_that_would_delete_messages_is_not_restored(own_isthmus, tmp_path) -> None:
    cli = Cli(own_isthmus, tmp_path)
    for count in 5, 50:
        cli(f"policies create p{count} ^q{count}$ max-length=10")
        cli(f"policies delete p{count}")
        entry = cli.json("audit-log list")[0]["id"]
        fill(own_isthmus, f"q{count}", count)
        assert ("would delete messages" in cli(f"audit-log restore {entry}")) == (count == 50)
        assert ready(cli, f"q{count}") == count
    assert [policy["name"] for policy in cli.json("policies list")] == ["p5"]


def test_a_rotated_password_is_a_difference(own_isthmus, tmp_path) -> None:
    cli, file = Cli(own_isthmus, tmp_path), tmp_path / "definitions.json"
    api(own_isthmus, "PUT", "users/app", {"password": "typed password", "tags": ""})
    cli(f"definitions export {file}")
    assert "no differences" in cli(f"definitions diff {file}")
    cli("users update app --generate-password")
    cli(f"definitions diff {file}", code=1)
    assert "password_hash" in cli(f"definitions import {file} --dry-run")


def test_a_plain_password_is_compared(own_isthmus) -> None:
    def changed(password: str) -> list[str]:
        document = {"users": [{"name": "app", "password": password}]}
        found = api(own_isthmus, "POST", "definitions-preview", document)[1]["differences"]
        assert password not in str(found)
        return [value["field"] for one in found for value in one["values"]]

    api(own_isthmus, "PUT", "users/app", {"password_hash": "", "tags": ""})
    assert changed("first phrase") == ["password"]
    api(own_isthmus, "PUT", "users/app", {"password": "first phrase", "tags": ""})
    assert (changed("first phrase"), changed("second phrase")) == ([], ["password"])


def test_a_preview_shows_every_omitted_field_that_an_import_resets(own_isthmus) -> None:
    def export() -> dict:
        return api(own_isthmus, "GET", "definitions")[1]

    statement = {"Effect": "Allow", "Action": "sqs:*", "Resource": "*"}
    account = {"AWS": "arn:aws:iam::000000000000:user/app"}
    iam = {"policies": {"p": {"Statement": [statement]}}, "tags": {"team": "blue"}}
    trust = {"Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": account}]}
    role = {"trust_policy": trust, "user": "app", "max_session_duration": 7200}
    app, patterns = {"vhost": "/", "user": "app"}, {"write": "^a$", "read": "^a$"}
    filters = {"publish": ["a/#"], "subscribe": ["b/#"], "topic_exchange": "amq.fanout"}
    policy = {"pattern": "a", "apply-to": "queues", "priority": 1, "definition": {"max-length": 1}}
    own = {"vhost": "/", "name": "app"}
    document = {
        "vhosts": [{"name": "app", "description": "a", "tags": ["a"]}],
        "users": [{"name": "app", "password": "typed password", "tags": ["management"],
                   "loopback_only": True, "limits": {"max-connections": 1}}],
        "permissions": [app | patterns | filters | {"configure": "^a$"}],
        "topic_permissions": [app | patterns | {"exchange": "amq.topic"}],
        "iam_users": [own | iam],
        "iam_roles": [own | iam | role],
        "policies": [own | policy],
        "topics": [own | {"attributes": {"DisplayName": "a"}, "tags": {"team": "blue"}}],
        "sms": [{"vhost": "/", "attributes": {"DefaultSMSType": "Transactional"}}],
    }
    status, report = api(own_isthmus, "POST", "definitions", document)
    assert status == 204, str(report)
    api(own_isthmus, "PUT", "queues/%2F/inbox", {"durable": True})
    subscription = {"protocol": "sqs", "endpoint": "inbox", "attributes": {"RawMessageDelivery": "true"}}
    api(own_isthmus, "POST", "topics/%2F/app/subscriptions", subscription)
    original, wrong = export(), []
    for section in [*document, "subscriptions"]:
        (entry,) = [one for one in original[section] if "app" in one.values() or section == "sms"]
        for field in entry:
            omitted = {section: [deepcopy(entry)]}
            del omitted[section][0][field]
            preview = api(own_isthmus, "POST", "definitions-preview", omitted)[1]
            kinds = {one["kind"] for one in preview["differences"]} - {"extra"}
            api(own_isthmus, "POST", "definitions", omitted)
            has_changed = export().get(section) != original[section]
            if not preview["left_out"] and "missing" not in kinds and bool(kinds) != has_changed:
                wrong.append((section, field, has_changed))
            api(own_isthmus, "POST", "definitions", {section: [entry]})
            original = export()
    assert not wrong


def test_an_import_keeps_the_password_and_tags_that_an_entry_omits(own_isthmus) -> None:
    def imported(**fields) -> tuple[bool, list[str], bool]:
        document = {"users": [{"name": "app"} | fields]}
        preview = api(own_isthmus, "POST", "definitions-preview", document)[1]
        assert api(own_isthmus, "POST", "definitions", document)[0] == 204
        user = api(own_isthmus, "GET", "users/app")[1]
        differs = any(one["kind"] == "changed" for one in preview["differences"])
        return user["password_hash"] != "", user["tags"], differs

    api(own_isthmus, "PUT", "users/app", {"password": "secret", "tags": ["management"]})
    assert imported() == (True, ["management"], False)
    assert ask(own_isthmus, "GET", "whoami", None, "app:secret").status == 200
    assert imported(tags=[]) == (True, [], True)
    assert imported(password="") == (False, [], True)


def test_an_import_asks_before_it_locks_users_out(own_isthmus, tmp_path) -> None:
    def prompt(*users: dict) -> str:
        file.write_text(json.dumps({"users": users}))
        code, screen = cli.on_terminal(f"definitions import {file}", "n")
        assert code == ("[y/N]" in screen)
        return screen

    cli, file = Cli(own_isthmus, tmp_path), tmp_path / "file.json"
    cli("users create app")
    guest = {"name": "guest", "password": "guest", "tags": ["adminstrator"]}
    assert "and remove the password of 1 user" in prompt({"name": "app", "password_hash": ""})
    assert "and remove the last administrator" in prompt(guest)
    assert "[y/N]" not in prompt(guest, {"name": "app", "password": "a", "tags": ["administrator"]})


def test_skipped_queues_and_replaced_policies_are_named(isthmus, cli, name) -> None:
    fill(isthmus, name, 3)
    limit = f"policies create {name} ^{name}$ delivery-limit=2"
    said = cli(f"{limit} --dry-run")
    assert "apply-to is classic_queues" in said and "would apply to 0 queues" in said
    cli(f"{limit} --apply-to classic_queues --priority 1")
    assert cli.json(f"queues show {name}")["delivery_limit"] == 2
    other = f"policies create {name}-2 ^{name}$ max-length=1"
    said = cli(f"{other} --priority 2 --dry-run")
    assert f"loses policy '{name}'" in said and "delivery-limit: 2 -> not set" in said
    assert f"keeps policy '{name}'" in cli(f"{other} --dry-run")
    cli(other)
    assert "2 messages would be deleted" in cli(f"policies delete {name} --dry-run")
    assert ready(cli, name) == 3


@pytest.mark.parametrize(("keys", "moved"), [("max-length=20", 10), ("last-value-key=key", 0)])
def test_a_move_destroys_nothing(isthmus, cli, name, keys, moved) -> None:
    cli(f"policies create {name} ^{name}$ {keys}")
    kept = moved or 1
    fill(isthmus, name, kept, key="same")
    fill(isthmus, f"{name}.errors", 60, key="same")
    move = f"queues move {name}.errors --to {name}"
    if moved:
        assert "would move 10 messages" in cli(f"{move} --dry-run")
    assert ("is full" if moved else "last-value key") in cli(move, code=1)
    assert (ready(cli, name), ready(cli, f"{name}.errors")) == (kept + moved, 60 - moved)


def test_an_import_is_compared_and_previewed(own_isthmus: Broker, tmp_path: Path) -> None:
    cli, file = Cli(own_isthmus, tmp_path), tmp_path / "file.json"
    fill(own_isthmus, "orders", 50)
    cli("policies create limits ^orders$ max-length=10 overflow=reject-publish")
    cli("users create app")
    cli("definitions export file.json")
    assert cli("definitions diff file.json") == "no differences\n"
    document = json.loads(file.read_text())

    def save(**sections: object) -> None:
        file.write_text(json.dumps(document | sections))

    def policy(**definition: object) -> list[object]:
        return [document["policies"][0] | {"definition": {"max-length": 10} | definition}]

    for typo in {"overflow": "reject_publish"}, {"overfow": "reject-publish"}:
        save(policies=policy(**typo))
        assert "left out: policies" in cli("definitions import file.json --dry-run")
        cli("definitions import file.json --strict", code=1)
        assert cli.json("policies show limits")["definition"]["overflow"] == "reject-publish"

    save(queues=[{"vhost": "/", "name": "new", "argumnets": {}}])
    assert "argumnets" in cli("definitions import file.json --strict", code=1)
    cli("queues show new", code=1)

    queues = [{"vhost": "/", "name": "orders", "arguments": {"x-max-length": 5}}]
    users = [user | {"password_hash": "c2VjcmV0"} for user in document["users"] if user["name"] == "app"]
    save(policies=policy(), queues=queues, users=users)
    cli("definitions diff file.json", code=1)
    preview = cli.json("definitions import file.json --dry-run")
    kinds = {(one["section"], one["kind"]) for one in preview["differences"]}
    assert kinds >= {("policies", "changed"), ("queues", "conflict"), ("users", "changed")}
    assert "c2VjcmV0" not in json.dumps(preview) and preview["effects"]["discarded"] == 40
    code, screen = cli.on_terminal(f"definitions import {file}", "n")
    assert code == 1 and "delete 40 messages" in screen
    assert ready(cli, "orders") == 50
    cli("definitions import file.json")
    eventually(lambda: ready(cli, "orders") == 10)
