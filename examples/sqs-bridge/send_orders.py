"""The on-premises application: publishes orders over AMQP, and knows nothing about AWS.

    send_orders.py NUMBER...
"""

import json
import os
import sys

import pika

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")


def main(numbers: list[int]) -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        for number in numbers:
            properties = pika.BasicProperties(
                content_type="application/json",
                delivery_mode=pika.DeliveryMode.Persistent,
                headers={"customer": "customer-7"},
            )
            channel.basic_publish("", "orders", json.dumps({"order": number}), properties)
            print(f"Sent order {number}")


if __name__ == "__main__":
    main([int(argument) for argument in sys.argv[1:]])
