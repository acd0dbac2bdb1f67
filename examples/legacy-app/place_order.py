"""Places an order and waits for its confirmation. It is an ordinary RabbitMQ application."""

import json
import os
import sys
import uuid

import pika

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")
TIMEOUT_S = 10


def main(item: str) -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        reply_queue = channel.queue_declare("", exclusive=True).method.queue

        order_id = str(uuid.uuid4())
        properties = pika.BasicProperties(
            content_type="application/json",  # JMS consumers get a TextMessage
            delivery_mode=pika.DeliveryMode.Persistent,
            correlation_id=order_id,
            reply_to=reply_queue,
            headers={"region": "eu"},  # a JMS property
        )
        channel.basic_publish("", "orders", json.dumps({"item": item}), properties)

        replies = channel.consume(reply_queue, auto_ack=True, inactivity_timeout=TIMEOUT_S)
        for _, reply, body in replies:
            if reply is None:
                sys.exit("No reply. The order waits in the queue until OrderProcessor runs.")
            if reply.correlation_id == order_id:
                print(f"{item}: {body.decode()}")
                return


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else "teapot")
