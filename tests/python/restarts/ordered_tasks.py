"""The Celery worker of test_order_by_key.py."""

import os
import time

from celery import Celery, Task
from celery.exceptions import Reject

app = Celery()
app.conf.update(task_acks_late=True, task_default_queue="jobs")


@app.task(name="work", bind=True)
def work(self: Task, key: str, number: int) -> None:
    if number % 4 == 0 and not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    time.sleep(0.03)
    with open(os.environ["JOURNAL"], "ab", buffering=0) as journal:
        journal.write(f"{key} {number}\n".encode())
