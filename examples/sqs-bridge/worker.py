"""The cloud application: an ordinary SQS consumer. It creates its queue if that is missing."""

import contextlib
import os

import boto3

# Without SQS_ENDPOINT, boto3 connects to AWS.
sqs = boto3.client("sqs", endpoint_url=os.environ.get("SQS_ENDPOINT"))


def main() -> None:
    queue = sqs.create_queue(QueueName="orders.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    print(f"Polling {queue}", flush=True)
    while True:
        response = sqs.receive_message(
            QueueUrl=queue,
            MaxNumberOfMessages=10,
            WaitTimeSeconds=20,
            MessageSystemAttributeNames=["MessageGroupId"],
        )
        for message in response.get("Messages", []):
            print(f"{message['Attributes']['MessageGroupId']}: {message['Body']}", flush=True)
            sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        main()
