"""Topic permissions apply to the routes that a user creates into an exchange."""

import pika
import pytest

from broker import Broker
from helpers import channel_closes
from test_http_backend import Service
from test_management import ask
from test_mqtt import api, permit

DLX = {"x-dead-letter-exchange": "amq.topic"}
KEY = "x-dead-letter-routing-key"
ROUTES = {
    "other key": lambda channel: channel.queue_declare("q", arguments=DLX | {KEY: "valves.open"}),
    "any key": lambda channel: channel.queue_declare("q", arguments=DLX),
    "alternate": lambda channel: channel.exchange_declare("x", arguments={"alternate-exchange": "amq.topic"}),
    "binding": lambda channel: channel.exchange_bind("amq.topic", "amq.fanout"),
}


@pytest.fixture
def sensor(own_isthmus):
    permit(own_isthmus, "sensor")
    keys = {"exchange": "amq.topic", "write": r"^readings\.", "read": ".*"}
    api(own_isthmus, "PUT", "topic-permissions/%2F/sensor", keys)
    login = pika.PlainCredentials("sensor", "secret")
    with pika.BlockingConnection(pika.ConnectionParameters(*own_isthmus.amqp, "/", login)) as connection:
        yield connection


@pytest.mark.parametrize("route", ROUTES)
def test_a_route_to_other_topics_is_refused(sensor, route):
    sensor.channel().queue_declare("allowed", arguments=DLX | {KEY: "readings.late"})
    sensor.channel().exchange_bind("amq.direct", "amq.fanout")
    with channel_closes(403, "in exchange 'amq.topic'"):
        ROUTES[route](sensor.channel())


def test_a_policy_is_refused_too(own_isthmus, sensor):
    api(own_isthmus, "PUT", "users/sensor/tags", {"tags": ["policymaker"]})
    for exchange, status in ("amq.topic", 403), ("amq.fanout", 201):
        body = {"pattern": "^q$", "definition": {"dead-letter-exchange": exchange}}
        assert ask(own_isthmus, "PUT", "policies/%2F/p", body, "sensor:secret").status == status


def test_an_http_backend_decides_routes_too(tmp_path):
    def decide(path, asked):
        return 200, "allow" if path != "topic" or asked["routing_key"].startswith("readings.") else "deny"

    with Service() as service, Broker(tmp_path / "data", service.settings()) as broker:
        service.decide = decide
        login = pika.PlainCredentials("sensor", "secret")
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, "/", login)) as sensor:
            sensor.channel().queue_declare("allowed", arguments=DLX | {KEY: "readings.late"})
            for route in ROUTES.values():
                with channel_closes(403, "in exchange 'amq.topic'"):
                    route(sensor.channel())
