"""Loads that show which code runs often; see optimise.py.

The compiler inlines less in code that none of them runs. So a new protocol, or any other way that
many messages take, needs a load here.
"""

import asyncio
import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import load_sns
import rawopenwire
from broker import Broker
from cluster import Cluster
from load_import import definitions, import_definitions
from load_peers import DURABLE, RATE, REAL_1K, REAL_16, SCENARIOS, bench_binary
from peers import Isthmus
from sites import Site
from viewers import OPEN_LISTS, Browser, open_pages

SECONDS = 2
SQS_CONNECTIONS = 16
OPENWIRE_ROUND = 200

# Runs in an empty directory, and stops its brokers cleanly: only then do they write their counts.
Load = Callable[[Path], None]


@contextlib.contextmanager
def running(broker: Broker) -> Iterator[Broker]:
    with broker:
        yield broker
        assert broker.stop() == 0, broker.log()


def for_a_while() -> Iterator[None]:
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        yield


def bench(scheme: str, port: int, *flags: str | Path, command: str = "run") -> None:
    url = f"{scheme}://guest:guest@127.0.0.1:{port}"
    subprocess.run([bench_binary(), command, url, *flags, "--quiet"], check=True,
                   stdout=subprocess.DEVNULL, timeout=120)


def timed(scheme: str, port: int, *flags: str | Path) -> None:
    bench(scheme, port, *flags, "--warm-up", "0s", "--duration", f"{SECONDS}s")


def scenario(protocol: str, flags: list[str], directory: Path) -> None:
    peer = Isthmus(directory).start()
    try:
        scheme = protocol.removesuffix("5")
        trust = ["--ca", peer.certificates() / "ca.pem"] if scheme == "amqps" else []
        timed(scheme, peer.ports[scheme], *flags, *trust)
    finally:
        peer.stop()


def logins(directory: Path) -> None:
    with running(Broker(directory)) as broker:
        for scheme in ("amqp", "mqtt", "stomp"):
            bench(scheme, broker.ports[scheme], "--connections", "900", command="connect")


def three_nodes(flags: list[str], directory: Path) -> None:
    with Cluster(directory) as cluster:
        timed("amqp", cluster.leader().amqp_port, *REAL_1K, *DURABLE, *flags)
        for node in cluster.running:
            node.stop()


def backlog(directory: Path) -> None:
    """Messages move to pages, and are read from them after a restart."""
    flags = [*REAL_1K, *DURABLE, "--messages", "200000", "--run-id", "00000001", "--keep"]
    with running(Broker(directory)) as broker:
        bench("amqp", broker.ports["amqp"], *flags, "--consumers", "0")
        broker.restart()
        bench("amqp", broker.ports["amqp"], *flags, "--producers", "0")


def console(directory: Path) -> None:
    with running(Broker(directory)) as broker:
        import_definitions(broker, definitions(20_000))
        with open_pages([Browser(broker.ports["http"]) for _ in OPEN_LISTS], OPEN_LISTS):
            time.sleep(2 * SECONDS)


def sqs(size: int, batch: int, directory: Path) -> None:
    async def work(broker: Broker) -> None:
        client = await load_sns.Client.open(broker, "sqs")
        url = json.loads(await client.ask(client.sqs("CreateQueue", QueueName="q")))["QueueUrl"]
        request = partial(client.sqs, QueueUrl=url)
        entries = [{"Id": str(number), "MessageBody": "x" * size} for number in range(batch)]
        send = (request("SendMessageBatch", Entries=entries) if batch > 1
                else request("SendMessage", MessageBody="x" * size))
        receive = request("ReceiveMessage", MaxNumberOfMessages=batch, WaitTimeSeconds=1)
        for _ in for_a_while():
            await client.ask(send)
            found = json.loads(await client.ask(receive)).get("Messages", [])
            entries = [{"Id": str(number), "ReceiptHandle": message["ReceiptHandle"]}
                       for number, message in enumerate(found)]
            if len(entries) > 1:
                await client.ask(request("DeleteMessageBatch", Entries=entries))
            elif entries:
                await client.ask(request("DeleteMessage", ReceiptHandle=found[0]["ReceiptHandle"]))
        client.writer.close()

    async def all_work(broker: Broker) -> None:
        await asyncio.gather(*(work(broker) for _ in range(SQS_CONNECTIONS)))

    with running(Broker(directory)) as broker:
        asyncio.run(all_work(broker))


def sns(directory: Path) -> None:
    async def work(broker: Broker) -> None:
        await load_sns.set_up(broker, 4)
        await asyncio.gather(load_sns.publish(broker, 2000, 10), load_sns.publish(broker, 1000, 1),
                             *(load_sns.consume(broker, f"q{n}", 3000) for n in range(4)))

    with running(Broker(directory)) as broker:
        asyncio.run(work(broker))


def amqp10(directory: Path) -> None:
    """Two bridges move messages through the broker's own listener: one sends, one receives."""
    site, count = Site(directory), 40_000
    with running(site):
        site.fill("a", [b"x" * 16] * (count - 5000) + [b"x" * 1024] * 5000)
        site.declare("b")
        site.bridge("out", src_queue="a", dest_protocol="amqp10", dest_uri=site.uri(),
                    dest_address="b")
        site.bridge("in", src_protocol="amqp10", src_uri=site.uri(), src_address="b",
                    dest_queue="c")
        site.wait("in", forwarded=count)


def openwire(size: int, is_persistent: bool, directory: Path) -> None:
    """Sends in rounds, and acknowledges each round as one range."""
    message = rawopenwire.Message(b"x" * size, persistent=is_persistent)
    with (running(Broker(directory)) as broker,
          rawopenwire.OpenWire(broker.ports["any"]).login() as producer,
          rawopenwire.OpenWire(broker.ports["any"]).login() as consumer):
        consumer.consume("q", prefetch=2 * OPENWIRE_ROUND)
        for _ in for_a_while():
            sends = (producer.message_fields("q", message) for _ in range(OPENWIRE_ROUND))
            producer.socket.sendall(b"".join(
                rawopenwire.command(message.kind, send, waits=is_persistent) for send in sends))
            first = consumer.receive()
            for _ in range(OPENWIRE_ROUND - 2):
                consumer.frame()
            last = consumer.receive()
            assert first and last
            covered = first.id + last.id + rawopenwire.i32(OPENWIRE_ROUND)
            consumer.request(rawopenwire.ACK, rawopenwire.NULL * 2 + consumer.object(122, 2)
                             + bytes([rawopenwire.STANDARD]) + covered + rawopenwire.NULL)
            for _ in range(OPENWIRE_ROUND if is_persistent else 0):
                producer.frame()


LOADS: dict[str, Load] = {
    **{name: partial(scenario, protocol, flags) for protocol, name, flags in SCENARIOS},
    "AMQP, 400 connections":
        partial(scenario, "amqp", [*REAL_16, "--producers", "200", "--addresses", "200"]),
    "AMQP 1.0 and bridges": amqp10,
    "OpenWire, transient 16 B": partial(openwire, 16, False),
    "OpenWire, durable 1 KiB": partial(openwire, 1024, True),
    "SQS, batches of 100 B": partial(sqs, 100, 10),
    "SQS, batches of 1 KiB": partial(sqs, 1024, 10),
    "SQS, single messages": partial(sqs, 256, 1),
    "SNS": sns,
    "three nodes": partial(three_nodes, []),
    "three nodes, 2,000/s": partial(three_nodes, RATE),
    "a backlog": backlog,
    "logins": logins,
    "the console": console,
}
