"""A team's user, who manages one virtual host, learns nothing of another from any route."""

import base64
import itertools
import re
import urllib.error
import urllib.request

import pika

from helpers import eventually
from rawmqtt import Mqtt
from test_mqtt import api

OTHER = "payroll"
EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}
# Requests for these wait for events.
STREAMED = ("/trace/",)


def get(broker, path):
    """The status and the body of the team's request."""
    request = urllib.request.Request(f"http://127.0.0.1:{broker.ports['http']}{path}")
    request.add_header("authorization", "Basic " + base64.b64encode(b"team:secret").decode())
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, response.read().decode(errors="replace")
    except urllib.error.HTTPError as refusal:
        return refusal.code, ""


def fill(broker, vhost, name):
    """Creates a user, and an object of each kind, with `name`."""
    api(broker, "PUT", f"vhosts/{vhost}", {})
    api(broker, "PUT", f"users/{name}", {"password": "secret", "tags": "policymaker"})
    for user in name, "guest":
        api(broker, "PUT", f"permissions/{vhost}/{user}", EVERYTHING)
    policy = {"pattern": name, "definition": {"max-length": 10}}
    for kind, body in {
        "queues": {"durable": True, "arguments": {"x-dead-letter-exchange": "missing"}},
        "exchanges": {"type": "topic", "durable": True},
        "topics": {},
        "policies": policy,
        "operator-policies": policy | {"apply-to": "queues"},
        "parameters/shovel": {"value": {"src-queue": f"{name}-a", "dest-queue": f"{name}-b"}},
        "parameters/federation-upstream": {"value": {"uri": "amqp://127.0.0.1:1"}},
    }.items():
        api(broker, "PUT", f"{kind}/{vhost}/{name}", body)
    api(broker, "PUT", f"data-streams/{vhost}/{name}-shards", {"shards": 1})
    api(broker, "PUT", f"vhost-limits/{vhost}/max-queues", {"value": 100})
    api(broker, "POST", f"queues/{vhost}/{name}/send", {"body": name})


def test_no_route_shows_another_virtual_host(own_isthmus):
    broker = own_isthmus
    fill(broker, "shop", "team")
    fill(broker, OTHER, f"{OTHER}-1")
    name = f"{OTHER}-1"
    parameters = pika.ConnectionParameters(*broker.amqp, OTHER, pika.PlainCredentials(name, "secret"))
    with (
        pika.BlockingConnection(parameters) as connection,
        Mqtt(broker.ports["mqtt"], 5, name, user=f"{OTHER}:{name}", password="secret") as device,
    ):
        connection.channel().basic_consume(name, lambda *_: None)
        device.subscribe(name)
        eventually(lambda: len(api(broker, "GET", f"vhosts/{OTHER}/connections")[1]) >= 2, 60)
        paths = api(broker, "GET", "openapi.json")[1]["paths"]
        routes = [f"/api{path}" for path, methods in paths.items()
                  if "get" in methods and not path.startswith(STREAMED)]
        allowed, leaks = set(), []
        for route, (vhost, own) in itertools.product(routes, [("shop", "team"), (OTHER, name)]):
            path = re.sub(r"\{\w+\}", own, route.replace("{vhost}", vhost))
            status, text = get(broker, path + "?q=pay" * route.endswith("search"))
            if status == 200:
                allowed.add(path)
                # A response may repeat the name that was asked for, and some checks always pass.
                is_entered = "{vhost}" in route and vhost == OTHER and "/health/" not in route
                if is_entered or (OTHER in text and OTHER not in path):
                    leaks.append((path, text[:300]))
    assert leaks == []
    assert {"/api/overview", "/api/queues", "/api/policies/shop/team", "/api/findings"} <= allowed
