"""Measures the share of the broker's CPU time under the engine's lock, and projects one leader's limit.

    load_leader.py [repeats]

The time under the lock is the duration of all turns. The broker gets a CPU of its own, because time
for which a turn is preempted would count too.
"""

import asyncio
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from broker import Broker
from figures import print_header, print_row
from host import cpu_s
from load_peers import CLIENTS, bench_binary
from load_sns import Client

SECONDS = 3
CORES = (8, 32)
MQTT = ["--producers", "200", "--addresses", "20", "--qos", "1", "--window", "1", "--size", "200",
        "--connect-timeout", "60s"]


def bench(broker: Broker, protocol: str, flags: list[str]) -> int:
    url = f"{protocol}://guest:guest@127.0.0.1:{broker.ports[protocol]}"
    command = [bench_binary(), "run", url, *flags, "--duration", f"{SECONDS}s", "--warm-up", "0s",
               "--threads", "1", "--quiet", "--json", "-"]
    return json.loads(subprocess.check_output(command))["check"]["received"]


async def sqs(broker: Broker) -> int:
    """Each of 200 clients sends, receives and deletes one message at a time."""
    async def work(queue: str) -> int:
        # An SDK's signer is too slow to keep the broker busy.
        client, done = await Client.open(broker, "sqs"), 0
        await client.ask(client.sqs("CreateQueue", QueueName=queue))
        send = client.sqs("SendMessage", QueueUrl=queue, MessageBody="m" * 1024)
        receive = client.sqs("ReceiveMessage", QueueUrl=queue, WaitTimeSeconds=20)
        while time.monotonic() < end:
            await client.ask(send)
            handle = json.loads(await client.ask(receive))["Messages"][0]["ReceiptHandle"]
            await client.ask(client.sqs("DeleteMessage", QueueUrl=queue, ReceiptHandle=handle))
            done += 1
        client.writer.close()
        return done

    end = time.monotonic() + SECONDS
    return sum(await asyncio.gather(*(work(f"q{number % 20}") for number in range(200))))


LOADS: dict[str, Callable[[Broker], int]] = {
    "AMQP, persistent": lambda broker: bench(broker, "amqp", CLIENTS),
    "MQTT, QoS 1, clean sessions": lambda broker: bench(broker, "mqtt", MQTT),
    "SQS: send, receive and delete": lambda broker: asyncio.run(sqs(broker)),
}


def locked_s(broker: Broker) -> float:
    return float(re.findall(r"\nisthmus_turn_duration_seconds_sum (\S+)", broker.get("/metrics")[1])[0])


def measure(broker: Broker, load: Callable[[Broker], int]) -> tuple[float, float]:
    """Microseconds per message: of CPU, and under the lock."""
    cpu, locked = cpu_s(broker.pid), locked_s(broker)
    millions = load(broker) / 1e6
    return (cpu_s(broker.pid) - cpu) / millions, (locked_s(broker) - locked) / millions


def main() -> None:
    own, *others = sorted(os.sched_getaffinity(0))
    print_header("200 clients that wait for each confirm", "CPU per message, µs", "Under the lock, µs",
                 *(f"Projected messages/s, {cores} cores" for cores in CORES))
    for name, load in LOADS.items():
        os.sched_setaffinity(0, [own])
        with (tempfile.TemporaryDirectory(prefix="isthmus-leader-") as folder,
              Broker(Path(folder) / "data") as broker):
            os.sched_setaffinity(0, others or [own])
            runs = [measure(broker, load) for _ in range(int(sys.argv[1]) if sys.argv[1:] else 3)]
        cpu, locked = map(statistics.median, zip(*runs, strict=True))
        print_row(name, cpu, locked, *(1e6 / max(locked, cpu / cores) for cores in CORES))


if __name__ == "__main__":
    main()
