"""AMQP 1.0 for test_authorization.py and test_strangers.py: commands, and what each needs."""

import contextlib
from collections.abc import Callable
from typing import Any

from proton import Message, symbol

from rawamqp10 import AMQP, SASL, Client, Refused, connect, encode, frame, make, section
from stage import CONFIGURE, READ, TOPIC_READ, TOPIC_WRITE, WRITE, Denied, Stage

Run = Callable[[Stage, str], None]


def command(call: Callable[[Client, str], Any]) -> Run:
    def run(stage: Stage, user: str) -> None:
        with contextlib.closing(connect(stage.port("amqp"), user, "secret")) as client:
            try:
                call(client, stage.name)
            except Refused as refused:
                if refused.error.condition != "amqp:unauthorized-access":
                    raise
                raise Denied from refused

    return run


def send(address: str) -> Run:
    return command(lambda c, n: c.put(address.format(n), Message("m", subject=f"{n}.key")))


def relay(to: str) -> Run:
    return command(lambda c, n: c.put(None, Message("m", address=to.format(n))))


def receive(address: str, **source: Any) -> Run:
    return command(lambda c, n: c.receiver(address.format(n), link={"name": n}, **source))


@command
def transact(client: Client, name: str) -> None:
    """Commits without waiting for the outcomes of its sends."""
    link, txn = client.sender(), client.declare()
    client.send(link, Message("m", address=f"/exchanges/{name}-x/key"), txn=txn)
    last = client.transfer(link, Message("m", address=f"topic://{name}.key"), txn)
    try:
        client.discharge(txn)
    finally:
        client.outcome(last)


def manage(method: str, path: str, body: Callable[[str], Any] = lambda _: None) -> Run:
    def call(client: Client, name: str) -> None:
        status, answer = client.manage(method, path.format(name), body(name))
        if status == 403:
            raise Denied
        assert status < 300, answer

    return command(call)


ALL_OF_TOPIC = {CONFIGURE, WRITE, READ, TOPIC_READ}
AMQP10 = {
    "send to a queue": (send("{}"), {WRITE}),
    "send to a new queue": (send("{}-made"), {CONFIGURE, WRITE}),
    "send to a topic": (send("topic://{}.key"), {WRITE, TOPIC_WRITE}),
    "send by subject": (send("/exchange/amq.topic"), {WRITE, TOPIC_WRITE}),
    "relay to a new queue": (relay("{}-made"), {CONFIGURE, WRITE}),
    "relay to several": (relay("{0}-made,topic://{0}.key"), {CONFIGURE, WRITE, TOPIC_WRITE}),
    "send in a transaction": (transact, {WRITE, TOPIC_WRITE}),
    "receive": (receive("/queues/{}"), {READ}),
    "receive from a new queue": (receive("{}-made"), {CONFIGURE, READ}),
    "receive from a dynamic node": (command(lambda c, _: c.receiver(dynamic=True)), set()),
    "browse": (receive("{}", distribution_mode=symbol("copy")), {READ}),
    "subscribe": (receive("topic://{}.>"), {READ, TOPIC_READ}),
    "subscribe durably": (receive("topic://{}.key", durable=2), ALL_OF_TOPIC),
    "share a subscription": (receive("topic://{}.key", capabilities=["shared"]), ALL_OF_TOPIC),
    "subscribe with a named queue": (receive("topic://{0}.key::{0}-made"), ALL_OF_TOPIC),
    "look up a queue": (manage("GET", "/queues/{}"), set()),
    "declare a queue that dead-letters": (
        manage("PUT", "/queues/{}-made", lambda n: {"arguments": {"x-dead-letter-exchange": n}}),
        {CONFIGURE, WRITE, READ},
    ),
    "declare an exchange with an alternate": (
        manage("PUT", "/exchanges/{}-made", lambda n: {"arguments": {"alternate-exchange": n}}),
        {CONFIGURE, WRITE, READ},
    ),
    "delete a queue": (manage("DELETE", "/queues/{}"), {CONFIGURE}),
    "delete an exchange": (manage("DELETE", "/exchanges/{}-y"), {CONFIGURE}),
    "purge": (manage("DELETE", "/queues/{}/messages"), {READ}),
    "bind": (
        manage(
            "POST",
            "/bindings",
            lambda n: {"source": "amq.topic", "destination_queue": n, "binding_key": n},
        ),
        {WRITE, READ, TOPIC_READ},
    ),
    "list bindings": (
        manage("GET", "/bindings?src=amq.topic&dste={0}-y&key={0}.bound"),
        {WRITE, READ, TOPIC_READ},
    ),
    "unbind": (
        manage("DELETE", "/bindings/src=amq.topic;dste={0}-y;key={0}.bound;args="),
        {WRITE, READ, TOPIC_READ},
    ),
}


def amqp10_stream(stage: Stage, user: str | None, password: str | None, vhost: str) -> bytes:
    """A login, unless there is no user, and work that does not wait for its result."""
    init = make("init", mechanism=symbol("PLAIN"), response=f"\0{user}\0{password}".encode())
    login = b"" if user is None else SASL + frame(encode(init), is_sasl=True)
    target = make("target", address=f"{stage.name}-made,topic://{stage.name}.key")
    bodies = [
        encode(make("open", container_id="stranger", hostname=f"vhost:{vhost}")),
        encode(make("begin", next_outgoing_id=0, incoming_window=9, outgoing_window=9)),
        encode(make("attach", name="link", handle=0, role=False, target=target)),
        *(encode(make("transfer", handle=0, delivery_id=n)) + section(0x75, b"m") for n in (0, 1)),
    ]
    return login + AMQP + b"".join(map(frame, bodies))


def amqp10_refusal(answer: bytes) -> str | None:
    """The answer, if it asks for SASL, fails the login or ends before an `open`."""
    login_failed = answer.endswith(b"\0\x53\x44\xc0\3\1\x50\1")
    if answer == SASL or login_failed or answer.endswith(AMQP):
        return repr(answer)
    return None
