"""Logins on a node that may not know the newest users."""

import base64
from concurrent.futures import ThreadPoolExecutor, wait

import pika
import pytest

from cluster import Cluster, refusal
from test_mqtt import api, permit

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize("last_role", [Cluster.standby, Cluster.leader])
def test_a_node_that_is_behind_does_not_refuse_a_new_user(tmp_path, last_role):
    def over_http(password):
        login = base64.b64encode(f"new:{password}".encode()).decode()
        return behind.api("/api/whoami", user=f"Basic {login}")

    def over_amqp(password):
        behind.connect(credentials=pika.PlainCredentials("new", password)).close()

    with Cluster(tmp_path, {"cluster.hold": "200ms"}) as cluster:
        behind = last_role(cluster)
        cluster.kill(behind.number)
        permit(cluster.leader(), "new")
        api(cluster.leader(), "PUT", "users/new", {"password": "secret", "tags": "management"})
        cluster.kill(*(node.number for node in cluster.running))
        cluster.start_nodes(behind.number)

        assert refusal(lambda: over_http("secret"))[0] == 503
        with pytest.raises(pika.exceptions.AMQPConnectionError, match=r"\(320\).*no leader"):
            over_amqp("secret")

        cluster.heal()
        cluster.wait_for_guest()
        assert over_http("secret")["name"] == "new"
        over_amqp("secret")
        assert refusal(lambda: over_http("wrong"))[0] == 401
        with pytest.raises(pika.exceptions.AMQPConnectionError, match=r"\(403\)"):
            over_amqp("wrong")


@pytest.mark.parametrize("last_role", [Cluster.standby, Cluster.leader])
def test_a_node_that_has_just_started_holds_api_requests(tmp_path, last_role):
    with Cluster(tmp_path, {"cluster.hold": "20s"}) as cluster, ThreadPoolExecutor() as pool:
        behind = last_role(cluster)
        cluster.kill(behind.number)
        with cluster.leader().connect() as connection:
            connection.channel().queue_declare("new", durable=True)
        cluster.kill(*(node.number for node in cluster.running))
        cluster.start_nodes(behind.number)

        guest = "Basic " + base64.b64encode(b"guest:guest").decode()
        queues = pool.submit(behind.api, "/api/queues", user=guest)
        assert not wait([queues], timeout=0.3).done
        cluster.heal()
        assert [queue["name"] for queue in queues.result()] == ["new"]
