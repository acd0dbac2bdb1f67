"""The same clients are allowed and refused by RabbitMQ, and by Isthmus started from its plan."""

import contextlib
import json
import socket
import subprocess
import urllib.request
from base64 import b64encode

import pika
import pytest

from broker import Broker, binary
from helpers import eventually, get_all, message_count
from migrate.from_plan import Plan
from rawmqtt import Mqtt
from rawstomp import Stomp
from with_rabbitmq import PREFIX, RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.rabbitmq4]

PASSWORD = "open-sesame"
PLUGINS = ("rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_shovel", "rabbitmq_stomp",
           "rabbitmq_recent_history_exchange")
CONFIG = """\
management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
mqtt.listeners.tcp.default = 127.0.0.1:{1}
stomp.listeners.tcp.1 = 127.0.0.1:{2}
mqtt.vhost = shop
mqtt.default_user = sensors
mqtt.default_pass = PASSWORD   # for clients without credentials
collect_statistics_interval = 500
heartbeat = 45
channel_max = 100
load_definitions = FOLDER/definitions.json
"""
ADVANCED = """\
%% Overrides rabbitmq.conf.
[{rabbit, [{channel_max, 64}]},
 {rabbitmq_shovel, [{shovels, [
   {copy, [{source, [{protocol, amqp091}, {uris, ["amqp:///shop"]}, {queue, <<"outbox">>}]},
           {destination, [{protocol, amqp091}, {uris, ["amqp:///shop"]}, {declarations, []},
                          {publish_properties, [{delivery_mode, 2}]},
                          {publish_fields, [{exchange, <<>>}, {routing_key, <<"shipped">>}]}]},
           {ack_mode, on_confirm}, {reconnect_delay, 1}]}]}]}].
"""
PERMISSIONS = {
    "admin": (".*", ".*", ".*"),
    "orders": ("^orders", "^(orders.*|events)$", "^(orders.*|events)$"),
    "reader": ("", "", ".*"),
    "sensors": ("^mqtt-", "^(mqtt-.*|amq.topic)$", "^(mqtt-.*|amq.topic)$"),
}


def definitions():
    def durable(name, **more):
        return {"vhost": "shop", "name": name, "durable": True, "auto_delete": False,
                "arguments": {}} | more

    def binding(source, queue, key):
        return {"vhost": "shop", "source": source, "destination": queue, "routing_key": key,
                "destination_type": "queue", "arguments": {}}

    return {
        "rabbit_version": "3.10.8",
        "vhosts": [{"name": "/"}, {"name": "shop"}],
        "users": [{"name": name, "password": "admin-password" if name == "admin" else PASSWORD,
                   "tags": "administrator" if name == "admin" else ""} for name in PERMISSIONS],
        "permissions": [{"user": name, "vhost": "shop", "configure": c, "write": w, "read": r}
                        for name, (c, w, r) in PERMISSIONS.items()]
        + [{"user": "admin", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
        "topic_permissions": [
            {"user": "orders", "vhost": "shop", "exchange": "events", "write": r"^(eu|%u)\.",
             "read": r"^{username}\."},
            {"user": "sensors", "vhost": "shop", "exchange": "amq.topic",
             "write": r"^{username}\.", "read": r"^{username}\."}],
        "policies": [{"vhost": "shop", "name": "short", "pattern": "^orders$", "priority": 1,
                      "apply-to": "queues", "definition": {"max-length": 2, "queue-mode": "lazy"}}],
        "exchanges": [durable("events", type="topic", internal=False),
                      durable("history", type="x-recent-history", internal=False)],
        "queues": [durable(name) for name in ("orders", "audit", "outbox", "shipped")],
        "bindings": [binding("events", "orders", "eu.#"), binding("history", "audit", "")],
    }


def connect(port, user="admin", password=None, vhost="shop"):
    login = pika.PlainCredentials(user, password or (PASSWORD if user != "admin" else "admin-password"))
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, vhost, login))


ACTIONS = {
    "declare own": lambda channel: channel.queue_declare("orders.new"),
    "declare other": lambda channel: channel.queue_declare("other"),
    "declare exchange": lambda channel: channel.exchange_declare("more"),
    "publish allowed key": lambda channel: channel.basic_publish("events", "eu.x", b""),
    "publish other key": lambda channel: channel.basic_publish("events", "us.x", b""),
    "publish own name": lambda channel: channel.basic_publish("events", "orders.x", b""),
    "publish to queue": lambda channel: channel.basic_publish("", "audit", b""),
    "consume own": lambda channel: channel.basic_get("orders"),
    "consume other": lambda channel: channel.basic_get("audit"),
    "bind own key": lambda channel: channel.queue_bind("orders", "events", "orders.x"),
    "bind other key": lambda channel: channel.queue_bind("orders", "events", "#"),
}


def is_allowed(connection, action):
    channel = connection.channel()
    channel.confirm_delivery()
    try:
        action(channel)
    except pika.exceptions.ChannelClosedByBroker as closed:
        assert closed.reply_code == 403
        return False
    channel.close()
    return True


def admits(port, *login):
    try:
        connect(port, *login).close()
    except pika.exceptions.AMQPConnectionError:
        return False
    return True


def mqtt_allows(port, user, action):
    with Mqtt(port, version=4, client_id="c", user=user, password=user and PASSWORD) as client:
        try:
            return client.reason == 0 and action(client) in (0, 1)
        except TimeoutError:
            # RabbitMQ 3.10 does not answer some forbidden publishes.
            return False


def observe_amqp(port):
    seen = {login: admits(port, *login)
            for login in [("orders",), ("orders", "wrong"), ("orders", None, "/"), ("guest", "guest", "/")]}
    for user in ("orders", "reader"):
        with connect(port, user) as connection:
            seen |= {(user, name): is_allowed(connection, action) for name, action in ACTIONS.items()}
    with connect(port) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_purge("orders")
        for body in (b"1", b"2", b"3"):
            channel.basic_publish("events", "eu.x", body)
        seen["limited by policy"] = message_count(channel, "orders")
    return seen


def observe_mqtt(port):
    return {(user, topic): (mqtt_allows(port, user, lambda c, t=topic: c.publish(t, b"")),
                            mqtt_allows(port, user, lambda c, t=topic: c.subscribe(t)))
            for user in (None, "sensors", "reader") for topic in ("sensors/1", "other/1")}


def observe_stomp(port):
    def subscribes(user, destination):
        with Stomp(port, login=user, passcode=PASSWORD, host="shop") as client:
            client.send("SUBSCRIBE", destination=destination, id="s", receipt="r")
            return client.read().command == "RECEIPT"

    return [subscribes("reader", destination)
            for destination in ("/amq/queue/audit", "/exchange/events/eu.x", "/topic/eu.x")]


def negotiated(port):
    with connect(port) as connection:
        return connection._impl.params.heartbeat, connection._impl.params.channel_max


def api(server, path):
    login = b64encode(b"admin:admin-password").decode()
    request = urllib.request.Request(f"http://127.0.0.1:{server.more_ports[0]}/api/{path}",
                                     headers={"Authorization": f"Basic {login}"})
    with urllib.request.urlopen(request, timeout=20) as response:
        return json.load(response)


def listens(port):
    with contextlib.closing(socket.socket()) as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """RabbitMQ after it has stopped, with what it allowed and the plan of it while it ran."""
    folder = tmp_path_factory.mktemp("rabbitmq")
    config = CONFIG.replace("FOLDER", str(folder)).replace("PASSWORD", PASSWORD)
    if PREFIX:
        config = config.replace("mqtt.default_", "anonymous_login_")
    (folder / "definitions.json").write_text(json.dumps(definitions(), indent=1))
    (folder / "advanced.config").write_text(ADVANCED)
    server = RabbitMq(folder, config=config, plugins=PLUGINS, more_ports=3)
    (folder / "enabled_plugins").write_text((folder / "plugins").read_text())
    server.start()
    try:
        eventually(lambda: all(map(listens, server.more_ports)))
        server.amqp_seen = observe_amqp(server.amqp_port)
        server.mqtt_seen = observe_mqtt(server.more_ports[1])
        server.stomp_seen = observe_stomp(server.more_ports[2])
        server.negotiated = negotiated(server.amqp_port)
        with connect(server.amqp_port) as connection:
            channel = connection.channel()
            channel.queue_declare("private", exclusive=True)
            channel.basic_consume("amq.rabbitmq.reply-to", print, auto_ack=True)
            eventually(lambda: api(server, "queues/shop/orders").get("messages") == 2
                       and any(each["user"] == "admin" and each.get("channels") == 1
                               for each in api(server, "connections")), 30)
            server.consumers = api(server, "consumers") + api(server, "channels")
            url = f"http://admin:admin-password@127.0.0.1:{server.more_ports[0]}"
            server.plan = Plan(url, tmp_path_factory.mktemp("running") / "plan")
    finally:
        server.stop()
    return server


def test_the_plan_of_the_files_allows_the_same(old, tmp_path):
    plan = Plan(old.directory, tmp_path / "plan")
    assert PASSWORD not in plan.printed + (plan.out / "definitions.json").read_text()
    with plan.broker():
        assert observe_amqp(old.amqp_port) == old.amqp_seen
        assert observe_mqtt(old.more_ports[1]) == old.mqtt_seen
        assert observe_stomp(old.more_ports[2]) == old.stomp_seen == [True, False, False]
        assert negotiated(old.amqp_port) == old.negotiated == (45, 64)
    assert old.amqp_seen["limited by policy"] == 2
    assert old.mqtt_seen[None, "sensors/1"] == (True, True)
    assert old.mqtt_seen["reader", "sensors/1"] == (False, False)


def test_the_plan_can_be_applied_twice_to_a_running_broker(old, tmp_path):
    plan = Plan(old.directory, tmp_path / "plan")
    broker = Broker(tmp_path / "data").start()
    try:
        for _ in range(2):
            done = subprocess.run([binary(), "migrate", "apply", plan.out, "--url",
                                   f"http://guest:guest@127.0.0.1:{broker.ports['http']}"],
                                  capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
        # This broker keeps its own guest.
        assert observe_amqp(broker.ports["amqp"]) == old.amqp_seen | {("guest", "guest", "/"): True}
    finally:
        broker.stop()


def test_a_static_shovel_runs_only_once_it_is_resumed(old, tmp_path):
    plan = Plan(old.directory, tmp_path / "plan")
    with plan.broker() as broker, connect(old.amqp_port) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("", "outbox", b"parcel")
        assert "paused" in plan.command(broker, "bridges")
        connection.sleep(1)
        assert message_count(channel, "outbox") == 1
        plan.command(broker, "bridges", "resume", "copy")
        eventually(lambda: message_count(channel, "shipped") == 1)
        assert len(get_all(channel, "shipped")) == 1


def test_the_plan_of_a_running_broker_allows_the_same(old):
    with old.plan.broker():
        assert observe_amqp(old.amqp_port) == old.amqp_seen
        assert mqtt_allows(old.more_ports[1], "shop:sensors", lambda c: c.subscribe("sensors/1"))
        assert not mqtt_allows(old.more_ports[1], None, lambda c: c.subscribe("sensors/1"))


def test_the_plan_of_a_running_broker_names_what_does_not_move(old):
    plan = old.plan
    assert "admin-password" not in plan.printed
    assert "messages: 2" in plan.item("backlog of orders in shop")["detail"]
    assert "cannot be moved" in plan.item("exclusive queue private in shop")["detail"]
    assert "AMQP 0-9-1" in plan.item("clients of admin")["detail"]
    assert "reply" not in json.dumps(old.consumers)
    assert plan.item("direct reply-to")["outcome"] == "manual"
    for subject in ("exchange history in shop", "binding history -> audit () in shop",
                    "exchange type x-recent-history", "plugin rabbitmq_recent_history_exchange"):
        assert plan.item(subject)["outcome"] == "unsupported"
