"""A new user inherits nothing from a deleted user of the same name."""

import pytest

import rawopenwire as wire
from helpers import eventually
from rawmqtt import Mqtt
from test_management import ask
from test_mqtt import api, permit

BODY = {"password": "secret", "tags": "administrator"}
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
SHOVEL = {"value": {"src-uri": "amqp://", "src-queue": "from", "dest-uri": "amqp://", "dest-queue": "to"}}
DOCUMENT = {"users": [{"name": "ops"} | BODY], "permissions": [{"user": "ops", "vhost": "/"} | ALL]}


def create(broker, query=""):
    api(broker, "PUT", f"users/ops{query}", BODY)
    api(broker, "PUT", "permissions/%2F/ops", ALL)


def create_by_import(broker):
    assert api(broker, "POST", "definitions", DOCUMENT)[0] == 204


def leave_services(broker, lists_owned=False):
    create(broker)
    for queue in "from", "to":
        api(broker, "PUT", f"queues/%2F/{queue}", {"durable": True})
    query = {"vhost": "/", "component": "query", "name": "q",
             "value": {"sql": "SELECT 1", "owner": "ops", "paused": True}}
    api(broker, "POST", "definitions", {"parameters": [query]})
    upstream = {"value": {"uri": f"amqp://127.0.0.1:{broker.ports['amqp']}"}}
    for path, body in ("shovel/%2F/b", SHOVEL), ("federation-upstream/%2F/u", upstream):
        assert ask(broker, "PUT", f"parameters/{path}", body, "ops:secret").status == 201
    eventually(lambda: bridge(broker)["state"] == "running")
    owned = api(broker, "GET", "users/ops/owned")[1] if lists_owned else None
    api(broker, "DELETE", "users/ops")
    return owned


def bridge(broker):
    return api(broker, "GET", "bridges/%2F/b")[1]


def owners(broker):
    upstream, query = api(broker, "GET", "mesh")[1]["upstreams"][0], api(broker, "GET", "queries/%2F/q")[1]
    return {each["owner"] for each in (bridge(broker), upstream, query)}


def publish(broker, exchange, key):
    message = {"routing_key": key, "payload": "m", "payload_encoding": "string",
               "properties": {"delivery_mode": 2}}
    assert api(broker, "POST", f"exchanges/%2F/{exchange}/publish", message)[1]["routed"]


def depth(broker, queue):
    return api(broker, "GET", f"queues/%2F/{queue}")[1]["messages"]


def last_activity(broker):
    return f"activity/{api(broker, 'GET', 'activity')[1][0]['id']}/undo"


@pytest.mark.parametrize("recreate", [create, create_by_import])
def test_services_stay_stopped_until_they_are_taken_over(own_isthmus, recreate):
    broker = own_isthmus
    leave_services(broker)
    recreate(broker)
    assert owners(broker) == {"ops (deleted)"}
    eventually(lambda: "its owner 'ops (deleted)'" in str(bridge(broker)))
    publish(broker, "amq.default", "from")
    broker.restart()
    eventually(lambda: "its owner 'ops (deleted)'" in str(bridge(broker)))
    assert (depth(broker, "from"), depth(broker, "to")) == (1, 0)
    api(broker, "PUT", "parameters/shovel/%2F/b", SHOVEL)
    eventually(lambda: depth(broker, "to") == 1)


def test_the_services_that_stop_are_listed_and_reported(own_isthmus):
    def kinds():
        return {each["kind"] for each in api(own_isthmus, "GET", "findings")[1]["findings"]}

    owned = {(each["kind"], each["name"]) for each in leave_services(own_isthmus, lists_owned=True)}
    assert owned == {("bridge", "b"), ("federation-upstream", "u"), ("query", "q")}
    eventually(lambda: "bridge_refused" in kinds(), 30)


def test_the_marked_name_is_never_a_user(own_isthmus):
    leave_services(own_isthmus)
    api(own_isthmus, "PUT", "users/ops%20(deleted)", BODY)
    create(own_isthmus)
    assert owners(own_isthmus) == {"ops (deleted) (deleted)"}


@pytest.mark.parametrize("how", ["undo", "adopt"])
def test_services_can_be_given_back(own_isthmus, how):
    broker = own_isthmus
    leave_services(broker)
    if how == "undo":
        api(broker, "POST", last_activity(broker))
    else:
        create(broker, "?adopt=true")
    create_by_import(broker)
    assert owners(broker) == {"ops"}
    publish(broker, "amq.default", "from")
    eventually(lambda: depth(broker, "to") == 1)


def test_an_undo_gives_nothing_to_the_new_user(own_isthmus):
    leave_services(own_isthmus)
    api(own_isthmus, "DELETE", "parameters/federation-upstream/%2F/u")
    undo = last_activity(own_isthmus)
    create(own_isthmus)
    answer = ask(own_isthmus, "POST", undo)
    assert answer.status == 400
    assert "its owner was deleted" in answer.json["reason"]


def device(broker):
    return Mqtt(broker.ports["mqtt"], 5, "meter", user="ops", password="secret", lasts_s=3600)


def leave_session(broker):
    with device(broker) as client:
        client.subscribe("prices")
    return "persistent session 'meter'", [("DELETE", "sessions/%2F/meter")]


def leave_subscription(broker):
    with wire.OpenWire(broker.ports["any"]).login("ops", "app") as client:
        client.consume("topic://prices", durable="all")
    return "jms-subscription-app:all", [("DELETE", "queues/%2F/jms-subscription-app:all")]


def leave_transaction(broker):
    with wire.OpenWire(broker.ports["any"]).login("ops") as client:
        xid = wire.xid("open")
        client.transact(xid, wire.BEGIN)
        client.send("orders", transaction=xid)
        client.transact(xid, wire.END)
        client.transact(xid, wire.PREPARE)
    path = f"transactions/%2F/ops/{api(broker, 'GET', 'transactions')[1][0]['xid']}"
    return "XA transaction", [("POST", f"{path}/commit"), ("DELETE", path)]


@pytest.mark.parametrize("leave", [leave_session, leave_subscription, leave_transaction])
def test_a_name_is_reserved_while_it_holds_messages(own_isthmus, leave):
    broker = own_isthmus
    permit(broker, "ops")
    described, removals = leave(broker)
    api(broker, "DELETE", "users/ops")
    answer = ask(broker, "PUT", "users/ops", BODY)
    assert answer.status == 400
    assert described in answer.json["reason"]
    left_out = api(broker, "POST", "definitions", DOCUMENT)[1]["left_out"]
    assert [each["section"] for each in left_out] == ["users", "permissions"]
    assert ask(broker, "GET", "users/ops").status == 404
    for method, path in removals:
        api(broker, method, path)
    assert api(broker, "PUT", "users/ops", BODY)[0] == 201


def test_a_session_can_be_handed_over_with_its_messages(own_isthmus):
    broker = own_isthmus
    permit(broker, "ops")
    leave_session(broker)
    api(broker, "DELETE", "users/ops")
    publish(broker, "amq.topic", "prices")
    create(broker, "?adopt=true")
    with device(broker) as client:
        assert client.receive().payload == b"m"
