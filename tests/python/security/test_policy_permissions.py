"""A policymaker redirects only messages that it may read. test_policy_keys.py has the JMS keys."""

import pytest

from broker import Broker
from helpers import eventually
from test_management import ask
from test_mqtt import api, permit

OWN = r"^(shop\..*|amq\..*|mqtt-subscription-.*|Consumer\.shop\..*)$"
DLX, KEY, ALTERNATE = "dead-letter-exchange", "dead-letter-routing-key", "alternate-exchange"


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("policy-permissions") / "data") as broker:
        for user, pattern in ("shop", OWN), ("wide", ".*"), ("no-topics", ".*"):
            permit(broker, user, write=pattern, read=pattern)
            api(broker, "PUT", f"users/{user}/tags", {"tags": ["policymaker"]})
        for user, exchange in ("shop", "amq.topic"), ("shop", "amq.default"), ("no-topics", "events"):
            keys = {"exchange": exchange, "write": r"^shop\.", "read": r"^shop\."}
            api(broker, "PUT", f"topic-permissions/%2F/{user}", keys)
        uri = f"amqp://127.0.0.1:{broker.ports['amqp']}"
        for name, more in ("plain", {}), ("fixed", {"queue": "payroll"}):
            api(broker, "PUT", f"parameters/federation-upstream/%2F/{name}", {"value": {"uri": uri} | more})
        yield broker


def set_policy(broker, user, pattern, definition, apply_to="all"):
    body = {"pattern": pattern, "definition": definition, "apply-to": apply_to}
    return ask(broker, "PUT", "policies/%2F/p", body, f"{user}:secret")


@pytest.mark.parametrize(("pattern", "definition", "missing"), [
    ("^payroll$", {DLX: "shop.dead"}, "read access to queue 'payroll'"),
    ("^payroll$", {"message-ttl": 0}, "read access to queue 'payroll'"),
    ("^payroll$", {"expires": 1000}, "read access to queue 'payroll'"),
    ("^payroll$", {"expires-when-empty": 1000}, "read access to queue 'payroll'"),
    ("^payroll$", {"max-age": "1s"}, "read access to queue 'payroll'"),
    ("^payroll$", {"last-value-key": "JMSType"}, "read access to queue 'payroll'"),
    ("^payroll$", {"x-message-deduplication": True}, "read access to queue 'payroll'"),
    ("^payroll$", {"undeliverable": "discard"}, "read access to queue 'payroll'"),
    ("^payroll$", {"transient-messages": "memory"}, "read access to queue 'payroll'"),
    (".*", {"max-length": 0}, "read access"),
    (r"^Consumer\.shop\.", {"max-length": 0}, "all queues, exchanges and topics"),
    ("^shop", {DLX: "shop.dead"}, "read access"),
    (r"shop\.", {DLX: "shop.dead"}, "read access"),
    (r"^(shop\.a|later)$", {DLX: "shop.dead"}, "queue 'later'"),
    (r"^shop\.", {DLX: "payroll"}, "write access to exchange 'payroll'"),
    (r"^shop\.", {DLX: "", KEY: "payroll"}, "topic 'payroll'"),
    ("^payroll$", {KEY: "shop.a"}, "read access to queue 'payroll'"),
    ("^payroll$", {ALTERNATE: "shop.rest"}, "read access to exchange 'payroll'"),
    (r"^shop\.", {ALTERNATE: "payroll"}, "write access to exchange 'payroll'"),
    (r"^amq\.topic$", {ALTERNATE: "shop.rest"}, "amq.topic"),
    (r"^amq\.t", {ALTERNATE: "shop.rest"}, "all routing keys"),
    (r"^amq\.gen-", {DLX: "shop.dead"}, "all queues, exchanges and topics"),
    ("^mqtt-subscription-", {"dead-letter-queue": "shop.a"}, "all queues, exchanges and topics"),
    (r"^Consumer\.shop\.", {DLX: "shop.dead"}, "all queues, exchanges and topics"),
    ("^payroll$", {"federation-upstream": "plain"}, "read access"),
    (r"^shop\.f$", {"federation-upstream": "fixed"}, "all queues, exchanges and topics"),
    (r"^shop\.f$", {"federation-upstream-set": "all"}, "all queues, exchanges and topics"),
])
def test_refused(broker, pattern, definition, missing):
    answer = set_policy(broker, "shop", pattern, definition)
    assert answer.status == 403
    assert missing in answer.json["reason"]
    assert set_policy(broker, "wide", pattern, definition).status in (201, 204)


@pytest.mark.parametrize(("pattern", "definition"), [
    (r"^shop\.", {DLX: "shop.dead", KEY: "any", ALTERNATE: "shop.rest"}),
    (r"^shop\.f$", {"federation-upstream": "plain"}),
    (r"^shop\.", {"max-length": 1000}),
    (r"^shop\.", {"expires": 3_600_000}),
    ("^payroll$", {"transient-messages": "store", "undeliverable": "park"}),
])
def test_allowed(broker, pattern, definition):
    assert set_policy(broker, "shop", pattern, definition).status in (201, 204)


def test_topic_permissions_count(broker):
    assert set_policy(broker, "no-topics", ".*", {DLX: "shop.dead"}).status == 403
    assert set_policy(broker, "no-topics", "^ev", {ALTERNATE: "shop.rest"}).status == 403
    assert set_policy(broker, "no-topics", "^orders", {ALTERNATE: "shop.rest"}).status in (201, 204)


def test_an_allowed_policy_applies_to_later_queues(broker):
    definition = {DLX: "", KEY: "shop.dead", "message-ttl": 0}
    assert set_policy(broker, "shop", r"^shop\.in", definition).status in (201, 204)
    for queue in "shop.in", "shop.dead":
        api(broker, "PUT", f"queues/%2F/{queue}", {"durable": True})
    message = {"routing_key": "shop.in", "payload": "m", "payload_encoding": "string", "properties": {}}
    api(broker, "POST", "exchanges/%2F/amq.default/publish", message)
    eventually(lambda: api(broker, "GET", "queues/%2F/shop.dead")[1]["messages"] == 1)


def test_other_routes_need_an_administrator(broker):
    policy = {"vhost": "/", "name": "i", "pattern": "^payroll$", "definition": {DLX: "shop.dead"}}
    assert ask(broker, "POST", "definitions", {"policies": [policy]}, "shop:secret").status == 403
    own = ask(broker, "POST", "definitions/%2F", {"policies": [policy]}, "shop:secret")
    assert "refused for user 'shop'" in own.json["left_out"][0]["reason"]
    assert ask(broker, "GET", "policies/%2F/i").status == 404
    assert ask(broker, "PUT", "operator-policies/%2F/i", policy, "shop:secret").status in (400, 403)
    # As in RabbitMQ, an administrator needs no permissions for it.
    api(broker, "PUT", "users/root", {"password": "secret", "tags": "administrator"})
    assert ask(broker, "POST", "definitions", {"policies": [policy]}, "root:secret").status == 204


def test_an_upstream_set_cannot_redirect_an_existing_policy(broker):
    path = "parameters/federation-upstream-set/%2F/shared"
    body = {"value": [{"upstream": "plain", "queue": "payroll"}]}
    assert ask(broker, "PUT", path, body, "wide:secret").status == 201
    refused = ask(broker, "PUT", path, body, "shop:secret")
    assert refused.status == 403
    assert "all queues, exchanges and topics" in refused.json["reason"]
