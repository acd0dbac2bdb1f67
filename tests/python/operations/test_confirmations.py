"""A change does no more than was previewed and confirmed, and creates or edits only what was meant."""

import json
import os
import pty
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest
from cryptography import x509

from broker import binary
from cluster import Cluster
from encrypted import connect
from helpers import eventually
from test_cli import Cli
from test_management import ask


@pytest.fixture
def cli(isthmus, tmp_path):
    return Cli(isthmus, tmp_path)


def declare(broker, queue, **arguments):
    arguments = {f"x-{key}".replace("_", "-"): value for key, value in arguments.items()}
    assert ask(broker, "PUT", f"queues/%2F/{queue}", {"durable": True, "arguments": arguments}).status == 201


def publish(broker, queue, sizes, priority=None):
    with connect(broker) as connection:
        channel = connection.channel()
        channel.tx_select()
        for size in sizes:
            channel.basic_publish("", queue, bytes(size), pika.BasicProperties(delivery_mode=2, priority=priority))
        channel.tx_commit()


def ready(broker, queue):
    return ask(broker, "GET", f"queues/%2F/{queue}").json["messages_ready"]


def policy(queue, **keys):
    return {"pattern": f"^{queue}$", "definition": {key.replace("_", "-"): value for key, value in keys.items()}}


def preview(broker, name, body):
    effects = ask(broker, "POST", f"policies/%2F/{name}/preview", body).json["effects"]
    return effects["discarded"], effects["at_risk"]


def sources(response):
    assert response.status == 409, response.json
    return {queue["name"]: queue["lost_targets"] for queue in response.json["effects"]["queues"]}


@pytest.mark.parametrize(
    ("first", "second", "priority", "lost"),
    [([100] * 100, [10_000] * 10, 0, 100), ([10_000] * 10, [100] * 100, 0, 1), ([100] * 100, [10_000] * 10, 5, 1)],
)
def test_a_size_limit_is_previewed_exactly(isthmus, name, first, second, priority, lost):
    declare(isthmus, name, max_priority=9)
    publish(isthmus, name, first)
    publish(isthmus, name, second, priority)
    body = policy(name, max_length_bytes=100_000)
    assert preview(isthmus, name, body) == (lost, 0)
    assert ask(isthmus, "PUT", f"policies/%2F/{name}?max-lost-messages={lost}", body).status == 201
    eventually(lambda: ready(isthmus, name) == 110 - lost)


def test_a_streams_preview_is_an_upper_bound(isthmus, name):
    declare(isthmus, name, queue_type="stream")
    publish(isthmus, name, [100] * 100 + [10_000] * 10)
    discarded, at_risk = preview(isthmus, name, policy(name, max_length_bytes=50_000))
    assert discarded == 0 and 105 <= at_risk <= 110


def test_large_dead_letters_can_displace_small_ones(isthmus, name):
    declare(isthmus, f"{name}-dead", max_length_bytes=1_000)
    declare(isthmus, name, dead_letter_exchange="", dead_letter_routing_key=f"{name}-dead")
    publish(isthmus, f"{name}-dead", [10] * 90)
    publish(isthmus, name, [1_000] + [1] * 99)
    assert preview(isthmus, name, policy(name, max_length=99)) == (0, 91)


@pytest.mark.parametrize("change", ["policy", "operator policy", "import", "purge", "queue", "selection"])
def test_a_loss_that_has_grown_is_refused(isthmus, name, change):
    limit = policy(name, max_length=0)
    method, path, body = {
        "policy": ("PUT", f"policies/%2F/{name}?", limit),
        "operator policy": ("PUT", f"operator-policies/%2F/{name}?", limit),
        "import": ("POST", "definitions?", {"policies": [limit | {"vhost": "/", "name": name}]}),
        "purge": ("DELETE", f"queues/%2F/{name}/contents?permanent=true&", None),
        "selection": ("POST", f"queues/%2F/{name}/messages/act?permanent=true&", {"do": "delete", "all": True}),
        "queue": ("DELETE", f"queues/%2F/{name}?permanent=true&", None),
    }[change]
    declare(isthmus, name)
    publish(isthmus, name, [1] * 11)
    refused = ask(isthmus, method, f"{path}max-lost-messages=10", body)
    assert (refused.status, refused.json["effects"]["discarded"], ready(isthmus, name)) == (409, 11, 11)
    assert ask(isthmus, method, f"{path}max-lost-messages=11", body).status < 300
    eventually(lambda: ask(isthmus, "GET", f"queues/%2F/{name}").json.get("messages", 0) == 0)


def test_a_virtual_host_and_a_delayed_exchange_count_their_messages(isthmus, name):
    ask(isthmus, "PUT", f"vhosts/{name}", {})
    ask(isthmus, "PUT", f"exchanges/{name}/later", {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}})
    message = {"routing_key": "", "payload": "a", "payload_encoding": "string", "properties": {"headers": {"x-delay": 600_000}}}
    assert ask(isthmus, "POST", f"exchanges/{name}/later/publish", message).status == 200
    for path in f"exchanges/{name}/later", f"vhosts/{name}":
        assert ask(isthmus, "DELETE", f"{path}?max-lost-messages=0").json["effects"]["discarded"] == 1
    assert ask(isthmus, "DELETE", f"vhosts/{name}?max-lost-messages=1&permanent=true").status == 204


def test_a_data_stream_counts_its_records(isthmus, cli, name):
    cli(f"data-streams create {name}")
    ask(isthmus, "POST", f"data-streams/%2F/{name}/records", {"data": "a", "partition_key": "a"})
    path = f"data-streams/%2F/{name}?permanent=true&max-lost-messages="
    eventually(lambda: cli.json(f"data-streams show {name}")["messages"] == 1)
    assert [ask(isthmus, "DELETE", f"{path}{limit}").status for limit in (0, 1)] == [409, 204]


def test_a_condition_is_never_ignored(isthmus, name):
    declare(isthmus, name)
    for path in f"queues/%2F/{name}/pause?if-absent=true", f"queues/%2F/{name}/pause?max-lost-messages=0":
        assert "does not support" in ask(isthmus, "PUT", path, {}).json["reason"]
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}?max-lost-messages=few").status == 400
    ask(isthmus, "PUT", f"users/{name}", {"password": "secret", "tags": "policymaker"})
    for method, query in ("DELETE", "max-lost-messages=0"), ("PUT", "if-absent=true"):
        assert ask(isthmus, method, f"queues/%2F/{name}?{query}", user=f"{name}:secret").status in (401, 403, 404)


def test_a_deletion_names_the_queues_that_lose_their_dead_letter_target(isthmus, cli, name):
    dead, other = f"{name}-dead", f"{name}-other"
    declare(isthmus, dead)
    declare(isthmus, other)
    cli(f"exchanges create {name} --type topic")
    cli(f"bindings create {name} {dead} orders.*")
    cli(f"bindings create {name} {other} bills.*")
    declare(isthmus, f"{name}-keyed", dead_letter_exchange=name, dead_letter_routing_key="orders.eu")
    declare(isthmus, f"{name}-bills", dead_letter_exchange=name, dead_letter_routing_key="bills.eu")
    declare(isthmus, f"{name}-any", dead_letter_exchange=name)
    cli(f"bindings create amq.fanout {name}-any key")
    cli(f"queues create {name}-sqs --dead-letter-queue {dead}")
    bound = {f"{name}-keyed": [dead], f"{name}-any": [dead]}
    (binding,) = ask(isthmus, "GET", f"bindings/%2F/e/{name}/q/{dead}").json

    def delete(path):
        return ask(isthmus, "DELETE", f"{path}?max-lost-targets=0")

    assert sources(delete(f"queues/%2F/{dead}")) == bound | {f"{name}-sqs": [dead]}
    assert sources(delete(f"bindings/%2F/e/{name}/q/{dead}/{binding['properties_key'].replace('%', '%25')}")) == bound
    assert sources(delete(f"exchanges/%2F/{name}")) == bound | {f"{name}-any": [dead, other], f"{name}-bills": [other]}
    for command in f"queues delete {dead}", f"exchanges delete {name}", f"bindings delete {name} {dead} orders.*":
        error = cli(command, 1)
        assert f"'{name}-keyed'" in error and "--yes" in error
    code, screen = cli.on_terminal(f"exchanges delete {name}", "n")
    assert code == 1 and f"its dead letters no longer reach '{dead}'" in screen
    assert delete(f"queues/%2F/{name}-keyed").status == 204
    cli(f"queues delete {dead} --yes")
    # RabbitMQ's tools send no condition.
    assert ask(isthmus, "DELETE", f"queues/%2F/{other}").status == 204


def test_a_script_must_confirm_a_policy_that_stops_dead_lettering(isthmus, cli, name):
    declare(isthmus, name)
    skipping = f"policies create {name}-limit ^{name}$ delivery-limit=3 dead-letter-exchange=amq.fanout"
    assert "apply-to is classic_queues" in cli(skipping, 1)
    cli(f"policies create {name} ^{name}$ dead-letter-queue={name}-dead")
    overriding = f"policies create {name}-2 ^{name}$ max-length=5 --priority 1"
    for command in overriding, f"policies delete {name}":
        assert "stop dead-lettering in 1 queue" in cli(command, 1)
    assert cli.json(f"queues show {name}")["policy"] == name
    cli(f"{overriding} --yes")
    assert cli.json(f"queues show {name}")["policy"] == f"{name}-2"


def test_the_cli_asks_again_when_the_loss_has_grown(isthmus, cli, name):
    def question():
        screen = b""
        while b"[y/N]" not in screen:
            screen += os.read(keyboard, 4096)
        return screen.decode()

    declare(isthmus, name)
    publish(isthmus, name, [1] * 200)
    create = f"policies create {name} ^{name}$ max-length=190"
    assert "delete 10 messages" in cli(f"{create} --max-lost-messages 9 --yes", 1)
    keyboard, terminal = pty.openpty()
    with subprocess.Popen([binary(), *create.split()], env=cli.env, stdin=terminal, stderr=terminal) as command:
        os.close(terminal)
        try:
            assert "delete 10 messages" in question()
            publish(isthmus, name, [1] * 100)
            os.write(keyboard, b"y\n")
            assert "delete 110 messages" in question() and ready(isthmus, name) == 300
            os.write(keyboard, b"y\n")
            assert command.wait(30) == 0
        finally:
            command.kill()
            os.close(keyboard)
    eventually(lambda: ready(isthmus, name) == 190)


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("users/{}", {"password": "secret"}),
        ("vhosts/{}", {}),
        ("queues/%2F/{}", {"durable": True}),
        ("exchanges/%2F/{}", {"type": "direct"}),
        ("topics/%2F/{}", {}),
        ("policies/%2F/{}", policy("nothing", max_length=1)),
        ("table-schemas/%2F/shop.{}", [{"Name": "id", "Type": "bigint"}]),
        ("parameters/federation-upstream/%2F/{}", {"value": {"uri": "amqp://127.0.0.1:1"}}),
    ],
)
def test_only_one_creation_succeeds_and_an_edit_creates_nothing(isthmus, name, path, body):
    def put(condition):
        return ask(isthmus, "PUT", f"{path}?{condition}=true", body).status

    path = path.format(name.replace(".", "_"))
    assert (put("if-exists"), ask(isthmus, "GET", path).status) == (412, 404)
    with ThreadPoolExecutor(4) as pool:
        statuses = sorted(pool.map(put, ["if-absent"] * 4))
    assert statuses[0] < 300 and statuses[1:] == [412] * 3
    assert put("if-exists") < 300
    assert ask(isthmus, "DELETE", path).status == 204


def test_conditions_apply_through_a_standby(tmp_path):
    with Cluster(tmp_path) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        declare(leader, "jobs")
        publish(leader, "jobs", [1] * 5)
        path, body = "policies/%2F/short?if-absent=true&max-lost-messages=", policy("jobs", max_length=2)
        assert [ask(standby, "PUT", f"{path}{limit}", body).status for limit in (2, 3, 3)] == [409, 201, 412]


def test_create_shortens_no_retention(isthmus, cli, name):
    cli(f"queues create {name} --retention 7d")
    publish(isthmus, name, [1])
    assert "already exists" in cli(f"queues create {name} --retention 1m", 1)
    create = f"topics create {name.replace('.', '_')}.fifo -a FifoTopic=true -a ArchivePolicy="
    for days, code in (7, 0), (7, 0), (1, 1):
        cli(create + json.dumps({"MessageRetentionPeriod": days}, separators=(",", ":")), code)


def test_a_renewed_certificate_keeps_its_names(cli):
    def names():
        certificate = x509.load_pem_x509_certificate((cli.home / "certs/nodes/mq1.example.com.pem").read_bytes())
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        assert certificate.subject.rfc4514_string() == "CN=mq1.example.com"
        return sorted(str(name.value) for name in extension.value)

    cli("certs authority")
    cli("certs node mq1.example.com --alias mq.example.com --alias 127.0.0.1")
    cli("certs node mq1.example.com --force --alias new.example.com --alias mq.example.com")
    assert names() == ["127.0.0.1", "mq.example.com", "mq1.example.com", "new.example.com"]
    assert "none of these" in cli("certs node mq1.example.com --force --remove-alias typo.example.com", 1)
    cli("certs node mq1.example.com --force --remove-alias 127.0.0.1")
    assert names() == ["mq.example.com", "mq1.example.com", "new.example.com"]
