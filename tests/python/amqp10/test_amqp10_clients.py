"""AMQP 1.0 with real clients: RabbitMQ's for Python, Qpid Proton, rhea and uamqp."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import rabbitmq_amqp_python_client as rabbit
from rabbitmq_amqp_python_client.qpid.proton.utils import LinkDetached, SendException

from broker import Broker
from helpers import PATIENCE_S, eventually
from rawamqp10 import connect
from test_mqtt import api, permit
from test_node import run
from test_users import Provider, provider

__all__ = ["provider"]

PROGRAMS = Path(__file__).resolve().parents[2] / "clients" / "amqp10"
DEBIAN_PYTHON = "/usr/bin/python3"

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def broker(
    tmp_path_factory: pytest.TempPathFactory, certificates: Path, provider: Provider
) -> Iterator[Broker]:
    settings = {
        "listeners.amqps": "127.0.0.1:0",
        "listeners.anys": "127.0.0.1:0",
        "listeners.https": "off",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
        "tls.client_auth": "wanted",
        "tls.client_ca": certificates / "ca.pem",
        "auth.backends": "oauth2,internal",
        "auth.oauth2.jwks_file": provider.jwks_file,
        "auth.oauth2.resource_server_id": "isthmus",
        "auth.oauth2.issuer": "https://provider",
    }
    with Broker(tmp_path_factory.mktemp("amqp10") / "data", settings) as broker:
        yield broker
        assert broker.stop() == 0, broker.log()


def dial(broker: Broker, **options: Any) -> rabbit.Connection:
    login = "" if "oauth2_options" in options else "guest:guest@"
    uri = f"amqp://{login}127.0.0.1:{broker.ports['amqp']}/"
    connection = rabbit.Environment(uri=uri, **options).connection()
    connection.dial()
    return connection


class Finished(Exception):
    """Ends `Consumer.run`, as the client's own examples do."""


class Script(rabbit.AMQPMessagingHandler):
    """Settles each message with the next of its steps."""

    def __init__(self, *steps: str | None) -> None:
        super().__init__()
        self.steps = list(steps)
        self.messages: list[rabbit.Message] = []

    def on_amqp_message(self, event: rabbit.Event) -> None:
        event.message.body = bytes(event.message.body)
        self.messages.append(event.message)
        if step := self.steps.pop(0):
            annotations = [{rabbit.symbol("x-step"): step}] * step.endswith("annotations")
            getattr(self.delivery_context, step)(event, *annotations)
        if not self.steps:
            raise Finished


def consume(connection: rabbit.Connection, queue: str, *steps: str) -> list[rabbit.Message]:
    script = Script(*steps)
    consumer = connection.consumer(f"/queues/{queue}", message_handler=script)
    with pytest.raises(Finished):
        consumer.run()
    consumer.close()
    return script.messages


def test_rabbitmq_client_manages_and_publishes(broker: Broker, name: str) -> None:
    connection = dial(broker)
    management = connection.management()
    management.declare_exchange(rabbit.ExchangeSpecification(name=name))
    management.declare_queue(
        rabbit.QuorumQueueSpecification(name=name, max_len=1, overflow_behaviour="reject-publish")
    )
    binding = management.bind(rabbit.ExchangeToQueueBindingSpecification(name, name, "a key/é"))
    publisher = connection.publisher(rabbit.AddressHelper.exchange_address(name, "a key/é"))
    assert publisher.publish(rabbit.Message(b"m")).remote_state == rabbit.OutcomeState.ACCEPTED
    with pytest.raises(rabbit.AmqpMessageRejectedException, match="full"):
        publisher.publish(rabbit.Message(b"m"))
    info = management.queue_info(name)
    assert (info.queue_type, info.message_count, info.is_durable) == (
        rabbit.QueueType.quorum,
        1,
        True,
    )
    assert management.purge_queue(name) == 1
    management.unbind(binding)
    with pytest.raises(SendException) as raised:
        publisher.publish(rabbit.Message(b"m"))
    assert raised.value.state == rabbit.OutcomeState.RELEASED
    with pytest.raises(rabbit.ValidationCodeException, match="Precondition"):
        management.declare_queue(rabbit.ClassicQueueSpecification(name=name))
    management.delete_queue(name)
    management.delete_exchange(name)
    with pytest.raises(LinkDetached, match="not-found"):
        connection.publisher(f"/queues/{name}")
    connection.close()


def test_rabbitmq_client_settles_with_every_outcome(broker: Broker, name: str) -> None:
    connection, dead = dial(broker), f"{name}.dead"
    for queue, other in [(name, dead), (dead, name)]:
        connection.management().declare_queue(
            rabbit.QuorumQueueSpecification(
                name=queue, dead_letter_exchange="", dead_letter_routing_key=other
            )
        )
    connection.publisher().publish(rabbit.Message(b"m", address=f"/queues/{name}"))
    seen = consume(
        connection, name, "requeue", "requeue_with_annotations", "discard_with_annotations"
    )
    seen += consume(connection, dead, "discard") + consume(connection, name, "accept")
    assert [each.annotations.get("x-step") for each in seen] == [
        None,
        None,
        "requeue_with_annotations",
        *["discard_with_annotations"] * 2,
    ]
    assert seen[-1].annotations["x-last-death-queue"] == dead
    assert connection.management().queue_info(name).message_count == 0
    connection.close()


def test_rabbitmq_client_gets_direct_replies(broker: Broker) -> None:
    connection, script = dial(broker), Script(None)
    options = rabbit.ConsumerOptions(rabbit.ConsumerSettleStrategy.DirectReplyTo)
    consumer = connection.consumer(message_handler=script, consumer_options=options)
    responder = dial(broker)
    responder.publisher(consumer.address).publish(rabbit.Message(b"reply"))
    responder.close()
    with pytest.raises(Finished):
        consumer.run()
    assert script.messages[0].body == b"reply"
    connection.close()


def test_rabbitmq_client_renews_its_token(broker: Broker, provider: Provider, name: str) -> None:
    options = rabbit.OAuth2Options(token=provider.token("isthmus.read:*/*"))
    connection = dial(broker, oauth2_options=options)
    queue = rabbit.ClassicQueueSpecification(name=name)
    with pytest.raises(rabbit.ValidationCodeException, match="403"):
        connection.management().declare_queue(queue)
    connection.refresh_token(provider.token())
    connection.management().declare_queue(queue)
    with pytest.raises(rabbit.ValidationCodeException, match="403"):
        connection.refresh_token(provider.token(user="somebody else"))
    connection.close()


def test_operators_see_connection_and_consumer(own_isthmus: Broker) -> None:
    with connect(own_isthmus.ports["amqp"], container_id="shop") as client:
        client.receiver("orders", 5, {"name": "packer"})
        eventually(lambda: api(own_isthmus, "GET", "consumers")[1])
        [connection], [consumer] = (
            api(own_isthmus, "GET", kind)[1] for kind in ("connections", "consumers")
        )
        assert (
            connection["protocol"],
            connection["user_provided_name"],
            connection["channels"],
            consumer["consumer_tag"],
        ) == ("AMQP 1.0", "shop", 1, "packer")


def environment(broker: Broker, certificates: Path) -> dict[str, str]:
    ports = {f"ISTHMUS_PORT_{name.upper()}": str(port) for name, port in broker.ports.items()}
    return ports | {"ISTHMUS_CERTIFICATES": str(certificates)}


def test_rhea(broker: Broker, certificates: Path) -> None:
    permit(broker, "client")
    run("rhea.test.js", environment(broker, certificates))


@pytest.mark.parametrize(
    ("python", "program", "listener"),
    [
        pytest.param(sys.executable, "with_proton.py", "amqp", id="proton"),
        pytest.param(
            DEBIAN_PYTHON, "with_proton.py", "amqps", id="proton-tls", marks=pytest.mark.qpid
        ),
        pytest.param(DEBIAN_PYTHON, "with_uamqp.py", "amqps", id="uamqp", marks=pytest.mark.qpid),
    ],
)
def test_python_program(
    broker: Broker, certificates: Path, name: str, python: str, program: str, listener: str
) -> None:
    url = f"{listener}://localhost:{broker.ports[listener]}"
    subprocess.run(
        [python, PROGRAMS / program, url, name],
        check=True,
        timeout=3 * PATIENCE_S,
        env=os.environ | environment(broker, certificates),
    )


@pytest.mark.qpid
def test_proton_cpp(broker: Broker, certificates: Path, name: str, tmp_path: Path) -> None:
    program = tmp_path / "with_proton"
    subprocess.run(
        ["g++", PROGRAMS / "with_proton.cpp", "-lqpid-proton-cpp", "-o", program], check=True
    )
    url = f"amqps://localhost:{broker.ports['amqps']}"
    printed = subprocess.check_output(
        [program, url, name, certificates / "ca.pem"], text=True, timeout=PATIENCE_S
    )
    assert printed.splitlines() == ["first 1", "first 0", "first 0", "second 1", "drained"]
