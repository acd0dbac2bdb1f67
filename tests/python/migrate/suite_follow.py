"""What `migrate start` observes at the real brokers. The rolling moves test it under load."""

from collections import Counter

import pytest

from members import Client, Member, numbers, until
from moving import Commands, NewBroker
from old_activemq import XML, OldActiveMq
from rawmqtt import Mqtt
from rawstomp import Stomp
from test_follow import consuming, wait_row
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.rabbitmq4, pytest.mark.timeout(900)]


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
            assert old.read("InactiveDurableTopicSubscribers") == []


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
