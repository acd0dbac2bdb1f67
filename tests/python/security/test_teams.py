"""What a team, a policymaker of one virtual host, can and cannot do."""

import base64
import json
import urllib.request

import pika
import pytest
from pika.exceptions import AMQPConnectionError

from broker import Broker
from helpers import eventually
from rawmqtt import Mqtt
from test_cli import Cli
from test_http_backend import PASSWORD, Service
from test_management import ask

ALL = dict.fromkeys(("configure", "write", "read"), ".*")
EU = dict.fromkeys(ALL, r"^(eu-|amq\.default$)")
NOTHING = dict.fromkeys(ALL, "")
# A cheap hash of "secret".
LOGIN = {"password_hash": "AAAAAAmpGNWh4Zb1y9OixpZ8JE04dFn6QBxU9IcgRn7sp6Ks"}
KEYS = {"write": "^a", "read": "^a"}
POLICY = {"pattern": ".", "definition": {"max-length": 1000}, "apply-to": "queues"}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """`team` has all of shop, `eu` a part of it, and `rival` all of payroll."""
    with Service() as service:
        settings = service.settings() | {"auth.backends": '["internal", "http"]'}
        with Broker(tmp_path_factory.mktemp("teams") / "data", settings) as started:
            for vhost in "shop", "payroll":
                do(started, "guest", "PUT", f"vhosts/{vhost}", {})
            for name, tags, permissions in [
                ("team", "policymaker", {"shop": ALL}),
                ("eu", "policymaker", {"shop": EU}),
                ("keyed", "policymaker", {"shop": ALL}),
                ("rival", "policymaker", {"payroll": ALL}),
                ("viewer", "management", {"shop": ALL}),
                ("legacy", "", {"shop": ALL}),
                ("shop~legacy", "", {"shop": ALL}),
            ]:
                do(started, "guest", "PUT", f"users/{name}", LOGIN | {"tags": tags, "permissions": permissions})
            do(started, "guest", "PUT", "topic-permissions/shop/keyed/amq.topic", KEYS)
            do(started, "rival", "PUT", "users/payroll~app", LOGIN | {"permissions": {"payroll": ALL}})
            yield started


def request(broker, user, method, path, body=None):
    password = {"guest": "guest", "outsider": PASSWORD}.get(user, "secret")
    return ask(broker, method, path, body, user=f"{user}:{password}")


def do(broker, *what):
    answer = request(broker, *what)
    assert answer.status < 300, (what, answer.json)
    return answer.json


def connect(broker, user, password="secret", vhost="shop"):
    credentials = pika.PlainCredentials(user, password)
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, vhost, credentials))


def create(broker, name):
    do(broker, "team", "PUT", f"users/{name}", LOGIN | {"permissions": {"shop": ALL}})


# Each story is a list of (user, request, body, status), and uses users of its own.
STORIES = {
    "application users": [
        ("team", "PUT users/shop~a", LOGIN, 201),
        ("team", "PUT permissions/shop/shop~a", ALL, 201),
        ("team", "PUT topic-permissions/shop/shop~a/amq.topic", KEYS, 204),
        ("team", "PUT users/shop~a", {"password": "other"}, 204),
        ("team", "GET permissions/shop/shop~a", None, 200),
        ("team", "DELETE topic-permissions/shop/shop~a", None, 204),
        ("team", "DELETE permissions/shop/shop~a", None, 204),
        ("team", "DELETE users/shop~a", None, 204),
        ("guest", "GET users/shop~a", None, 404),
        ("viewer", "PUT users/shop~a", LOGIN, 403),
        ("viewer", "GET users", None, 403),
        ("outsider", "PUT users/shop~a", LOGIN, 403),
        ("keyed", "PUT users/shop~a", LOGIN, 403),
    ],
    "names": [
        ("team", "PUT users/billing", LOGIN, 403),
        ("team", "PUT users/payroll~new", LOGIN, 403),
        ("team", "PUT users/shop~", LOGIN, 403),
        ("team", "PUT users/shop~b%20", LOGIN, 403),
        ("team", "PUT users/shop~b%2Fc", LOGIN, 403),
        ("team", "PUT users/shop~b?adopt=true", LOGIN, 403),
    ],
    "other users": [
        (user, f"{method} {path.format(name)}", body, status)
        for user, name in [("team", it) for it in ("guest", "team", "eu", "legacy", "shop~legacy", "payroll~app")]
        for method, path, body, status in [
            ("GET", "users/{}", None, 404),
            ("PUT", "users/{}", LOGIN, 403),
            ("DELETE", "users/{}", None, 404),
            ("GET", "permissions/shop/{}", None, 404),
            ("PUT", "permissions/shop/{}", ALL, 403),
            ("DELETE", "permissions/shop/{}", None, 403),
            ("PUT", "topic-permissions/shop/{}/amq.topic", KEYS, 403),
            ("PUT", "user-limits/{}/max-connections", {"value": 0}, 404),
        ]
    ],
    "no more than its own": [
        ("eu", "PUT users/shop~c", LOGIN | {"tags": "management"}, 403),
        ("eu", "PUT users/shop~c", LOGIN | {"permissions": {"shop": ALL}}, 403),
        ("eu", "PUT users/shop~c", LOGIN | {"permissions": {"shop": EU, "payroll": EU}}, 403),
        ("guest", "GET users/shop~c", None, 404),
        ("eu", "PUT users/shop~c", LOGIN | {"permissions": {"shop": EU}}, 201),
        ("eu", "PUT permissions/shop/shop~c", NOTHING | {"read": r"^eu-orders-\d+$"}, 204),
        ("eu", "PUT permissions/shop/shop~c", NOTHING | {"read": "eu-"}, 403),
        ("eu", "PUT permissions/shop/shop~c", NOTHING | {"read": "^eu-|secret"}, 403),
        ("eu", "PUT permissions/shop/shop~c", NOTHING | {"subscribe": ["a/#"]}, 403),
        ("eu", "PUT permissions/payroll/shop~c", NOTHING, 403),
        ("eu", "PUT users/shop~c/tags", {"tags": ["policymaker"]}, 403),
        ("eu", "PUT users/shop~c/team", {"team": "payroll"}, 403),
        ("eu", "PUT users/shop~c", LOGIN | {"team": ""}, 403),
        ("eu", "POST access-keys", {"user": "shop~c"}, 403),
        ("team", "PUT permissions/shop/shop~c", ALL, 204),
        ("eu", "PUT users/shop~c", {"password": "mine"}, 403),
        ("eu", "DELETE users/shop~c", None, 403),
    ],
    "an administrator steps in": [
        ("team", "PUT users/shop~d", LOGIN, 201),
        ("guest", "PUT permissions/payroll/shop~d", NOTHING, 201),
        ("team", "PUT users/shop~d", {"password": "mine"}, 403),
        ("team", "PUT permissions/shop/shop~d", ALL, 403),
        ("team", "DELETE users/shop~d", None, 403),
        ("team", "GET users/shop~d/permissions", None, 200),
        ("team", "GET users?with_vhosts=true", None, 200),
        ("rival", "GET users/shop~d", None, 404),
        ("guest", "DELETE permissions/payroll/shop~d", None, 204),
        ("guest", "PUT users/shop~d/tags", {"tags": ["monitoring"]}, 204),
        ("team", "PUT users/shop~d", LOGIN | {"tags": ""}, 403),
        ("guest", "PUT users/shop~d", LOGIN | {"tags": "", "loopback_only": True}, 204),
        ("team", "PUT users/shop~d", LOGIN | {"loopback_only": False}, 403),
        ("team", "PUT users/shop~d", {"password": "mine"}, 204),
        ("guest", "PUT users/shop~d/team", {"team": ""}, 204),
        ("team", "GET users/shop~d", None, 404),
        ("guest", "PUT users/handed-over", LOGIN | {"team": "missing"}, 400),
        ("guest", "PUT users/handed-over", LOGIN | {"team": "shop"}, 201),
        ("team", "PUT permissions/shop/handed-over", ALL, 201),
    ],
    "limits": [
        ("team", "PUT users/shop~e", LOGIN | {"limits": {"max-channels": 5}}, 201),
        ("team", "PUT user-limits/shop~e/max-channels", {"value": 50}, 204),
        ("team", "PUT user-limits/shop~e/max-chanels", {"value": 50}, 400),
        ("team", "DELETE user-limits/shop~e/max-channels", None, 204),
        ("guest", "PUT user-limits/shop~e/max-channels", {"value": 10}, 204),
        ("team", "PUT user-limits/shop~e/max-channels", {"value": 11}, 403),
        ("team", "PUT user-limits/shop~e/max-channels", {"value": -1}, 403),
        ("team", "PUT users/shop~e", LOGIN | {"limits": {"max-channels": 11}}, 403),
        ("team", "DELETE user-limits/shop~e/max-channels", None, 403),
        ("team", "PUT user-limits/shop~e/max-channels", {"value": 9}, 204),
        ("team", "DELETE users/shop~e", None, 403),
        ("guest", "PUT vhost-limits/payroll/max-queues", {"value": 100}, 204),
        ("guest", "PUT vhost-limits/shop/max-queues", {"value": 100}, 204),
        ("team", "GET vhost-limits?with_usage=true", None, 200),
        ("team", "GET vhost-limits/payroll", None, 403),
        ("team", "PUT vhost-limits/shop/max-queues", {"value": 200}, 403),
        ("team", "DELETE vhost-limits/shop/max-queues", None, 403),
        ("viewer", "GET vhost-limits", None, 403),
    ],
    "operator policies and traces": [
        ("guest", "PUT operator-policies/payroll/cap", POLICY, 201),
        ("team", "PUT operator-policies/shop/cap", POLICY, 403),
        ("team", "GET operator-policies", None, 200),
        ("team", "GET trace/payroll", None, 403),
        ("viewer", "GET trace/shop", None, 403),
    ],
}


@pytest.mark.parametrize("story", STORIES)
def test_requests(broker, story):
    for user, line, body, status in STORIES[story]:
        answer = request(broker, user, *line.split(), body)
        assert answer.status == status, (user, line, body, answer.json)
        if user in ("team", "eu") and "payroll" not in f"{line} {body}":
            assert "payroll" not in str(answer.json), line


def test_a_team_sees_only_its_application_users_and_their_connections(broker):
    create(broker, "shop~seen")
    with connect(broker, "shop~seen"), connect(broker, "legacy"), connect(broker, "payroll~app", vhost="payroll"):
        eventually(lambda: len(do(broker, "guest", "GET", "connections")) == 3)
        assert [it["user"] for it in do(broker, "team", "GET", "connections")] == ["shop~seen"]
        assert do(broker, "viewer", "GET", "connections") == []
    users = do(broker, "team", "GET", "users")
    assert {(it["team"], it["password_hash"]) for it in users} == {("shop", "")}
    for path in "permissions", "user-limits", "search?q=legacy":
        assert "legacy" not in str(do(broker, "team", "GET", path))
    assert "shop~seen" in str(do(broker, "team", "GET", "search?q=seen"))


def test_its_limit_applies_and_its_changes_are_audited(broker):
    create(broker, "shop~limited")
    do(broker, "guest", "PUT", "user-limits/shop~limited/max-connections", {"value": 5})
    do(broker, "team", "PUT", "user-limits/shop~limited/max-connections", {"value": 1})
    with connect(broker, "shop~limited"), pytest.raises(AMQPConnectionError, match=r"limit \(1\)"):
        connect(broker, "shop~limited")
    do(broker, "team", "DELETE", "user-limits/shop~limited/max-connections")
    assert do(broker, "team", "GET", "user-limits/shop~limited") == [{"user": "shop~limited", "value": {"max-connections": 5}}]
    entries = [entry for entry in do(broker, "guest", "GET", "activity") if entry["user"] == "team"]
    changes = [change for entry in entries for change in entry["changes"] if change["name"] == "shop~limited"]
    assert {change["kind"] for change in changes} == {"user", "permission"}
    values = [it for change in changes for it in change["values"]]
    assert {"field": "team", "new": "shop"} in values
    assert {"field": "team_limits.max-connections", "new": 1} in values


def test_no_other_backend_logs_in_the_name_of_its_user(broker):
    connect(broker, "shop~shared", PASSWORD).close()
    create(broker, "shop~shared")
    with pytest.raises(AMQPConnectionError):
        connect(broker, "shop~shared", PASSWORD)


def test_it_inherits_no_session_of_an_earlier_user(broker):
    do(broker, "guest", "PUT", "users/shop~earlier", LOGIN | {"permissions": {"payroll": ALL}})
    with Mqtt(broker.ports["mqtt"], 5, "earlier", user="payroll:shop~earlier", password="secret", lasts_s=600) as device:
        device.subscribe("salaries", 1)
    do(broker, "guest", "DELETE", "users/shop~earlier")
    answer = request(broker, "team", "PUT", "users/shop~earlier", LOGIN)
    assert answer.status == 412 and "payroll" not in answer.json["reason"]


def publish(broker, queue, vhost="shop"):
    body = {"routing_key": queue, "payload": queue, "properties": {"delivery_mode": 2}}
    do(broker, "guest", "POST", f"exchanges/{vhost}/amq.default/publish", body)


def test_a_trace_shows_only_what_the_team_may_read(broker):
    queues = [("payroll", "eu-traced"), ("shop", "us-traced"), ("shop", "eu-traced")]
    for vhost, queue in queues:
        do(broker, "guest", "PUT", f"queues/{vhost}/{queue}", {"durable": True})
    do(broker, "guest", "PUT", "users/reader", LOGIN | {"tags": "policymaker", "permissions": {"shop": NOTHING | {"read": "^eu-"}}})
    trace = urllib.request.Request(f"http://127.0.0.1:{broker.ports['http']}/api/trace/shop?payload=true&count=1&seconds=30")
    trace.add_header("authorization", "Basic " + base64.b64encode(b"reader:secret").decode())
    with urllib.request.urlopen(trace, timeout=60) as lines:
        for vhost, queue in queues:
            publish(broker, queue, vhost)
        events = [json.loads(line) for line in lines if line.strip()]
    assert [(it["event"], it.get("payload")) for it in events] == [("publish", "eu-traced"), ("end", None)]


def test_it_restores_the_deletions_of_its_team(broker):
    for user, vhost, queue in ("team", "shop", "us-own"), ("guest", "shop", "removed"), ("rival", "payroll", "other"):
        do(broker, user, "PUT", f"queues/{vhost}/{queue}", {"durable": True})
        publish(broker, queue, vhost)
        do(broker, user, "DELETE", f"queues/{vhost}/{queue}")
    do(broker, "team", "PUT", "exchanges/shop/later", {"type": "x-delayed-message", "durable": True, "arguments": {"x-delayed-type": "fanout"}})
    delayed = {"routing_key": "", "payload": "", "properties": {"delivery_mode": 2, "headers": {"x-delay": 600_000}}}
    do(broker, "team", "PUT", "queues/shop/due", {"durable": True})
    do(broker, "team", "POST", "bindings/shop/e/later/q/due", {})
    do(broker, "team", "POST", "exchanges/shop/later/publish", delayed)
    do(broker, "team", "DELETE", "exchanges/shop/later")
    ids = {item["queue"]: item["id"] for item in do(broker, "guest", "GET", "trash")}
    assert [item["queue"] for item in do(broker, "team", "GET", "trash")] == ["later", "us-own"]
    for user, method, name, body, status in [
        ("team", "POST", "removed", {}, 404),
        ("team", "DELETE", "other", None, 404),
        ("eu", "POST", "us-own", {}, 403),
        ("eu", "DELETE", "us-own", None, 403),
        ("viewer", "POST", "us-own", {}, 403),
        ("keyed", "POST", "later", {}, 404),
        ("team", "POST", "later", {"to": "due"}, 403),
        ("team", "POST", "later", {}, 200),
        ("keyed", "POST", "us-own", {}, 200),
    ]:
        answer = request(broker, user, method, f"trash/{ids[name]}" + "/restore" * (method == "POST"), body)
        assert answer.status == status, (user, method, name, answer.json)
    with connect(broker, "team") as connection:
        assert connection.channel().basic_get("us-own")[2] == b"us-own"


def test_it_does_not_inherit_the_trash_of_an_earlier_team(broker):
    for user in "earlier", "later", "later":
        do(broker, "guest", "PUT", "vhosts/reused", {})
        do(broker, "guest", "PUT", f"users/{user}", LOGIN | {"tags": "policymaker", "permissions": {"reused": ALL}})
        assert do(broker, user, "GET", "trash") == []
        preview = do(broker, user, "POST", "definitions-preview/reused?prune=true", {"queues": [{"name": "private"}]})
        assert preview["pruning"]["in_trash"] == []
        do(broker, user, "PUT", "queues/reused/private", {"durable": True})
        publish(broker, "private", "reused")
        do(broker, user, "DELETE", "queues/reused/private")
        assert len(do(broker, user, "GET", "trash")) == 1
        do(broker, "guest", "DELETE", "vhosts/reused")
        if user == "later":
            do(broker, "guest", "DELETE", "users/later")


def test_it_cannot_take_over_the_secrets_of_an_import(broker):
    uri = "amqp://site:key@127.0.0.1:1"
    values = {"shovel": {"src-queue": "in", "dest-uri": uri}, "federation-upstream": {"uri": uri}}
    parameters = [{"vhost": "shop", "component": kind, "name": "imported", "value": it} for kind, it in values.items()]
    do(broker, "guest", "POST", "definitions", {"parameters": parameters})
    for action in "resume", "test":
        assert request(broker, "team", "POST", f"bridges/shop/imported/{action}", {}).status == 403
    assert request(broker, "team", "POST", "federation-upstreams/shop/imported/resume", {}).status == 403
    for kind in values:
        path = f"parameters/{kind}/shop/imported"
        masked = {"value": do(broker, "team", "GET", path)["value"]}
        assert request(broker, "team", "PUT", path, masked).status == 403
        do(broker, "guest", "DELETE", path)


def test_the_commands(broker, tmp_path):
    cli = Cli(broker, tmp_path)

    def team(line, code=0):
        return cli(f"{line} --user team", code, ISTHMUS_PASSWORD="secret")

    assert "begin with 'shop~'" in team("users create cart", 1)
    created = team("users create shop~cart shop~till --generate-password --full-access shop")
    connect(broker, *created.splitlines()[1].split("\t")).close()
    connect(broker, *team("users update shop~cart --generate-password").split()).close()
    team("limits create max-publish-bytes-per-second 1MiB --for-user shop~cart")
    cli("limits create max-bytes 10GiB --vhost shop")
    assert "not a whole number" in cli("limits create max-queues 1GiB --vhost shop", 1)
    listed = " ".join(team("limits list").split())
    assert "vhost shop max-bytes 10 GiB" in listed and "user shop~cart max-publish-bytes-per-second 1 MiB" in listed
    team("users delete shop~till")
    cli("users update legacy --team shop")
    assert "legacy" in team("users list")
    cli("users update legacy --team=")

    cli("policies create top . max-length=500 --operator --vhost shop")
    cli("policies update top max-length=600 --operator --vhost shop")
    assert "600" in team("policies list --operator") and "top" not in team("policies list")
    team("policies delete top --operator --vhost shop", 1)
    cli("policies delete top --operator --vhost shop")


def test_an_export_keeps_the_team_and_its_limits(broker):
    do(broker, "team", "PUT", "users/shop~exported", LOGIN | {"limits": {"max-channels": 3}})
    [user] = [it for it in do(broker, "guest", "GET", "definitions")["users"] if it["name"] == "shop~exported"]
    do(broker, "guest", "DELETE", "users/shop~exported")
    do(broker, "guest", "POST", "definitions", {"users": [user]})
    assert do(broker, "team", "GET", "user-limits/shop~exported")[0]["set_by_team"] == ["max-channels"]
