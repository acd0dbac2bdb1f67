"""Measures the broker's CPU per message with the client libraries of JMS, AMQP 1.0 and SQS.

    load_protocols.py [runs] [seconds]

One client sends a batch of persistent 1 KiB messages, waits until they are confirmed, and then
receives and acknowledges them. Needs a JDK and Debian's libactivemq-java.
"""

import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import boto3
from proton import Delivery, Message
from proton.utils import BlockingConnection

from broker import Broker
from figures import print_header, print_row
from host import cpu_s
from java import QUICK_START, Java
from load_streams import isthmus

BODY = "x" * 1024
# SQS allows at most 10.
BATCHES = (1, 10, 100)

# Sends and receives one batch.
Step = Callable[[], None]


@contextmanager
def jms(broker: Broker, queue: str, batch: int) -> Iterator[Step]:
    source = Path(__file__).with_name("JmsLoad.java")
    command = ["java", *QUICK_START, "-cp", Java(broker.data_dir).path, source,
               f"tcp://127.0.0.1:{broker.ports['any']}", queue, BODY, str(batch)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as jvm:
        def step() -> None:
            print(file=jvm.stdin, flush=True)
            assert jvm.stdout and jvm.stdout.readline() == "ok\n", "the JMS client has failed"

        yield step


@contextmanager
def amqp10(broker: Broker, queue: str, batch: int) -> Iterator[Step]:
    url = f"amqp://guest:guest@127.0.0.1:{broker.ports['amqp']}"
    with closing(BlockingConnection(url, timeout=20, allow_insecure_mechs=True)) as connection:
        sender = connection.create_sender(queue)
        receiver = connection.create_receiver(queue, credit=1000)
        message = Message(BODY, durable=True)

        def step() -> None:
            deliveries = [sender.link.send(message) for _ in range(batch)]
            connection.wait(lambda: all(each.settled for each in reversed(deliveries)))
            for delivery in deliveries:
                assert delivery.remote_state == Delivery.ACCEPTED
                delivery.settle()
                assert receiver.receive().body == BODY
                receiver.accept()

        yield step


@contextmanager
def sqs(broker: Broker, queue: str, batch: int) -> Iterator[Step]:
    client = boto3.client("sqs", "us-east-1", endpoint_url=f"http://127.0.0.1:{broker.ports['aws']}",
                          aws_access_key_id="test", aws_secret_access_key="test")
    url = client.create_queue(QueueName=queue)["QueueUrl"]
    entries = [{"Id": str(number), "MessageBody": BODY} for number in range(batch)]

    def step() -> None:
        client.send_message_batch(QueueUrl=url, Entries=entries)
        missing = batch
        while missing:
            found = client.receive_message(QueueUrl=url, MaxNumberOfMessages=missing,
                                           WaitTimeSeconds=20)["Messages"]
            assert found and all(each["Body"] == BODY for each in found)
            handles = [{"Id": each["MessageId"], "ReceiptHandle": each["ReceiptHandle"]}
                       for each in found]
            assert not client.delete_message_batch(QueueUrl=url, Entries=handles).get("Failed")
            missing -= len(found)

    with closing(client):
        yield step


CLIENTS = {"JMS, ActiveMQ's Java client": (jms, BATCHES),
           "AMQP 1.0, Qpid Proton for Python": (amqp10, BATCHES),
           "SQS, boto3": (sqs, BATCHES[:2])}


def cpu_us_per_step(broker: Broker, step: Step, seconds: float) -> float:
    steps, before_s, end = 0, cpu_s(broker.pid), time.monotonic() + seconds
    while time.monotonic() < end:
        step()
        steps += 1
    return (cpu_s(broker.pid) - before_s) / steps * 1e6


def main() -> None:
    runs = int(sys.argv[1]) if sys.argv[1:] else 5
    seconds = float(sys.argv[2]) if sys.argv[2:] else 1
    print_header("CPU per message, µs", *(f"Batch of {batch}" for batch in BATCHES))
    with isthmus() as broker:
        for name, (client, batches) in CLIENTS.items():
            cells: dict[int, str | float] = dict.fromkeys(BATCHES, "n/a")
            for batch in batches:
                with client(broker, f"{client.__name__}-{batch}", batch) as step:
                    # Excludes the login.
                    step()
                    cells[batch] = statistics.median(
                        cpu_us_per_step(broker, step, seconds) / batch for _ in range(runs))
            print_row(name, *cells.values())


if __name__ == "__main__":
    main()
