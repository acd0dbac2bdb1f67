"""The tests of AMQP and MQTT again, with Debian's RabbitMQ and Mosquitto as the other broker."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

import suite_amqp
import suite_amqp10
import suite_mqtt
from peers import Mosquitto
from sites import Client
from with_rabbitmq import RabbitMq

NEED_ISTHMUS = ("selectors", "transient", "new_key", "three_brokers", "alarm", "tls")

globals().update(
    (name, test)
    for name, test in (vars(suite_amqp) | vars(suite_mqtt)).items()
    if name.startswith("test_") and not any(word in name for word in NEED_ISTHMUS)
)
globals().update(item for item in vars(suite_amqp10).items() if item[0].startswith("test_amqp10_"))


class StrictMosquitto(Mosquitto):
    """Has a small Receive Maximum, and does not change its user: the namespace has only one."""

    def command(self) -> list[str]:
        command = super().command()
        with (self.directory / "mosquitto.conf").open("a") as config:
            config.write("user root\nmax_inflight_messages 20\nmax_packet_size 2097152\n")
        return command


@pytest.fixture(scope="module")
def far(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with ExitStack() as stack:
        mosquitto = StrictMosquitto(tmp_path_factory.mktemp("mosquitto")).start()
        stack.callback(mosquitto.stop)
        rabbit = RabbitMq(
            tmp_path_factory.mktemp("rabbitmq"),
            config="max_message_size = 2097152\n",
            plugins=("rabbitmq_amqp1_0",),
        )
        stack.callback(rabbit.start().stop)
        yield Client(amqp=rabbit.amqp_port, mqtt=mosquitto.ports["mqtt"])


@pytest.fixture
def target(far: Client) -> tuple[Client, str]:
    return far, far.uri()
