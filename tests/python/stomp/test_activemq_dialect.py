"""ActiveMQ's STOMP dialect. Tests with the fixture `clients` also run against ActiveMQ."""

import json
import struct
import time

import pytest

import rawopenwire as wire
from activemq_stomp import Client
from rawws import TEXT, relay
from test_mqtt import api, permit

VERSIONS = ["1.0", "1.1", "1.2"]
YEAR_2100 = 4102444800000

versions = pytest.mark.parametrize("version", VERSIONS)
manual_modes = pytest.mark.parametrize("mode", ["client", "client-individual"])


@pytest.fixture
def queue(name):
    return f"/queue/{name}"


@pytest.fixture
def topic(name):
    return f"/topic/{name}"


def text(body, **fields):
    return wire.Message(wire.sized(body.encode()), wire.TEXT, **fields)


def jms_message_id(message):
    fields = wire.Fields(message.id[2:])
    explicit, _, connection = fields.text(), fields.read(2), fields.text()
    producer, session, sequence = map(fields.number, "qqq")
    return explicit or f"{connection}:{session}:{producer}:{sequence}"


# Connections and framing


@versions
@pytest.mark.parametrize("header", ["request-id", "receipt"])
def test_connected(clients, name, version, header):
    client = clients.stomp(version, client_id=name, host="broker.example", **{header: "7"})
    headers = client.connected.headers
    assert headers.pop("server")
    assert headers == {
        "version": version,
        "session": name,
        "heart-beat": "0,0",
        "response-id": "7",
        "receipt-id": "7",
    }
    client.request("DISCONNECT")
    assert client.is_closed()


def test_heartbeats(clients):
    client = clients.stomp(heart_beat="600000,500")
    assert client.connected.headers["heart-beat"] == "500,600000"
    while client.buffer[:2] != b"\n\n":
        assert client.socket.recv(1) == b"\n"
        client.buffer += b"\n"


@pytest.mark.parametrize(
    "headers", [{"passcode": "wrong"}, {"heart-beat": "x"}, {"accept-version": "9.9"}], ids=str
)
def test_a_failed_connect_closes_the_connection(clients, headers):
    client = clients.stomp(connect=False)
    client.send("STOMP", **{"login": "kiosk", "passcode": "secret"} | headers)
    client.read("ERROR")
    assert client.is_closed()


@pytest.mark.parametrize("protocol", ["stomp", "jms"])
def test_a_client_id_has_one_connection(clients, name, protocol):
    getattr(clients, protocol)(client_id=name)
    second = clients.stomp(connect=False)
    second.send("CONNECT", login="kiosk", passcode="secret", client_id=name)
    second.read("ERROR")
    assert second.is_closed()


def check_line_feeds(client, queue):
    client.send("CONNECT", login="kiosk", passcode="secret")
    client.send("SUBSCRIBE", destination=queue, receipt="r")
    client.send("SEND", b"text", destination=queue)
    client.send("SEND", b"bytes", destination=queue, content_length=5)
    received = b""
    while received.count(b"\0") < 4:
        data = client.socket.recv(4096)
        assert data
        received += data
    client.send("UNKNOWN")
    received += b"".join(iter(lambda: client.socket.recv(4096), b""))
    commands = [frame.partition(b"\n")[0] for frame in received.split(b"\0\n")]
    assert sorted(commands) == [b"", b"CONNECTED", b"ERROR", b"MESSAGE", b"MESSAGE", b"RECEIPT"]


def test_frames_end_with_a_line_feed(clients, queue):
    check_line_feeds(clients.stomp(connect=False), queue)


def test_frames_end_with_a_line_feed_on_other_listeners(ours, queue):
    check_line_feeds(ours.stomp(listener="any", connect=False), queue)


def test_version_1_0_accepts_padding_and_short_commands(clients, queue):
    client = clients.stomp("1.0", connect=False)
    client.write(b"CONNECT\r\nlogin: kiosk\r\npasscode: secret\r\n\r\n\0")
    client.read("CONNECTED")
    client.request("SUB", destination=f" {queue}", ack=" client")
    client.put(f" {queue} ", "m", persistent=" true")
    headers = client.next_headers()
    assert headers["persistent"] == "true" and "subscription" not in headers
    client.request("UNSUB", destination=queue)
    assert clients.drain(queue) == ["m"]


@pytest.mark.parametrize(
    ("version", "sent", "value"),
    [
        ("1.0", " a b ", "a b"),
        ("1.2", " a b ", " a b "),
        ("1.1", r"a\rb", r"a\rb"),
        ("1.2", r"a\rb\nc", "a\rb\nc"),
        *((version, r"a\cb\\c", r"a:b\c") for version in VERSIONS[1:]),
        *((version, r"C:\temp\é", r"C:\temp\é") for version in VERSIONS),
        ("1.2", "", ""),
        ("1.2", "first\nkey:second", "first"),
    ],
)
def test_header_values(clients, name, topic, version, sent, value):
    client, jms = clients.subscriber(topic, version), clients.consumer(f"topic://{name}")
    client.put(topic, "m", key=sent)
    assert client.next_headers()["key"] == value
    assert jms.receive().properties == {"key": value}


def test_connect_has_escapes(clients, name):
    assert clients.stomp("1.1", client_id=rf"{name}\c1").connected.headers["session"] == f"{name}:1"


def test_version_1_0_has_no_escapes(ours, topic):
    """ActiveMQ makes a line break of this one."""
    client = ours.subscriber(topic, "1.0")
    client.put(topic, "m", path=r"C:\new")
    assert client.next_headers()["path"] == r"C:\new"


@pytest.mark.parametrize(("line", "value"), [(b"key:\xe9", "\ufffd"), (b"key:two\nlines", "two")])
def test_malformed_headers_are_accepted(clients, topic, line, value):
    client = clients.subscriber(topic, "1.0")
    client.write(b"SEND\n%s\ndestination:%s\n\nm\0" % (line, topic.encode()))
    assert client.next_headers()["key"] == value


@pytest.mark.parametrize(
    ("version", "command", "headers"),
    [
        ("1.2", "CONNECT", {}),
        ("1.2", "SEND", {}),
        ("1.2", "SEND", {"destination": "/topic/t", "transaction": "unknown"}),
        ("1.2", "SEND", {"destination": "/topic/t", "amq-msg-type": "map"}),
        ("1.2", "SEND", {"destination": "/remote-temp-queue/ID:gone-1:1:1"}),
        ("1.2", "SUBSCRIBE", {"id": 1}),
        ("1.2", "SUBSCRIBE", {"id": 1, "destination": "/topic/t", "selector": "a ="}),
        ("1.2", "SUBSCRIBE", {"id": 1, "destination": "q", "activemq.subscriptionName": "n"}),
        ("1.2", "UNSUBSCRIBE", {"id": "unknown"}),
        ("1.2", "UNSUBSCRIBE", {"id": 1, "activemq.subscriptionName": "unknown"}),
        ("1.0", "UNSUBSCRIBE", {}),
        ("1.0", "ACK", {"message-id": "ID:unknown-1:1:1:1"}),
        ("1.1", "ACK", {"message-id": "ID:unknown-1:1:1:1", "subscription": "s"}),
        ("1.2", "ACK", {"id": "unknown"}),
        ("1.2", "ACK", {}),
        ("1.2", "NACK", {"id": "unknown"}),
        ("1.0", "NACK", {"message-id": "ID:unknown-1:1:1:1"}),
        ("1.2", "BEGIN", {}),
        ("1.2", "BEGIN", {"transaction": "open"}),
        ("1.2", "COMMIT", {"transaction": "unknown"}),
        ("1.2", "ABORT", {"transaction": "unknown"}),
    ],
    ids=str,
)
def test_an_error_keeps_subscriptions_and_transactions(clients, topic, version, command, headers):
    client = clients.subscriber(topic, version)
    client.request("BEGIN", transaction="open")
    client.put(topic, "m", transaction="open")
    client.fails(command, **headers)
    client.request("COMMIT", transaction="open")
    assert client.bodies(1) == ["m"]


def test_a_denied_frame_is_not_fatal(ours, planned, name, queue):
    permit(planned, name, configure="^$", read="^$")
    client = ours.stomp(login=name)
    client.fails("SUBSCRIBE", id="s", destination=queue)
    client.send("SEND", destination=queue)
    client.read("ERROR")
    client.fails("SEND", destination=queue)


def test_a_failed_send_fails_its_transaction(ours, queue):
    """ActiveMQ commits the rest."""
    client = ours.subscriber(queue, ack="client")
    client.put(queue, "m")
    client.request("BEGIN", transaction="t")
    client.settle("ACK", client.read("MESSAGE"), transaction="t")
    client.fails("SEND", destination=queue, amq_msg_type="unknown", transaction="t")
    client.fails("COMMIT", transaction="t")
    client.request("DISCONNECT")
    assert ours.drain(queue) == ["m"]


def test_a_websocket_has_its_listeners_dialect(planned, queue):
    with relay(planned.ports["http"], "v12.stomp", TEXT) as port, Client(port, "1.2") as client:
        client.subscribe(queue)
        client.put(queue, "m", JMSType="t")
        assert client.next_headers()["type"] == "t"


# Messages


@versions
@pytest.mark.parametrize("mode", ["auto", "client"])
def test_default_headers(clients, name, topic, version, mode):
    client, jms = clients.subscriber(topic, version, ack=mode), clients.consumer(f"topic://{name}")
    before = time.time()
    client.request("SEND", b"m", destination=topic)
    headers, message = client.next_headers(), jms.receive()
    assert before - 60 < message.timestamp / 1000 < time.time() + 60
    assert message == text("m", persistent=False, timestamp=message.timestamp)
    assert bool(headers.pop("ack", None)) == (version == "1.2" and mode == "client")
    assert headers == {
        "destination": topic,
        "subscription": "s",
        "message-id": jms_message_id(message),
        "timestamp": str(message.timestamp),
        "expires": "0",
        "priority": "4",
        "JMSXUserID": "kiosk",
    }


def unchanged(headers, **fields):
    return headers, headers, fields or {"properties": headers}


BYTES = {"kind": wire.BYTES, "content": b"m"}
# The headers of SEND, and how the MESSAGE and the JMS message differ from the defaults.
HEADERS = [
    unchanged({"persistent": "true"}, persistent=True),
    unchanged({"correlation-id": "c"}, correlation_id="c"),
    unchanged({"type": "t"}, type="t"),
    unchanged({"priority": "0"}, priority=0),
    unchanged({"expires": "0"}, expiration=0),
    unchanged({"expires": str(YEAR_2100)}, expiration=YEAR_2100),
    unchanged({"reply-to": "/queue/r"}, reply_to="queue://r"),
    unchanged({"reply-to": "/topic/r"}, reply_to="topic://r"),
    unchanged({"content-length": "1"}, **BYTES),
    unchanged({"reply-to": "r"}),
    unchanged({"content-type": "text/xml", "content-encoding": "gzip"}),
    unchanged({"amq-msg-type": "text"}),
    unchanged({"transformation": "unknown"}),
    # These have a meaning only in RabbitMQ.
    unchanged({"expiration": "0", "app-id": "a", "user-id": "u", "amqp-message-id": "i"}),
    unchanged({"id": "1", "durable": "true", "x-tenant": "7"}),
    unchanged(
        {"content-type": "text/plain", "content-length": "1"},
        properties={"content-type": "text/plain"},
        **BYTES,
    ),
    (
        {"amq-msg-type": "BYTES"},
        {"amq-msg-type": "BYTES", "content-length": "1"},
        BYTES | {"properties": {"amq-msg-type": "BYTES"}},
    ),
    ({"persistent": "false"}, {}, {}),
    ({"priority": "12"}, {"priority": "9"}, {"priority": 9}),
    ({"priority": "-1"}, {"priority": "0"}, {"priority": 0}),
    ({"message-id": "x", "redelivered": "true", "subscription": "x", "JMSXUserID": "x"}, {}, {}),
    ({"JMSDeliveryMode": "2"}, {"persistent": "true"}, {"persistent": True}),
    ({"JMSDeliveryMode": "PERSISTENT"}, {"persistent": "true"}, {"persistent": True}),
    ({"JMSDeliveryMode": "1"}, {}, {}),
    (
        {"correlation-id": "b", "JMSCorrelationID": "c"},
        {"correlation-id": "c"},
        {"correlation_id": "c"},
    ),
    ({"JMSType": "t"}, {"type": "t"}, {"type": "t"}),
    ({"JMSPriority": "7"}, {"priority": "7"}, {"priority": 7}),
    ({"JMSTimestamp": "5"}, {"timestamp": "5"}, {"timestamp": 5}),
    ({"JMSExpiration": YEAR_2100}, {"expires": str(YEAR_2100)}, {"expiration": YEAR_2100}),
    ({"JMSReplyTo": "r"}, {"reply-to": "/queue/r"}, {"reply_to": "queue://r"}),
    ({"JMSReplyTo": "topic://r"}, {"reply-to": "/topic/r"}, {"reply_to": "topic://r"}),
    ({"JMSXGroupID": "g", "JMSXGroupSeq": "2"}, {}, {"group": "g"}),
]


@pytest.mark.parametrize(("sent", "shown", "fields"), HEADERS, ids=[str(it[0]) for it in HEADERS])
def test_headers_of_send(clients, name, topic, sent, shown, fields):
    client, jms = clients.subscriber(topic), clients.consumer(f"topic://{name}")
    client.request("SEND", b"m", destination=topic, timestamp=1234, **sent)
    headers = client.next_headers()
    assert headers.pop("message-id").startswith("ID:")
    defaults = {"timestamp": "1234", "expires": "0", "priority": "4", "JMSXUserID": "kiosk"}
    assert headers == {"destination": topic, "subscription": "s"} | defaults | shown
    plain = text("m", persistent=False, timestamp=1234)
    assert jms.receive() == wire.Message(**vars(plain) | fields)


@versions
def test_headers_of_a_jms_message(clients, name, topic, version):
    client, jms = clients.subscriber(topic, version), clients.consumer(f"topic://{name}")
    properties = {"content-type": "text/xml", "yes": True, "long": -7, "one": 1.0, "large": 1e10}
    fields = {"correlation_id": "c", "priority": 7, "reply_to": "r", "type": "t", "group": "g"}
    message = text("é", properties=properties, timestamp=1234, expiration=YEAR_2100, **fields)
    clients.jms("payroll").send(f"topic://{name}", message)
    frame = client.read("MESSAGE")
    assert frame.body.decode() == "é"
    assert client.unescaped(frame) == {
        "destination": topic,
        "subscription": "s",
        "message-id": jms_message_id(jms.receive()),
        "timestamp": "1234",
        "expires": str(YEAR_2100),
        "priority": "7",
        "persistent": "true",
        "correlation-id": "c",
        "reply-to": "/queue/r",
        "type": "t",
        "JMSXUserID": "payroll",
        "content-type": "text/xml",
        "yes": "true",
        "long": "-7",
        "one": "1.0",
        "large": "1.0E10",
    }


@pytest.mark.parametrize(
    ("message", "body", "length"),
    [
        (wire.Message(b"\0\xff"), b"\0\xff", "2"),
        (wire.Message(None), b"", "0"),
        (wire.Message(None, wire.TEXT), b"", None),
        (wire.Message(None, wire.PLAIN), b"", None),
    ],
)
def test_only_bytes_have_a_content_length(clients, name, queue, message, body, length):
    clients.jms().send(name, message)
    frame = clients.subscriber(queue).read("MESSAGE")
    assert (frame.body, frame.headers.get("content-length")) == (body, length)


@pytest.mark.parametrize("body", ["😀 é".encode(), b"Latin-1 \xe9", b""])
def test_text_between_stomp_clients_is_unchanged(clients, queue, body):
    client = clients.subscriber(queue)
    client.request("SEND", body, destination=queue, persistent="true")
    assert client.read("MESSAGE").body == body


def test_the_message_type_overrides_a_content_length(clients, name, queue):
    clients.stomp().put(queue, "m", amq_msg_type="text", content_length=1)
    assert clients.consumer(name).receive().kind == wire.TEXT


def test_properties_cannot_break_a_frame(ours, name, queue):
    """ActiveMQ writes them over its own headers, and truncates text at a NUL."""
    properties = dict.fromkeys(["content-length", "message-id", "subscription", "ack"], "1")
    ours.jms().send(name, text("a\0b", properties=properties))
    client = ours.subscriber(queue, "1.1", ack="client")
    frame = client.read("MESSAGE")
    assert frame.body == b"a\0b"
    client.settle("ACK", frame)


def test_the_default_priority_is_4(clients, name):
    client, queue = clients.stomp(), f"/queue/prioritized.{name}"
    for priority in (3, None, 5):
        client.put(queue, str(priority), priority=priority)
    assert clients.subscriber(queue).bodies(3) == ["5", "None", "3"]


def test_an_expired_message_is_dead_lettered(clients, name, queue):
    clients.stomp().put(queue, "late", expires=1000, correlation_id=name)
    assert clients.drain(queue) == []
    headers = clients.dead_letters(name).next_headers()
    assert (headers["expires"], headers["originalExpiration"]) == ("0", "1000")


def test_a_scheduled_message(clients, queue):
    client = clients.subscriber(queue)
    schedule = "AMQ_SCHEDULED_DELAY:50\nAMQ_SCHEDULED_PERIOD:50\nAMQ_SCHEDULED_REPEAT:1"
    client.write(f"SEND\ndestination:{queue}\n{schedule}\n\nm\0".encode())
    first, second = client.next_headers(), client.next_headers()
    assert first["scheduledJobId"] == second["scheduledJobId"]
    assert first["message-id"] != second["message-id"]
    assert first["JMSXUserID"] == "kiosk"


# Maps

# A value in OpenWire's encoding, its element, and its content in XML and in JSON.
VALUES = [
    (wire.value(True), "boolean", "true", "true"),
    (b"\2\xfe", "byte", "-2", "-2"),
    (b"\3\0x", "char", "x", '"x"'),
    (b"\4\0\7", "short", "7", "7"),
    (b"\5" + wire.i32(-5), "int", "-5", "-5"),
    (wire.value(2**62 + 1), "long", "4611686018427387905", "4611686018427387905"),
    (wire.value(1.5), "double", "1.5", "1.5"),
    (b"\x08" + struct.pack(">f", 0.1), "float", "0.1", "0.1"),
    (wire.value(""), "string", "", '""'),
    (wire.value("12"), "string", "12", "12"),
    (wire.value("007"), "string", "007", '"007"'),
    (wire.value("true"), "string", "true", "true"),
    (wire.value(" <&\"'é\n"), "string", " &lt;&amp;&quot;&apos;é\n", '" <&\\"\'é\\n"'),
]


@pytest.mark.parametrize(("value", "tag", "in_xml", "in_json"), VALUES)
def test_map_values(clients, name, topic, value, tag, in_xml, in_json):
    entry = f'["k",{in_json}]' if tag == "string" else f'"k","{tag}":{in_json}'
    bodies = {
        "jms-map-json": '{"map":{"entry":{"string":' + entry + "}}}",
        "jms-map-xml": "<map>\n  <entry>\n    <string>k</string>\n"
        f"    <{tag}>{in_xml}</{tag}>\n  </entry>\n</map>",
    }
    content, jms = wire.i32(1) + wire.utf("k") + value, clients.consumer(f"topic://{name}.back")
    for transformation, body in bodies.items():
        client = clients.subscriber(topic, transformation=transformation)
        jms.send(f"topic://{name}", wire.Message(content, wire.MAP))
        assert client.bodies(1) == [body]
        # In ActiveMQ, the transformations of two subscribers overwrite each other.
        client.request("UNSUBSCRIBE", id="s")
        client.put(f"{topic}.back", body, transformation=transformation)
        properties = {"transformation": transformation}
        got = jms.receive()
        assert (got.kind, got.content, got.properties) == (wire.MAP, content, properties)


@pytest.mark.parametrize(("form", "body"), [("json", '{"map":""}'), ("xml", "<map/>")])
def test_an_empty_map_and_the_generic_transformations(clients, topic, form, body):
    client = clients.subscriber(topic, transformation=f"jms-{form}")
    client.put(topic, body, transformation=f"jms-map-{form}")
    client.put(topic, "text")
    client.put(topic, "bytes", content_length=5)
    assert [(it.body.decode(), it.headers.get("transformation")) for it in client.take(3)] == [
        (body, f"jms-map-{form}"),
        ("text", f"jms-{form}"),
        ("bytes", None),
    ]


def test_a_map_with_several_entries(clients, name, topic):
    client = clients.subscriber(topic, transformation="jms-map-json")
    jms = clients.consumer(f"topic://{name}")
    entries = [{"string": ["a", "x"]}, {"string": "b", "int": 1}]
    client.put(topic, json.dumps({"map": {"entry": entries}}), transformation="jms-map-json")
    assert wire.Fields(jms.receive().content).table() == {"a": "x", "b": 1}
    received = json.loads(client.read("MESSAGE").body)["map"]["entry"]
    assert received in (entries, entries[::-1])


@pytest.mark.parametrize(("form", "body"), [("json", '{"a":1}'), ("json", "{"), ("xml", "<map>")])
def test_an_invalid_map_stays_text(clients, name, queue, form, body):
    clients.stomp().put(queue, body, transformation=f"jms-map-{form}")
    got = clients.consumer(name).receive()
    assert (got.kind, got.content) == (wire.TEXT, text(body).content)
    assert "transformation-error" in got.properties


def test_a_content_length_disables_the_transformation(clients, name, queue):
    clients.stomp().put(queue, "<map/>", transformation="jms-map-xml", content_length=6)
    assert clients.consumer(name).receive().kind == wire.BYTES


def test_a_map_keeps_its_body_without_a_transformation(ours, name, queue):
    """ActiveMQ delivers an empty body."""
    ours.jms().send(name, wire.Message(wire.table({"key": "value"}), wire.MAP))
    assert b"value" in ours.subscriber(queue).read("MESSAGE").body


# Destinations


@pytest.mark.parametrize(
    ("subscribed", "sent", "shown"),
    [
        ("/queue/@", "@", "/queue/@"),
        ("@", " /queue/@ ", "/queue/@"),
        ("/queue/@?consumer.prefetchSize=1", "/queue/@", "/queue/@"),
        ("/topic/@", "/topic/@?a=b", "/topic/@"),
        ("/queue/@/a%2Fb", "@/a%2Fb", "/queue/@/a%2Fb"),
        ("/topic/@/a", "/topic/@/a", "/topic/@/a"),
        ("/jobs/@", "/jobs/@", "/queue//jobs/@"),
        ("/topic/@.>", "/topic/@.a.b", "/topic/@.a.b"),
        ("/queue/@.*", "/queue/@.a", "/queue/@.a"),
        ("/queue/@.a,/queue/@.b", "/queue/@.b", "/queue/@.b"),
        ("/topic/@", "/queue/@,/topic/@", "/topic/@"),
        ("/queue/@.b", "/topic/@.a,@.b", "/queue/@.b"),
    ],
)
def test_destinations(clients, name, subscribed, sent, shown):
    client = clients.subscriber(subscribed.replace("@", name))
    client.put(sent.replace("@", name), "m")
    assert client.next_headers()["destination"] == shown.replace("@", name)


def test_the_queue_of_a_virtual_topic(clients, name):
    queue, topic = f"/queue/Consumer.A.VirtualTopic.{name}", f"/topic/VirtualTopic.{name}"
    client = clients.subscriber(queue)
    client.put(topic, "m")
    headers = client.next_headers()
    assert (headers["destination"], headers["original-destination"]) == (queue, topic)


@pytest.mark.parametrize("kind", ["queue", "topic"])
def test_replies_to_a_stomp_client(clients, name, topic, kind):
    replies = f"/temp-{kind}/replies"
    requester, stomp = clients.subscriber(replies), clients.subscriber(topic)
    jms = clients.consumer(f"topic://{name}")
    requester.put(topic, "request", reply_to=replies)
    address = stomp.next_headers()["reply-to"]
    assert address.startswith(f"/remote-temp-{kind}/")
    stomp.put(address, "reply")
    address = jms.receive().reply_to
    assert address.startswith(f"temp-{kind}://")
    jms.send(address, text("reply"))
    for frame in requester.take(2):
        assert (frame.headers["destination"], frame.headers["subscription"]) == (replies, "s")


def test_a_reply_waits_for_its_subscription(clients, queue):
    requester, responder = clients.stomp(), clients.subscriber(queue)
    requester.put(queue, "request", reply_to="/temp-queue/r")
    responder.put(responder.next_headers()["reply-to"], "reply")
    requester.subscribe("/temp-queue/r")
    assert requester.next_headers()["subscription"] == "s"


@pytest.mark.parametrize("kind", ["queue", "topic"])
def test_replies_to_a_jms_client(clients, name, queue, kind):
    requester, responder = clients.jms(), clients.subscriber(queue)
    replies = f"temp-{kind}://{requester.id}:1"
    requester.create(replies)
    requester.consume(replies)
    requester.send(name, text("request", reply_to=replies))
    request = responder.next_headers()
    assert request["reply-to"] == f"/remote-temp-{kind}/{requester.id}:1"
    responder.put(request["reply-to"], "reply", correlation_id=request["message-id"])
    assert requester.receive().correlation_id.startswith(f"{requester.id}:1:1:")


def test_an_advisory(clients, name, queue):
    client = clients.subscriber(f"/topic/ActiveMQ.Advisory.Consumer.Queue.{name}")
    clients.subscriber(queue)
    frame = client.read("MESSAGE")
    assert (frame.headers["type"], frame.headers["consumerCount"]) == ("Advisory", "1")
    assert "ConsumerInfo" in json.loads(frame.body)


def test_statistics(clients, name, queue):
    client = clients.subscriber("/temp-queue/r", transformation="jms-map-json")
    client.put(queue, "a", "b")
    client.put(f"/queue/ActiveMQ.Statistics.Destination.{name}", "", reply_to="/temp-queue/r")
    assert {"string": "size", "long": 2} in json.loads(client.read("MESSAGE").body)["map"]["entry"]


# Subscriptions


@pytest.mark.parametrize(
    "headers",
    [
        {"activemq.maximumPendingMessageLimit": 100, "activemq.dispatchAsync": "false"},
        {"activemq.unknown": 1},
        {"activemq.prefetchSize": "many"},
    ],
    ids=str,
)
def test_accepted_options(clients, topic, headers):
    client = clients.subscriber(topic, **headers)
    client.put(topic, "m")
    assert client.bodies(1) == ["m"]


@pytest.mark.parametrize(
    "selector",
    ["n > 9", "n = '10'", "urgent = true", "JMSPriority = 4", "JMSTimestamp > 5", "JMSType = 't'"],
)
@pytest.mark.parametrize("kind", ["queue", "topic"])
def test_selectors_convert_strings(clients, name, kind, selector):
    client = clients.subscriber(f"/{kind}/{name}", selector=selector)
    client.put(f"/{kind}/{name}", "no", n=9, urgent="false", priority=1, timestamp=5)
    client.put(f"/{kind}/{name}", "yes", n=10, urgent="true", JMSType="t")
    assert client.bodies(1) == ["yes"]


@pytest.mark.parametrize("version", VERSIONS[1:])
def test_browse_and_select_by_message_id(clients, queue, version):
    clients.stomp().put(queue, "a", "b")
    browser = clients.subscriber(queue, version, browser="true")
    _, second, end = map(browser.unescaped, browser.take(3))
    assert end == {"browser": "end", "subscription": "s", "destination": queue, "message-id": "0"}
    browser.request("UNSUBSCRIBE", id="s")
    browser.subscribe(queue, selector=f"JMSMessageID = '{second['message-id']}'")
    assert browser.next_headers() == second


def test_a_browser_acknowledges_without_consuming(clients, queue):
    clients.stomp().put(queue, "a", "b")
    browser = clients.subscriber(queue, browser="true", ack="client", activemq__prefetchSize=1)
    for _ in range(2):
        browser.settle("ACK", browser.read("MESSAGE"))
    assert clients.drain(queue) == ["a", "b"]


@pytest.mark.parametrize("option", [{"activemq.exclusive": "true"}, {"activemq.priority": 5}])
def test_a_preferred_consumer_gets_everything(clients, queue, option):
    clients.subscriber(queue)
    preferred = clients.subscriber(queue, **option)
    preferred.put(queue, *"abcd")
    assert preferred.bodies(4) == list("abcd")


def test_a_subscription_outlasts_its_queue(ours, planned, name, queue):
    client = ours.subscriber(queue)
    api(planned, "DELETE", f"queues/%2F/{name}")
    ours.stomp().put(queue, "m")
    assert client.bodies(1) == ["m"]


def test_no_local(clients, topic):
    client = clients.subscriber(topic, activemq__noLocal="true")
    client.put(topic, "own")
    clients.stomp().put(topic, "other")
    assert client.bodies(1) == ["other"]


def test_a_retroactive_subscriber_gets_the_retained_message(clients, name, topic):
    clients.jms().send(f"topic://{name}", text("m", properties={"ActiveMQ.Retain": True}))
    assert clients.subscriber(topic, activemq__retroactive="true").bodies(1) == ["m"]


def test_subscriptions_can_share_an_id(clients, queue, topic):
    client = clients.subscriber(queue)
    client.subscribe(topic)
    client.put(f"{queue},{topic}", "m")
    assert client.bodies(2) == ["m", "m"]


@pytest.mark.parametrize(
    ("prefix", "size", "held"), [("", None, 1000), ("", 3, 3), ("slow.", None, 2), ("slow.", 3, 3)]
)
def test_prefetch(clients, name, prefix, size, held):
    client, queue = clients.stomp(), f"/queue/{prefix}{name}"
    client.send("SUBSCRIBE", id="s", destination=queue, ack="client", activemq__prefetchSize=size)
    client.put(queue, *map(str, range(held + 1)), persistent=None)
    client.take(held)
    assert clients.subscriber(queue).bodies(1) == [str(held)]


@versions
def test_only_an_inactive_durable_subscription_is_deleted(clients, name, topic, version):
    headers = {"id": "s", "destination": topic, "activemq.subscriptionName": name, "ack": "client"}
    client = clients.stomp(version, client_id=name)
    client.request("SUBSCRIBE", **headers)
    client.put(topic, "before")
    client.take(1)
    client.fails("UNSUBSCRIBE", **headers)
    client.request("DISCONNECT")
    clients.stomp().put(topic, "offline")

    client = clients.stomp(version, client_id=name)
    client.request("SUBSCRIBE", **headers | {"id": "other"})
    assert client.bodies(2) == ["before", "offline"]
    client.request("UNSUBSCRIBE", id="other")
    client.request("UNSUBSCRIBE", id="other", activemq__subscriptionName=name)
    client.request("SUBSCRIBE", **headers)
    client.put(topic, "new")
    assert client.bodies(1) == ["new"]


def test_jms_resumes_a_durable_subscription(clients, name, topic):
    client = clients.stomp(client_id=name)
    client.subscribe(topic, activemq__subscriptionName="n")
    client.request("DISCONNECT")
    clients.stomp().put(topic, "offline")
    jms = clients.jms(client_id=name)
    jms.consume(f"topic://{name}", durable="n")
    jms.send(f"topic://{name}", text("online"))
    assert jms.receive().content == text("offline").content


# Acknowledgements and transactions


@versions
@pytest.mark.parametrize(("mode", "left"), [("client", ["c"]), ("client-individual", ["a", "c"])])
def test_unsubscribe_requeues_what_is_not_acknowledged(clients, queue, version, mode, left):
    client = clients.subscriber(queue, version, ack=mode)
    client.put(queue, *"abc")
    client.settle("ACK", client.take(3)[1])
    client.request("UNSUBSCRIBE", id="s")
    assert clients.drain(queue) == left


@pytest.mark.parametrize("command", ["UNSUBSCRIBE", "DISCONNECT", None])
def test_a_redelivery_keeps_its_headers(clients, queue, command):
    client = clients.subscriber(queue, "1.1", ack="client")
    client.put(queue, "m")
    first = client.next_headers()
    if command:
        client.request(command, id="s")
    else:
        client.socket.close()
    assert clients.subscriber(queue).next_headers() == first | {"redelivered": "true"}


@versions
def test_polling_gets_every_message(clients, queue, version):
    client = clients.stomp(version)
    client.put(queue, *"abcd")
    for body in "abc":
        client.subscribe(queue, body, ack="client", activemq__prefetchSize=1)
        frame = client.read("MESSAGE")
        assert frame.body.decode() == body
        client.settle("ACK", frame)
        client.take(1)
        # In 1.0, ActiveMQ can apply an ACK to a subscription that was closed by its ID.
        client.request("UNSUBSCRIBE", destination=queue, id=None if version == "1.0" else body)


@versions
def test_two_subscriptions_acknowledge_the_same_message_id(clients, queue, version):
    client = clients.stomp(version)
    for suffix in "ab":
        client.subscribe(f"{queue}.{suffix}", suffix, ack="client-individual")
    client.put(f"{queue}.a,{queue}.b", "m")
    for frame in client.take(2):
        client.settle("ACK", frame)
    client.request("DISCONNECT")
    assert clients.drain(f"{queue}.a") == clients.drain(f"{queue}.b") == []


def test_a_needless_acknowledgement_is_not_fatal(clients, queue):
    client = clients.subscriber(queue, "1.0")
    client.put(queue, "m")
    client.fails("ACK", message_id=client.next_headers()["message-id"])


@manual_modes
@pytest.mark.parametrize("version", VERSIONS[1:])
def test_nack_dead_letters_one_message(clients, name, queue, version, mode):
    client = clients.subscriber(queue, version, ack=mode)
    client.put(queue, *"abc", correlation_id=name)
    rejected = client.take(3)[1]
    client.settle("NACK", rejected)
    client.request("DISCONNECT")
    assert clients.drain(queue) == ["a", "c"]
    headers = clients.dead_letters(name).read("MESSAGE").headers
    assert (headers["destination"], headers["original-destination"]) == (
        "/queue/ActiveMQ.DLQ",
        queue,
    )
    assert headers["message-id"] == rejected.headers["message-id"]


def test_nack_dead_letters_the_message_of_a_durable_subscription(clients, name, topic):
    client = clients.stomp(client_id=name)
    client.subscribe(topic, ack="client", activemq__subscriptionName="n")
    client.put(topic, "m", correlation_id=name)
    client.settle("NACK", client.read("MESSAGE"))
    assert clients.dead_letters(name).next_headers()["original-destination"] == topic


def test_nack_does_not_lose_a_message_in_an_operators_queue(ours, planned, name, queue):
    api(planned, "PUT", f"queues/%2F/{name}", {"durable": True})
    client = ours.subscriber(queue, ack="client")
    client.put(queue, "m", correlation_id=name)
    client.settle("NACK", client.read("MESSAGE"))
    assert ours.dead_letters(name).bodies(1) == ["m"]


@versions
@manual_modes
@pytest.mark.parametrize("end", ["COMMIT", "ABORT", None])
def test_a_transaction_exceeds_the_prefetch(clients, queue, version, mode, end):
    client = clients.subscriber(queue, version, ack=mode, activemq__prefetchSize=1)
    client.put(queue, *"abc")
    client.request("BEGIN", transaction="t")
    for body in "abc":
        client.settle("ACK", client.read("MESSAGE"), transaction="t")
        client.put(f"{queue}.out", body, transaction="t")
    if end:
        client.request(end, transaction="t")
    client.request("DISCONNECT")
    expected = ([], list("abc")) if end == "COMMIT" else (list("abc"), [])
    assert (clients.drain(queue), clients.drain(f"{queue}.out")) == expected


@versions
@manual_modes
def test_abort_leaves_a_message_with_its_consumer(clients, queue, version, mode):
    client = clients.subscriber(queue, version, ack=mode)
    client.put(queue, "m")
    frame = client.read("MESSAGE")
    for end in ("ABORT", "COMMIT"):
        client.request("BEGIN", transaction="t")
        client.settle("ACK", frame, transaction="t")
        client.request(end, transaction="t")
    client.request("DISCONNECT")
    assert client.early == clients.drain(queue) == []


def test_other_listeners_keep_rabbitmqs_dialect(ours, queue):
    client = ours.stomp(listener="any")
    client.subscribe(queue, ack="client")
    client.put(queue, "m", JMSType="t")
    client.settle("NACK", client.read("MESSAGE"))
    frame = client.read("MESSAGE")
    assert (frame.headers["redelivered"], frame.headers["JMSType"]) == ("true", "t")
    assert not frame.headers.keys() & {"expires", "priority", "timestamp", "type"}
    client.request("UNSUBSCRIBE", id="s")
    client.settle("ACK", frame)
    client.refused("ACK", id="unknown")
    assert ours.drain(queue) == []
