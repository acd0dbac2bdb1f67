"""How soon a long poll gets a message, and what idle long polls cost.

    load_sqs.py [polls]

Takes about half a minute. Reports a miss if the median from the sender's answer to the poll's is above
5 ms (on a FIFO queue, plus the time of one send), or if 10,000 idle polls take more than 200 MB or
5 % of a core. Figures mean something on a quiet machine only.
"""

import asyncio
import json
import os
import re
import resource
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from broker import Broker
from speed_targets import report_missed

ROUNDS = 200
WAIT_S = 20

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def request(port: int, operation: str, **parameters: Any) -> bytes:
    """A signed request. botocore only signs: its client would take longer than the broker."""
    body = json.dumps(parameters)
    signed = AWSRequest("POST", f"http://127.0.0.1:{port}/", data=body, headers={
        "Host": f"127.0.0.1:{port}", "Content-Type": "application/x-amz-json-1.0",
        "X-Amz-Target": f"AmazonSQS.{operation}", "Content-Length": str(len(body))})
    SigV4Auth(Credentials("test", "test"), "sqs", "eu-west-1").add_auth(signed)
    head = "".join(f"{name}: {value}\r\n" for name, value in signed.headers.items())
    return f"POST / HTTP/1.1\r\n{head}\r\n{body}".encode()


async def ask(connection: Connection, asked: bytes) -> tuple[float, Any]:
    """When the answer came, and what it is."""
    reader, writer = connection
    writer.write(asked)
    head = await reader.readuntil(b"\r\n\r\n")
    body = await reader.readexactly(int(re.findall(rb"content-length: (\d+)", head)[0]))
    assert head.startswith(b"HTTP/1.1 200"), body
    return time.perf_counter(), json.loads(body or b"{}")


async def latency(port: int, queue: str) -> bool:
    sender, poller = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
    is_fifo = queue.endswith(".fifo")
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"} if is_fifo else {}
    await ask(sender, request(port, "CreateQueue", QueueName=queue, Attributes=attributes))
    receive = request(port, "ReceiveMessage", QueueUrl=queue, WaitTimeSeconds=WAIT_S)
    sends, waits = [], []
    for number in range(ROUNDS):
        poll = asyncio.create_task(ask(poller, receive))
        send = request(port, "SendMessage", QueueUrl=queue, MessageBody=str(number),
                       MessageGroupId="a")
        await asyncio.sleep(0.01)
        started = time.perf_counter()
        sent, _ = await ask(sender, send)
        received, answer = await poll
        sends.append(sent - started)
        waits.append(received - sent)
        handle = answer["Messages"][0]["ReceiptHandle"]
        await ask(poller, request(port, "DeleteMessage", QueueUrl=queue, ReceiptHandle=handle))
    send_ms, wait_ms = (1000 * statistics.median(each) for each in (sends, waits))
    print(f"{queue}: a send takes {send_ms:.2f} ms, the poll is answered {wait_ms:.2f} ms later")
    return wait_ms <= 5 + (send_ms if is_fifo else 0)


def processor_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def idle(broker: Broker, count: int) -> bool:
    port, before_kib = broker.ports["aws"], broker.rss_kib()
    receive = request(port, "ReceiveMessage", QueueUrl="standard", WaitTimeSeconds=WAIT_S)

    async def poll(connection: Connection) -> None:
        while True:
            await ask(connection, receive)
    polls = [asyncio.create_task(poll(await asyncio.open_connection("127.0.0.1", port)))
             for _ in range(count)]
    await asyncio.sleep(2)
    # In this time each poll ends and begins again once.
    before_s = processor_s(broker.pid)
    ended, _ = await asyncio.wait(polls, timeout=WAIT_S)
    assert not ended, ended.pop().exception()
    share = (processor_s(broker.pid) - before_s) / WAIT_S
    megabytes = (broker.rss_kib() - before_kib) * 1024 / 1e6
    print(f"{count} idle polls: {megabytes:.0f} MB, {share:.1%} of a core")
    for each in polls:
        each.cancel()
    await asyncio.wait(polls)
    return megabytes < 200 and share < 0.05


async def main() -> bool:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory) / "data") as broker:
        are_quick = [await latency(broker.ports["aws"], name) for name in ("standard", "a.fifo")]
        return await idle(broker, int(sys.argv[1]) if sys.argv[1:] else 10_000) and all(are_quick)


if __name__ == "__main__":
    report_missed([] if asyncio.run(main()) else ["the latency or the idle cost of long polls"])
