"""Checks the cost of idle long polls.

    load_sqs.py [polls]

Reports a miss if 10,000 of them take more than 200 MB or 5 % of a core.
"""

import asyncio
import json
import os
import re
import resource
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from broker import Broker
from scaling_bounds import report_missed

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
        port = broker.ports["aws"]
        connection = await asyncio.open_connection("127.0.0.1", port)
        await ask(connection, request(port, "CreateQueue", QueueName="standard"))
        return await idle(broker, int(sys.argv[1]) if sys.argv[1:] else 10_000)


if __name__ == "__main__":
    report_missed([] if asyncio.run(main()) else ["the idle cost of long polls"])
