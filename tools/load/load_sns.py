"""Checks how the cost of a publish grows with the number of subscribed queues.

    load_sns.py [publishes]

Reports a miss if a publish to 100 queues takes more than 3 times the broker's processor time of one to
1 queue. Requests are written by hand, because an SDK would take CPU from the broker.
"""

import asyncio
import hashlib
import hmac
import json
import os
import re
import sys
import tempfile
import time
from pathlib import Path
from urllib.parse import urlencode

from broker import Broker
from scaling_bounds import report_missed

RATIO_MAX = 3
BODY = "x" * 256
PUBLISHERS = 8
TOPIC = "arn:aws:sns:r:000000000000:load"


class Client:
    """One connection that signs with the key `test`."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, service: str
    ) -> None:
        self.reader, self.writer = reader, writer
        self.date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self.scope = f"{self.date[:8]}/r/{service}/aws4_request"
        self.key = b"AWS4test"
        for part in self.scope.split("/"):
            self.key = hmac.digest(self.key, part.encode(), "sha256")

    @classmethod
    async def open(cls, broker: Broker, service: str) -> "Client":
        return cls(*await asyncio.open_connection("127.0.0.1", broker.ports["aws"]), service)

    def sign(self, body: str, more: dict[str, str]) -> bytes:
        headers = {"host": "127.0.0.1", "x-amz-date": self.date} | more
        lines, names = "".join(f"{k}:{v}\n" for k, v in headers.items()), ";".join(headers)
        request = f"POST\n/\n\n{lines}\n{names}\n{hashlib.sha256(body.encode()).hexdigest()}"
        digest = hashlib.sha256(request.encode()).hexdigest()
        text = f"AWS4-HMAC-SHA256\n{self.date}\n{self.scope}\n{digest}"
        signature = hmac.digest(self.key, text.encode(), "sha256").hex()
        head = (
            f"POST / HTTP/1.1\n{lines}content-length:{len(body)}\nauthorization:AWS4-HMAC-SHA256 "
            f"Credential=test/{self.scope}, SignedHeaders={names}, Signature={signature}\n\n"
        )
        return (head.replace("\n", "\r\n") + body).encode()

    def sns(self, action: str, **parameters: str) -> bytes:
        return self.sign(urlencode({"Action": action, "Version": "2010-03-31"} | parameters), {})

    def sqs(self, action: str, **parameters: object) -> bytes:
        return self.sign(json.dumps(parameters), {"x-amz-target": f"AmazonSQS.{action}"})

    async def ask(self, request: bytes) -> bytes:
        self.writer.write(request)
        head = await self.reader.readuntil(b"\r\n\r\n")
        body = await self.reader.readexactly(int(re.findall(rb"content-length: (\d+)", head)[0]))
        if b"<Code>Throttled" in body:
            return await self.ask(request)
        assert head.startswith(b"HTTP/1.1 200"), body
        return body


def processor_s(broker: Broker) -> float:
    fields = Path(f"/proc/{broker.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def set_up(broker: Broker, queues: int) -> None:
    sns, sqs = await Client.open(broker, "sns"), await Client.open(broker, "sqs")
    await sns.ask(sns.sns("CreateTopic", Name="load"))
    for number in range(queues):
        await sqs.ask(sqs.sqs("CreateQueue", QueueName=f"q{number}"))
        endpoint = f"arn:aws:sqs:r:000000000000:q{number}"
        await sns.ask(sns.sns("Subscribe", TopicArn=TOPIC, Protocol="sqs", Endpoint=endpoint))


async def publish(broker: Broker, messages: int, batch: int) -> None:
    client = await Client.open(broker, "sns")
    entries = {
        f"PublishBatchRequestEntries.member.{n + 1}.{name}": value
        for n in range(batch)
        for name, value in (("Id", str(n)), ("Message", BODY))
    }
    action, parameters = ("PublishBatch", entries) if batch > 1 else ("Publish", {"Message": BODY})
    request = client.sns(action, TopicArn=TOPIC, **parameters)
    for _ in range(messages // batch):
        await client.ask(request)


async def consume(broker: Broker, queue: str, messages: int) -> None:
    """Receives and deletes exactly so many."""
    client = await Client.open(broker, "sqs")
    receives = [
        client.sqs("ReceiveMessage", QueueUrl=queue, MaxNumberOfMessages=n, WaitTimeSeconds=20)
        for n in range(11)
    ]
    while messages:
        found = json.loads(await client.ask(receives[min(messages, 10)]))["Messages"]
        entries = [{"Id": m["MessageId"], "ReceiptHandle": m["ReceiptHandle"]} for m in found]
        await client.ask(client.sqs("DeleteMessageBatch", QueueUrl=queue, Entries=entries))
        messages -= len(found)


async def measure(queues: int, messages: int) -> float:
    """The CPU time of a new broker, in seconds."""
    settings = {"aws.sns.sign_for_queues": "false"}
    with (
        tempfile.TemporaryDirectory() as directory,
        Broker(Path(directory) / "data", settings) as broker,
    ):
        await set_up(broker, queues)
        work = [publish(broker, messages // PUBLISHERS, 1) for _ in range(PUBLISHERS)]
        used = processor_s(broker)
        await asyncio.wait_for(asyncio.gather(*work), 120)
        return processor_s(broker) - used


async def main(messages: int) -> bool:
    messages += -messages % PUBLISHERS
    one, hundred = await measure(1, messages), await measure(100, messages)
    print(f"{messages} publishes of {len(BODY)} bytes, processor time of each:")
    print(f"  {one / messages * 1e6:.0f} us to 1 queue, {hundred / messages * 1e6:.0f} us to 100")
    print(f"  ratio {hundred / one:.2f}")
    return hundred / one <= RATIO_MAX


if __name__ == "__main__":
    is_met = asyncio.run(main(int(sys.argv[1]) if len(sys.argv) > 1 else 12_000))
    report_missed([] if is_met else ["the cost of a fan-out"])
