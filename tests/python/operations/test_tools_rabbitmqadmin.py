"""`rabbitmqadmin` against the management API.

Version 3 is a Python script that comes with RabbitMQ 3.x; it is run where Debian's rabbitmq-server
is installed. Version 2 of rabbitmqadmin-ng, its successor, is a program in Rust that refuses an
answer in which a field is missing or of another type. Here are its requests, and the types that
rabbitmq_http_client, the library below it, gives to the fields.
"""

import contextlib
import json
import shutil
import socket
import subprocess

import pytest
from pika.exceptions import AMQPError
from test_management import ask
from test_monitoring import connect

# `?`: may be missing or null; `=`: may be missing, not null.
TYPES = {
    "overview": """cluster_name:text node:text rabbitmq_version:text product_name:text
        product_version:text cluster_tags:map? statistics_db_event_queue:u64 churn_rates:map
        queue_totals:map object_totals:map message_stats:map listeners:list""",
    "nodes": """name:text uptime:u32 run_queue:u32 processors:u32 os_pid:text fd_total:u32
        proc_total:u32 mem_limit:u64 mem_alarm:flag disk_free_limit:u64 disk_free_alarm:flag
        rates_mode:text enabled_plugins:list being_drained:flag applications:list=
        rabbitmq_version:text?""",
    "vhosts": "name:text tags:list? description:text? default_queue_type:text? metadata:map?",
    "users": "name:text tags:list password_hash:text",
    "connections": """name:text node:text state:text? protocol:text user:text connected_at:u64
        host:text? port:u32? peer_host:text? peer_port:u32? channel_max:u16? channels:u16=
        client_properties:map""",
    "channels": """number:u32 name:text connection_details:map vhost:text state:text
        consumer_count:u32 confirm:flag prefetch_count:u32 messages_unacknowledged:u32
        messages_unconfirmed:u32""",
    "consumers": """consumer_tag:text active:flag ack_required:flag prefetch_count:u32
        exclusive:flag arguments:map consumer_timeout:u64 queue:map channel_details:map""",
    "queues": """name:text vhost:text type:text durable:flag auto_delete:flag exclusive:flag
        arguments:map node:text= state:text= leader:text? members:list? online:list? memory:u64=
        consumers:u16= exclusive_consumer_tag:text? policy:text? message_bytes:u64=
        message_bytes_ready:u64= messages:u64= messages_unacknowledged:u64=""",
    "exchanges": "name:text vhost:text type:text durable:flag auto_delete:flag arguments:map",
    "bindings": """vhost:text source:text destination:text destination_type:text routing_key:text
        arguments:map properties_key:text?""",
    "permissions": "user:text vhost:text configure:text read:text write:text",
    "topic-permissions": "user:text vhost:text exchange:text read:text write:text",
    "policies": "name:text vhost:text pattern:text apply-to:text priority:i16 definition:map",
    "parameters": "name:text vhost:text component:text value:map",
    "vhost-limits": "vhost:text value:map",
    "user-limits": "user:text value:map",
    "feature-flags": """name:text state:text desc:text doc_url:text stability:text
        provided_by:text""",
    "get": """payload_bytes:u32 redelivered:flag exchange:text routing_key:text message_count:u32
        properties:map payload:text payload_encoding:text""",
}
TYPES["queues/detailed"] = TYPES["queues"]
TYPES["operator-policies"] = TYPES["policies"]


def has_type(value, kind):
    if kind in ("u16", "u32", "u64", "i16"):
        bits = int(kind[1:])
        least, beyond = (0, 2 ** bits) if kind[0] == "u" else (-2 ** (bits - 1), 2 ** (bits - 1))
        return type(value) is int and least <= value < beyond
    return isinstance(value, {"text": str, "flag": bool, "list": list, "map": dict}[kind])


def check(shown, route):
    """Each entry of a list, or one object, has the fields that the client insists on."""
    for one in shown if isinstance(shown, list) else [shown]:
        for field in TYPES[route].split():
            name, kind = field.rsplit(":", 1)
            value = one.get(name)
            if value is None and (kind[-1] == "?" or kind[-1] == "=" and name not in one):
                continue
            assert has_type(value, kind.rstrip("?=")), f"{route}: {name} is {value!r}, not {kind}"


@contextlib.contextmanager
def everything(broker, name):
    """A virtual host with one of each, made by the requests of rabbitmqadmin 2, and a consumer."""
    vhost, user = name, f"{name}-user"
    # `password`, salted, as the program hashes it.
    password_hash = "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR"
    made = [
        (f"vhosts/{vhost}", {"name": vhost, "description": "for a test", "tracing": False}),
        (f"users/{user}", {"name": user, "password_hash": password_hash, "tags": "monitoring"}),
        (f"permissions/{vhost}/{user}",
         {"user": user, "vhost": vhost, "configure": ".*", "read": ".*", "write": ".*"}),
        (f"permissions/{vhost}/guest",
         {"user": "guest", "vhost": vhost, "configure": ".*", "read": ".*", "write": ".*"}),
        (f"topic-permissions/{vhost}/{user}",
         {"exchange": "amq.topic", "write": "^a", "read": ".*"}),
        (f"exchanges/{vhost}/events",
         {"name": "events", "type": "topic", "durable": True, "auto_delete": False,
          "arguments": {}}),
        (f"queues/{vhost}/jobs",
         {"name": "jobs", "durable": True, "auto_delete": False, "exclusive": False,
          "arguments": {"x-queue-type": "quorum"}}),
        (f"policies/{vhost}/short",
         {"vhost": vhost, "name": "short", "pattern": "^jobs$", "apply-to": "quorum_queues",
          "priority": 3, "definition": {"max-length": 1000}}),
        (f"operator-policies/{vhost}/shorter",
         {"vhost": vhost, "name": "shorter", "pattern": "^jobs$", "apply-to": "queues",
          "priority": 0, "definition": {"max-length": 900}}),
        (f"parameters/shovel/{vhost}/old",
         {"name": "old", "vhost": vhost, "component": "shovel",
          "value": {"src-uri": "amqp://", "src-queue": "a", "dest-uri": "amqp://",
                    "dest-queue": "b", "src-predeclared": True, "reconnect-delay": 3600}}),
        (f"vhost-limits/{vhost}/max-queues", {"value": 100}),
        (f"user-limits/{user}/max-connections", {"value": 100}),
    ]
    for path, body in made:
        answer = ask(broker, "PUT", path, body)
        assert answer.status in (201, 204), (path, answer)
    bound = ask(broker, "POST", f"bindings/{vhost}/e/events/q/jobs", {"routing_key": "a.#"})
    assert bound.status == 201
    try:
        with connect(broker, name, virtual_host=vhost) as connection:
            channel = connection.channel()
            channel.basic_consume("jobs", lambda *_: None)
            yield vhost, user
    finally:
        assert ask(broker, "DELETE", f"vhosts/{vhost}").status == 204
        assert ask(broker, "DELETE", f"users/{user}").status == 204


def test_lists_have_the_types_that_version_2_insists_on(isthmus, name):
    with everything(isthmus, name) as (vhost, user):
        # A client that has not logged in must not spoil the list for everybody.
        with socket.create_connection(("127.0.0.1", isthmus.ports["amqp"])) as stranger:
            stranger.sendall(b"AMQP\0\0\x09\x01")
            assert stranger.recv(1)
            for route in TYPES.keys() - {"get"}:
                shown = ask(isthmus, "GET", route)
                assert shown.status == 200 and shown.json, route
                check(shown.json, route)
        for path, route in [
            (f"queues/{vhost}", "queues"), (f"queues/{vhost}/jobs", "queues"),
            (f"exchanges/{vhost}", "exchanges"), (f"policies/{vhost}/short", "policies"),
            (f"queues/{vhost}/jobs/bindings", "bindings"),
            (f"exchanges/{vhost}/events/bindings/source", "bindings"),
            (f"parameters/shovel/{vhost}", "parameters"), (f"vhost-limits/{vhost}", "vhost-limits"),
            (f"user-limits/{user}", "user-limits"),
        ]:
            shown = ask(isthmus, "GET", path)
            assert shown.status == 200 and shown.json, path
            check(shown.json, route)
        for route in "connections", "channels", "queues", f"queues/{vhost}", "exchanges":
            page = ask(isthmus, "GET", f"{route}?page=1&page_size=100").json
            check(page["items"], route.split("/")[0])
        node = ask(isthmus, "GET", "overview").json["node"]
        assert ask(isthmus, "GET", f"nodes/{node}/memory").json["memory"]["total"]["rss"] > 0
        for path in "deprecated-features", "deprecated-features/used", "global-parameters":
            assert isinstance(ask(isthmus, "GET", path).json, list)
        for check_of in "alarms", "local-alarms", "node-is-quorum-critical", "port-listener/{amqp}":
            path = f"health/checks/{check_of}".format(**isthmus.ports)
            assert ask(isthmus, "GET", path).json["status"] == "ok"


def test_definitions_have_the_types_that_version_2_insists_on(isthmus, name):
    with everything(isthmus, name) as (vhost, _):
        exported = ask(isthmus, "GET", "definitions").json
        for section in ("users", "vhosts", "permissions", "parameters", "policies", "exchanges",
                        "bindings"):
            assert exported[section], section
            check(exported[section], section)
        queues = [queue for queue in exported["queues"] if queue["vhost"] == vhost]
        assert [queue["name"] for queue in queues] == ["jobs"]
        imported = ask(isthmus, "POST", "definitions", exported)
        assert imported.status == 204, imported


def test_messages_are_published_and_got_by_version_2(isthmus, name):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}", {"name": name, "durable": True}).status == 201
    sent = {"routing_key": name, "payload": "hello", "payload_encoding": "string",
            "properties": {"delivery_mode": 2}}
    publish = "exchanges/%2F/amq.default/publish"
    assert ask(isthmus, "POST", publish, sent).json == {"routed": True}
    asked = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    got = ask(isthmus, "POST", f"queues/%2F/{name}/get", asked).json
    check(got, "get")
    assert [message["payload"] for message in got] == ["hello"]
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


@pytest.mark.tools
@pytest.mark.skipif(not shutil.which("rabbitmqadmin"),
                    reason="rabbitmq-server is not installed: make test-peers installs it")
def test_every_list_of_version_3(isthmus, name, tmp_path):
    def admin(*words):
        command = ["rabbitmqadmin", "--port", str(isthmus.ports["http"]), *words]
        ran = subprocess.run(command, check=False, timeout=20, text=True, cwd=tmp_path,
                             stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert ran.returncode == 0, (words, ran.stdout)
        return ran.stdout

    with everything(isthmus, name) as (vhost, user):
        for what, known in [
            ("users", user), ("vhosts", vhost), ("connections", "guest"), ("exchanges", "events"),
            ("bindings", "a.#"), ("permissions", user), ("channels", "guest"),
            ("consumers", "ctag"), ("parameters", "shovel"), ("policies", "short"),
            ("operator_policies", "shorter"), ("queues", "jobs"), ("nodes", "isthmus"),
            ("vhost_limits", "max-queues"),
        ]:
            assert known in admin("list", what), what
        assert "isthmus" in admin("show", "overview")
        admin("--vhost", vhost, "publish", "exchange=events", "routing_key=a.b", "payload=hello")
        admin("export", "all.json")
        admin("import", "all.json")
        admin("--vhost", vhost, "export", "one.json")
        assert json.loads((tmp_path / "one.json").read_text())["queues"]
    with contextlib.suppress(AMQPError), connect(isthmus, name):
        shown = json.loads(admin("--format", "raw_json", "list", "connections"))
        own, = [one["name"] for one in shown if one["user_provided_name"] == name]
        admin("close", "connection", f"name={own}")
