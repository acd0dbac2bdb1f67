"""A manual move keeps the requests whose replies would not reach their callers."""

import pytest

import test_cutover_activemq
import test_move_refusals_peers
from cutovers import source_of, wait
from helpers import Consumer
from moving import Commands
from old_activemq import OldActiveMq, xml_with
from rawstomp import Stomp
from test_move_refusals_peers import DIRECT, declare, request

pytestmark = [pytest.mark.migration_peers, pytest.mark.timeout(300)]

new = test_cutover_activemq.new
rabbitmq = test_move_refusals_peers.rabbitmq

UNCHECKED = ("--option", "migration-check-replies=false")
NEW_IDS = ("--option", "migration-rollback-ids=new")
TEMPORARY = ("/temp-queue/answers", "/temp-topic/answers")


@pytest.fixture(scope="module")
def activemq(tmp_path_factory):
    with OldActiveMq(tmp_path_factory.mktemp("activemq")) as old:
        yield old


def kept(cli, name, leg, count):
    """The dead-letter queue, once the status shows `count` requests in it."""
    wait(lambda: cli.migrate("status", name), lambda text: f"{count} dead-lettered" in text)
    return cli.move(name)[leg]["dead_letter_queue"]


def reasons(new, queue):
    with new.channel() as channel:
        found = [channel.basic_get(queue) for _ in range(new.count(queue))]
    return [properties.headers["x-isthmus-error"] for _, properties, _ in found]


def call(client, destination, *addresses):
    for address in addresses:
        client.request("SEND", address.encode(), destination=destination, reply_to=address)


def listen(client, *addresses):
    for address in addresses:
        client.subscribe(address, address)


def answer(port, queue, count):
    """Returns the bodies of the next requests, and sends each back to its caller."""
    with Stomp(port) as service:
        service.subscribe(queue)
        requests = [service.read("MESSAGE") for _ in range(count)]
        for it in requests:
            service.request("SEND", it.body, destination=it.headers["reply-to"])
    return [it.body.decode() for it in requests]


def replies(client, count):
    return {client.read("MESSAGE").body.decode() for _ in range(count)}


@pytest.mark.rabbitmq4
def test_requests_do_not_go_to_rabbitmq_without_a_way_back(rabbitmq, new):
    cli, source = Commands(new.ports), ["--from", rabbitmq.uri(), "--detach"]
    declare(["prices", "both", "moved"], rabbitmq, new)
    new.declare("only-here")
    cli.migrate("move", "moved", *source)
    cli.migrate("prepare", "prices", *source)
    with new.channel() as caller:
        direct = Consumer(caller, DIRECT, auto_ack=True)
        own = caller.queue_declare("", exclusive=True).method.queue
        caller.queue_bind(own, "amq.direct", "mine")
        lost = [DIRECT, own, "only-here", "amq.direct/mine"]
        for address in (*lost, "both", "moved", "nowhere"):
            request(caller, "prices", address.encode(), address)
        assert rabbitmq.bodies("prices", 3) == [b"both", b"moved", b"nowhere"]
        dead_letters = kept(cli, "prices", "back", 4)
        assert "through direct reply-to here" in reasons(new, dead_letters)[0]

        # Once the service has moved, a redrive gets the caller its reply.
        cli.migrate("move", "prices")
        cli.run("queues", "redrive", dead_letters)
        first, *_ = new.take("prices", 4)
        new.publish(first.properties.reply_to, [b"answer"])
        assert direct.wait_for(1)[0][2] == b"answer"


@pytest.mark.rabbitmq4
def test_waiting_requests_refuse_the_way_back(rabbitmq, new):
    cli, source = Commands(new.ports), ["--from", rabbitmq.uri(), "--detach"]
    declare(["quotes", "events"], rabbitmq, new)
    cli.migrate("move", "quotes", *source)
    with new.channel() as caller:
        caller.confirm_delivery()
        own = caller.queue_declare("own", exclusive=True).method.queue
        for queue in ("quotes", "events"):
            request(caller, queue, b"plain", None)
            request(caller, queue, b"call", own)
        harm = "a caller waits for its reply in queue 'own' here"
        assert harm in cli.migrate("rollback", "quotes", status=1)
        assert harm in cli.migrate("prepare", "events", *source, status=1)
        cli.migrate("prepare", "events", *source, *UNCHECKED)
        assert rabbitmq.bodies("events", 2) == [b"plain", b"call"]
        cli.migrate("rollback", "quotes", "--force", "--detach")
        kept(cli, "quotes", "back", 1)
        assert rabbitmq.bodies("quotes", 1) == [b"plain"]


@pytest.mark.rabbitmq4
def test_a_reply_through_an_exchange_needs_a_binding_here(rabbitmq, new):
    cli = Commands(new.ports)
    declare(["routed", "results"], rabbitmq, new)
    new.bind("results", "amq.direct", "results")
    cli.migrate("move", "routed", "--from", rabbitmq.uri(), "--detach")
    with rabbitmq.channel() as caller:
        own = caller.queue_declare("", exclusive=True).method.queue
        caller.queue_bind(own, "amq.topic", "mine")
        for address in ("/topic/mine", "amq.topic/mine", "amq.direct/results"):
            request(caller, "routed", address.encode(), address)
        assert new.bodies("routed", 1) == [b"amq.direct/results"]
        kept(cli, "routed", "forward", 2)


def test_later_requests_from_activemq_are_kept(activemq, new):
    cli = Commands(new.ports)
    with Stomp(activemq.stomp_port) as gone:
        call(gone, "/queue/stock", "/temp-queue/gone")
    wait(lambda: not activemq.read("TemporaryQueues"))
    cli.migrate("move", "stock", *source_of(activemq), "--detach")
    cli.migrate("prepare", "named", "topic://prepared", "--from", activemq.url, *NEW_IDS)
    assert new.bodies("stock", 1) == [b"/temp-queue/gone"]
    with Stomp(activemq.stomp_port) as caller:
        working = ["/queue/named", "/topic/prepared"]
        listen(caller, *TEMPORARY, "/topic/unprepared", *working)
        call(caller, "/queue/stock", *TEMPORARY, *working)
        assert answer(new.ports["any"], "/queue/stock", 2) == working
        assert replies(caller, 2) == set(working)
        first, second = reasons(new, kept(cli, "stock", "forward", 2))
        assert "in a temporary queue at the old broker" in first
        assert "on a temporary topic at the old broker" in second

        call(caller, "/queue/stock", "/topic/unprepared", "/topic/unheard")
        assert new.bodies("stock", 1) == [b"/topic/unheard"]
        kept(cli, "stock", "forward", 3)
        cli.migrate("move", "stock", *source_of(activemq), "--detach", *UNCHECKED)
        wait(lambda: cli.move("stock")["state"] == "forwarding")
        call(caller, "/queue/stock", TEMPORARY[0])
        assert new.bodies("stock", 1) == [TEMPORARY[0].encode()]


def test_requests_do_not_go_to_activemq_without_a_way_back(activemq, new):
    cli = Commands(new.ports)
    source = ["--from", activemq.url, "--detach", *NEW_IDS]
    cli.migrate("move", "rates", "brought", "topic://followed", *source)
    with Stomp(new.ports["any"]) as caller:
        working = ["/queue/brought", "/topic/followed"]
        listen(caller, *TEMPORARY, "/topic/local", *working)
        call(caller, "/queue/rates", TEMPORARY[0])
        assert "in a temporary queue here" in cli.migrate("rollback", "rates", status=1)
        assert answer(new.ports["any"], "/queue/rates", 1) == [TEMPORARY[0]]
        assert replies(caller, 1) == {TEMPORARY[0]}

        cli.migrate("rollback", "rates")
        call(caller, "/queue/rates", *TEMPORARY, "/topic/local", *working)
        assert answer(activemq.stomp_port, "/queue/rates", 2) == working
        assert replies(caller, 2) == set(working)
        dead_letters = kept(cli, "rates", "back", 3)
        cli.migrate("move", "rates")
        cli.run("queues", "redrive", dead_letters)
        assert replies(caller, len(answer(new.ports["any"], "/queue/rates", 3))) == {
            *TEMPORARY,
            "/topic/local",
        }


def test_requests_on_a_topic_are_kept_in_both_directions(activemq, new):
    cli, name = Commands(new.ports), "topic://polls"
    cli.migrate("prepare", name, "--from", activemq.url)
    with Stomp(activemq.stomp_port) as old_caller, Stomp(new.ports["any"]) as caller:
        listen(old_caller, *TEMPORARY)
        listen(caller, TEMPORARY[0], "/topic/polls")
        call(old_caller, "/topic/polls", *TEMPORARY)
        kept(cli, name, "forward", 2)
        assert caller.reads_nothing()
        call(caller, "/topic/polls", TEMPORARY[0])
        kept(cli, name, "back", 1)


def test_requests_are_kept_if_activemq_sends_no_advisories(tmp_path, new):
    cli = Commands(new.ports)
    xml = xml_with("").replace("schedulerSupport", 'advisorySupport="false" schedulerSupport')
    with OldActiveMq(tmp_path / "old", xml) as old, Stomp(old.stomp_port) as caller:
        caller.request("SEND", b"plain", destination="/queue/stock")
        cli.migrate("move", "stock", "--from", old.url, "--detach")
        listen(caller, TEMPORARY[0])
        call(caller, "/queue/stock", TEMPORARY[0], "/queue/named")
        assert new.bodies("stock", 2) == [b"plain", b"/queue/named"]
        kept(cli, "stock", "forward", 1)
