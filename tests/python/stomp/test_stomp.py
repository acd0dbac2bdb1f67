"""STOMP 1.0, 1.1 and 1.2: with a client of everyday use, by hand, and beside AMQP 0-9-1."""

import contextlib
import queue
import random
import socket
import time

import pika
import pytest
import stomp

from broker import Broker
from mqttclient import Client, tls_context
from rawstomp import Stomp
from test_mqtt import api, permit
from timing import time_limit

versions = pytest.mark.parametrize("version", ["1.0", "1.1", "1.2"])
CLIENTS = {"1.0": stomp.Connection10, "1.1": stomp.Connection11, "1.2": stomp.Connection12}


class Listener(stomp.ConnectionListener):
    """Keeps what comes."""

    def __init__(self):
        self.messages, self.errors, self.receipts = queue.Queue(), queue.Queue(), queue.Queue()

    def on_message(self, frame):
        self.messages.put(frame)

    def on_error(self, frame):
        self.errors.put(frame)

    def on_receipt(self, frame):
        self.receipts.put(frame.headers["receipt-id"])


@pytest.fixture
def port(isthmus):
    return isthmus.ports["stomp"]


@pytest.fixture
def client(request, port):
    """Makes connected clients of a version, and ends them."""
    made = []

    def make(version, user="guest", passcode="guest", **options):
        options = {} if version == "1.0" else options
        connection = CLIENTS[version]([("127.0.0.1", port)], **options)
        listener = Listener()
        connection.set_listener("test", listener)
        if version != "1.0":
            connection.transport.vhost = "/"
        made.append(connection)
        headers = {} if version == "1.0" else {"host": "/"}
        connection.connect(user, passcode, wait=True, headers=headers)
        return connection, listener

    yield make
    for connection in made:
        if connection.is_connected():
            connection.disconnect()


def subscribe(connection, version, **options):
    """Subscribes and waits for the receipt: what is sent from now on comes."""
    listener = connection.get_listener("test")
    options.setdefault("id", "s")
    headers = options.pop("headers", {}) | {"receipt": "subscribed"}
    connection.subscribe(headers=headers, **options)
    assert listener.receipts.get(timeout=20) == "subscribed"
    return listener


@versions
def test_a_queue_keeps_messages_in_order(client, name, version):
    sender, _ = client(version)
    for n in range(100):
        sender.send(f"/queue/{name}", f"message {n}", headers={"n": str(n)})
    receiver, _ = client(version)
    listener = subscribe(receiver, version, destination=f"/queue/{name}")
    frames = [listener.messages.get(timeout=20) for _ in range(100)]
    assert [f.body for f in frames] == [f"message {n}" for n in range(100)]
    assert [f.headers["n"] for f in frames] == [str(n) for n in range(100)]
    assert {f.headers["destination"] for f in frames} == {f"/queue/{name}"}


@versions
def test_a_topic_reaches_all_who_subscribe(client, name, version):
    sender, _ = client(version)
    listeners = []
    for pattern in [f"{name}.a.b", f"{name}.*.b", f"{name}.>", f"{name}.#"]:
        connection, _ = client(version)
        listeners.append(subscribe(connection, version, destination=f"/topic/{pattern}"))
    sender.send(f"/topic/{name}.a.b", "to all")
    assert [listener.messages.get(timeout=20).body for listener in listeners] == ["to all"] * 4


@pytest.mark.parametrize("version", ["1.1", "1.2"])
def test_headers_with_every_character_come_back(client, name, version):
    connection, _ = client(version)
    listener = subscribe(connection, version, destination=f"/queue/{name}")
    # The client does not escape names.
    odd = {"colon": "a:b", "line": "one\ntwo", "back": "a\\b\\c", "ä": "ö✓"}
    connection.send(f"/queue/{name}", "m", headers=odd)
    headers = listener.messages.get(timeout=20).headers
    assert {key: headers[key] for key in odd} == odd


@versions
def test_client_acknowledgements(client, name, version):
    connection, _ = client(version)
    listener = subscribe(connection, version, destination=f"/queue/{name}", ack="client")
    for n in range(3):
        connection.send(f"/queue/{name}", str(n))
    frames = [listener.messages.get(timeout=20) for _ in range(3)]
    if version == "1.0":
        connection.ack(frames[1].headers["message-id"])
    elif version == "1.1":
        connection.ack(frames[1].headers["message-id"], "s")
    else:
        connection.ack(frames[1].headers["ack"])
    connection.disconnect(receipt="bye")
    again, _ = client(version)
    listener = subscribe(again, version, destination=f"/queue/{name}")
    left = listener.messages.get(timeout=20)
    assert (left.body, left.headers["redelivered"]) == ("2", "true"), "the first two are done"
    assert listener.messages.empty()


@pytest.mark.parametrize("version", ["1.1", "1.2"])
def test_transactions_are_all_or_nothing(client, name, version):
    connection, _ = client(version)
    listener = subscribe(connection, version, destination=f"/queue/{name}")
    transaction = connection.begin()
    for n in range(3):
        connection.send(f"/queue/{name}", f"kept {n}", transaction=transaction)
    dropped = connection.begin()
    connection.send(f"/queue/{name}", "dropped", transaction=dropped)
    connection.abort(dropped)
    connection.send(f"/queue/{name}", "first")
    assert listener.messages.get(timeout=20).body == "first"
    connection.commit(transaction)
    assert [listener.messages.get(timeout=20).body for _ in range(3)] == [f"kept {n}" for n in range(3)]
    assert listener.messages.empty()


def test_tls_and_certificates_in_place_of_passwords(tmp_path, certificates, name):
    settings = {"listeners.stomps": "127.0.0.1:0", "listeners.amqps": "off",
                "listeners.https": "off", "tls.certificate": certificates / "server.pem",
                "tls.key": certificates / "server.key", "tls.client_auth": "wanted",
                "tls.client_ca": certificates / "ca.pem"}
    known = tls_context(certificates, is_known=True)
    with Broker(tmp_path / "data", settings) as broker:
        port = broker.ports["stomps"]
        with Stomp(port, context=tls_context(certificates)) as client:
            client.subscribe(f"/queue/{name}")
            client.send("SEND", b"x" * 200_000, destination=f"/queue/{name}")
            assert client.read("MESSAGE").body == b"x" * 200_000
        with Stomp(port, login=None, passcode=None, context=known) as client:
            listed = api(broker, "GET", "connections")[1]
            assert [(each["user"], each["protocol"]) for each in listed] == [("guest", "STOMP 1.2")]
        with Stomp(port, connect=False, context=tls_context(certificates)) as client:
            client.send("CONNECT", accept_version="1.2", host="/")
            assert "'passcode' are missing" in client.read("ERROR").body.decode()


def test_users_may_do_what_they_are_permitted(isthmus, port, name):
    user = {"login": f"u-{name}", "passcode": "secret"}
    permit(isthmus, user["login"], configure=f"^{name}$", write=f"^{name}$|^amq\\.default$",
           read=f"^{name}$")
    with Stomp(port, **user) as client:
        client.subscribe(f"/queue/{name}")
        client.request("SEND", b"m", destination=f"/queue/{name}")
        assert client.read("MESSAGE").body == b"m"
        refusal = client.refused("SEND", b"m", destination="/topic/x")
        assert refusal.startswith("Access refused") and "amq.topic" in refusal, refusal
    for command, headers in [("SEND", {}), ("SUBSCRIBE", {"id": "s"})]:
        with Stomp(port, **user) as client:
            refusal = client.refused(command, destination="/queue/other", **headers)
            assert refusal.startswith("Access refused") and "other" in refusal, refusal
    # What is rejected goes only where its user may send.
    permit(isthmus, user["login"], configure="^stomp-subscription-",
           write="^stomp-subscription-", read="^stomp-subscription-|^amq.topic$")
    for exchange in ["amq.direct", None]:
        with Stomp(port, **user) as client:
            headers = {"destination": f"/topic/{name}", "id": "s",
                       "x-dead-letter-exchange": exchange}
            if exchange is None:
                client.request("SUBSCRIBE", **headers)
            else:
                assert exchange in client.refused("SUBSCRIBE", **headers)
    permit(isthmus, user["login"], configure="^$", write="^amq\\.default$", read="^$")
    with Stomp(port, **user) as asking, Stomp(port) as server:
        server.subscribe(f"/queue/{name}")
        asking.send("SEND", destination=f"/amq/queue/{name}", reply_to="/temp-queue/mine")
        server.send("SEND", b"!", destination=server.read("MESSAGE").headers["reply-to"])
        assert asking.read("MESSAGE").body == b"!"


def test_messages_of_mqtt_topics(isthmus, port, name):
    with Stomp(port) as client, Client(isthmus.ports["mqtt"]) as mqtt:
        client.subscribe(f"/topic/{name.replace('.', '/')}.>")
        mqtt.subscribe(f"{name}/#", 1)
        mqtt.publish(f"{name}/a", b"from mqtt", 1)
        message = client.read("MESSAGE")
        assert (message.body, message.headers["persistent"]) == (b"from mqtt", "true")
        assert mqtt.receive().payload == b"from mqtt"
        client.send("SEND", b"from stomp", destination=message.headers["destination"])
        assert mqtt.receive().payload == b"from stomp"
        assert mqtt.receives_nothing(0.1)


def test_heart_beats_keep_a_quiet_connection(client, name):
    connection, listener = client("1.2", heartbeats=(2000, 2000))
    subscribe(connection, "1.2", destination=f"/queue/{name}")
    time.sleep(6.5)
    connection.send(f"/queue/{name}", "still here")
    assert listener.messages.get(timeout=20).body == "still here"


def test_a_client_that_falls_silent_is_told_and_left(port):
    with Stomp(port, heart_beat="500,0") as client:
        error = client.read("ERROR")
        assert error.headers["message"] == "Heart-beat missing"


@versions
def test_who_logs_in_is_let_in_and_others_are_told_why_not(port, version):
    with Stomp(port, version) as client:
        assert client.connected.headers["version"] == version
    for headers, said in [
        ({"passcode": "wrong"}, "login of user 'guest' failed"),
        ({"login": None, "passcode": None}, "this listener has no anonymous user"),
    ]:
        with Stomp(port, connect=False) as client:
            headers = {"accept-version": version, "login": "guest", "passcode": "guest"} | headers
            client.send("CONNECT", **headers)
            assert said in client.read("ERROR").body.decode()


def test_versions_that_are_not_spoken_are_answered_with_those_that_are(port):
    with Stomp(port, connect=False) as client:
        client.send("CONNECT", accept_version="9.9", host="/")
        error = client.read("ERROR")
        assert error.headers["version"] == "1.0,1.1,1.2"
    for accepted, agreed in [("1.0,1.1", "1.1"), ("1.2,9.0", "1.2")]:
        with Stomp(port, version=accepted) as client:
            assert client.connected.headers["version"] == agreed


def test_frames_arrive_however_they_are_split(port, name):
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}")
        frame = (f"SEND\r\ndestination:/queue/{name}\r\ncontent-length:5\r\n\r\na\0b\0c".encode()
                 + b"\0\n\r\n\n")
        for n in range(len(frame)):
            client.write(frame[n:n + 1])
        message = client.read("MESSAGE")
        assert message.body == b"a\0b\0c"


def test_what_is_no_frame_is_refused_with_what_and_where(port):
    for data, said in [
        (b"GET / HTTP/1.1\r\n\r\n", "which is no command of STOMP"),
        (b"CONNECT\nno colon\n\n\0", "has no colon"),
        (b"CONNECT\nlogin:guest\0", "contains a NUL"),
        (b"SUBSCRIBE\nid:1\n\n\0", "came before CONNECT"),
    ]:
        with Stomp(port, connect=False) as client:
            client.write(data)
            assert said in client.read("ERROR").body.decode()
            assert client.is_closed()
    with Stomp(port) as client:
        client.write(b"SEND\ndestination:/queue/x\ncontent-length:99999999\n\n")
        assert "are taken at the most" in client.read("ERROR").body.decode()


def test_what_cannot_be_done_is_refused_and_says_what_can(port, name):
    for frame, said in [
        (("SEND", {"destination": "/exchange/nowhere-at-all"}), "no exchange"),
        (("SEND", {"destination": f"/amq/queue/{name}"}), "no queue takes messages"),
        (("SUBSCRIBE", {"destination": f"/amq/queue/{name}", "id": 1}), "no queue"),
        (("SUBSCRIBE", {"destination": f"/queue/{name},/queue/{name}-b", "id": 1,
                        "browser": "true"}), "browse one at a time"),
        (("SUBSCRIBE", {"destination": f"/queue/{name}", "id": 1, "selector": "a = "}), "selector"),
        (("SEND", {"destination": f"/queue/{name}", "priority": "high"}), "number"),
        (("ACK", {"id": "1-1-1"}), "no message '1-1-1'"),
        (("COMMIT", {"transaction": "t"}), "is not open"),
    ]:
        command, headers = frame
        with Stomp(port) as client:
            refusal = client.refused(command, **headers)
            assert said in refusal, refusal


def test_a_queue_that_is_declared_otherwise_is_refused(amqp, isthmus, port, name):
    connection = amqp.connect()
    channel = connection.channel()
    channel.queue_declare(name, durable=False, exclusive=False, auto_delete=True)
    with Stomp(port) as client:
        refusal = client.refused("SEND", destination=f"/queue/{name}", x_max_length=77)
        assert refusal.startswith("Precondition failed"), refusal
    with Stomp(port) as client:
        client.request("SEND", b"as it is", destination=f"/amq/queue/{name}")
    assert channel.basic_get(name, auto_ack=True)[2] == b"as it is"
    connection.close()


def test_a_subscription_that_is_refused_takes_nothing(amqp, isthmus, port, name):
    """A queue that is declared otherwise, from which the client must get nothing: it would be lost."""
    connection = amqp.connect()
    channel = connection.channel()
    channel.queue_declare(name, durable=True)
    channel.confirm_delivery()
    channel.basic_publish("", name, b"kept")
    for _ in range(20):
        with Stomp(port) as client:
            refusal = client.refused("SUBSCRIBE", destination=f"/queue/{name}", id="s",
                                     **{"x-max-length": 5})
            assert refusal.startswith("Precondition failed"), refusal
    assert channel.basic_get(name, auto_ack=True)[2] == b"kept"
    channel.queue_delete(name)
    connection.close()


def test_messages_that_are_refused_come_again_or_are_dead_lettered(port, name):
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}-dead", id="dead")
        client.subscribe(f"/queue/{name}", ack="client-individual",
                         **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{name}-dead"})
        client.request("SEND", b"m", destination=f"/amq/queue/{name}", persistent="true", own="kept")
        message = client.read("MESSAGE")
        assert message.headers["redelivered"] == "false"
        client.send("NACK", id=message.headers["ack"])
        message = client.read("MESSAGE")
        assert message.headers["redelivered"] == "true"
        assert message.headers["x-delivery-count"] == "1"
        client.send("NACK", id=message.headers["ack"], requeue="false")
        dead = client.read("MESSAGE")
        assert dead.headers["subscription"] == "dead"
        assert dead.headers["own"] == "kept"
        assert dead.headers["x-first-death-reason"] == "rejected"
        assert dead.headers["x-first-death-queue"] == name


def test_prefetch_is_a_limit(port, name):
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}", ack="client-individual", prefetch_count=2)
        for n in range(4):
            client.send("SEND", b"%d" % n, destination=f"/queue/{name}")
        first, second = client.read("MESSAGE"), client.read("MESSAGE")
        assert (first.body, second.body) == (b"0", b"1")
        assert client.reads_nothing()
        client.send("ACK", id=first.headers["ack"])
        assert client.read("MESSAGE").body == b"2"
        assert client.reads_nothing()


def test_a_durable_subscription_keeps_what_comes_meanwhile(port, name):
    durable = {"durable": "true", "auto-delete": "false"}
    with Stomp(port) as client:
        client.subscribe(f"/topic/{name}", id=name, **durable)
        client.request("DISCONNECT")
    with Stomp(port) as sender:
        sender.request("SEND", b"meanwhile", destination=f"/topic/{name}", persistent="true")
    with Stomp(port) as client:
        client.subscribe(f"/topic/{name}", id=name, **durable)
        assert client.read("MESSAGE").body == b"meanwhile"
        client.request("UNSUBSCRIBE", id=name, destination=f"/topic/{name}", **durable)
    with Stomp(port) as sender:
        sender.request("SEND", b"to nobody", destination=f"/topic/{name}")
    with Stomp(port) as client:
        client.subscribe(f"/topic/{name}", id=name, **durable)
        assert client.reads_nothing()
        client.request("UNSUBSCRIBE", id=name, destination=f"/topic/{name}", **durable)


def test_answers_find_their_way(port, name):
    with Stomp(port) as server, Stomp(port) as asking:
        server.subscribe(f"/queue/{name}")
        asking.send("SEND", b"?", destination=f"/queue/{name}", reply_to="/temp-queue/mine",
                    correlation_id="7")
        question = server.read("MESSAGE")
        server.send("SEND", b"!", destination=question.headers["reply-to"],
                    correlation_id=question.headers["correlation-id"])
        answer = asking.read("MESSAGE")
        assert answer.headers["subscription"] == "/temp-queue/mine"
        assert (answer.headers["correlation-id"], answer.body) == ("7", b"!")


def test_selectors_of_a_topic(port, name):
    with Stomp(port) as client:
        client.subscribe(f"/topic/{name}", ack="client-individual",
                         selector="kind IN ('a', 'b') AND price BETWEEN 10 AND 20")
        for kind, price in [("a", 15), ("c", 15), ("b", 21), ("b", 20), ("a", "cheap")]:
            client.send("SEND", f"{kind} {price}".encode(), destination=f"/topic/{name}",
                        kind=kind, price=price)
        assert [client.read("MESSAGE").body for _ in range(2)] == [b"a 15", b"b 20"]
        assert client.reads_nothing()


def test_messages_expire(port, name):
    with Stomp(port) as client:
        client.request("SEND", b"gone", destination=f"/queue/{name}", expiration=1)
        past, future = (int((time.time() + s) * 1000) for s in (-5, 60))
        client.request("SEND", b"gone, too", destination=f"/queue/{name}", expires=past)
        client.request("SEND", b"there", destination=f"/queue/{name}", expires=future)
        time.sleep(0.1)
        client.subscribe(f"/queue/{name}")
        assert client.read("MESSAGE").body == b"there"


def test_properties_go_to_amqp_and_come_from_there(amqp, isthmus, port, name):
    connection = amqp.connect()
    channel = connection.channel()
    with Stomp(port) as client:
        client.request(
            "SEND", b"text", destination=f"/queue/{name}", persistent="true", priority=5,
            correlation_id="c", reply_to="/queue/answers", content_type="text/plain", type="t",
            amqp_message_id="m", expiration=60000, timestamp=1700000000, own="1")
        _, properties, body = channel.basic_get(name, auto_ack=True)
        assert body == b"text"
        assert properties.delivery_mode == 2
        assert (properties.priority, properties.correlation_id) == (5, "c")
        assert (properties.reply_to, properties.content_type) == ("answers", "text/plain")
        assert (properties.type, properties.message_id) == ("t", "m")
        assert (properties.expiration, properties.timestamp) == ("60000", 1700000000)
        assert properties.headers == {"own": "1", "isthmus-body-is-text": True}

        sent = pika.BasicProperties(
            content_type="application/json", delivery_mode=2, correlation_id="c:1", reply_to="back",
            message_id="m", type="t", app_id="a", priority=3,
            headers={"n": 5, "yes": True, "text": "a\nb"})
        channel.basic_publish("", name, b"{}", sent)
        client.subscribe(f"/queue/{name}")
        headers = client.read("MESSAGE").headers
        assert headers["content-type"] == "application/json"
        assert headers["correlation-id"] == "c\\c1"
        assert headers["reply-to"] == "/reply-queue/back"
        assert (headers["amqp-message-id"], headers["type"], headers["app-id"]) == ("m", "t", "a")
        assert (headers["persistent"], headers["priority"]) == ("true", "3")
        assert (headers["n"], headers["isthmus-type-of-n"]) == ("5", "int")
        assert (headers["yes"], headers["text"]) == ("true", "a\\nb")
        assert headers["content-length"] == "2"
    connection.close()


def test_a_delayed_exchange_holds_messages_back(amqp, isthmus, port, name):
    connection = amqp.connect()
    channel = connection.channel()
    channel.exchange_declare(name, "x-delayed-message", durable=True,
                             arguments={"x-delayed-type": "direct"})
    with Stomp(port) as client:
        client.subscribe(f"/exchange/{name}/k")
        begun = time.monotonic()
        # In one write: nothing comes between them.
        client.write(f"SEND\ndestination:/exchange/{name}/k\nAMQ_SCHEDULED_DELAY:600\n\nlate\0"
                     f"SEND\ndestination:/exchange/{name}/k\n\nat once\0".encode())
        assert client.read("MESSAGE").body == b"at once"
        assert client.read("MESSAGE").body == b"late"
        assert time.monotonic() - begun > 0.55
    channel.exchange_delete(name)
    connection.close()


@pytest.mark.parametrize("destination", [
    "/queue/{}", "{}", "/amq/queue/{}", "/topic/{}", "/exchange/amq.direct/{}"])
def test_a_delay_holds_messages_back_whatever_the_destination(amqp, port, name, destination):
    destination = destination.format(name)
    connection = amqp.connect()
    channel = connection.channel()
    channel.queue_declare(name, durable=True)
    with Stomp(port) as client:
        client.subscribe(destination)
        begun = time.monotonic()
        client.write(f"SEND\ndestination:{destination}\nAMQ_SCHEDULED_DELAY:2000\nreceipt:r\n\n"
                     "late\0".encode())
        assert client.read("RECEIPT").headers["receipt-id"] == "r"
        assert time.monotonic() - begun < time_limit(1.9), "the receipt waits for the message"
        client.send("SEND", b"at once", destination=destination)
        assert client.read("MESSAGE").body == b"at once"
        late = client.read("MESSAGE")
        assert late.body == b"late"
        assert 1.95 < time.monotonic() - begun < time_limit(8)
        # As with RabbitMQ's plugin: who sends it on does not have it held again.
        assert late.headers["x-delay"] == "-2000"
        assert "AMQ_SCHEDULED_DELAY" not in late.headers
        assert late.headers["destination"].endswith(name)
    channel.queue_delete(name)
    connection.close()


def test_what_cannot_be_scheduled_is_refused(port, name):
    for header in ["PERIOD:-1000", "REPEAT:often", "CRON:0 * * *"]:
        with Stomp(port) as client:
            client.write(f"SEND\ndestination:/queue/{name}\nAMQ_SCHEDULED_DELAY:5\n"
                         f"AMQ_SCHEDULED_{header}\n\nm\0".encode())
            error = client.read("ERROR")
            assert b"AMQ_SCHEDULED_" + header.partition(":")[0].encode() in error.body, error


def test_a_delay_asks_for_no_more_permissions(isthmus, port, name):
    user = f"sender-{name}"
    permit(isthmus, user, configure="^$", write=f"^{name}$", read="^$")
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}")
        with Stomp(port, login=user, passcode="secret") as sender:
            error = sender.refused("SEND", destination=f"/exchange/amq.direct/{name}",
                                   AMQ_SCHEDULED_DELAY="1")
            assert "amq.direct" in error, error


def test_what_is_held_back_survives_a_kill(tmp_path, name):
    with Broker(tmp_path / "data") as broker:
        with Stomp(broker.ports["stomp"]) as client:
            client.subscribe(f"/topic/{name}", id="d", durable="true", auto_delete="false")
            begun = time.monotonic()
            for n, ms in enumerate([3000, 100, 6000]):
                for destination in (f"/queue/{name}", f"/topic/{name}"):
                    client.write(f"SEND\ndestination:{destination}\nAMQ_SCHEDULED_DELAY:{ms}\n"
                                 f"persistent:true\nreceipt:{n}\n\n{n}\0".encode())
                    while client.read().command != "RECEIPT":
                        pass
            broker.kill()
        broker.start()
        with Stomp(broker.ports["stomp"]) as client:
            client.subscribe(f"/queue/{name}")
            client.subscribe(f"/topic/{name}", id="d", durable="true", auto_delete="false",
                             ack="client")
            came = {"s": [], "d": []}
            for _ in range(6):
                message = client.read("MESSAGE", timeout=12)
                came[message.headers["subscription"]].append(message.body)
                assert time.monotonic() - begun > [2.9, 0, 5.9][int(message.body)]
            assert came["s"] == came["d"] == [b"1", b"0", b"2"]
            assert client.reads_nothing()
        assert broker.stop() == 0, broker.log()


def test_what_was_answered_survives_a_kill(tmp_path, name):
    with Broker(tmp_path / "data") as broker:
        with Stomp(broker.ports["stomp"]) as client:
            client.send("BEGIN", transaction="t")
            for n in range(50):
                client.send("SEND", b"in %d" % n, destination=f"/queue/{name}", persistent="true",
                            transaction="t")
            client.request("SEND", b"alone", destination=f"/queue/{name}", persistent="true")
            client.request("COMMIT", transaction="t")
            client.send("BEGIN", transaction="u")
            client.request("SEND", b"never", destination=f"/queue/{name}", persistent="true",
                           transaction="u")
            broker.kill()
        broker.start()
        with Stomp(broker.ports["stomp"]) as client:
            client.subscribe(f"/queue/{name}")
            bodies = [client.read("MESSAGE").body for _ in range(51)]
            assert bodies == [b"alone"] + [b"in %d" % n for n in range(50)]
            assert client.reads_nothing()


def test_a_commit_that_is_killed_is_all_or_nothing(tmp_path, name):
    answered = set()
    with Broker(tmp_path / "data") as broker:
        for number in range(6):
            with Stomp(broker.ports["stomp"]) as client:
                client.request("SEND", b"mark", destination=f"/queue/{name}", persistent="true")
                client.send("BEGIN", transaction="t")
                for n in range(10):
                    client.send("SEND", b"%d" % number, destination=f"/queue/{name}",
                                persistent="true", transaction="t")
                client.send("COMMIT", transaction="t", receipt="committed")
                time.sleep(random.random() * 0.01)
                broker.kill()
                with contextlib.suppress(AssertionError, OSError):
                    client.read("RECEIPT")
                    answered.add(number)
            broker.start()
        with Stomp(broker.ports["stomp"]) as client:
            client.request("SEND", b"end", destination=f"/queue/{name}", persistent="true")
            client.subscribe(f"/queue/{name}")
            bodies = []
            while (body := client.read("MESSAGE").body) != b"end":
                bodies.append(body)
        counts = {number: bodies.count(b"%d" % number) for number in range(6)}
        assert set(counts.values()) <= {0, 10}, counts
        assert all(counts[number] == 10 for number in answered), (counts, answered)


def test_a_goodbye_is_answered_behind_everything(port, name):
    with Stomp(port) as client:
        for n in range(200):
            client.send("SEND", b"%d" % n, destination=f"/queue/{name}")
        client.request("DISCONNECT")
        assert client.is_closed()
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}")
        assert [client.read("MESSAGE").body for _ in range(200)] == [b"%d" % n for n in range(200)]


def test_what_was_not_acknowledged_goes_back(port, name):
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}", ack="client")
        client.request("SEND", b"m", destination=f"/queue/{name}")
        client.read("MESSAGE")
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}")
        message = client.read("MESSAGE")
        assert (message.body, message.headers["redelivered"]) == (b"m", "true")


def test_a_deleted_queue_ends_its_subscribers(amqp, isthmus, port, name):
    connection = amqp.connect()
    with Stomp(port) as client:
        client.subscribe(f"/queue/{name}")
        connection.channel().queue_delete(name)
        error = client.read("ERROR")
        assert error.headers["message"] == "Subscription ended"
    connection.close()


def test_the_broker_says_goodbye(tmp_path):
    with Broker(tmp_path / "data") as broker:
        with Stomp(broker.ports["stomp"]) as client:
            broker.begin_stop()
            assert client.read("ERROR").headers["message"] == "Server shutdown"
        assert broker.end_stop() == 0, broker.log()


def test_clients_come_to_the_port_of_all_protocols(isthmus, name):
    with Stomp(isthmus.ports["any"]) as client:
        client.subscribe(f"/queue/{name}")
        client.send("SEND", b"m", destination=f"/queue/{name}")
        assert client.read("MESSAGE").body == b"m"


def test_a_connection_without_a_word_is_left(tmp_path):
    with Broker(tmp_path / "data", {"limits.handshake_timeout": "1s"}) as broker:
        with socket.create_connection(("127.0.0.1", broker.ports["stomp"]), timeout=20) as silent:
            begun = time.monotonic()
            assert silent.recv(1) == b""
            assert time.monotonic() - begun < 8
