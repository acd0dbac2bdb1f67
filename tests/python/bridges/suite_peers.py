"""The tests of AMQP and MQTT again, with Debian's RabbitMQ and Mosquitto as the other broker."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

import suite_amqp
import suite_amqp10
import suite_mqtt
import suite_outages
from peers import Mosquitto
from proxies import Link
from sites import DUPLICATE, Client, Site, numbers
from test_mistakes import assert_finds_amqp_sources, assert_finds_openwire_queues
from with_rabbitmq import RabbitMq

pytestmark = pytest.mark.bridge_peers

NEED_ISTHMUS = ("selectors", "transient", "new_key", "_brokers", "alarm", "tls", "deduplicating")

globals().update(
    (name, test)
    for name, test in (vars(suite_amqp) | vars(suite_mqtt)).items()
    if name.startswith("test_") and not any(word in name for word in NEED_ISTHMUS)
)
globals().update(item for item in vars(suite_amqp10).items() if item[0].startswith("test_amqp10_"))
globals().update(
    (name, test)
    for name, test in vars(suite_outages).items()
    if name.startswith(("test_remote_", "test_strict_order_"))
)
source = suite_outages.source


class StrictMosquitto(Mosquitto):
    """Has a small Receive Maximum, and does not change its user: the namespace has only one."""

    def command(self) -> list[str]:
        command = super().command()
        with (self.directory / "mosquitto.conf").open("a") as config:
            config.write("user root\nmax_inflight_messages 20\nmax_packet_size 2097152\n")
            config.write("message_size_limit 1000000\n")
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


def test_what_mosquitto_refuses_is_dead_lettered(near, far, name):
    near.fill(name, [b"trace"], headers={"to": "a", "trace": "Error\n\tat Main.run"})
    near.fill(name, [bytes(1_500_000)], headers={"to": "a"})
    for topic in ("$SYS/a", "a") * 10:
        near.fill(name, [topic.encode()], headers={"to": topic})
    keys = {"dest_protocol": "mqtt", "dest_uri": far.uri("mqtt"), "dest_topic": "${header.to}"}
    near.bridge(name, src_queue=name, **keys)
    near.wait(name, forwarded=10, rejected=12)
    dead = {each.body: each.headers for each in near.take(f"bridge.{name}.dead-letters", 12)}
    assert "'trace' has a line break" in dead[b"trace"]["x-isthmus-error"]


def test_a_stream_resumes_from_its_offset(far, name, tmp_path):
    far.declare(name, x_queue_type="stream", x_max_length_bytes=1 << 30)
    bodies = numbers(4000)
    with Site(tmp_path / "data") as site, Link(far.ports["amqp"]) as link:
        site.bridge(name, src_uri=f"amqp://{link.address}", src_queue=name, dest_queue=name)
        site.wait_open(name)
        # The first outage comes before any offset is known.
        for part in (bodies[:20], bodies[20:40]):
            with link.outage():
                site.wait(name, "retrying")
                far.publish(name, part)
            got = site.take(name, 20)
            assert [each.body for each in got if DUPLICATE not in each.headers] == part
        far.publish(name, bodies[40:3900])
        site.kill()
        far.publish(name, bodies[3900:])
        site.start()
        site.wait(name, "idle")
        assert site.bodies(name, 3960) == bodies[40:]


def test_a_queue_with_offset_headers_is_not_a_stream(near, far, name):
    far.declare(name, x_max_length=100)
    near.bridge(name, src_uri=far.uri(), src_queue=name, dest_queue=name)
    for _ in range(2):
        far.publish(name, [b"same"] * 2, headers={"x-stream-offset": 7})
        assert near.bodies(name, 2) == [b"same"] * 2
        near.act(name, "restart")


def test_a_misspelt_source_at_rabbitmq_fails_the_test(near, far, name):
    assert_finds_amqp_sources(near, far, name)


@pytest.mark.jms
def test_a_misspelt_source_at_activemq_fails_the_test(near, activemq, name):
    assert_finds_openwire_queues(near, activemq.url, name)
