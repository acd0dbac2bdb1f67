"""AMQP 1.0 filter expressions on streams. The expected results are those of RabbitMQ 4.2."""

import uuid

import pika
import pytest
from proton import (
    Described,
    byte,
    char,
    float32,
    int32,
    short,
    symbol,
    timestamp,
    ubyte,
    uint,
    ulong,
    ushort,
)

from rawamqp10 import Refused, connect, section, selector

UUID = uuid.UUID("00112233-4455-6677-8899-aabbccddeeff")
FIELDS = {
    "message-id": "id-1",
    "user-id": b"guest",
    "to": "/queues/somewhere",
    "subject": "order.created",
    "reply-to": "/queues/replies",
    "correlation-id": ulong(77),
    "content-type": symbol("text/plain"),
    "content-encoding": symbol("gzip"),
    "absolute-expiry-time": timestamp(4_000_000_000_000),
    "creation-time": timestamp(1_700_000_000_000),
    "group-id": "&group",
    "group-sequence": uint(5),
    "reply-to-group-id": "back",
}
FIRST = {
    "n": 7,
    "x": 2.5,
    "s": "apple",
    "flag": True,
    "raw": b"\x01\xab",
    "nothing": None,
    "with space": 1,
    "a]b[c": 1,
    "and": 1,
    "dotted.name": 1,
    "quote": 'it\'s "so"',
    "wild": "50%_off",
    "city": "Zürich 🥕",
    "big": ulong(2**64 - 1),
    "low": -(2**63),
    "tiny": byte(-3),
    "small": short(300),
    "ub": ubyte(200),
    "us": ushort(60_000),
    "i": int32(70_000),
    "half": float32(0.5),
    "when": timestamp(1000),
    "id": UUID,
    "sym": symbol("blue"),
    "letter": char("A"),
}
SECOND = {"n": -4, "x": 10.0, "s": "Banana", "flag": False, "empty": ""}
# The names of the second message with other types, and enough bytes to be indexed.
THIRD = {"n": "7", "x": True, "s": 3, "flag": "true", "padding": "p" * 5000}

# Messages a, b and c have these properties; d has none, and e is published with AMQP 0-9-1.
SQL = {
    "TRUE": "abcde",
    "FALSE": "",
    "1": "",
    "'text'": "",
    "flag": "a",
    "NOT flag": "b",
    "NOT NOT flag": "a",
    "flag = TRUE": "a",
    "flag <> TRUE": "bc",
    "flag > FALSE": "",
    "NOT (flag > FALSE)": "abc",
    "(n > 0) = flag": "ab",
    "n = 7": "a",
    "n = 7.0": "a",
    "n = 007": "a",
    "n = '7'": "c",
    "n != 7": "bce",
    "n <> 7": "bce",
    "NOT n = 7": "bce",
    "n >= 7": "ae",
    "n < 7": "b",
    "NOT n < 7": "ace",
    "n <= -4": "b",
    "N = 7": "",
    "n > x": "a",
    "n=7AND\tx>2\n": "a",
    "n = 7 OR missing = 1": "a",
    "NOT (n = 7 OR missing = 1)": "",
    "NOT (n = 7 AND missing = 1)": "bce",
    "n = 7 OR n = -4 AND FALSE": "a",
    "NOT n = 7 AND x = 10": "b",
    "n OR TRUE": "abcde",
    "NOT (n AND TRUE)": "",
    "1 = 'a' OR 1 <> 'a'": "abcde",
    "n + 1 = 8": "a",
    "n-1 = 6": "a",
    "n - -1 = 8": "a",
    "2 + n * 3 = 23": "a",
    "(2 + n) * 3 = 27": "a",
    "n - 2 - 1 = 4": "a",
    "n / 2 = 3.5": "a",
    "n / 2 = 3": "",
    "n / 0 = 1 OR NOT n / 0 = 1": "",
    "x / 0.0 > 1 OR NOT x / 0.0 > 1": "",
    "n % 4 = 3": "a",
    "n % 3 = -1": "b",
    "n % 0 = 0 OR NOT n % 0 = 0": "",
    "x % 2 = 0 OR NOT x % 2 = 0": "",
    "(n / 1) % 2 = 1": "",
    "-n = 4": "b",
    "+n = n": "abe",
    "-(n + 1) = -8": "a",
    "s + 's' = 'apples'": "",
    "x = 2.5": "a",
    "x = 0.25E1": "a",
    "x = 100.0E-1": "b",
    "big = 18446744073709551615": "a",
    "big + 1 = 18446744073709551616": "a",
    "big = 18446744073709551614": "",
    "low - 1 < low AND -low > 0": "a",
    "tiny = -3 AND small = 300 AND ub = 200 AND us = 60000 AND i = 70000": "a",
    "half = 0.5 AND when = 1000": "a",
    "s = 'apple'": "a",
    's = "apple"': "a",
    "s = 'APPLE'": "",
    "s > 'B'": "abe",
    "s < 'a'": "b",
    "empty = ''": "b",
    "quote = 'it''s \"so\"'": "a",
    'quote = "it\'s ""so"""': "a",
    "city = 'Zürich 🥕'": "a",
    "sym = 'blue'": "a",
    "letter = 65": "a",
    "raw = 0x01AB": "a",
    "raw > 0x01": "a",
    "s = 0x6170706C65": "a",
    "id = 0x00112233445566778899AABBCCDDEEFF": "a",
    "s IN ('apple', 'pear')": "ae",
    "s NOT IN ('apple', 'pear')": "bc",
    "n IN (1, 3 + 4, -4.0, '7')": "abc",
    "7 IN (missing, n)": "a",
    "7 NOT IN (missing, n)": "bcde",
    "flag IN (TRUE, FALSE)": "ab",
    "s LIKE 'a%'": "a",
    "s LIKE '%a'": "b",
    "s LIKE '%an%a'": "b",
    "s LIKE '_pp__'": "a",
    "s LIKE '%'": "abe",
    "s LIKE 'app%ple'": "",
    "s LIKE 'a.*_'": "",
    "s NOT LIKE 'a%'": "be",
    "empty LIKE ''": "b",
    "'abc' LIKE 'a_c'": "abcde",
    "n + 1 NOT LIKE '8'": "",
    "city LIKE 'Z_rich _'": "a",
    "wild LIKE '50!%!_%' ESCAPE '!'": "a",
    "wild LIKE '5!%%' ESCAPE '!'": "",
    "wild LIKE '50%%_off' ESCAPE '%'": "a",
    "n IS NULL": "d",
    "n IS NOT NULL": "abce",
    "nothing IS NULL": "abcde",
    "[with space] = 1 AND [a]]b[[c] = 1 AND [and] = 1 AND [dotted.name] = 1": "a",
    "[p.subject] IS NULL": "abcde",
    "a.n = 7 AND application_properties.x = 2.5": "a",
    "a.and = 1": "a",
    "subject IS NULL": "abcde",
    "header.priority = 9": "a",
    "h.priority = 4": "bcd",
    "h.priority = 2": "e",
    "p.message_id = 'id-1'": "a",
    "p.message_id = 0x00112233445566778899AABBCCDDEEFF": "b",
    "p.message_id LIKE 'id-_'": "ae",
    "p.user_id = 'guest'": "ae",
    "p.to = '/queues/somewhere' AND p.reply_to = '/queues/replies'": "a",
    "properties.subject LIKE 'order.%'": "a",
    "p.subject IS NULL": "bcde",
    "p.correlation_id = 77": "a",
    "p.content_type = 'text/plain'": "ae",
    "p.content_encoding = 'gzip'": "a",
    "p.creation_time = 1700000000000": "ae",
    "p.creation_time < UTC() - 1000 AND p.absolute_expiry_time > UTC( )": "a",
    "p.group_id = '&group' AND p.group_sequence % 2 = 1 AND p.reply_to_group_id = 'back'": "a",
    "n = 6 -- 1": "a",
    # 200 and 201 tokens; 4096 and 4097 characters.
    "n IN (" + "1, " * 97 + "+7)": "a",
    "n IN (" + "1, " * 98 + "7)": None,
    "s <> '" + "é" * 4089 + "'": "abce",
    "s <> '" + "é" * 4090 + "'": None,
}
INVALID_SQL = [
    "", " ", "n =", "n == 7", "n = 7 = TRUE", "(n = 7", "n = 7)", "n = 7;",
    "n = 7 and x = 1", "true", "n is null", "n = NULL", "n BETWEEN 1 AND 9", "n IN ()", "n IN (1,)",
    "n IN (1 = 1)", "- -n = 7", "n + 1 IS NULL", "(n) IS NULL", "UTC() IS NULL", "n IS TRUE",
    "x = .5", "x = 5.", "x = 1E3", "x = 1.0e3", "n = 7L", "raw = 0x01ab", "raw = 0x1", "raw = 0x",
    "s = 'open", "[open = 1", "[a[b] = 1", "[tab\t] = 1", "_n = 1", "$n = 1", "größe = 1",
    "date = 1", "Exists = 1", "nan = 1", "UTC = 1", "utc() > 1", "UTC(1) > 1", "LOWER(s) = 'a'",
    "REGEX('a', s)", "s LIKE s", "s LIKE 'a' ESCAPE 'ab'", "s LIKE 'a!' ESCAPE '!'", "s LIKE 'a\n'",
    "p.colour = 1", "p.group-id = 1", "h.durable", "m.x = 1", "footer.x = 1", "P.subject = 'a'",
    "dotted.name = 1", "a.[n] = 7", "n-p.group_sequence = 2",
]  # fmt: skip


def properties(fields):
    return {
        "p": Described(symbol("amqp:properties-filter"), {symbol(k): v for k, v in fields.items()})
    }


def application(wanted):
    return {"a": Described(symbol("amqp:application-properties-filter"), wanted)}


def sql(text):
    return {"sql-filter": Described(symbol("amqp:sql-filter"), text)}


@pytest.fixture(scope="module")
def select(stream_peer):
    """Returns the bodies that pass a filter set, or None if a filter is refused or not in force."""
    name = stream_peer.declare(f"filters-{uuid.uuid4()}")
    messages = [
        section(0x70, [True, ubyte(9)]) + section(0x73, [*FIELDS.values()]) + section(0x74, FIRST),
        section(0x73, [UUID]) + section(0x74, SECOND),
        section(0x74, THIRD),
        b"",
    ]
    with connect(stream_peer.ports["amqp"]) as client, stream_peer.connect() as connection:
        bodies = (section(0x75, body) for body in (b"a", b"b", b"c", b"d"))
        client.put(f"/queues/{name}", *map(bytes.__add__, messages, bodies))
        channel = connection.channel()
        channel.confirm_delivery()
        fields = pika.BasicProperties(
            "text/plain", priority=2, message_id="id-5", user_id="guest", timestamp=1_700_000_000,
            headers={"n": 100, "s": "pear"},
        )  # fmt: skip
        channel.basic_publish("", name, b"e", fields)
        start = {"start": Described(symbol("rabbitmq:stream-offset-spec"), "first")}
        # RabbitMQ confirms a message before readers can see it.
        link = client.receiver(f"/queues/{name}", 5, filter=start)
        assert [client.receive(link).body for _ in range(5)][-1] == b"e"

        def run(filters):
            try:
                link = client.receiver(f"/queues/{name}", filter=start | filters)
            except Refused as refusal:
                assert "invalid-field: invalid filter" in str(refusal)
                return None
            is_in_force = client.attached.source.filter.keys() == (start | filters).keys()
            found = b"".join(client.bodies(link)).decode()
            client.detach(link)
            assert is_in_force or found == "abcde"
            return found if is_in_force else None

        run.attach = lambda filters: client.receiver(f"/queues/{name}", filter=filters)
        yield run


def differences(table, run):
    found = {case: run(case) for case in table}
    return {case[:80]: result for case, result in found.items() if result != table[case]}


def test_sql_expressions(select):
    assert differences(SQL, lambda text: select(sql(text))) == {}


def test_invalid_sql_is_not_in_force(select):
    assert differences(dict.fromkeys(INVALID_SQL), lambda text: select(sql(text))) == {}


def test_every_field_can_be_compared(select):
    wanted = FIELDS | {"group-id": "&&group"}
    found = {name: select(properties({name: value})) for name, value in wanted.items()}
    shared = dict.fromkeys(["user-id", "content-type", "creation-time"], "ae")
    assert found == dict.fromkeys(FIELDS, "a") | shared
    assert select(properties(wanted)) == "a"


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        (properties({"subject": "&p:order."}), "a"),
        (properties({"subject": "&s:.created"}), "a"),
        (properties({"subject": "&s:order"}), ""),
        (properties({"message-id": "&p:"}), "abe"),
        (properties({"message-id": UUID}), "b"),
        (properties({"content-type": symbol("&p:text")}), ""),
        (properties({"subject": "order.created", "group-sequence": uint(6)}), ""),
        (properties({"group-id": "&group"}), None),
        (properties({"subject": None}), None),
        (properties({"colour": "red"}), None),
        (properties({}), None),
        (application({"n": 7}), "a"),
        (application({"n": 7.0, "x": float32(2.5), "flag": True}), "a"),
        (application({"n": "7"}), "c"),
        (application({"n": None}), "abce"),
        (application({"nothing": None}), "a"),
        (application({"s": "&p:pe"}), "e"),
        (application({"s": "&s:ana", "empty": ""}), "b"),
        (application({"sym": "blue", "s": b"apple", "when": 1000, "id": UUID}), "a"),
        (application({"s": "&x:a"}), None),
        (application({f"k{n}": n for n in range(16)}), ""),
        (application({f"k{n}": n for n in range(17)}), None),
        (properties({"user-id": b"guest"}) | application({"s": "pear"}), "e"),
        ({"p": Described(ulong(0x173), {symbol("subject"): "&p:o"})}, "a"),
        ({"a": Described(ulong(0x174), {"n": -4})}, "b"),
        ({"sql-filter": Described(ulong(0x120), "n < 0")}, "b"),
        ({"other": Described(symbol("unknown"), 1)}, None),
    ],
)
def test_property_filters(select, filters, expected):
    assert select(filters) == expected


@pytest.mark.isthmus_only
def test_all_kinds_of_filters_combine(select):
    filters = sql("n <> 0") | properties({"message-id": "&p:"}) | selector("s <> 'pear'")
    assert select(filters) == "ab"
    # RabbitMQ's Python client sends these types, and RabbitMQ ignores the filter.
    assert select(properties({"content-type": "text/plain", "group-sequence": 5})) == "a"


@pytest.mark.isthmus_only
@pytest.mark.parametrize(
    ("filters", "reason"),
    [
        (sql("n = 7 and x = 1"), "'sql-filter': at character 7: found 'and'"),
        (properties({"colour": "red"}), "'p': "),
        (sql("n = 7") | {"b": Described(ulong(0x120), "n < 0")}, "'b': another filter has the same type"),
        ({"rabbitmq:stream-offset-spec": -1}, "'rabbitmq:stream-offset-spec': expected a string"),
    ],
)
def test_an_invalid_filter_refuses_the_link(select, filters, reason):
    with pytest.raises(Refused, match=f"invalid-field: invalid filter {reason}"):
        select.attach(filters)
