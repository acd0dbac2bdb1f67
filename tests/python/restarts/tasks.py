"""The Celery worker."""

import time

from celery import Celery, signals

from restarts.ledger import record, record_delivery

app = Celery()
app.conf.update(task_acks_late=True, broker_transport_options={"confirm_publish": True})


@signals.task_received.connect
def on_received(request, **_) -> None:
    record_delivery("Celery", request.args[0], request.delivery_info["redelivered"])


@app.task(name="work")
def work(message: str) -> None:
    time.sleep(0.05)
    record("Celery", "processed", message)
