"""Messages count in every state, also for `if-empty`."""

import pytest

from helpers import channel_closes, eventually, message_count
from test_management import ask

RETRIES = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 600_000}


@pytest.mark.parametrize("state", ["unacknowledged", "waiting for a retry"])
def test_a_message_that_is_not_ready_counts(isthmus, connection, channel, name, state):
    channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"} | RETRIES)
    channel.confirm_delivery()
    channel.basic_publish("", name, b"job")
    tag = channel.basic_get(name)[0].delivery_tag
    is_delayed = state != "unacknowledged"
    if is_delayed:
        channel.basic_reject(tag, requeue=True)

    def counts():
        queue = ask(isthmus, "GET", f"queues/%2F/{name}").json
        return [queue[key] for key in ("messages", "messages_delayed", "message_bytes")]

    eventually(lambda: counts() == [1, is_delayed, 3])
    eventually(
        lambda: ask(isthmus, "GET", f"queues?name={name}&page=1&having=messages").json["items"]
    )
    with channel_closes(406, "is not empty"):
        connection.channel().queue_delete(name, if_empty=True)
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}?if-empty=true").status == 400
    # As in RabbitMQ, the responses count only ready messages.
    assert message_count(channel, name) == 0
    assert channel.queue_delete(name).method.message_count == 0
