"""The ledger notices what the soak test exists to find."""

import pika
import pytest

from broker import Broker
from helpers import eventually

from . import publishers, readers
from .clients import Client, Endpoint, failures_of, start_all, stop_all
from .ledger import Flow, MovedFlow, Tally
from .resources import medians_of_thirds


def run_until(work, condition):
    clients = [Client("client", work)]
    start_all(clients)
    eventually(condition)
    stop_all(clients)
    assert failures_of(clients) == []


def test_it_notices_lost_changed_and_extra_messages_in_a_real_queue(tmp_path):
    flow = Flow("orders", seed=1)
    with Broker(tmp_path / "data") as broker:
        endpoint = Endpoint(broker)
        with endpoint.channel() as channel:
            channel.confirm_delivery()
            for name in ("sent", "tampered"):
                channel.queue_declare(name, durable=True)
            run_until(publishers.amqp(endpoint, flow, "", "sent"), lambda: len(flow.confirmed) >= 10)
            for number in range(len(flow.sent)):
                _, properties, body = channel.basic_get("sent", auto_ack=True)
                if number == 2:
                    body = body[:-1] + b" "
                if number == 3:
                    properties.headers["soakTag"] += "0"
                for _ in range({1: 0, 4: 2}.get(number, 1)):
                    channel.basic_publish("", "tampered", body, properties)
            for body in (b'{"id":9999,}', b"foreign"):
                channel.basic_publish("", "tampered", body, pika.BasicProperties())
        tally = Tally(flow)
        run_until(readers.queue("tampered")(endpoint, tally),
                  lambda: len(tally.violations["extra"]) == 2)
    assert tally.problems(tally.due()) == {
        "lost": [1], "changed body": [2], "changed headers": [3], "unmarked duplicate": [4],
        "extra": [9999, b"foreign"],
    }


@pytest.fixture
def flow():
    return Flow("orders", seed=1, groups=2)


@pytest.fixture
def messages(flow):
    """Four confirmed messages, and a fifth whose outcome is unknown."""
    created = [flow.create() for _ in range(5)]
    for message in created[:4]:
        flow.confirm(message)
    return created


@pytest.mark.parametrize(("numbers", "problems"), [
    ([0, 1, 2, 3], {}),
    ([1, 0, 4, 3, 2], {}),
    ([2, 1, 0, 3], {"out of order": [0]}),
])
def test_order_counts_among_the_confirmed_messages_of_a_group(flow, messages, numbers, problems):
    tally = Tally(flow)
    for number in numbers:
        tally.record(messages[number].body, messages[number].headers)
    assert tally.problems(tally.due()) == problems


def test_a_mark_excuses_only_the_redelivery_of_an_undeleted_message(flow, messages):
    tally = Tally(flow)
    for message in messages:
        tally.record(message.body, broker_id=message.number)
    tally.settled.add(2)
    for number, broker_id in (0, 0), (1, "another"), (2, 2):
        tally.record(messages[number].body, is_marked=True, broker_id=broker_id)
    assert tally.redeliveries == 1
    assert tally.problems(tally.due()) == {"stored twice": [1], "delivered after its deletion": [2]}


def test_a_message_that_a_filter_excludes_is_extra(flow, messages):
    tally = Tally(flow, selects=lambda number: number != 3)
    for message in messages:
        tally.record(message.body)
    assert tally.problems(tally.due()) == {"extra": [3]}


@pytest.mark.parametrize(("numbers", "problems"), [
    ([], {}),
    ([0, 1], {}),
    ([1], {"missing from a transaction": [0]}),
    ([2, 3], {"delivered without a commit": [2, 3]}),
])
def test_a_transaction_in_doubt_arrives_whole_or_not_at_all(flow, numbers, problems):
    messages = [flow.create() for _ in range(4)]
    flow.uncommitted -= flow.begin(messages[:2])
    flow.begin(messages[2:])
    tally = Tally(flow)
    for number in numbers:
        tally.record(messages[number].body, messages[number].headers)
    assert tally.problems(tally.due()) == problems


@pytest.mark.parametrize(("stored", "maybe_unacknowledged", "problems"), [
    ([1, 2], [], {}),
    ([0, 1], [0], {"not moved": [1]}),
    ([0, 1, 2], [0], {}),
    ([0, 1, 2], [1], {"moved twice": [0]}),
])
def test_only_an_outage_excuses_a_second_move(messages, stored, maybe_unacknowledged, problems):
    moved = MovedFlow("moved", seed=1)
    for number in (0, 0, 1):
        moved.create_from(number, messages[number].body, messages[number].headers)
    moved.maybe_unacknowledged.update(maybe_unacknowledged)
    assert moved.problems(received=[0, 1], stored=stored) == problems


def test_medians_show_a_leak_but_not_a_spike():
    assert medians_of_thirds([(at_s, at_s) for at_s in range(9)], 9) == [1, 4, 7]
    assert medians_of_thirds([(at_s, 99 if at_s == 7 else 5) for at_s in range(9)], 9) == [5, 5, 5]
