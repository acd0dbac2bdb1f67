"""The tag `message-browser` shows messages, and allows nothing else."""

from collections.abc import Iterator

import boto3
import pytest
from botocore.exceptions import ClientError

import rawamqp10
import rawopenwire
from broker import Broker
from helpers import channel_closes
from rawmqtt import Mqtt
from rawstomp import Stomp
from rawstream import Code, RawStream
from test_deleted_users import publish
from test_management import ask
from test_mqtt import api
from test_revocation import mqtt_as, pika_as

LOGIN = "support:secret"
QUEUE = "queues/%2F/orders"
SETTINGS = {"listeners.stream": "127.0.0.1:0"}
GET = {"count": 1, "encoding": "auto"}


def create_user(broker: Broker, name: str, tags: str) -> str:
    api(broker, "PUT", f"users/{name}", {"password": "secret", "tags": tags})
    api(broker, "PUT", f"permissions/%2F/{name}", {"configure": "", "write": "", "read": ""})
    return f"{name}:secret"


def fill(broker: Broker) -> None:
    create_user(broker, "support", "management,message-browser")
    for name, kind in ("orders", "classic"), ("other", "classic"), ("events", "stream"):
        body = {"durable": True, "arguments": {"x-queue-type": kind}}
        api(broker, "PUT", f"queues/%2F/{name}", body)
        publish(broker, "amq.default", name)


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("browser") / "data", SETTINGS) as broker:
        fill(broker)
        yield broker


def assert_untouched(broker: Broker) -> None:
    [message] = api(broker, "GET", f"{QUEUE}/messages")[1]["messages"]
    assert not message["redelivered"]


def test_queues_streams_and_retained_messages_are_shown(broker: Broker) -> None:
    for path in QUEUE, "streams/%2F/events":
        [message] = ask(broker, "GET", f"{path}/messages", user=LOGIN).json["messages"]
        assert message["payload"] == "m"
    for mode in "ack_requeue_true", "reject_requeue_true":
        [message] = ask(broker, "POST", f"{QUEUE}/get", GET | {"ackmode": mode}, LOGIN).json
        assert message["payload"] == "m"
    assert_untouched(broker)

    with Mqtt(broker.ports["mqtt"]) as client:
        client.publish("state", b"on", retain=True)
    retained = "mqtt/retained/%2F/state"
    assert ask(broker, "DELETE", retained, user=LOGIN).status == 403
    assert ask(broker, "GET", retained, user=LOGIN).json["payload"] == "on"
    topics = {"exchange": "amq.topic", "write": "", "read": "^public"}
    api(broker, "PUT", "topic-permissions/%2F/support", topics)
    assert ask(broker, "GET", retained, user=LOGIN).status == 403


def test_the_tag_is_limited_to_its_prefix_and_virtual_hosts(broker: Broker) -> None:
    cases = {
        "management,message-browser:ord": [200, 403],
        "management,message-browser:": [403, 403],
        "management,message-browsers": [403, 403],
        "message-browser": [403, 403],
        "administrator": [403, 403],
    }
    for tags, expected in cases.items():
        login = create_user(broker, "limited", tags)
        paths = [f"queues/%2F/{name}/messages" for name in ("orders", "other")]
        assert [ask(broker, "GET", path, user=login).status for path in paths] == expected, tags
    api(broker, "PUT", "vhosts/private")
    assert ask(broker, "GET", "queues/private/orders/messages", user=LOGIN).status == 403
    assert ask(broker, "GET", "queues/%2F/amq.sns.x/messages", user=LOGIN).status == 403


def assert_routes_refuse(broker: Broker) -> None:
    for method, path, body in [
        ("POST", f"{QUEUE}/get", GET | {"ackmode": "ack_requeue_false"}),
        ("POST", f"{QUEUE}/get", GET | {"ackmode": "reject_requeue_false"}),
        ("POST", f"{QUEUE}/messages/act?permanent=true", {"do": "delete", "all": True}),
        ("POST", f"{QUEUE}/messages/act", {"do": "move", "to": "other", "all": True}),
        ("POST", f"{QUEUE}/receive", {}),
        ("DELETE", f"{QUEUE}/contents", None),
        ("DELETE", QUEUE, None),
        ("PUT", "streams/%2F/events/offsets/app", {"to": "first"}),
        ("PUT", "policies/%2F/p", {"pattern": "", "definition": {"max-length": 0}}),
    ]:
        response = ask(broker, method, path, body, LOGIN)
        # A job that takes long reports its refusal later.
        assert response.status in (202, 403), (path, response.json)
    assert_untouched(broker)


def assert_protocols_refuse(broker: Broker) -> None:
    with pika_as(broker, "support") as connection:
        for method in "basic_get", "queue_purge", "queue_delete":
            with channel_closes(403):
                getattr(connection.channel(), method)("orders")
        with channel_closes(403):
            connection.channel().basic_consume("orders", print)
    with (
        rawamqp10.connect(broker.ports["amqp"], "support", "secret") as amqp,
        pytest.raises(rawamqp10.Refused, match="refused"),
    ):
        amqp.receiver("queue://orders")
    with (
        rawopenwire.OpenWire(broker.ports["any"]).login("support") as jms,
        pytest.raises(rawopenwire.Refused, match="refused"),
    ):
        jms.consume("queue://orders")
    with Stomp(broker.ports["stomp"], login="support", passcode="secret") as stomp:
        assert "refused" in stomp.refused("SUBSCRIBE", destination="/amq/queue/orders", id="s")
    with mqtt_as(broker, "support") as mqtt:
        assert mqtt.subscribe("$share/group/public") == 0x87
    with RawStream(broker.ports["stream"]).login("support", "secret") as stream:
        assert stream.subscribe("events") == Code.ACCESS_REFUSED
    key = ask(broker, "POST", "access-keys", {}, LOGIN).json
    url = f"http://127.0.0.1:{broker.ports['aws']}"
    sqs = boto3.client(
        "sqs",
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id=key["id"],
        aws_secret_access_key=key["secret"],
    )
    for call in sqs.receive_message, sqs.purge_queue:
        with pytest.raises(ClientError, match="AccessDenied"):
            call(QueueUrl=f"{url}/000000000000/orders")
    assert_untouched(broker)


def test_nothing_is_consumed_purged_or_moved(broker: Broker) -> None:
    assert_routes_refuse(broker)
    assert_protocols_refuse(broker)
