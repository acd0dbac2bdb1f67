"""Measures the memory of idle connections, empty queues and SNS topics, each kind on a new broker.

    load_memory.py [connections]
"""

import asyncio
import resource
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from broker import Broker
from devices_scale import Fleet, add_template
from figures import print_header, print_row
from fleet_pki import TLS13, Pki
from load_sns import Client
from rawamqp import QUEUE_DECLARE_OK, Connection, queue_declare
from rawmqtt import Mqtt
from test_idle import FIRST, settled_kib

QUEUES_PER_STEP = 25

# Adds the items with these numbers, which last until the stack is closed.
Add = Callable[[Broker, ExitStack, range], None]


def amqp(broker: Broker, stack: ExitStack, numbers: range) -> None:
    for _ in numbers:
        stack.enter_context(Connection(broker.amqp).login().open_channel())


def mqtt(broker: Broker, stack: ExitStack, numbers: range, pki: Pki | None = None) -> None:
    context = pki.context(version=TLS13) if pki else None
    for number in numbers:
        client = Mqtt(broker.ports["mqtts" if pki else "mqtt"], client_id=f"client-{number:06}",
                      context=context)
        assert stack.enter_context(client).subscribe(f"devices/{number}/commands", 0) == 0


def devices(broker: Broker, stack: ExitStack, numbers: range, pki: Pki) -> None:
    if not numbers.start:
        add_template(broker)
    stack.enter_context(Fleet(pki, numbers).connected(broker.ports["mqtts"], "subscribe"))


def queues(broker: Broker, stack: ExitStack, numbers: range) -> None:
    connection = stack.enter_context(Connection(broker.amqp).login().open_channel())
    for number in numbers:
        names = [f"queue-{number:06}-{index}" for index in range(QUEUES_PER_STEP)]
        connection.send(b"".join(queue_declare(1, name, durable=True) for name in names))
        for _ in names:
            connection.expect(QUEUE_DECLARE_OK)


def topics(broker: Broker, _stack: ExitStack, numbers: range) -> None:
    async def create() -> None:
        sns, sqs = await Client.open(broker, "sns"), await Client.open(broker, "sqs")
        for number in numbers:
            name = f"orders-{number:06}"
            topic, queue = (f"arn:aws:{service}:r:000000000000:{name}" for service in ("sns", "sqs"))
            await sns.ask(sns.sns("CreateTopic", Name=name))
            await sqs.ask(sqs.sqs("CreateQueue", QueueName=name))
            await sns.ask(sns.sns("Subscribe", TopicArn=topic, Protocol="sqs", Endpoint=queue))
        sns.writer.close()
        sqs.writer.close()

    asyncio.run(create())


def kb_each(add: Add, count: int, settings: dict[str, object] | None = None) -> float:
    with (tempfile.TemporaryDirectory(prefix="isthmus-memory-") as directory,
          ExitStack() as stack, Broker(Path(directory) / "data", settings) as broker):
        # Excludes what the broker allocates only once.
        add(broker, stack, range(FIRST))
        before_kib = settled_kib(broker)
        add(broker, stack, range(FIRST, FIRST + count))
        return (settled_kib(broker) - before_kib) * 1.024 / count


def main() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    count = int(sys.argv[1]) if sys.argv[1:] else 2000
    print_header("Item", "Memory, KB")
    print_row("AMQP connection with one channel", kb_each(amqp, count))
    print_row("MQTT connection with one subscription", kb_each(mqtt, count))
    with tempfile.TemporaryDirectory(prefix="isthmus-pki-") as directory:
        pki = Pki(Path(directory))
        tls = {"listeners.mqtts": "127.0.0.1:0", "tls.certificate": pki.server.pem,
               "tls.key": pki.server.key_file}
        print_row("The same over TLS 1.3", kb_each(partial(mqtt, pki=pki), count, tls))
        print_row("The same with a client certificate and a persistent session",
                  kb_each(partial(devices, pki=pki), count, Fleet(pki, range(0)).settings))
    print_row("Empty durable queue", kb_each(queues, count) / QUEUES_PER_STEP)
    print_row("SNS topic with one subscription and its queue", kb_each(topics, count))


if __name__ == "__main__":
    main()
