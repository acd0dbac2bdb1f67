"""Access ends with a logout, a new password or a deleted user, and no message is lost by that."""

import tomllib
from pathlib import Path

import pytest
from paho.mqtt.packettypes import PacketTypes

from broker import Broker
from cluster import Cluster
from encrypted import run
from helpers import PATIENCE_S, connection_closes, eventually
from mqttclient import Client, properties
from rawmqtt import DISCONNECT, Mqtt
from rawopenwire import OpenWire, Refused
from rawstomp import Stomp
from test_keys import is_logged_in, log_in
from test_management import ask
from test_mqtt import api, permit
from test_revocation import mqtt_as, pika_as

CONFIG = Path(__file__).parents[3] / "config"


def undo_last(broker):
    api(broker, "POST", f"activity/{api(broker, 'GET', 'activity')[1][0]['id']}/undo")


def log_out(broker, cookie):
    assert ask(broker, "DELETE", "login", user=None, cookie=cookie).status == 204


def depth(broker, queue):
    return (ask(broker, "GET", f"queues/%2F/{queue}").json or {}).get("messages")


def schedule(broker, user, destination, **times):
    headers = "".join(f"AMQ_SCHEDULED_{name.upper()}:{value}\n" for name, value in times.items())
    with Stomp(broker.ports["stomp"], login=user, passcode="secret") as client:
        client.write(f"SEND\ndestination:{destination}\n{headers}receipt:r\n\njob\0".encode())
        client.read("RECEIPT")


def jobs(broker):
    return api(broker, "GET", "scheduled/%2F")[1]["jobs"]


@pytest.mark.parametrize("name", ["production", "cluster", "tls-edge"])
def test_production_configurations_have_no_guest(name):
    assert tomllib.loads((CONFIG / f"{name}.toml").read_text())["auth"]["guest"] is False


@pytest.mark.single_node("the local credential is in one node's data directory")
def test_the_first_administrator_is_created_locally(tmp_path):
    with Broker(tmp_path / "data", {"auth.guest": "false"}) as broker:
        assert ask(broker, "GET", "whoami").status == 401
        assert "isthmus users create admin" in broker.log()
        code, printed = run(
            "users", "create", "admin", "--tags", "administrator", "--generate-password",
            "--data-dir", broker.data_dir, "--url", f"http://127.0.0.1:{broker.ports['http']}",
        )
        assert code == 0, printed
        password = printed.split("admin\t")[1].split()[0]
        assert ask(broker, "GET", "users", user=f"admin:{password}").status == 200


def test_a_logout_ends_the_copies_of_that_cookie_only(own_isthmus):
    broker = own_isthmus
    eventually(lambda: ask(broker, "GET", "keys").json["state"] == "open")
    cookie, other = log_in(broker), log_in(broker)
    log_out(broker, cookie)
    assert not is_logged_in(broker, cookie) and is_logged_in(broker, other)
    broker.restart()
    assert not is_logged_in(broker, cookie) and is_logged_in(broker, other)
    log_out(broker, cookie)


@pytest.mark.heavy
@pytest.mark.timeout(90)
def test_withdrawals_hold_on_every_node_and_after_a_failover(tmp_path):
    with Cluster(tmp_path, {"cluster.token": "the secret of this cluster"}) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        eventually(lambda: ask(leader, "GET", "keys").json["state"] == "open")
        cookie, other = log_in(leader), log_in(leader)
        log_out(standby, cookie)
        assert not is_logged_in(leader, cookie) and not is_logged_in(standby, cookie)
        for user in "old", "new":
            permit(leader, user)
        api(leader, "PUT", "queues/%2F/ticks", {"durable": True})
        schedule(standby, "old", "/amq/queue/ticks", period=200, repeat=-1)
        with Mqtt(standby.ports["mqtt"], 5, "pump", user="old", password="secret", lasts_s=600) as device:
            api(leader, "PUT", "users/old", {"password": "another", "tags": ""})
            assert device.read(DISCONNECT).body[0] == 0x87
        api(leader, "DELETE", "users/old")

        leader.kill()
        eventually(lambda: is_logged_in(cluster.leader(), other))
        leader = cluster.leader()
        assert not is_logged_in(leader, cookie)
        eventually(lambda: (jobs(leader), depth(leader, "amq.parked.ticks")) == ([], 1))
        with Mqtt(leader.ports["mqtt"], 5, "pump", user="new", password="secret") as device:
            assert device.reason == 0


@pytest.mark.parametrize("how", ["undo", "import", "password"])
def test_a_cookie_does_not_come_back_with_its_user(own_isthmus, how):
    broker, user = own_isthmus, {"password": "secret", "tags": "management"}
    eventually(lambda: ask(broker, "GET", "keys").json["state"] == "open")
    api(broker, "PUT", "users/anna", user)
    exported = api(broker, "GET", "users/anna")[1]

    def log_in_as_anna():
        answer = ask(broker, "POST", "login", b"username=anna&password=secret")
        return answer.headers["set-cookie"].split(";")[0]

    cookie = log_in_as_anna()
    api(broker, "PUT", "users/anna", user | {"tags": "monitoring"})
    assert is_logged_in(broker, cookie)
    if how == "password":
        api(broker, "PUT", "users/anna", user | {"password": "another"})
        api(broker, "PUT", "users/anna", user)
    else:
        api(broker, "DELETE", "users/anna")
        undo_last(broker) if how == "undo" else api(broker, "POST", "definitions", {"users": [exported]})
    assert not is_logged_in(broker, cookie)
    assert is_logged_in(broker, log_in_as_anna())


@pytest.mark.parametrize("how", ["changed", "removed", "imported"])
def test_a_new_password_closes_the_connections_of_the_old_one(isthmus, name, how):
    permit(isthmus, name)
    connection = pika_as(isthmus, name)
    with mqtt_as(isthmus, name) as device, Stomp(isthmus.ports["stomp"], login=name, passcode="secret") as stomp:
        if how == "imported":
            api(isthmus, "POST", "definitions", {"users": [{"name": name, "password": "new", "tags": ""}]})
        else:
            body = {"password": "new"} if how == "changed" else {"password_hash": ""}
            api(isthmus, "PUT", f"users/{name}", body | {"tags": ""})
        assert device.read(DISCONNECT).body[0] == 0x87
        assert stomp.read("ERROR").headers["message"] == "Access refused"
    with connection_closes(320):
        connection.sleep(PATIENCE_S)
    api(isthmus, "DELETE", f"users/{name}")


def test_setting_the_same_password_closes_nothing(isthmus, name):
    permit(isthmus, name)
    with mqtt_as(isthmus, name) as device:
        permit(isthmus, name)
        api(isthmus, "PUT", f"users/{name}/tags", {"tags": ["management"]})
        api(isthmus, "POST", "definitions", {"users": [api(isthmus, "GET", f"users/{name}")[1]]})
        assert device.receives_nothing() and device.ping()
    api(isthmus, "DELETE", f"users/{name}")


def test_the_jobs_of_a_deleted_user_are_parked(own_isthmus):
    broker = own_isthmus
    for user in "old", "other":
        permit(broker, user)
        api(broker, "PUT", f"queues/%2F/{user}", {"durable": True})
        schedule(broker, user, f"/amq/queue/{user}", period=100, repeat=-1)
    schedule(broker, "old", "/topic/news", period=100, repeat=-1)
    api(broker, "PUT", "users/other", {"password": "another", "tags": ""})
    eventually(lambda: depth(broker, "old"))
    api(broker, "DELETE", "users/old")
    permit(broker, "old")
    eventually(lambda: [job["destination"] for job in jobs(broker)] == ["queue://other"])
    broker.restart()
    with pika_as(broker, "old") as connection:
        channel = connection.channel()
        assert "x-job-user" not in channel.basic_get("old", auto_ack=True)[1].headers
        channel.queue_purge("old")
        _, parked, body = channel.basic_get("amq.parked.amq.scheduler")
        assert body == b"job" and "'old', who has been deleted" in parked.headers["x-isthmus-error"]
        api(broker, "POST", "queues/%2F/amq.parked.old/messages/act", {"do": "return", "all": True})
        eventually(lambda: depth(broker, "old") == 1)
    assert len(jobs(broker)) == 1


@pytest.mark.parametrize("is_clean", [True, False])
def test_a_deleted_users_session_is_replaced_and_its_backlog_kept(own_isthmus, is_clean):
    broker = own_isthmus

    def device(user, lasts_s=600):
        return Mqtt(broker.ports["mqtt"], 5, "pump", user=user, password="secret", lasts_s=lasts_s)

    for user in "old", "new":
        permit(broker, user)
    with device("old") as client:
        client.subscribe("commands")
        client.disconnect()
    with mqtt_as(broker, "new") as sender:
        sender.publish("commands", b"for the old user")
    with device("new") as client:
        assert client.reason == 0x87
    api(broker, "DELETE", "users/old")
    with device("new", 0 if is_clean else 600) as client:
        assert (client.connack[0], client.reason) == (0, 0)
        client.subscribe("commands")
        assert client.receives_nothing()
        (item,) = api(broker, "GET", "trash")[1]
        assert (item["queue"], item["messages"], item["expires_at"]) == ("mqtt-subscription-pumpqos1", 1, None)
    api(broker, "PUT", "queues/%2F/rescued", {"durable": True})
    api(broker, "POST", f"trash/{item['id']}/restore", {"to": "rescued"})
    eventually(lambda: depth(broker, "rescued") == 1)


def test_a_deleted_users_jms_subscription_is_replaced_and_its_backlog_kept(own_isthmus):
    broker, queue = own_isthmus, "jms-subscription-app:all"

    def subscribe(user):
        with OpenWire(broker.ports["any"]).login(user, "app") as client:
            client.consume("topic://prices", durable="all")
        eventually(lambda: not api(broker, "GET", "connections")[1])

    for user in "old", "new":
        permit(broker, user)
    subscribe("old")
    with mqtt_as(broker, "new") as sender:
        sender.publish("prices", b"for the old user")
    with pytest.raises(Refused, match="another user"):
        subscribe("new")
    api(broker, "DELETE", "users/old")
    eventually(lambda: not api(broker, "GET", "connections")[1])
    subscribe("new")
    assert depth(broker, queue) == 0
    assert [(it["queue"], it["messages"]) for it in api(broker, "GET", "trash")[1]] == [(queue, 1)]


def test_the_waiting_will_of_a_deleted_user_is_dropped(own_isthmus):
    broker = own_isthmus
    permit(broker, "old")
    will = {"topic": "status", "properties": properties(PacketTypes.WILLMESSAGE, WillDelayInterval=300)}
    with Client(broker.ports["mqtt"], user="old", password="secret", client_id="old", will=will, lasts_s=600) as client:
        client.reset()
    eventually(lambda: not api(broker, "GET", "sessions/%2F/old")[1]["connected"])
    assert api(broker, "GET", "sessions/%2F/old")[1]["will"]
    api(broker, "DELETE", "users/old")
    assert not api(broker, "GET", "sessions/%2F/old")[1]["will"]
