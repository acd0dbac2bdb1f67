"""Permissions as MQTT topic filters."""

import json
import urllib.error
from urllib.parse import quote, urlencode

import pika
import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from rawmqtt import DISCONNECT, Mqtt
from test_mqtt import api
from test_mqtt_devices import NOT_AUTHORIZED, Pki, cli

OWN = "devices/{username}/#"
NOTHING = {"configure": "", "write": "", "read": ""}


def permit(broker, user, **fields):
    user = quote(user, safe="")
    api(broker, "PUT", f"users/{user}", {"password": "secret", "tags": ""})
    api(broker, "PUT", f"permissions/%2F/{user}", NOTHING | fields)


def connect(broker, user, client_id="", **told):
    return Mqtt(broker.ports["mqtt"], 5, client_id, user=user, password="secret", **told)


def test_a_subscription_must_be_covered_by_a_filter(isthmus, name):
    permit(isthmus, name, publish=[OWN], subscribe=[OWN, "plant/+/temp", "c/{client_id}"])
    own = f"devices/{name}"
    with connect(isthmus, name, f"{name}.1") as device:
        for topic in f"{own}/#", "plant/+/temp", "plant/7/temp", f"c/{name}.1":
            assert device.subscribe(topic) == 1, topic
        for topic in "#", "devices/+/a", "plant/#", "plant/7/+", f"c/{name}/1", "$share/g/devices/#":
            assert device.subscribe(topic) == NOT_AUTHORIZED, topic
        for topic in f"{own}x", "devices", "plant/7/temp":
            assert device.publish(topic, b"") == NOT_AUTHORIZED, topic
        assert device.publish(own, b"on") == 0
        assert device.receive().payload == b"on"
    with connect(isthmus, name) as device:
        assert device.subscribe(f"$share/g/{own}/+") == 1
        assert device.publish(f"{own}/a", b"shared") == 0
        assert device.receive().payload == b"shared"
    with connect(isthmus, name, will=("devices/other", b"", False)) as device:
        assert device.reason == NOT_AUTHORIZED


@pytest.mark.parametrize("value", ["+", "#", "*", "a/b", "$a"])
def test_a_name_with_wildcards_or_levels_matches_nothing(own_isthmus, value):
    permit(own_isthmus, value, subscribe=[OWN, "c/{client_id}", "news"])
    with connect(own_isthmus, value, value) as device:
        assert device.subscribe("news") == 1
        for topic in f"devices/{value}", f"c/{value}":
            assert device.subscribe(topic) == NOT_AUTHORIZED, topic


def test_dollar_topics_need_their_own_filters(isthmus, name):
    topics = ["$SYS/broker/uptime", "$presence/connected/+", "$aws/things"]
    for filters, reason in (["#"], NOT_AUTHORIZED), (topics, 1):
        permit(isthmus, name, subscribe=filters)
        with connect(isthmus, name) as device:
            assert [device.subscribe(topic) for topic in topics] == [reason] * 3
            assert device.subscribe("$SYS/#") == NOT_AUTHORIZED


def test_filters_are_checked_at_delivery_on_request(tmp_path):
    with Broker(tmp_path / "data", {"mqtt.authorize_deliveries": "true"}) as broker:
        permit(broker, "a", publish=["#"], subscribe=[OWN])
        with connect(broker, "a") as device:
            assert device.subscribe("#") == 1
            for topic in "devices/b/x", "devices/a/x":
                assert device.publish(topic, b"") == 0
            assert device.receive().topic == "devices/a/x"


def test_filters_follow_the_configured_exchange(tmp_path):
    with Broker(tmp_path / "data", {"mqtt.exchange": "things"}) as broker:
        api(broker, "PUT", "exchanges/%2F/things", {"type": "topic", "durable": True})
        permit(broker, "a", subscribe=[OWN])
        assert api(broker, "GET", "permissions/%2F/a")[1]["topic_exchange"] == "things"
        with connect(broker, "a") as device:
            assert [device.subscribe(f"devices/{it}") for it in "ab"] == [1, NOT_AUTHORIZED]


def test_filters_confine_amqp_clients(isthmus, name):
    queues = dict.fromkeys(NOTHING, f"^{name}")
    permit(isthmus, name, publish=[OWN], subscribe=[OWN, "plant/+/temp"], **queues)
    own = f"devices.{name.replace('.', '/')}.a"
    url = f"amqp://{name}:secret@127.0.0.1:{isthmus.ports['amqp']}"
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, exclusive=True)
        channel.queue_bind(name, "amq.topic", own)
        channel.basic_publish("amq.topic", own, b"on")
        assert channel.basic_get(name, auto_ack=True)[2] == b"on"
        copy = pika.BasicProperties(headers={"CC": ["devices.b"]})
        dead_letters = {"x-dead-letter-exchange": "amq.topic"}
        for forbidden in (
            lambda it: it.queue_bind(name, "amq.topic", "plant.#.temp"),
            lambda it: it.basic_publish("amq.topic", "devices.b", b""),
            lambda it: it.basic_publish("amq.topic", own, b"", copy),
            lambda it: it.queue_declare(f"{name}2", arguments=dead_letters),
        ):
            channel = connection.channel()
            channel.confirm_delivery()
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                forbidden(channel)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"publish": ["a/#/b"]}, "whole levels"),
        ({"publish": [""]}, "1 to 1024 bytes"),
        ({"publish": ["a/{clientid}"]}, "unknown variable"),
        ({"publish": ["a/%u"]}, "use {username}"),
        ({"publish": ["$SYS/#"]}, "reserved"),
        ({"subscribe": ["$share/g/a"]}, "must not begin with $share"),
        ({"subscribe": ["a"] * 257}, "more than 256"),
        ({"publish": ["a"], "write": ".*"}, "allows all topics"),
        ({"subscribe": ["$presence/reset"], "read": "presence"}, "allows all topics"),
        ({"publish": ["a"], "configure": ".*"}, "delete every queue"),
        ({"subscribe": ["a"], "configure": ".+"}, "delete every queue"),
    ],
)
def test_mistakes_are_explained(isthmus, name, fields, reason):
    with pytest.raises(urllib.error.HTTPError) as refused:
        permit(isthmus, name, **fields)
    assert refused.value.code == 400
    assert reason in json.load(refused.value)["reason"]


def test_filters_give_way_to_all_topics_only_on_request(own_isthmus):
    broker, path = own_isthmus, "permissions/%2F/a"
    everything = dict.fromkeys(NOTHING, ".*")
    permit(broker, "a", publish=[OWN], subscribe=[OWN])
    stored = api(broker, "GET", path)[1]
    for body, left in (everything, "publish"), (everything | {"publish": []}, "subscribe"):
        with pytest.raises(urllib.error.HTTPError) as refused:
            api(broker, "PUT", path, body)
        assert refused.value.code == 400
        assert f"--{left} ''" in json.load(refused.value)["reason"]
    assert api(broker, "GET", path)[1] == stored

    cli(broker, "permissions", "create", "a", "--write", ".*", "--publish", "")
    assert api(broker, "GET", path)[1] == {"user": "a", "vhost": "/", **NOTHING, "write": ".*"}

    # An import restores what was, and a tool that knows no filters can still revoke them.
    api(broker, "POST", "definitions", {"permissions": [stored | {"configure": ".*"}]})
    assert api(broker, "GET", path)[1] == stored | {"configure": ".*"}
    api(broker, "PUT", path, NOTHING)
    assert api(broker, "GET", path)[1] == {"user": "a", "vhost": "/", **NOTHING}


def test_filters_are_listed_updated_exported_and_imported(own_isthmus):
    broker, filters = own_isthmus, [OWN, "v1.0/+"]
    permit(broker, "a")
    cli(broker, "permissions", "create", "a", "--publish", OWN, "--publish", "v1.0/+")
    cli(broker, "permissions", "update", "a", "--subscribe", "news")
    assert ",".join(filters) in cli(broker, "permissions", "list")
    exported = api(broker, "GET", "definitions")[1]
    # A reader that does not know the lists finds no permission.
    entry = {"user": "a", "vhost": "/", **NOTHING, "publish": filters, "subscribe": ["news"]}
    assert entry in exported["permissions"]

    with connect(broker, "a") as device:
        assert device.subscribe("news") == 1
        cli(broker, "permissions", "update", "a", "--subscribe", "")
        assert device.read(DISCONNECT).body[0] == NOT_AUTHORIZED
    api(broker, "POST", "definitions", exported)
    broker.restart()
    assert api(broker, "GET", "permissions/%2F/a")[1] == entry
    for key, is_allowed in ("v1/0.x", True), ("v1.0.x", False):
        query = f"vhost=%2F&what=publish&name=amq.topic&key={quote(key, safe='')}"
        verdict = api(broker, "GET", f"users/a/may?{query}")[1]
        assert (verdict["allowed"], "v1.0/+" in verdict["pattern"]) == (is_allowed, True)


def test_the_permission_check_agrees_with_the_broker(isthmus, name):
    def may(what, topic, **more):
        query = urlencode({"vhost": "/", "what": f"mqtt_{what}", "name": topic} | more)
        verdict = api(isthmus, "GET", f"users/{name}/may?{query}")[1]
        return verdict["allowed"], verdict["rule"]

    permit(isthmus, name, publish=[OWN, "v1.0/{client_id}"], subscribe=["plant/+/temp", "$presence/#"])
    with connect(isthmus, name, name) as device:
        for topic in f"devices/{name}/t", f"devices.{name}.t", f"v1.0/{name}", "v1.0/other", "$SYS/x":
            assert may("publish", topic, client=name)[0] == (device.publish(topic, b"") < 0x80), topic
        for topic in "plant/+/temp", "plant/#", "$share/g/plant/7/temp", "$presence/#", "$SYS/#":
            assert may("subscribe", topic)[0] == (device.subscribe(topic) < 0x80), topic
    assert may("publish", f"devices/{name}/t")[0]
    for what, topic in ("publish", "a/+"), ("publish", ""), ("subscribe", "a/#/b"):
        with pytest.raises(urllib.error.HTTPError, match="400"):
            may(what, topic)
    for kind, more in ("client_id", {"client": name}), ("user", {}):
        api(isthmus, "PUT", f"blocks/{kind}/{name}", {})
        assert may("publish", f"devices/{name}/t", **more) == (False, "block")
        api(isthmus, "DELETE", f"blocks/{kind}/{name}")


def test_a_template_confines_devices_across_a_failover(tmp_path, certificates):
    pki = Pki(tmp_path, certificates)

    def check(node):
        with pki.connect(node, "a.b") as device:
            assert device.subscribe("devices/a.b/#") == 1
            assert device.publish("devices/a.b/state", b"on") == 0
            assert device.receive().payload == b"on"
            for topic in "devices/a/b", "devices/devices":
                assert device.publish(topic, b"") == NOT_AUTHORIZED, topic

    with Cluster(tmp_path, STABLE_LEADER | pki.settings) as cluster:
        leader = cluster.leader()
        cli(leader, "users", "create", "devices", "--no-password")
        cli(leader, "permissions", "create", "devices", "--publish", OWN, "--subscribe", OWN)
        check(cluster.standby())
        leader.kill()
        check(cluster.leader(within_s=60))
