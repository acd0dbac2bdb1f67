"""The management API and the metrics have every route, field and label of the earlier releases."""

import contextlib
import re
import shutil
from urllib.parse import quote

import pytest
from proton.utils import BlockingConnection

import mqttclient
import rawopenwire as wire
import state_format_2
import state_format_3
from helpers import Consumer
from rawstomp import Stomp
from releases import RELEASES, release_file
from versions import assert_kept, has_format_3, old_site, shape
from webhook import Webhook

pytestmark = pytest.mark.parametrize("commit", RELEASES)
ROUTE = re.compile(r'^ +(get|put|post|delete) +"/api/([^"]+)"', re.MULTILINE)
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
POLICY = state_format_3.policy(Action="sqs:*", Resource="*")
TRUST = state_format_3.policy(
    Action="sts:AssumeRole", Principal={"AWS": "arn:aws:iam::000000000000:root"}
)
MESSAGE = {
    "routing_key": "x",
    "payload": "m",
    "payload_encoding": "string",
    "properties": {"delivery_mode": 2},
}
# The bodies of requests, by the end of the route or else its beginning.
BODIES = {
    "/act": {"do": "copy", "to": "policies", "all": True},
    "/publish": MESSAGE,
    "/route": MESSAGE,
    "/get": {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"},
    "/bulk-delete": {"users": ["none"]},
    "/policies/{policy}": POLICY,
    "/subscriptions": {"protocol": "sqs", "endpoint": "arn:aws:sqs:eu-west-1:000000000000:x"},
    "/subscriptions/{id}": {"attributes": {"RawMessageDelivery": "true"}},
    "/{limit}": {"value": 100},
    "/actions": {"action": "sync"},
    "login": {"username": "guest", "password": "guest"},
    "users": {"password": "x", "tags": "management"},
    "permissions": ALL,
    "topic-permissions": ALL | {"exchange": "x"},
    "queues": {"durable": True},
    "exchanges": {"type": "topic", "durable": True},
    "bindings": {"routing_key": "x"},
    "policies": {"pattern": "^x$", "definition": {"max-length": 9}},
    "operator-policies": {"pattern": "^x$", "definition": {"max-length": 9}},
    "parameters": {"value": {"a": 1}},
    "global-parameters": {"value": 1},
    "access-keys/{id}": {"active": True},
    "access-keys": {"user": "x"},
    "iam/users": {"policies": {"p": POLICY}},
    "iam/roles": {"trust_policy": TRUST, "policies": {"p": POLICY}},
}
CREATED_FIRST = (
    "users/{user}",
    "queues/{vhost}/{name}",
    "exchanges/{vhost}/{name}",
    "topics/{vhost}/{name}",
    "permissions/{vhost}/{user}",
    "iam/roles/{vhost}/{name}",
)


def routes():
    """Those of dfe51ce2, which include those of 6153206: create first, then read, then delete."""

    def order(route):
        method, path = route
        if method == "DELETE":
            return (
                3,
                path.startswith(("users", "vhosts", "connections")),
                path in CREATED_FIRST,
                -len(path),
            )
        if method == "PUT" and path in CREATED_FIRST:
            return 0, CREATED_FIRST.index(path)
        # A POST creates each object that has an id.
        return (2,) if method == "GET" else (1, method == "PUT" and "{id}" in path)

    source = release_file("dfe51ce2", "src/admin/src/api/routes.rs")
    found = [(method.upper(), path) for method, path in ROUTE.findall(source)]
    # A trace never ends.
    return sorted((route for route in found if not route[1].startswith("trace/")), key=order)


def request(site, method, route):
    """The path and body of a request to objects that exist. Most are called `x`."""

    def first(path, field, within=None, **wanted):
        status, rows = site.ask("GET", path)
        rows = (rows[within] if within else rows) if status == 200 else []
        return next((row[field] for row in rows if wanted.items() <= row.items()), "none")

    family = route.split("/")[0]
    names = {
        "vhost": "%2F",
        "kind": "q",
        "component": "tool",
        "action": "restart",
        "within": 1,
        "unit": "days",
        "port": site.ports["amqp"],
        "protocol": "amqp",
        "by": "user",
        "client": "mqtt-offline-sessionsv5",
        "limit": "max-connections",
    }
    looked_up = {
        ("auth", "node"): lambda: first("nodes", "name"),
        ("nodes", "name"): lambda: first("nodes", "name"),
        ("connections", "name"): lambda: first("connections", "name", protocol="AMQP 0-9-1"),
        ("channels", "channel"): lambda: first("channels", "name"),
        ("jobs", "id"): lambda: first("jobs", "id"),
        ("access-keys", "id"): lambda: first("access-keys", "id", user="x"),
        ("topics", "id"): lambda: first("topics/%2F/x", "id", "subscriptions"),
        ("transactions", "xid"): lambda: first("transactions", "xid"),
        ("activity", "id"): lambda: first("activity", "id"),
    }
    names |= {
        name: quote(str(find()), safe="")
        for (of, name), find in looked_up.items()
        if of == family and f"{{{name}}}" in route
    }
    names |= {
        "bridges": {"name": "bridges"},
        "shovels": {"name": "bridges"},
        "vhost-limits": {"name": "%2F"},
        "retained": {"exchange": "amq.topic", "routing_key": "retained-messages.a"},
        "transactions": {"user": "guest"},
        "connections": {"user": "guest" if method == "GET" else "x"},
        "vhosts": {} if method == "GET" else {"vhost": "x"},
    }.get(family, {})
    path = re.sub(r"\{(\w+)}", lambda name: str(names.get(name[1], "x")), route)
    path += {
        "connection-groups/{by}/connections": "?name=guest",
        "users/{user}/may": "?vhost=%2F&what=publish&name=x&key=x",
    }.get(route, "")
    if (method, route) == ("DELETE", "topic-permissions/{vhost}/{user}"):
        # The route before this one has deleted the only one.
        site.api("PUT", path, BODIES["topic-permissions"])
    if route == "backup":
        return path, {"directory": f"{site.data_dir}-backup"}
    body = next(
        (body for key, body in BODIES.items() if route.endswith(key) and key[0] == "/"), None
    )
    body = body or next((body for key, body in BODIES.items() if route.startswith(key)), {})
    return path, body if method in ("PUT", "POST") else None


@contextlib.contextmanager
def clients_of_every_protocol(site):
    with contextlib.ExitStack() as stack:
        site.fill("held", [b"m"] * 10)
        # It is not closed here, because one of the requests closes it.
        channel = state_format_2.connect(site, "guest", "/").channel()
        channel.basic_qos(prefetch_count=1)
        Consumer(channel, "held").wait_for(1)
        stack.enter_context(mqttclient.Client(site.ports["mqtt"], client_id="online")).subscribe(
            "t"
        )
        stack.enter_context(Stomp(site.ports["stomp"])).subscribe("/topic/t")
        if has_format_3(site.commit):
            stack.enter_context(wire.OpenWire(site.ports["any"])).login().consume("topic://t")
            connection = BlockingConnection(site.uri(), 20, allowed_mechs="PLAIN")
            stack.callback(connection.close)
            connection.create_receiver("topic://t", credit=1)
        yield


def metrics(site):
    text = site.get("/metrics")[1]
    found = {
        name: {"type": kind}
        for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE)
    }
    for name, labels in re.findall(r"^(\w+)(\{.*})? \S+$", text, re.MULTILINE):
        for label, value in re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels):
            # The broker's own version changes with each release.
            is_release = label.endswith("version") and value.startswith("0.")
            found.setdefault(name, {}).setdefault(label, {})["0" if is_release else value] = True
    return found


def answers(site, asked):
    """Removes the routes that the broker does not have from `asked`."""
    found = {
        path: {"status": status, "fields": shape(answer)}
        for path in ("/health/live", "/health/ready")
        for status, answer in [site.ask("GET", path)]
    }
    for method, route in list(asked):
        status, answer = site.ask(method, *request(site, method, route))
        if status in (404, 405):
            asked.remove((method, route))
        else:
            if route == "openapi.json":
                # Its schemas are generated, and named after Rust types.
                del answer["components"]
            if route == "nodes/{name}/memory" and answer["memory"] == "not_available":
                # RabbitMQ's placeholder for the breakdown, which 0.4 supplies.
                answer["memory"] = None
            found[f"{method} {route}"] = {"status": status, "fields": shape(answer)}
    return found


def observe(tmp_path, commit, look):
    """What `look` sees of the same data, in the old release and in the release under test."""
    sns = {"aws.sns.targets": '["127.0.0.1"]'} if has_format_3(commit) else {}
    site, views = old_site(commit, tmp_path / "data", sns), []
    with Webhook() as site.webhook, site:
        site.kept_open = []
        for kind in state_format_2.KINDS + state_format_3.KINDS * has_format_3(commit):
            kind(site, kind.__name__.replace("_", "-"))
        for name, program in (("old", site.program), ("new", None)):
            site.stop()
            site.program = program
            site.data_dir = shutil.copytree(tmp_path / "data", tmp_path / name)
            with clients_of_every_protocol(site.start()):
                views.append(look(site))
    return views


def test_routes_and_fields_remain(tmp_path, commit):
    asked = routes()
    old, new = observe(tmp_path, commit, lambda site: answers(site, asked))
    print(f"{len(old)} routes")
    assert_kept(old, new)
    assert asked == routes() if has_format_3(commit) else "GET overview" in old


def test_metrics_remain(tmp_path, commit):
    old, new = observe(tmp_path, commit, metrics)
    print(f"{len(old)} metrics")
    assert "type" in old["isthmus_connections"]
    assert_kept(old, new)
