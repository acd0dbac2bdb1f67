"""Moves from Debian's ActiveMQ and back, with its own JMS client at both ends."""

import contextlib
import json
import subprocess
import time
from uuid import UUID

import pytest
from proton import Message

import rawamqp10
import stomp
from cluster import Cluster
from helpers import eventually
from java import QUICK_START, SOURCES
from moving import BACKLOG, Commands, NewBroker, Seen, check, taken
from old_activemq import JARS, OldActiveMq, xml_with

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(3600)]


class Jms:
    """Runs Traffic.java."""

    def __init__(self, classes):
        self.directory = classes
        path = ":".join([str(classes), *JARS])
        source = SOURCES / "migration" / "Traffic.java"
        subprocess.run(["javac", "-encoding", "UTF-8", "-proc:none", "-cp", path, "-d", classes,
                        source], check=True)
        self.command = ["java", *QUICK_START, "-cp", path, "Traffic"]

    @staticmethod
    def parse(text):
        rows = (line.split("\t") for line in text.splitlines() if line.count("\t") == 4)
        return [Seen(label, int(n), content, marked == "true", int(at))
                for label, n, marked, at, content in rows]

    def run(self, *words):
        command = [*self.command, *map(str, words)]
        return self.parse(subprocess.run(command, check=True, text=True, stdout=-1).stdout)

    def send(self, url, destination, label, count, *properties):
        return self.run("send", url, destination, label, count, *properties)

    def receive(self, url, destination, *durable, quiet_ms=3000):
        return self.run("receive", url, destination, quiet_ms, *durable)

    @contextlib.contextmanager
    def live(self, url, destination, label):
        """A producer that runs during the block. The list gets what was confirmed."""
        confirmed, log = [], self.directory / label
        with log.open("w") as output:
            process = subprocess.Popen([*self.command, "live", url, destination, label],
                                       stdin=subprocess.PIPE, stdout=output)
            try:
                yield confirmed
            finally:
                process.communicate()
        confirmed += self.parse(log.read_text())


@pytest.fixture(scope="module")
def jms(tmp_path_factory):
    return Jms(tmp_path_factory.mktemp("traffic"))


@pytest.fixture
def old(tmp_path):
    with OldActiveMq(tmp_path / "old") as broker:
        yield broker


@pytest.fixture
def new(tmp_path):
    with NewBroker(tmp_path / "new") as broker:
        broker.url = f"tcp://127.0.0.1:{broker.ports['any']}"
        yield broker


def start(new, old, *words, **options):
    management = old.jolokia.replace("//", "//admin@")
    return new.migrate("move", "--from", old.url, "--management", management, *words,
                       password="admin", **options)


def crash(old):
    old.kill()
    old.start()


def test_a_queue_moves_through_kills(jms, old, new):
    sent = jms.send(old.url, "orders", "backlog", BACKLOG)
    with jms.live(old.url, "orders", "live") as live:
        start(new, old, "orders", "--detach")
        for share, kill in ((0.15, new.crash), (0.35, lambda: crash(old)), (0.6, new.crash)):
            assert new.wait_taken("orders", "forward", share * BACKLOG)["state"] == "moving"
            kill()
        new.migrate("move", "orders")
        assert [client["role"] for client in new.move("orders")["clients"]] == ["producer"]
        new.migrate("finish", "orders", status=1)
    totals = new.wait_idle("orders", 900)["forward"]
    received = jms.receive(new.url, "orders")
    assert check(sent + live, received) == 0
    assert totals["taken"] == totals["stored"]
    assert totals["stored"]["count"] == len(received)
    assert "finished" in new.migrate("finish", "orders")
    assert json.loads(new.run("bridges", "--json")) == []
    print(f"{len(sent + live)} confirmed, {totals['marked']} marked")


def test_a_queue_goes_back_through_kills(jms, old, new):
    sent = jms.send(old.url, "orders", "backlog", BACKLOG)
    start(new, old, "orders")
    with jms.live(new.url, "orders", "live") as live:
        new.migrate("rollback", "orders", "--detach")
        for share, kill in ((0.2, lambda: crash(old)), (0.5, new.crash)):
            assert new.wait_taken("orders", "back", share * BACKLOG)["state"] == "rolling back"
            kill()
        new.migrate("rollback", "orders")
    totals = new.wait_idle("orders", 900)["back"]
    received = jms.receive(old.url, "orders", quiet_ms=10_000)
    duplicates = check(sent + live, received)
    assert totals["taken"] == totals["stored"]
    assert totals["stored"]["count"] == len(received) - duplicates
    assert old.read("TotalMessageCount") == 0
    print(f"{len(sent + live)} confirmed, {duplicates} duplicates, {totals['marked']} marked")


def test_amqp10_messages_keep_their_types_through_a_rollback(jms, old, new):
    bodies = ["text", 5, {"a": [1, {"b": 2}]}, {"u": UUID(int=1)}, [1, [2]]]
    ids = {"id": 7, "correlation_id": UUID(int=5)}
    jms.receive(old.url, "orders", quiet_ms=1)  # Creates the queue.
    start(new, old, "orders")
    with rawamqp10.connect(new.ports["amqp"]) as client:
        client.put("orders", *(Message(body, durable=True, **ids) for body in bodies))
        new.migrate("rollback", "orders")
        assert old.read("TotalMessageCount") == len(bodies)
        new.migrate("move", "orders")
        got = client.drain(client.receiver("orders"))
    assert [each.body for each in got] == bodies
    assert all({key: getattr(each.message, key) for key in ids} == ids for each in got)


def test_a_move_continues_after_a_failover(jms, old, tmp_path):
    sent = jms.send(old.url, "orders", "backlog", 30_000)
    with Cluster(tmp_path / "cluster") as cluster:
        leader = cluster.leader()
        first = Commands(leader.ports)
        start(first, old, "orders", "--detach")
        assert first.wait_taken("orders", "forward", 3000)["state"] == "moving"
        cluster.kill(leader.number)
        ports = cluster.leader().ports
        Commands(ports).migrate("move", "orders")
        assert taken(Commands(ports).wait_idle("orders")) == len(sent)
        assert check(sent, jms.receive(f"tcp://127.0.0.1:{ports['any']}", "orders")) == 0


@pytest.mark.parametrize("goes_back", [False, True])
def test_a_dead_letter_keeps_its_original_destination(jms, old, new, goes_back):
    connection = stomp.Connection12([("127.0.0.1", old.stomp_port)])
    connection.connect(wait=True)
    headers = {"persistent": "true", "expires": "1", "label": "late", "n": "1"}
    connection.send("/queue/orders", "late", headers=headers)
    new.migrate("move", "ActiveMQ.DLQ", "--from", old.url)
    new.wait_taken("ActiveMQ.DLQ", "forward", 1)
    connection.disconnect()
    new.crash()
    if goes_back:
        new.migrate("rollback", "ActiveMQ.DLQ")
    (dead,) = jms.receive((old if goes_back else new).url, "ActiveMQ.DLQ")
    assert "from queue://orders" in dead.content


def test_every_node_of_the_own_cluster_is_recognised(tmp_path):
    with Cluster(tmp_path / "cluster") as cluster:
        commands = Commands(cluster.leader().ports)
        for node in cluster.nodes.values():
            itself = f"tcp://guest@127.0.0.1:{node.ports['any']}"
            assert "Isthmus itself" in commands.migrate("move", "q", "--from", itself, status=1)


def test_a_move_turns_around_while_it_runs(jms, old, new):
    sent = jms.send(old.url, "orders", "backlog", 20_000)
    start(new, old, "orders", "--detach")
    new.wait_taken("orders", "forward", 2000)
    assert "message groups" in new.migrate("rollback", "orders", status=1)
    new.migrate("rollback", "orders", "--force")
    assert taken(new.move("orders")) < 20_000
    new.migrate("move", "orders")
    new.wait_idle("orders")
    assert check(sent, jms.receive(new.url, "orders"), runs=2) == 0


def test_compressed_messages_keep_their_content(jms, old, new):
    sent = jms.send(f"{old.url}?jms.useCompression=true", "orders", "compressed", 1000)
    start(new, old, "orders")
    new.migrate("rollback", "orders")
    new.migrate("move", "orders")
    assert check(sent, jms.receive(new.url, "orders")) == 0


@pytest.mark.parametrize("restarts", [False, True])
def test_durable_subscriptions_move_with_their_backlog(jms, old, new, restarts):
    subscriptions = {
        "even": ("topic://prices.eu", "billing:1", "even", "n % 2 = 0"),
        "all": ("topic://prices.>", "billing:1", "all", ""),
        "other": ("topic://prices.eu", "audit", "other", ""),
    }
    for each in subscriptions.values():
        jms.receive(old.url, *each, quiet_ms=1)
    eu = jms.send(old.url, "topic://prices.eu", "eu", 1500)
    us = jms.send(old.url, "topic://prices.us", "us", 30)
    if restarts:
        crash(old)
    assert "name the owner" in start(new, old, "client://billing:1", status=1)
    assert "no user" in start(new, old, "client://billing:1", "--owner", "gust", status=1)
    start(new, old, "client://billing:1", "--owner", "guest")
    later = jms.send(old.url, "topic://prices.eu", "later", 10)
    assert new.wait_idle("client://billing:1")["here"] == 755 + 1540
    direct = jms.send(new.url, "topic://prices.eu", "direct", 10)
    even = [message for message in eu + later + direct if message.number % 2 == 0]
    for name, expected in (("even", even), ("all", eu + us + later + direct)):
        received = jms.receive(new.url, *subscriptions[name])
        assert (check(expected, received), len(received)) == (0, len(expected))
    # A rollback releases the client id, and deleting the bridge does not unsubscribe.
    new.migrate("rollback", "client://billing:1")
    new.migrate("finish", "client://billing:1", "--force")
    last = jms.send(old.url, "topic://prices.eu", "last", 3)
    assert check(last, jms.receive(old.url, *subscriptions["all"])) == 0
    # Without Jolokia, somebody may be waiting on the reply topic that these messages name.
    new.migrate("move", "--from", old.url, "--owner", "guest",
                "--option=migration-check-replies=false",
                "--subscription", "audit", "other", "prices.eu", "")
    assert check(eu + later + last, jms.receive(new.url, *subscriptions["other"])) == 0


def test_a_stomp_subscriber_gets_its_backlog(jms, old, new):
    def subscribe(port):
        connection, listener = stomp.Connection12([("127.0.0.1", port)]), stomp.listener.TestListener()
        connection.set_listener("", listener)
        connection.connect("guest", "guest", wait=True, headers={"client-id": "till"})
        connection.subscribe("/topic/prices", "1", headers={"activemq.subscriptionName": "s"})
        time.sleep(2)
        connection.disconnect()
        return [headers["n"] for headers, _ in listener.message_list]

    assert subscribe(old.stomp_port) == subscribe(new.ports["any"]) == []
    jms.send(old.url, "topic://prices", "eu", 1)
    start(new, old, "client://till")
    assert subscribe(new.ports["any"]) == ["0"]


def test_scheduled_messages_fire_on_time(jms, old, new):
    jms.receive(new.url, "topic://news", "reader", "news", "", quiet_ms=1)
    delay = "AMQ_SCHEDULED_DELAY=45000"
    repeats = ("AMQ_SCHEDULED_PERIOD=3000", "AMQ_SCHEDULED_REPEAT=2")
    sent = jms.send(old.url, "orders", "once", 1200, delay)
    sent += jms.send(old.url, "orders", "thrice", 1, delay, *repeats)
    sent += jms.send(old.url, "topic://news", "topic", 2, delay)
    jms.send(old.url, "invoices", "yearly", 1, "AMQ_SCHEDULED_CRON=0 0 1 1 *")
    start(new, old, "topic://news")
    start(new, old, "--all")
    move = new.wait("scheduler://", lambda move: move["left"] == 0)
    assert taken(move) == 1204
    old.kill()
    new.crash()
    received = jms.receive(new.url, "orders", quiet_ms=45_000)
    received += jms.receive(new.url, "topic://news", "reader", "news", "")
    due = {(message.label, message.number): message.at_ms + 45_000 for message in sent}
    late = sorted(message.at_ms - due[message.label, message.number] for message in received[:-2])
    assert len(received) == 1205
    assert late[0] > -1000
    assert late[-1] < 9000
    bodies = {(message.label, message.number): message.content.split(", ID:")[0] for message in sent}
    assert all(each.content.startswith(bodies[each.label, each.number]) for each in received)
    assert "invoices" in new.run("scheduled")


def test_a_topic_is_forwarded_in_both_directions_without_echoes(jms, old, new):
    readers = [(broker.url, "topic://news.>", "reader", "news", "") for broker in (old, new)]
    for reader in readers:
        jms.receive(*reader, quiet_ms=1)
    start(new, old, "topic://news.>")
    new.migrate("rollback", "topic://news.>")
    sent = jms.send(old.url, "topic://news.a", "old", 200)
    sent += jms.send(new.url, "topic://news.b", "new", 200)
    new.wait("topic://news.>", lambda move: min(taken(move), taken(move, "back")) >= 200, 60)
    for reader in readers:
        assert check(sent, jms.receive(*reader)) == 0
    move = new.wait_idle("topic://news.>")
    assert (taken(move), taken(move, "back")) == (200, 200)
    assert "durable subscription 'news'" in new.migrate("finish", "--all", status=1)
    new.migrate("finish", "topic://news.>")
    eventually(lambda: len(old.read("InactiveDurableTopicSubscribers")) == 1)


def test_prepared_topics_reach_the_subscribers_at_activemq(jms, old, new):
    readers = [(old.url, f"topic://{topic}", "reader", name, "")
               for name, topic in (("all", "news.>"), ("one", "news.a"))]
    for reader in readers:
        jms.receive(*reader, quiet_ms=1)
    jms.send(old.url, "invoices", "yearly", 1, "AMQ_SCHEDULED_CRON=0 0 1 1 *")
    management = old.jolokia.replace("//", "//admin:admin@")
    new.migrate("prepare", "--all", "--from", old.url, "--management", management)
    sent = jms.send(new.url, "topic://news.a", "new", 20)
    new.wait_taken("topic://news.>", "back", 20)
    answer = new.migrate("status", "--switch-off", status=1)
    assert "the scheduler has 1 job" in answer
    assert "durable subscription 'one' of 'reader' has 20 messages" in answer
    for reader in readers:
        assert check(sent, jms.receive(*reader)) == 0


USERS = """<plugins>
  <simpleAuthenticationPlugin><users>
    <authenticationUser username="mover" password="p@ss/word" groups="movers"/>
  </users></simpleAuthenticationPlugin>
  <authorizationPlugin><map><authorizationMap><authorizationEntries>
    <authorizationEntry queue="open" read="movers" write="movers" admin="movers"/>
    <authorizationEntry queue="closed" read="others" write="others" admin="movers"/>
    <authorizationEntry topic="ActiveMQ.Advisory.>" read="movers" write="movers" admin="movers"/>
  </authorizationEntries></authorizationMap></map></authorizationPlugin>
</plugins>"""


def test_refusals_are_explained(tmp_path, new):
    with OldActiveMq(tmp_path / "old", xml_with(USERS)) as old:
        source = ("move", "--from", old.url.replace("//", "//mover@"))
        assert "password is invalid" in new.migrate(*source, "open", password="wrong", status=1)
        stomp = f"tcp://127.0.0.1:{old.stomp_port}"
        assert "the old broker" in new.migrate("move", "--from", stomp, "open", status=1)
        shown = new.migrate(*source, "open", "closed", "--detach", "--json", password="p@ss/word")
        assert "word" not in shown
        assert "not authorized" in new.wait("closed", lambda move: move["reason"])["reason"]
        new.wait_idle("open")
