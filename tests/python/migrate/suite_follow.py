"""What `migrate start` observes at the real brokers. The rolling moves test it under load."""

import itertools
import json
from collections import Counter
from contextlib import contextmanager
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest

from firehose.destinations import Endpoint
from members import Client, Member, numbers, until
from moving import Commands, NewBroker
from old_activemq import XML, OldActiveMq, xml_with
from rawmqtt import Mqtt
from rawstomp import Stomp
from test_follow import consuming, wait_row
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.migration_peers, pytest.mark.rabbitmq4, pytest.mark.timeout(900)]


@pytest.fixture
def new(tmp_path):
    with Member(tmp_path / "new") as broker:
        yield broker


@pytest.fixture
def rabbitmq(tmp_path):
    (tmp_path / "old").mkdir()
    config = "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\ncollect_statistics_interval = 500\n"
    server = RabbitMq(tmp_path / "old", config=config, plugins=("rabbitmq_management",), more_ports=1)
    server.start()
    yield Client({"amqp": server.amqp_port, "http": server.more_ports[0]})
    server.stop()


def test_rabbitmq_consumers_are_told_from_moves(rabbitmq, new):
    old, cli = rabbitmq, Commands(new.ports)
    old.declare("orders", x_queue_type="quorum")
    old.declare("ledger", x_single_active_consumer=True)
    old.declare("polled")
    management = f"http://guest@127.0.0.1:{old.ports['http']}"
    # The move's AMQP 1.0 link is listed like that of an application.
    reading = ["--option", "migration-protocol=auto"]
    said = cli.migrate("start", "--from", old.uri(), "--management", management, "--hold", "2s", *reading)
    assert "another broker" not in said
    wait_row(new, "ledger", attention=["single-active"])
    with old.channel() as channel:
        until(lambda: channel.basic_get("polled") and wait_row(new, "polled")["attention"] == ["polling"], within_s=60)
    with consuming(new) as here:
        old.publish("orders", numbers(200))
        assert until(here, lambda got: len(got) >= 200, 60) == numbers(200)
        wait_row(new, direction="here", consumers_old=0)
        with consuming(old):
            wait_row(new, direction="none", consumers_old=1)
    with consuming(old) as there:
        new.publish("orders", numbers(200, 200))
        assert until(there, lambda got: len(got) >= 200, 60) == numbers(200, 200)
    cli.migrate("finish")
    assert (old.count("orders"), new.count("orders")) == (0, 0)


def send(port, destination, bodies):
    with Stomp(port) as client:
        for body in bodies:
            client.request("SEND", body, destination=destination, persistent="true")


def read(client, count):
    bodies = [client.read("MESSAGE", 60).body for _ in range(count)]
    assert client.reads_nothing(2)
    return sorted(bodies, key=int)


def test_activemq_topic_subscribers_move_in_any_order(tmp_path):
    settings = {"listeners.stomp_dialect": '{ any = "activemq" }'}
    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new", settings) as new:
        api, ports = Client(new.ports), (old.stomp_port, new.ports["any"])
        queue, topic = "Consumer.A.VirtualTopic.Orders", "/topic/VirtualTopic.Orders"
        durable = {"activemq__subscriptionName": "s"}

        def publish(first):
            for at, port in enumerate(ports):
                send(port, topic, numbers(10, first + 10 * at))

        with Stomp(ports[0]) as worker:
            worker.subscribe(f"/queue/{queue}")
            worker.subscribe("/queue/picky", "picky", selector="n > 1")
            with Stomp(ports[0], **{"client-id": "billing"}) as billing:
                billing.subscribe(topic, **durable)
                management = old.jolokia.replace("//", "//admin:admin@")
                new.migrate("start", "--from", old.url, "--management", management, "--hold", "2s")
                wait_row(api, "picky", attention=["selective"])
                wait_row(api, "topic://VirtualTopic.Orders", direction="both")
                until(lambda: "idle" in new.run("bridges", "show", "rollback.topic://VirtualTopic.Orders"))
                publish(0)
                assert read(worker, 20) == read(billing, 20) == numbers(20)
                billing.request("DISCONNECT")
            publish(20)
            assert read(worker, 20) == numbers(20, 20)
            worker.request("DISCONNECT")

        with Stomp(ports[1], **{"client-id": "billing"}) as billing, Stomp(ports[1]) as worker:
            billing.subscribe(topic, **durable)
            worker.subscribe(f"/queue/{queue}")
            publish(40)
            assert read(billing, 40) == numbers(40, 20)
            assert read(worker, 20) == numbers(20, 40)
            send(ports[0], "/queue/parked", [b"0"])
            new.migrate("finish")
            send(ports[1], topic, numbers(10, 60))
            assert read(worker, 10) == read(billing, 10) == numbers(10, 60)
        assert api.count("parked") == 1


def test_activemq_topic_moves_are_replaced_limited_and_deleted(tmp_path):
    settings = {"listeners.stomp_dialect": '{ any = "activemq" }'}
    xml = XML.replace("${openwire.port}", "${openwire.port}?maximumConnections=10")
    with OldActiveMq(tmp_path / "old", xml) as old, NewBroker(tmp_path / "new", settings) as new:
        api, ports = Client(new.ports), (old.stomp_port, new.ports["any"])

        def moves():
            return [move["name"] for move in api.api("GET", "migrations")]

        def received(client):
            bodies = Counter()
            while not client.reads_nothing(2):
                bodies[client.read("MESSAGE").body] += 1
            return bodies

        with Stomp(ports[0]) as there, Stomp(ports[1]) as here, Stomp(ports[1]) as wide:
            there.subscribe("/topic/prices.eu")
            here.subscribe("/topic/prices.eu")
            management = old.jolokia.replace("//", "//admin:admin@")
            new.migrate("start", "--from", old.url, "--management", management, "--hold", "2s")
            new.wait("topic://prices.eu", lambda move: move["state"] == "prepared")
            wide.subscribe("/topic/prices.>")
            sent = []

            def publish():
                for port in ports:
                    sent.append(b"%d" % len(sent))
                    send(port, "/topic/prices.eu", sent[-1:])
                return moves()

            until(publish, lambda names: names == ["topic://prices.>"], 60)
            publish()
            assert received(there) == Counter(sent)
            bodies = received(here)
            assert set(bodies) == set(sent)
            assert [bodies[body] for body in sent[1::2]] == [1] * (len(sent) // 2)
            received(wide)
            send(ports[0], "/topic/prices.us", [b"us"])
            assert received(wide) == {b"us": 1}

            with Stomp(ports[0]) as browser:
                for number in range(4):
                    browser.subscribe(f"/topic/session.{number}", str(number))
                until(lambda: "connection limit of 10" in new.migrate("status"), within_s=60)
                assert len(moves()) == 4
            until(moves, lambda names: names == ["topic://prices.>"], 60)
            until(lambda: len(old.read("DurableTopicSubscribers")) == 1)
            # A deleted move disconnects first, and then removes its subscription.
            until(lambda: old.read("InactiveDurableTopicSubscribers"), lambda names: names == [])


def test_activemq_topics_reach_subscribers_of_every_protocol(tmp_path):
    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new") as new:
        api, management = Client(new.ports), old.jolokia.replace("//", "//admin:admin@")
        assert "another broker" not in new.migrate("start", "--from", old.url, "--management", management)
        with Mqtt(new.ports["mqtt"], version=4) as device, api.channel() as channel:
            for topics in ("cmd/a", "$share/group/jobs/+", "$SYS/unused/#"):
                device.subscribe(topics)
            queue = channel.queue_declare("", exclusive=True).method.queue
            channel.queue_bind(queue, "amq.topic", "logs.#.error")
            names = {"topic://cmd.a", "topic://jobs.*", "topic://logs.>"}
            until(lambda: {it["name"] for it in api.api("GET", "migrations") if it["state"] == "prepared"} == names)
            for topic in ("cmd.a", "jobs.1", "logs.a.b.error"):
                send(old.stomp_port, f"/topic/{topic}", [topic.encode()])
            assert {device.receive().payload for _ in range(2)} == {b"cmd.a", b"jobs.1"}
            assert until(lambda: channel.basic_get(queue)[2]) == b"logs.a.b.error"

            device.subscribe("#")
            until(lambda: [it["name"] for it in api.api("GET", "migrations")] == ["topic://>"], within_s=60)
            send(old.stomp_port, "/topic/other", [b"other"])
            assert device.receive().payload == b"other"
            assert device.receives_nothing(2)
            new.migrate("rollback", "--all")
            assert "still connected" in new.migrate("finish", status=1)
        until(lambda: api.ask("POST", "migration/finish", {})[0] == 200)
        assert api.api("GET", "migration")["state"] == "finished"


def test_an_activemq_standby_is_not_read_as_an_empty_broker(tmp_path):
    xml = XML.replace("${activemq.data}/kahadb", str(tmp_path / "store"))
    with (
        OldActiveMq(tmp_path / "active", xml) as active,
        OldActiveMq(tmp_path / "standby", xml.replace("schedulerSupport", "startAsync")) as standby,
        NewBroker(tmp_path / "new") as new,
    ):
        source = ["--from", active.url, "--management", standby.jolokia.replace("//", "//admin:admin@")]
        until(lambda: "is a standby" in new.migrate("start", *source, status=1), within_s=60)
        assert "is a standby" in new.migrate("move", "--all", *source, status=1)


def test_a_consumer_that_leaves_while_jolokia_reads_it_is_no_error(tmp_path):
    vanishes = itertools.cycle([True, False])

    def relay(request):
        headers = {name: request.headers[name] for name in ("authorization", "origin")}
        with urlopen(Request(old.jolokia + request.path, request.body, headers)) as response:
            responses = json.load(response)
        for each in responses:
            if "endpoint=Consumer" in each["request"]["mbean"] and next(vanishes):
                each |= {"status": 400, "error": "java.lang.IllegalArgumentException : No matching attributes [ClientId] found on MBeans"}
        return 200, responses

    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new") as new, Endpoint(relay).running() as jolokia:
        send(old.stomp_port, "/queue/orders", numbers(1))
        management = jolokia.url.replace("//", "//admin:admin@")
        assert "orders" in new.migrate("move", "--all", "--from", old.url, "--management", management)


DIALECT = {"listeners.stomp_dialect": '{ any = "activemq" }'}
DURABLE = {"activemq__subscriptionName": "s"}


def start(old, new, hold="2s"):
    management = old.jolokia.replace("//", "//admin:admin@")
    return new.migrate("start", "--from", old.url, "--management", management, "--hold", hold)


def wait_prepared(new, name):
    until(lambda: name in [it["name"] for it in Client(new.ports).api("GET", "migrations")], within_s=60)
    new.wait(name, lambda move: move["state"] == "prepared")


@contextmanager
def billing(port, topic, **options):
    with Stomp(port, **{"client-id": "billing"}) as client:
        client.subscribe(f"/topic/{topic}", **DURABLE, **options)
        yield client
        client.request("DISCONNECT")


@pytest.mark.parametrize(("topic", "selector"), [("b", None), ("a", "kind = 'new'")])
def test_a_replaced_subscription_is_not_fed_by_the_old_one(tmp_path, topic, selector):
    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new", DIALECT) as new:
        api, ports = Client(new.ports), (old.stomp_port, new.ports["any"])

        def publish(topic, kind, first):
            for at, port in enumerate(ports):
                with Stomp(port) as client:
                    client.request("SEND", b"%d" % (first + at), destination=f"/topic/{topic}", kind=kind, persistent="true")

        with billing(ports[0], "a", selector="kind = 'old'"):
            start(old, new)
            wait_prepared(new, "topic://a")
        publish("a", "old", 0)
        with billing(ports[1], "a", selector="kind = 'old'") as subscriber:
            assert read(subscriber, 2) == numbers(2)
        with billing(ports[1], topic, selector=selector) as subscriber:
            publish("a", "old", 2)
            assert subscriber.reads_nothing(5)
            wait_prepared(new, f"topic://{topic}")
            publish(topic, "new", 4)
            assert read(subscriber, 2) == numbers(2, 4)
            assert "'s' was replaced" in wait_row(api, "client://billing")["problem"]
            assert "'s' of 'billing' has 2 messages" in str(api.api("POST", "migration/finish", {}))
            old.execute("destroyDurableSubscriber", "billing", "s")
            new.migrate("finish")


def test_a_replaced_subscription_misses_none_of_its_first_messages(tmp_path):
    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new", DIALECT) as new:
        port = new.ports["any"]
        with billing(old.stomp_port, "a", selector="kind = 0"):
            start(old, new)
            wait_prepared(new, "topic://a")
        with billing(port, "a", selector="kind = 0"):
            wait_row(Client(new.ports), "client://billing", direction="here")
        # Every second subscription is the moved one again.
        for first, selector in enumerate(["kind IS NULL", "kind = 0", "other IS NULL", "kind = 0"]):
            with billing(port, "a", selector=selector) as subscriber:
                if "NULL" in selector:
                    send(port, "/topic/a", numbers(3, first * 3))
                    assert read(subscriber, 3) == numbers(3, first * 3)
                assert subscriber.reads_nothing(6)


def test_a_subscription_that_was_replaced_at_activemq_keeps_its_backlog(tmp_path):
    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new", DIALECT) as new:
        api, ports = Client(new.ports), (old.stomp_port, new.ports["any"])
        with billing(ports[0], "a"):
            start(old, new)
        with billing(ports[1], "a"):
            wait_row(api, "client://billing", direction="here")
        wait_row(api, "client://billing", direction="none")
        until(lambda: len(old.read("InactiveDurableTopicSubscribers")) == 1)
        with billing(ports[0], "b"):
            wait_prepared(new, "topic://b")
        send(ports[0], "/topic/b", numbers(3))
        wait_row(api, "client://billing", messages_old=3)
        with billing(ports[1], "b") as subscriber:
            assert read(subscriber, 3) == numbers(3)


def test_a_forced_finish_keeps_the_messages_of_topic_moves(tmp_path):
    with OldActiveMq(tmp_path / "old") as old, NewBroker(tmp_path / "new", DIALECT) as new:
        api, ports = Client(new.ports), (old.stomp_port, new.ports["any"])
        with Stomp(ports[0]) as there, Stomp(ports[1]) as here:
            there.subscribe("/topic/a")
            here.subscribe("/topic/a")
            here.subscribe("/topic/idle", "idle")
            start(old, new)
            for name in ("topic://a", "topic://idle"):
                wait_prepared(new, name)
                until(lambda name=name: "idle" in api.api("GET", f"bridges/{{vhost}}/move.{quote(name, safe='')}")["state"])
            for bridge in ("move.topic://a", "rollback.topic://a"):
                new.run("bridges", "pause", bridge)
                until(lambda bridge=bridge: "paused" in new.run("bridges", "show", bridge))
            send(ports[0], "/topic/a", numbers(3))
            send(ports[1], "/topic/a", numbers(4, 3))
            assert (read(there, 3), read(here, 4)) == (numbers(3), numbers(4, 3))

            said = new.migrate("finish", "--force")
            until(lambda: len(old.read("InactiveDurableTopicSubscribers") + old.read("DurableTopicSubscribers")) == 1)
            until(lambda: [it["name"] for it in api.api("GET", "queues") if "bridge." in it["name"]] == ["bridge.rollback.topic://a"])
            assert "queue 'bridge.rollback.topic://a' in vhost '/' keeps 4 messages" in said
            assert "the durable subscription 'bridge' of 'isthmus-move.topic://a-" in said
            assert "idle" not in said
            assert "has 3 messages; move its topic again" in new.migrate("status", "--switch-off", status=1)

            start(old, new)
            assert (read(there, 4), read(here, 3)) == (numbers(4, 3), numbers(3))


VIRTUAL = """<destinationInterceptors><virtualDestinationInterceptor><virtualDestinations>
  <virtualTopic name="VirtualTopic.>" selectorAware="true"/>
  <compositeTopic name="alerts" forwardOnly="false"><forwardTo><queue physicalName="pager"/></forwardTo></compositeTopic>
  <compositeQueue name="orders" forwardOnly="false"><forwardTo><queue physicalName="audit"/></forwardTo></compositeQueue>
</virtualDestinations></virtualDestinationInterceptor></destinationInterceptors>"""


def test_virtual_destinations_that_lose_or_duplicate_messages_are_reported(tmp_path):
    with OldActiveMq(tmp_path / "old", xml_with(VIRTUAL)) as old, NewBroker(tmp_path / "new", DIALECT) as new:
        api, ports, queue = Client(new.ports), (old.stomp_port, new.ports["any"]), "Consumer.A.VirtualTopic.T"
        with Stomp(ports[0]) as there, Stomp(ports[1]) as here:
            for name in ("/topic/alerts", "/topic/plain", "/queue/pager", "/queue/orders", "/queue/audit"):
                there.subscribe(name, name)
            there.subscribe(f"/queue/{queue}", selector="n > 0")
            unplanned = start(old, new, "1h")
            assert f"Warning: {queue}: ActiveMQ does not report whether" in unplanned
            assert "Warning: replies through temporary queues" in unplanned

            api.add_policy("picky", r"^Consumer\.", "queues", virtual_topic_selector_aware=True)
            api.add_policy("alerts", "^alerts$", "topics", forward_to=[{"queue": "pager"}])
            api.add_policy("orders", "^orders$", "queues", forward_to=[{"queue": "audit"}])
            said = start(old, new, "1h")
            assert "Warning: policy 'picky': a selector-aware virtual topic" in said
            assert "Warning: policy 'alerts', policy 'orders': both brokers expand" in said
            assert f"Needs the operator: {queue} in vhost /: a selector-aware" in said
            assert "Needs the operator: topic://alerts in vhost /: both brokers expand" in said
            assert wait_row(api, "topic://plain", direction="both")["problem"] is None

            # It has no hold time.
            there.request("UNSUBSCRIBE", id="s")
            here.subscribe(f"/queue/{queue}")
            wait_row(api, queue, direction="here")

            # A composite queue is not forwarded, and a topic no longer once it is moved.
            start(old, new, "1s")
            until(lambda: "composite queue" in (wait_row(api, "orders")["problem"] or ""))
            new.migrate("move", "topic://alerts", "--detach")
            wait_row(api, "topic://alerts", direction="here", problem=None)
            send(ports[1], "/topic/alerts", [b"0"])
            send(ports[1], "/queue/orders", [b"1"])
            assert read(there, 2) == numbers(2)


def test_rabbitmq_queues_that_do_not_cross_brokers_are_reported(rabbitmq, new):
    management = f"http://guest@127.0.0.1:{rabbitmq.ports['http']}"
    with rabbitmq.channel() as channel:
        channel.exchange_declare("cache", "fanout")
        channel.queue_bind(channel.queue_declare("", exclusive=True).method.queue, "cache")
        said = Commands(new.ports).migrate("start", "--from", rabbitmq.uri(), "--management", management, "--dry-run")
    assert "Warning: cache: exclusive queues are bound" in said
    assert "and direct reply-to, do not cross brokers" in said
