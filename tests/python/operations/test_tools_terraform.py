"""What Terraform's provider for RabbitMQ (cyrilgdn/rabbitmq 1.10, on rabbit-hole 2) asks of the
management API: it makes a resource, reads it back, and plans a change for ever if it finds another
one than it has made.
"""

import urllib.parse

from test_management import ask


def create(broker, path, body, read=None):
    """As the provider does it: the resource must not be there, is made, and is read."""
    read = read or path
    missing = ask(broker, "GET", read)
    # It decodes these two and goes on only after a 404.
    assert (missing.status, set(missing.json)) == (404, {"error", "reason"}), read
    made = ask(broker, "PUT", path, body)
    assert made.status in (201, 204), made
    return ask(broker, "GET", read).json


def delete(broker, path):
    assert ask(broker, "DELETE", path).status == 204
    # Destroying what is gone already is no error to it, if it is told so.
    assert ask(broker, "DELETE", path).status == 404


def test_virtual_hosts_and_their_limits(isthmus, name):
    settings = {"description": "orders", "tags": None, "default_queue_type": "quorum",
                "tracing": False}
    vhost = create(isthmus, f"vhosts/{name}", settings)
    assert (vhost["name"], vhost["description"], vhost["tracing"]) == (name, "orders", False)
    assert vhost["default_queue_type"] == "quorum"
    assert ask(isthmus, "GET", f"vhost-limits/{name}").json == []
    for limit, value in [("max-connections", 10), ("max-queues", 20)]:
        path = f"vhost-limits/{name}/{limit}"
        assert ask(isthmus, "PUT", path, {"value": value}).status == 204
    limits, = ask(isthmus, "GET", f"vhost-limits/{name}").json
    assert limits == {"vhost": name, "value": {"max-connections": 10, "max-queues": 20}}
    # A change of the description keeps the rest.
    assert ask(isthmus, "PUT", f"vhosts/{name}", settings | {"description": "sales"}).status == 204
    assert ask(isthmus, "GET", f"vhosts/{name}").json["description"] == "sales"
    delete(isthmus, f"vhosts/{name}")


def test_users_and_permissions(isthmus, name):
    user = create(isthmus, f"users/{name}",
                  {"name": "", "tags": "management,policymaker", "password": "a good one"})
    assert (user["name"], user["tags"]) == (name, ["management", "policymaker"])
    asked = {"configure": "", "write": "^orders$", "read": ".*"}
    permission = create(isthmus, f"permissions/%2F/{name}", asked)
    assert permission == asked | {"user": name, "vhost": "/"}
    path = f"topic-permissions/%2F/{name}"
    topics = create(isthmus, path, {"exchange": "amq.topic", "write": "^a", "read": ".*"})
    # It takes the first one for the user and the virtual host.
    assert topics == [{"user": name, "vhost": "/", "exchange": "amq.topic", "write": "^a",
                       "read": ".*"}]
    delete(isthmus, path)
    delete(isthmus, f"permissions/%2F/{name}")
    assert ask(isthmus, "PUT", f"user-limits/{name}/max-channels", {"value": 5}).status == 204
    assert ask(isthmus, "GET", f"user-limits/{name}").json[0]["value"] == {"max-channels": 5}
    assert ask(isthmus, "DELETE", f"user-limits/{name}/max-channels").status == 204
    delete(isthmus, f"users/{name}")


def test_exchanges_queues_and_bindings(isthmus, name):
    arguments = {"alternate-exchange": "amq.fanout"}
    exchange = create(isthmus, f"exchanges/%2F/{name}",
                      {"type": "topic", "durable": True, "arguments": arguments})
    kept = [exchange[field] for field in ("type", "durable", "auto_delete")]
    assert kept == ["topic", True, False]
    assert exchange["arguments"] == arguments
    for arguments in {}, {"x-queue-type": "quorum", "x-delivery-limit": 5, "x-message-ttl": 5000}:
        queue = create(isthmus, f"queues/%2F/{name}",
                       {"type": "", "durable": True, "arguments": arguments})
        assert (queue["durable"], queue["auto_delete"]) == (True, False)
        # Any other argument would have the queue deleted and made anew.
        assert queue["arguments"] == arguments
        if not arguments:
            assert ask(isthmus, "DELETE", f"queues/%2F/{name}?").status == 204

    between = f"bindings/%2F/e/{name}/q/{name}"
    for key, arguments in [("", {}), ("a.#", {}), ("a/b c", {"x-match": "all", "n": 1})]:
        binding = {"source": name, "vhost": "", "destination": name, "destination_type": "queue",
                   "routing_key": key, "arguments": arguments, "properties_key": ""}
        made = ask(isthmus, "POST", between, binding)
        assert made.status == 201
        # The end of this header is how it knows the binding from then on.
        properties = urllib.parse.unquote(made.headers["location"].split("/")[-1])
        found = [one for one in ask(isthmus, "GET", between).json
                 if one["properties_key"] == properties]
        assert found == [binding | {"vhost": "/", "properties_key": properties}]
        delete(isthmus, f"{between}/{urllib.parse.quote(properties, safe='')}")
    delete(isthmus, f"queues/%2F/{name}")
    delete(isthmus, f"exchanges/%2F/{name}")


def test_policies(isthmus, name):
    for kind, apply_to in [("policies", "all"), ("operator-policies", "queues")]:
        asked = {"vhost": "/", "name": name, "pattern": f"^{name}$", "apply-to": apply_to,
                 "priority": 0, "definition": {"max-length": 5, "overflow": "reject-publish"}}
        assert create(isthmus, f"{kind}/%2F/{name}", asked) == asked
        delete(isthmus, f"{kind}/%2F/{name}")


def test_shovels_and_upstreams_are_kept(isthmus, name):
    """A plan that has them can be applied, and shows no change afterwards."""
    shovel = {"src-uri": ["amqp://"], "src-queue": f"{name}.a", "dest-uri": ["amqp://"],
              "dest-queue": f"{name}.b",
              "ack-mode": "on-confirm", "src-delete-after": "never"}
    for component, value in [("shovel", shovel), ("federation-upstream", {"uri": "amqp://a"})]:
        path = f"parameters/{component}/%2F/{name}"
        shown = create(isthmus, path, {"value": value})
        assert shown == {"component": component, "vhost": "/", "name": name, "value": value}
        delete(isthmus, path)
