"""The Celery worker of systems_rabbitmq.py."""

from celery import Celery

from restarts.ledger import record

# With its defaults, Celery itself loses tasks when a connection is dropped.
SETTINGS = {
    "broker_transport_options": {"confirm_publish": True},
    "result_backend": "rpc://",
    "task_acks_late": True,
    "task_publish_retry_policy": {"max_retries": None, "interval_max": 1},
    "worker_timer_precision": 0.05,
}

app = Celery(changes=SETTINGS, set_as_current=False)


@app.task(name="square", bind=True)
def square(task, number):
    if number % 3 == 0 and task.request.retries == 0:
        raise task.retry(countdown=0.1)
    record("celery", "ran", number)
    return number * number
