"""OpenWire: every command with every permission withheld, strangers, and what is another user's."""

import contextlib
from collections.abc import Callable

import pytest

import rawopenwire as wire
from helpers import eventually
from rawopenwire import NULL, Message, OpenWire, Refused, command, destination, xid
from stage import CONFIGURE, READ, TOPIC_READ, TOPIC_WRITE, USERS, WRITE, Stage, broker, stage
from test_mqtt import api, permit

# Fixtures.
__all__ = ["broker", "stage"]

Call = Callable[[OpenWire, str], object]


def send(to: str, **properties: int) -> Call:
    return lambda client, name: client.send(to.replace("{}", name), Message(properties=properties))


def consume(source: str, **options: object) -> Call:
    return lambda client, name: client.consume(source.replace("{}", name), **options)


def in_transaction(*steps: int) -> Call:
    def call(client: OpenWire, name: str) -> None:
        transaction = xid(name) if wire.END in steps else client.local()
        client.transact(transaction, wire.BEGIN)
        try:
            client.send(name, transaction=transaction)
            client.send(f"topic://{name}.key", transaction=transaction)
        finally:
            # After a refusal, these must not let the rest take effect.
            for step in steps:
                with contextlib.suppress(Refused):
                    client.transact(transaction, step)

    return call


def temporary_queue(client: OpenWire, _name: str) -> None:
    client.create("temp-queue://ID:1")
    client.consume("temp-queue://ID:1")
    client.request(wire.REMOVE, client.object(122, 2) + wire.i64(-1))
    client.delete("temp-queue://ID:1")


def producer(client: OpenWire, name: str) -> None:
    client.request(wire.PRODUCER, client.object(123, 2) + destination(f"{name}-made") + NULL * 6)


TO_TOPIC, FROM_TOPIC = {WRITE, TOPIC_WRITE}, {READ, TOPIC_READ}
COMMANDS: dict[str, tuple[Call, set[str]]] = {
    "send to a queue": (send("{}"), {WRITE}),
    "send to a new queue": (send("{}-made"), {CONFIGURE, WRITE}),
    "send to a topic": (send("topic://{}.key"), TO_TOPIC),
    "send to an exchange": (send("topic:///exchange/{}-x/key"), {WRITE}),
    "send to several": (send("{},topic://{}.key"), TO_TOPIC),
    "send to several, one new": (send("{}-made,topic://{}.key"), {CONFIGURE, *TO_TOPIC}),
    "send with a delay": (send("topic://{}.key", AMQ_SCHEDULED_DELAY=1), TO_TOPIC),
    "send in a transaction": (in_transaction(wire.COMMIT), TO_TOPIC),
    "send with XA": (in_transaction(wire.END, wire.PREPARE, wire.COMMIT_PREPARED), TO_TOPIC),
    "open a producer of a new queue": (producer, {CONFIGURE, WRITE}),
    "consume": (consume("{}"), {READ}),
    "consume from a new queue": (consume("{}-made"), {CONFIGURE, READ}),
    "consume from several": (consume("{}-made,topic://{}.key"), {CONFIGURE, *FROM_TOPIC}),
    "browse": (consume("{}", browses=True), {READ}),
    "subscribe": (consume("topic://{}.>", retroactive=True), FROM_TOPIC),
    "subscribe durably": (consume("topic://{}.key", durable="s"), {CONFIGURE, WRITE, *FROM_TOPIC}),
    "use a temporary queue": (temporary_queue, set()),
    "create a queue": (lambda client, name: client.create(f"{name}-made"), {CONFIGURE, WRITE}),
    "delete a queue": (lambda client, name: client.delete(name), {CONFIGURE}),
}


def connect(stage: Stage, user: str, client_id: str = "", id: str = "") -> OpenWire:
    return OpenWire(stage.port("any"), id=id).login(user, client_id)


@pytest.mark.parametrize("name", COMMANDS)
def test_a_command_needs_what_it_needs(stage: Stage, name: str) -> None:
    call, needs = COMMANDS[name]
    before = stage.everything()
    for user in (user for user, lacks in USERS.items() if needs & lacks):
        with connect(stage, user) as client, pytest.raises(Refused, match="SecurityException"):
            call(client, stage.name)
    assert stage.everything() == before
    for user in (user for user, lacks in USERS.items() if not needs & lacks):
        with connect(stage, user, stage.name + user) as client:
            call(client, stage.name)


@pytest.mark.parametrize(
    "login", [None, ("all", "wrong"), ("all", ""), ("all", None), (None, None)], ids=str
)
def test_a_stranger_can_do_nothing(
    stage: Stage, login: tuple[str | None, str | None] | None
) -> None:
    before = stage.everything()
    with OpenWire(stage.port("any")) as client:
        said = command(wire.CONNECTION, client.login_fields(*login)) if login else b""
        said += command(wire.BYTES, client.message_fields(stage.name, Message()))
        said += command(wire.CONSUMER, client.consumer_fields(f"{stage.name}-made"))
        client.socket.sendall(said)
        with pytest.raises(Refused, match="SecurityException"):
            client.receive()
    assert stage.everything() == before


def test_a_user_name_may_name_a_virtual_host(stage: Stage) -> None:
    api(stage.broker, "PUT", "vhosts/shop", {})
    permit(stage.broker, "billing", "shop")
    with connect(stage, "shop:billing") as client:
        client.consume(stage.name, prefetch=0)
        assert client.pull() is None
    for name in ("billing", "shop:all"):
        with OpenWire(stage.port("any")) as client, pytest.raises(Refused, match="Security"):
            client.login(name)
    api(stage.broker, "DELETE", "vhosts/shop")


def test_a_socket_stays_with_its_user(stage: Stage) -> None:
    with connect(stage, "nothing") as client:
        client.request(wire.REMOVE, client.object(120) + wire.i64(-1))
        with pytest.raises(Refused, match="SecurityException"):
            client.login("all")


def test_wildcards_and_virtual_topics_give_no_more_rights(stage: Stage) -> None:
    with connect(stage, "no-read") as client:
        client.consume(">", prefetch=0)
        assert client.pull() is None
    with connect(stage, "no-topic-read") as client:
        client.consume(f"Consumer.{stage.name}.VirtualTopic.>", prefetch=0)
        client.send("topic://VirtualTopic.a")
        assert client.pull() is None


def test_only_the_same_user_takes_a_connection_over(stage: Stage) -> None:
    with connect(stage, "all", id="ID:known") as first:
        first.create("temp-queue://ID:known:1")
        with (
            OpenWire(stage.port("any"), id="ID:known") as other,
            pytest.raises(Refused, match="InvalidClientID"),
        ):
            other.login("guest")
        first.request(wire.FLUSH, b"")
        with connect(stage, "all", id="ID:known") as second:
            second.create("temp-queue://ID:known:1")
            second.consume("temp-queue://ID:known:1")
            with pytest.raises(EOFError):
                first.frame()


@pytest.mark.parametrize("scheme", ["temp-queue", "temp-topic"])
def test_another_user_cannot_get_at_replies(stage: Stage, scheme: str) -> None:
    replies, requests = f"{scheme}://ID:known:1", f"{stage.name}-other"
    with (
        connect(stage, "guest", "other", "ID:known") as other,
        connect(stage, "all", id="ID:known") as owner,
        connect(stage, "guest") as server,
    ):
        # The other user is there first, as may happen after a failover.
        for client in (other, owner):
            client.create(replies)
            client.consume(replies, prefetch=0)
        owner.send(requests, Message(reply_to=replies))
        server.consume(requests)
        address = server.receive().reply_to
        server.send(address, Message(b"reply"))
        with connect(stage, "guest") as third:
            for attempt in (third.create, third.delete, third.consume):
                with pytest.raises(Refused, match="another"):
                    attempt(address)
        assert (other.pull(), owner.pull().content) == (None, b"reply")


def test_subscriptions_and_prepared_transactions_stay_with_their_user(stage: Stage) -> None:
    name = stage.name
    with connect(stage, "all", name) as owner:
        owner.consume(f"topic://{name}.key", durable="s")
        in_transaction(wire.END, wire.PREPARE)(owner, name)
    eventually(lambda: not api(stage.broker, "GET", "connections")[1])
    with connect(stage, "guest", name) as other:
        with pytest.raises(Refused, match="another user"):
            other.consume(f"topic://{name}.key", durable="s")
        with pytest.raises(Refused, match="another user"):
            other.unsubscribe("s", name)
        assert other.transact(NULL, wire.RECOVER).read() == b"\1\0\0"
        for step in (wire.COMMIT_PREPARED, wire.ROLLBACK, wire.FORGET):
            with pytest.raises(Refused, match="xaErrorCode:-4$"):
                other.transact(xid(name), step)
    with connect(stage, "all") as owner:
        assert owner.transact(NULL, wire.RECOVER).read() == b"\1\0\1" + xid(name)
        owner.transact(xid(name), wire.COMMIT_PREPARED)
