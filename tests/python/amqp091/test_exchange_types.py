"""The exchange types of RabbitMQ's plugins: x-jms-topic, x-modulus-hash and the random ones."""

from typing import Any

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

from broker import Broker
from helpers import channel_closes, get_all
from test_mqtt import api

SELECTOR = "rjms_erlang_selector"
# Erlang's phash2([Key], 1 bsl 27).
HASHES = {
    "": 38220213,
    "a": 53691870,
    "grüße": 92641390,
    "12345678901": 15814609,
    "123456789012": 19581925,
    "orders.eu.2026": 55921095,
}
MESSAGES = {
    "seven": {"n": 7, "s": 'a"b\\c', "flag": True, "JMSPriority": 9},
    "ten": {"n": 10, "s": "10%", "flag": False},
    "text": {"n": "7", "s": "grüße"},
    "bare": None,
}
N, S, FLAG = (f"{{'ident',<<\"{name}\">>}}" for name in ("n", "s", "flag"))
# Terms in the form that RabbitMQ's JMS client compiles selectors to, and the messages they select.
TERMS = {
    "'true'": "seven ten text bare",
    FLAG: "seven",
    f"{{'not',{FLAG}}}": "ten",
    f"{{'=',{N},7}}": "seven",
    f"{{'=',{N},7.0E0}}": "seven",
    f"{{'=',{N},<<\"7\">>}}": "text",
    f"{{'<>',{N},7}}": "ten text",
    f"{{'>',{N},7}}": "ten text",
    f"{{'<=',{N},7}}": "seven",
    f"{{'=',{FLAG},'false'}}": "ten",
    f"{{'between',{N},8,10}}": "ten",
    f"{{'not_between',{N},8,10}}": "seven text",
    f"{{'is_null',{FLAG}}}": "text bare",
    f"{{'not_null',{N}}}": "seven ten text",
    f'{{\'in\',{S},[<<"a\\"b\\\\c">>,<<"grüße">>]}}': "seven text",
    f"{{'not_in',{S},[<<\"10%\">>]}}": "seven text",
    f"{{'like',{S},<<\"a_b%\">>,'no_escape'}}": "seven",
    f'{{\'not_like\',{S},<<"%!%">>,<<"!">>}}': "seven text",
    f"{{'or',{FLAG},{{'=',{S},<<\"grüße\">>}}}}": "seven text",
    f"{{'not',{{'and',{FLAG},{{'=',{N},7}}}}}}": "ten text",
    "{'=',{'/',{'ident',<<\"JMSPriority\">>},2},4.5}": "seven",
    "{'=',{'-',{'*',{'ident',<<\"JMSPriority\">>},2}},{'-',{'+',1,1},20}}": "seven",
}


def declare(channel: BlockingChannel, name: str, kind: str, queues: int) -> list[str]:
    """An exchange with queues, which are bound in the order of their names."""
    channel.confirm_delivery()
    channel.exchange_declare(name, kind, auto_delete=True)
    names = [f"{name}.{number}" for number in range(queues)]
    for queue in names:
        channel.queue_declare(queue, exclusive=True)
        channel.queue_bind(queue, name, "")
    return names


def test_jms_topic_routes_by_compiled_selectors(channel: BlockingChannel, name: str) -> None:
    declare(channel, name, "x-jms-topic", 0)
    channel.exchange_bind(name, "amq.topic", name)
    queues = {term: f"{name}.{number}" for number, term in enumerate(TERMS)}
    for term, queue in queues.items():
        channel.queue_declare(queue, exclusive=True)
        channel.queue_bind(queue, name, "ignored", {SELECTOR: f"{term}.", "rjms_version": "3.4.0"})
    for body, headers in MESSAGES.items():
        channel.basic_publish("amq.topic", name, body, pika.BasicProperties(headers=headers))
    got = {term: b" ".join(get_all(channel, queue)).decode() for term, queue in queues.items()}
    assert got == TERMS


def test_other_exchanges_ignore_compiled_selectors(channel: BlockingChannel, queue: str) -> None:
    channel.confirm_delivery()
    channel.queue_bind(queue, "amq.direct", queue, {SELECTOR: "'false'."})
    channel.basic_publish("amq.direct", queue, b"routed")
    assert get_all(channel, queue) == [b"routed"]


def test_modulus_hash_picks_the_same_queue_as_rabbitmq(channel: BlockingChannel, name: str) -> None:
    queues = declare(channel, name, "x-modulus-hash", 7)
    for _ in range(2):
        for key in HASHES:
            channel.basic_publish(name, key, key.encode())
        got = {body.decode(): queue for queue in queues for body in get_all(channel, queue)}
        assert got == {key: queues[number % len(queues)] for key, number in HASHES.items()}
        channel.queue_delete(queues.pop())


@pytest.mark.parametrize("kind", ["x-random", "x-local-random"])
def test_random_exchanges_spread_equal_messages(amqp: Any, name: str, kind: str) -> None:
    with amqp.connect() as connection:
        channel = connection.channel()
        queues = declare(channel, name, kind, 3)
        transacted = connection.channel()
        transacted.tx_select()
        for _ in range(150):
            channel.basic_publish(name, "", b"alone")
            transacted.basic_publish(name, "", b"together")
        transacted.tx_commit()
        got = [get_all(channel, queue) for queue in queues]
        for body in (b"alone", b"together"):
            counts = [bodies.count(body) for bodies in got]
            assert sum(counts) == 150 and min(counts) > 15, counts
        if kind == "x-local-random":
            with channel_closes(406, "Non empty binding 'key' key not permitted"):
                channel.queue_bind(queues[0], name, "key")


@pytest.mark.usefixtures("isthmus")
@pytest.mark.parametrize(
    ("kind", "arguments", "error"),
    [
        ("x-jms-topic", {}, f"'{SELECTOR}': a binding of an x-jms-topic exchange needs it"),
        ("x-jms-topic", {SELECTOR: "n > 7"}, "at character 2: expected"),
        ("x-jms-topic", {SELECTOR: "'true'.", "x-jms-selector": "a = 1"}, "one filter"),
        ("x-random", {"x-jms-selector": "a = 1"}, "cannot have filters"),
    ],
)
def test_a_binding_that_cannot_work_is_refused(
    channel: BlockingChannel, queue: str, kind: str, arguments: dict[str, str], error: str
) -> None:
    channel.exchange_declare(queue, kind)
    with channel_closes(406, error):
        channel.queue_bind(queue, queue, "", arguments)


def test_a_refused_transaction_publishes_nothing(isthmus: Broker, name: str) -> None:
    """The check before a commit and the commit itself draw the same queue."""
    with pika.BlockingConnection(pika.ConnectionParameters(*isthmus.amqp)) as connection:
        channel = connection.channel()
        (roomy,) = declare(channel, name, "x-random", 1)
        full = {"x-max-length": 0, "x-overflow": "reject-publish"}
        channel.queue_declare(name, exclusive=True, arguments=full)
        channel.queue_bind(name, name, "")
        outcomes = set()
        for _ in range(40):
            transacted = connection.channel()
            transacted.tx_select()
            transacted.basic_publish("", roomy, b"first")
            transacted.basic_publish(name, "", b"second")
            try:
                transacted.tx_commit()
            except pika.exceptions.ChannelClosedByBroker:
                outcomes.add(("refused", len(get_all(channel, roomy))))
            else:
                outcomes.add(("committed", len(get_all(channel, roomy))))
        assert outcomes == {("refused", 0), ("committed", 2)}


def test_types_are_imported_stored_and_explained(own_isthmus: Broker) -> None:
    kinds = ["x-jms-topic", "x-local-random", "x-modulus-hash", "x-random"]
    selectors = {"b": {SELECTOR: "'false'."}, "a": {SELECTOR: f"{FLAG}."}}
    definitions = {
        "queues": [{"vhost": "/", "name": queue, "durable": True} for queue in selectors],
        "exchanges": [{"vhost": "/", "name": x, "type": x, "durable": True} for x in kinds],
        "bindings": [
            {"vhost": "/", "source": kind, "destination": queue, "destination_type": "queue"}
            | {"routing_key": "", "arguments": arguments if kind == "x-jms-topic" else {}}
            for kind in kinds
            for queue, arguments in selectors.items()
        ],
    }
    api(own_isthmus, "POST", "definitions", definitions)
    own_isthmus.restart()
    exported = api(own_isthmus, "GET", "definitions")[1]["exchanges"]
    assert [exchange["type"] for exchange in exported] == kinds
    listed = api(own_isthmus, "GET", "overview")[1]["exchange_types"]
    assert set(kinds) <= {each["name"] for each in listed}
    message = {"routing_key": "orders.eu.2026", "properties": {"headers": {"flag": True}}}
    routes = [api(own_isthmus, "POST", f"exchanges/%2F/{x}/route", message)[1] for x in kinds]
    assert [(route["queues"], route["steps"][0]["random"]) for route in routes] == [
        (["a"], False),
        (["a", "b"], True),
        (["b"], False),
        (["a", "b"], True),
    ]
