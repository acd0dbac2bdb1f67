"""The default user, virtual host and access key from the environment."""

import pytest

from broker import QUICK_PASSWORDS, Broker, DidNotStart
from cluster import FORMED_WITHIN_S, Cluster
from deploy_clients import amqp, http, sqs
from helpers import eventually

LOGIN = ("app", "first password")
KEY = ("AKIAEXAMPLE", "the/secret")


@pytest.fixture
def variables(monkeypatch, tmp_path):
    (tmp_path / "password").write_bytes(f"\ufeff{LOGIN[1]}\r\n".encode())
    for name, value in {
        "RABBITMQ_DEFAULT_USER": LOGIN[0],
        "RABBITMQ_DEFAULT_PASS_FILE": str(tmp_path / "password"),
        "RABBITMQ_DEFAULT_VHOST": "shop",
        "RABBITMQ_ERLANG_COOKIE": "cookie",
        "ISTHMUS_DEFAULT_ACCESS_KEY_ID": KEY[0],
        "ISTHMUS_DEFAULT_SECRET_ACCESS_KEY": KEY[1],
    }.items():
        monkeypatch.setenv(name, value)


def api(broker, path, login, **request):
    return http(("127.0.0.1", broker.ports["http"]), f"/api/{path}", login, **request)


def test_variables_apply_to_the_first_start_only(variables, monkeypatch, tmp_path):
    with Broker(tmp_path / "data") as broker:
        assert [user["name"] for user in api(broker, "users", LOGIN)[1]] == ["app"]
        amqp(broker.amqp, LOGIN, "shop").close()
        sqs(("127.0.0.1", broker.ports["aws"]), KEY).create_queue(QueueName="orders")
        assert "RABBITMQ_ERLANG_COOKIE: has no effect" in broker.log()
        assert LOGIN[1] not in broker.log() and KEY[1] not in broker.log()

        assert api(broker, f"access-keys/{KEY[0]}", LOGIN, method="DELETE")[0] == 204
        assert api(broker, "vhosts/shop", LOGIN, method="DELETE")[0] == 204
        changed = {"password": "second password", "tags": "administrator"}
        assert api(broker, "users/app", LOGIN, method="PUT", body=changed)[0] == 204
        broker.restart()
        login = ("app", changed["password"])
        assert api(broker, "whoami", LOGIN)[0] == 401
        assert api(broker, "access-keys", login)[1] == []
        assert [vhost["name"] for vhost in api(broker, "vhosts", login)[1]] == ["/"]

        (tmp_path / "password").unlink()
        assert "ignoring the variables of the default user" in broker.restart().log()


def test_incomplete_variables_stop_the_first_start(monkeypatch, tmp_path):
    monkeypatch.setenv("ACTIVEMQ_CONNECTION_USER", "app")
    with pytest.raises(DidNotStart, match="is set without ACTIVEMQ_CONNECTION_PASSWORD"):
        Broker(tmp_path / "data").start()
    assert not (tmp_path / "data").exists()


def test_guest_stays_local(monkeypatch, tmp_path):
    monkeypatch.setenv("RABBITMQ_DEFAULT_USER", "guest")
    monkeypatch.setenv("RABBITMQ_DEFAULT_PASS", "guest")
    with Broker(tmp_path / "data") as broker:
        assert api(broker, "users/guest", ("guest", "guest"))[1]["loopback_only"] is True
        assert "choose another password" in broker.log()


@pytest.mark.heavy
def test_a_cluster_creates_the_user_once(variables, tmp_path):
    cluster = Cluster(tmp_path, QUICK_PASSWORDS | {"cluster.token": "0123456789abcdef"})
    cluster.lay_out()
    try:
        cluster.start_nodes()
        first = cluster.leader(FORMED_WITHIN_S)
        assert api(first, "users/app", LOGIN, method="PUT", body={"password": "second"})[0] == 204
        assert first.stop() == 0
        second = cluster.leader()
        amqp(second.amqp, ("app", "second"), "shop").close()
        sqs(("127.0.0.1", second.ports["aws"]), KEY).create_queue(QueueName="orders")
        logs = [node.log for node in cluster.nodes.values()]
        eventually(lambda: sum("created the default user" in log() for log in logs) == 1)
    finally:
        for node in cluster.running:
            node.kill()
