"""Takes the pictures of the manual's page about the web console: a shop whose orders pile up."""

import json
import random
import subprocess
import tempfile
import threading
import time
from pathlib import Path

import pika

from broker import Broker

ROOT = Path(__file__).resolve().parents[2]
QUEUES = {"orders": "order.#", "invoices": "order.paid", "shipping": "order.paid", "audit": "#"}
# The application, its queue, and how long it takes for a message.
CONSUMERS = [("billing", "invoices", 0.02), ("warehouse", "shipping", 0.05), ("audit log", "audit", 0.005),
             ("order desk", "orders", 0.2)]


def connect(broker, name):
    host, port = broker.amqp
    return pika.BlockingConnection(
        pika.ConnectionParameters(host, port, client_properties={"connection_name": name}))


def publish(channel, number):
    key = random.choice(["order.new", "order.paid"])
    order = {"id": 41000 + number, "customer": random.choice(["Ada", "Grace", "Linus"]),
             "total": round(random.uniform(5, 400), 2), "currency": "EUR"}
    properties = pika.BasicProperties(delivery_mode=2, content_type="application/json", type=key,
                                      message_id=f"order-{number}", headers={"region": "eu"})
    channel.basic_publish("events", key, json.dumps(order), properties)


def consume(broker, name, queue, pause_s):
    channel = connect(broker, name).channel()
    channel.basic_qos(prefetch_count=20)

    def work(channel, method, _properties, _body):
        time.sleep(pause_s)
        channel.basic_ack(method.delivery_tag)

    channel.basic_consume(queue, work)
    channel.start_consuming()


def fill(broker):
    """Declares the shop's queues, lets some orders die, and goes on publishing."""
    random.seed(1)
    channel = connect(broker, "web shop").channel()
    channel.exchange_declare("events", "topic", durable=True)
    channel.exchange_declare("dead-letters", "fanout", durable=True)
    channel.queue_declare("dead", durable=True)
    channel.queue_bind("dead", "dead-letters")
    for name, key in QUEUES.items():
        channel.queue_declare(name, durable=True, arguments={"x-dead-letter-exchange": "dead-letters"})
        channel.queue_bind(name, "events", key)
    for number in range(300):
        publish(channel, number)
    for _ in range(12):
        method, _properties, _body = channel.basic_get("orders")
        channel.basic_reject(method.delivery_tag, requeue=False)
    for consumer in CONSUMERS:
        threading.Thread(target=consume, args=(broker, *consumer), daemon=True).start()

    def go_on():
        for number in range(300, 10**6):
            publish(channel, number)
            time.sleep(0.05)

    threading.Thread(target=go_on, daemon=True).start()


def main():
    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory) / "data") as broker:
        fill(broker)
        address = f"http://127.0.0.1:{broker.ports['http']}/"
        script = ROOT / "tests" / "clients" / "node" / "browser" / "pictures.js"
        subprocess.run(["node", script, address, ROOT / "docs" / "images"], check=True)


if __name__ == "__main__":
    main()
