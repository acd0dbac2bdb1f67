"""What a query learns of a message beside its body, and KPL aggregates."""

import json

from paho.mqtt.client import Client as MqttClient
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

import kpl
from endpoints import refusal, stream, tables, topic
from querying import WAIT_S, Client

SELECT = "INSERT INTO o SELECT * FROM i"


def test_user_and_client_id_come_from_the_connection(sql: Client) -> None:
    name, keys = sql.create_stream("who"), ("client-id", "user", "headers.user", "headers")
    read = ", ".join(f"c{at} STRING METADATA FROM '{key}'" for at, key in enumerate(keys))
    written = "c STRING, u STRING, claimed STRING, h STRING"
    text = tables(stream(name), read, topic(name), written) + SELECT
    assert "a stream does not record" in refusal(sql, 400, name, text)
    sql.create(name, tables(topic(name), read, stream(name), written) + SELECT)
    sql.api(
        "POST", f"bindings/%2F/e/amq.topic/q/{sql.create_stream('who.copy')}", {"routing_key": name}
    )

    device = MqttClient(CallbackAPIVersion.VERSION2, "boiler", protocol=MQTTProtocolVersion.MQTTv5)
    device.username_pw_set(*sql.create_user("device"))
    device.will_set(name, "{}")
    device.connect("127.0.0.1", sql.broker.ports["mqtt"])
    claims = {"user": "admin", "x-isthmus-mark": "publisher:5:adminother"}
    properties = Properties(PacketTypes.PUBLISH)
    properties.UserProperty = list(claims.items())
    sent = device.publish(name, "{}", qos=1, properties=properties)
    while not sent.is_published():
        assert device.loop(WAIT_S) == 0
    sql.publish(name, [{}], "amq.topic")
    device.socket().close()
    sql.wait(name, lambda query: query["counts"]["written"] == 3)
    assert [(it["c"], it["u"], it["claimed"], json.loads(it["h"])) for it in sql.read(name)] == [
        ("boiler", "device", "admin", claims),
        (None, "guest", None, {}),
        ("boiler", "device", None, {}),
    ]


def test_an_aggregate_is_several_records_with_one_offset(sql: Client) -> None:
    # More than the worker decodes, and commits, at once.
    many = 5_500
    first = kpl.pack([("a", b'{"n":1}'), ("b", b"bad"), ("c", b'[{"n":2},{"n":3}]')])
    source = sql.create_stream("kpl.in", [first, kpl.pack([("d", b'{"n":4}')] * many), first[:-1]])
    read = "n INT, k STRING METADATA FROM 'key', place BIGINT METADATA FROM 'offset'"
    name = sql.create_stream("kpl")
    sql.create(
        name, tables(stream(source), read, stream(name), "n INT, k STRING, o BIGINT") + SELECT
    )
    sql.wait_caught_up(name)
    sql.pause(name)
    sql.publish(source, [{"n": 5}])
    sql.resume(name)
    sql.wait_caught_up(name)
    expected = [(1, "a", 0), (2, "c", 0), (3, "c", 0), *[(4, "d", 1)] * many, (5, source, 3)]
    assert [tuple(row.values()) for row in sql.read(name)] == expected
    assert [(it["key"], it["offset"]) for it in sql.read("kpl.rejected")] == [("b", 0), (source, 2)]
