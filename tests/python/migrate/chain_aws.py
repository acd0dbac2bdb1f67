"""The chained services continue from Isthmus to SQS and SNS, under load."""

import base64
import contextlib
import json
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from aws_account import KEYS, REGION, Account
from chain import PATIENCE_S, QUEUES
from chain_clients import POLL_S, Delivery, Message

if TYPE_CHECKING:
    from suite_chain import Migration


class Aws:
    """Consumes from SQS and publishes to SNS, with only what the guide describes."""

    def __init__(self, account: Account, source: str | None) -> None:
        self.account, self.url = account, source and account.queue_url(source)

    def publish(self, target: str, message: Message) -> None:
        texts = {
            "x-isthmus-routing-key": f"{target}.new",
            "Isthmus.Encoding": "base64",
            "JMS_SQSCorrelationID": message.correlation_id,
            "trace": message.header,
        }
        attributes = {name: {"DataType": "String", "StringValue": it} for name, it in texts.items()}
        attributes["n"] = {"DataType": "Number", "StringValue": str(message.number)}
        self.account.sns.publish(
            TopicArn=self.account.outputs["topics"]["shop"],
            Message=base64.b64encode(message.body).decode(),
            MessageAttributes=attributes,
        )

    def receive(self) -> Delivery | None:
        sqs = self.account.sqs
        response = sqs.receive_message(QueueUrl=self.url, MessageAttributeNames=["All"])
        if not response.get("Messages"):
            time.sleep(POLL_S)
            return None
        [got] = response["Messages"]
        texts = {name: it["StringValue"] for name, it in got["MessageAttributes"].items()}
        body = (
            base64.b64decode(got["Body"]) if "Isthmus.Encoding" in texts else got["Body"].encode()
        )
        message = Message(
            int(texts["n"]), body, texts.get("trace"), texts.get("JMS_SQSCorrelationID")
        )
        return message, partial(
            sqs.delete_message, QueueUrl=self.url, ReceiptHandle=got["ReceiptHandle"]
        )

    def close(self) -> None:
        """The SDK's clients belong to the account."""


def continue_to_aws(migration: "Migration", folder: Path) -> None:
    cluster, migrate = migration.cluster, migration.migrate
    with (
        contextlib.closing(Account(folder)) as account,
        contextlib.closing(migration.chain) as chain,
    ):
        aws, before = partial(Aws, account), (chain.produced, chain.ledger.duplicates)

        def relocate(queue: str, command: str) -> None:
            chain.consumers[queue].stop()
            chain.produce(2)
            chain.consumers[queue].start(aws if command == "move" else migration.new)
            print(migrate(command, f"sqs://{queue}"))
            chain.flow()

        # SNS cannot express the `*` in the binding keys.
        print(migrate("plan-aws", "--region", REGION, "--out", str(folder), "--duration=2s", status=2))
        account.apply()
        # Each message takes twelve requests, and moto serves about 100 per second.
        chain.rate = chain.producer.rate = chain.rate / 10
        chain.ledger.backlog_max /= 10
        for each in (*chain.consumers.values(), chain.producer):
            each.start(migration.new)
        migrate("prepare", "--all", "--to", account.moves, *KEYS)
        relocate("payments", "move")
        with chain.outage():
            cluster.kill(cluster.leader(PATIENCE_S).number)
            chain.flow()
            cluster.heal()
            # What the killed leader had received becomes visible again after 30 s.
            time.sleep(35)
        relocate("receipts", "move")
        relocate("payments", "rollback")
        for queue in ("orders", "shipments", "payments"):
            relocate(queue, "move")
        # Only the producer is left on premises.
        chain.producer.stop()
        chain.producer.start(aws)
        chain.flow()
        finished = json.loads(migrate("finish", "--all", "--json"))
        assert {move["name"] for move in finished} == {f"sqs://{queue}" for queue in QUEUES}
        chain.flow()
        chain.producer.stop()
        chain.settle()
        messages, duplicates = chain.produced - before[0], chain.ledger.duplicates - before[1]
        print(f"to AWS: {messages} messages, {duplicates} duplicates around the kill")
