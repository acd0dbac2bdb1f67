"""The services of shop.py as a Celery application: workers, and a producer if run as a module.

With SHOP_CELERY=quorum, it uses quorum queues.
"""

import hashlib
import json
import os
import signal
import sys
import threading
import time

from celery import Celery, signals
from celery.worker import state
from celery.worker.consumer import Consumer
from celery.worker.request import Request
from kombu import Exchange, Queue

from restarts.ledger import record

QUEUES = os.environ["SHOP_QUEUES"].split()
INSTANCE = os.environ["SHOP_INSTANCE"]
# These record delays and redeliveries, which occur without a move too.
BROKER_HEADERS = (
    "x-death",
    "x-first-death-",
    "x-last-death-",
    "x-delivery-count",
    "x-isthmus-deaths",
    "x-isthmus-possible-duplicate",
)

app = Celery(broker=os.environ["SHOP_URL"])
# With its defaults, Celery itself loses tasks when a connection is dropped.
app.conf.update(
    broker_transport_options={"confirm_publish": True},
    task_acks_late=True,
    task_publish_retry_policy={"max_retries": None, "interval_max": 1},
)
if os.environ["SHOP_CELERY"] == "quorum":
    # Countdowns then wait at the broker, in 28 queues with a TTL.
    app.conf.task_queues = [
        Queue(name, Exchange("shop", "topic"), name, queue_arguments={"x-queue-type": "quorum"})
        for name in QUEUES
    ]


def record_message(event: str, body, headers: dict, properties: dict, exchange, key: str) -> None:
    (queue, order, _), *_ = body
    own = {name: value for name, value in headers.items() if not name.startswith(BROKER_HEADERS)}
    content = json.dumps([body, own], sort_keys=True, default=repr)
    exchange = getattr(exchange, "name", exchange)
    fields = [
        f"{order}.{headers['retries']}",
        # A delayed task arrives from the last exchange on its way.
        "delayed" if key.startswith("0.") else exchange,
        key,
        properties["correlation_id"],
        properties["reply_to"],
        properties.get("priority") or 0,
        properties.get("delivery_mode", 2),
        *sorted(name for name in own if name.startswith("x-")),
        hashlib.sha256(content.encode()).hexdigest()[:12],
    ]
    record(queue, event, "|".join(map(str, fields)))


@signals.before_task_publish.connect
def on_publish(body, headers, properties, exchange, routing_key, **_) -> None:
    record_message("sent", body, headers, properties, exchange, routing_key)


@signals.task_received.connect
def on_received(request, **_) -> None:
    message = request.message
    address = message.delivery_info["exchange"], message.delivery_info["routing_key"]
    record_message("received", message.payload, message.headers, message.properties, *address)


@signals.worker_ready.connect
def on_ready(sender: Consumer, **_) -> None:
    record(INSTANCE, "ready", "-")
    threading.Thread(target=shut_down_when_asked, args=(sender,), daemon=True).start()


def shut_down_when_asked(consumer: Consumer) -> None:
    """Like a pre-stop hook that runs `celery control cancel_consumer` and waits for idle.

    Under load, Celery's warm shutdown alone runs tasks twice or hangs, also without a move.
    """
    os.read(0, 1)
    for queue in list(consumer.app.amqp.queues.consume_from):
        consumer.call_soon(consumer.cancel_task_queue, queue)
    idle_checks = 0
    while idle_checks < 5:
        time.sleep(0.1)
        timers = [each.entry.args for each in consumer.timer.schedule.queue]
        has_countdowns = any(args and isinstance(args[0], Request) for args in timers)
        is_busy = state.reserved_requests or has_countdowns or consumer.task_consumer._active_tags
        idle_checks = 0 if is_busy else idle_checks + 1
    os.kill(os.getpid(), signal.SIGTERM)


def send(queue: str, order: int) -> None:
    text = f"Größe {order} " * (5000 if order % 97 == 0 else order % 20)
    countdown = 2 if order % 10 == 3 else None
    work.apply_async((queue, order, text), queue=queue, countdown=countdown)


@app.task(name="work", bind=True)
def work(task, queue: str, order: int, _text: str) -> None:
    if task.request.retries < {5: 1, 7: 2}.get(order % 20, 0):
        record(queue, "retried", f"{order}.{task.request.retries}")
        # Without a queue, Celery publishes to the exchange that the delivery names.
        raise task.retry(countdown=1, queue=queue if order % 20 == 7 else None)
    if queue != QUEUES[-1]:
        send(QUEUES[QUEUES.index(queue) + 1], order)
    record(queue, "processed", order)


if __name__ == "__main__":
    record(INSTANCE, "ready", "-")
    for line in sys.stdin:
        send(QUEUES[0], int(line))
        record("web", "confirmed", int(line))
    app.close()
