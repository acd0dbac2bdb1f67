"""Commands on a node's machine need no user."""

import json
import stat
import urllib.error
import urllib.request

import pika
import pytest

from broker import Broker
from cluster import Cluster
from distant import replica_of, wait_caught_up
from helpers import eventually, get_all
from node_cli import must, on_node

LOCAL = "(local-admin)"
SHOVEL = json.dumps({"src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out"})


def credential(broker):
    return json.loads((broker.data_dir / "admin.secret").read_text())


def status(address, secret, path="/api/users", **headers):
    request = urllib.request.Request(f"http://{address}{path}", headers={"x-isthmus-local": secret} | headers)
    try:
        with urllib.request.urlopen(request, timeout=20) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


def provision(broker):
    for words in ("delete_user guest", "add_user app secret", "set_permissions app .* .* .*"):
        must(broker, *words.split(), program="rabbitmqctl")
    must(broker, "set_parameter", "shovel", "move", SHOVEL, program="rabbitmqctl")


def forwards(broker, body):
    login = pika.PlainCredentials("app", "secret")
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, credentials=login)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name in ("in", "out"):
            channel.queue_declare(name, durable=True)
        channel.basic_publish("", "in", body, pika.BasicProperties(delivery_mode=2))
        eventually(lambda: body in get_all(channel, "out"), 30)


def test_a_script_can_delete_guest_first(own_isthmus):
    provision(own_isthmus)
    forwards(own_isthmus, b"first")
    must(own_isthmus, "-q", "status", program="rabbitmq-diagnostics")
    entries = json.loads(must(own_isthmus, "audit-log", "list", "--json"))
    assert {entry["user"] for entry in entries if entry["protocol"] == "HTTP"} == {LOCAL}
    own_isthmus.restart()
    forwards(own_isthmus, b"second")


def test_the_secret_is_private_local_and_short_lived(own_isthmus, tmp_path):
    first, file = credential(own_isthmus), own_isthmus.data_dir / "admin.secret"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert status(first["address"], first["secret"]) == 200
    assert status(first["address"], first["secret"][::-1]) == 401
    assert status(first["address"], first["secret"], **{"x-forwarded-for": "127.0.0.1"}) == 401

    must(own_isthmus, "backup", tmp_path / "backup")
    assert not list((tmp_path / "backup").rglob("admin.secret"))
    assert first["secret"] not in own_isthmus.log()

    own_isthmus.stop()
    assert not file.exists()
    own_isthmus.start()
    assert status(credential(own_isthmus)["address"], first["secret"]) == 401


def test_it_is_not_used_beside_a_login_or_for_another_broker(own_isthmus, tmp_path):
    must(own_isthmus, "users", "delete", "guest", "--yes")
    assert on_node(own_isthmus, "users", "list", ISTHMUS_USER="guest")[0] == 1
    with Broker(tmp_path / "other") as other:
        must(other, "users", "delete", "guest", "--yes")
        # With this node's secret, the command would have reached this node and succeeded.
        code, output = on_node(own_isthmus, "users", "list", "--url", credential(other)["url"])
        assert code == 1 and "check the password" in output


def test_a_local_backup_accepts_a_relative_path(own_isthmus, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    must(own_isthmus, "backup", "copy")
    assert (tmp_path / "copy/FORMAT").exists()


def test_its_name_cannot_become_a_login(own_isthmus):
    code, output = on_node(own_isthmus, "add_user", LOCAL, "secret", program="rabbitmqctl")
    assert code != 0 and "reserved" in output
    assert on_node(own_isthmus, "access-keys", "create", LOCAL)[0] == 1


def test_only_the_cli_gives_guest_a_new_virtual_host(own_isthmus):
    must(own_isthmus, "vhosts", "create", "of-cli")
    must(own_isthmus, "add_vhost", "of-ctl", program="rabbitmqctl")
    permissions = json.loads(must(own_isthmus, "permissions", "list", "--json"))
    assert {one["vhost"] for one in permissions} == {"/", "of-cli"}


def test_its_subscriptions_deliver_and_can_be_imported(own_isthmus, tmp_path):
    must(own_isthmus, "users", "delete", "guest", "--yes")
    must(own_isthmus, "queues", "create", "orders")
    must(own_isthmus, "topics", "create", "events")
    must(own_isthmus, "topics", "subscribe", "events", "sqs", "orders")
    must(own_isthmus, "topics", "publish", "events", "order 4711")
    eventually(lambda: "order 4711" in must(own_isthmus, "get", "orders"))
    (tmp_path / "export.json").write_text(must(own_isthmus, "definitions", "export"))
    with Broker(tmp_path / "other") as other:
        must(other, "definitions", "import", "--strict", tmp_path / "export.json")


@pytest.mark.single_node("the fixture needs the HTTP listener")
def test_it_works_without_the_http_listener(tmp_path):
    with Broker(tmp_path / "data", {"listeners.http": "off"}) as broker:
        provision(broker)
        assert "app" in must(broker, "users", "list")
        assert status(credential(broker)["address"], "wrong", "/metrics") == 401


def test_it_works_at_each_node_of_a_cluster(tmp_path):
    with Cluster(tmp_path, {"cluster.token": "a token that no command is given"}) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        eventually(lambda: standby.status()["format"] == standby.status()["newest_format"])
        provision(standby)
        assert status(credential(standby)["address"], credential(leader)["secret"]) == 401
        must(standby, "cluster", "transfer", standby.number)
        cluster.kill(standby.number)
        leader = cluster.leader()
        eventually(lambda: on_node(leader, "users", "list")[0] == 0)
        forwards(leader, b"after the failover")


def test_a_standby_drains_and_resumes_its_cluster(tmp_path):
    with Cluster(tmp_path) as cluster, replica_of(cluster) as replica:
        standby = cluster.standby()
        wait_caught_up(cluster.leader(), replica.start())
        eventually(lambda: standby.status()["format"] == standby.status()["newest_format"])
        must(standby, "cluster", "drain")
        must(standby, "cluster", "resume")
        eventually(lambda: on_node(standby, "users", "list")[0] == 0)
