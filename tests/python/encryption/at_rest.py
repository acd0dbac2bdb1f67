"""Marked data of every kind, and a search for the markers in a directory."""

from collections import defaultdict
from pathlib import Path

import pika

from encrypted import files_of, key_file
from helpers import PATIENCE_S, Consumer, eventually, message_count
from ports import Ports
from streamload import channel_of
from test_management import ask

# A few megabytes fill several segments, page files and checkpoints.
SMALL = {
    "storage.segment_bytes": "1 MiB",
    "storage.checkpoint_after_bytes": "1 MiB",
    "storage.body_cache_bytes": "8 MiB",
}
KINDS = ("body", "record", "header", "queue", "stream", "exchange", "user", "login")
MARKERS = {kind: f"marker-of-the-{kind}" for kind in KINDS}
DESTINATIONS = [(MARKERS["stream"], "record"), (MARKERS["queue"], "body")]
MESSAGES, BODY_BYTES = 60, 40_000
CONVERTED_WITHIN_S = 3 * PATIENCE_S
PORTS = Ports()


def write_keys(path, *keys):
    """The first key is the current one. Returns the setting for the file."""
    return {"encryption.key_file": key_file(path, *keys)}


def bodies(kind):
    return [f"{MARKERS[kind]} {number} ".encode().ljust(BODY_BYTES) for number in range(MESSAGES)]


def store_markers(broker):
    """Returns once the markers are in page files, a checkpoint and the log."""
    first_segment = min(broker.data_dir.glob("log-*.seg"))
    user = {"password": "secret", "tags": ""}
    assert ask(broker, "PUT", f"users/{MARKERS['user']}", user).status == 201
    # Nothing listens there, so the bridge only retries.
    uri = f"amqp://{MARKERS['login']}:password@127.0.0.1:{PORTS.take(1)[0]}"
    bridge = {"value": {"src-queue": "outgoing", "dest-uri": uri, "dest-queue": "incoming"}}
    assert ask(broker, "PUT", "parameters/shovel/%2F/bridge", bridge).status == 201
    properties = pika.BasicProperties(delivery_mode=2, headers={"h": MARKERS["header"]})
    with channel_of(broker) as channel:
        channel.exchange_declare(MARKERS["exchange"], durable=True)
        channel.tx_select()
        for queue, kind in DESTINATIONS:
            arguments = {"x-queue-type": "stream"} if kind == "record" else {}
            channel.queue_declare(queue, durable=True, arguments=arguments)
            channel.queue_bind(queue, MARKERS["exchange"], kind)
            for number, body in enumerate(bodies(kind), 1):
                channel.basic_publish(MARKERS["exchange"], kind, body, properties)
                if number % 10 == 0:
                    channel.tx_commit()

        def is_purged():
            # Only more log causes another checkpoint.
            channel.basic_publish("", "filler", bodies("body")[0], properties)
            channel.tx_commit()
            return not first_segment.exists() and is_paged(broker)

        channel.queue_declare("filler", durable=True)
        eventually(is_purged, CONVERTED_WITHIN_S)


def is_paged(broker):
    return all(any(broker.data_dir.glob(kind)) for kind in ("pages-*.pag", "checkpoint-*.ckp"))


def assert_readable(broker):
    """Checks all that `store_markers` has stored, and removes nothing."""
    assert ask(broker, "GET", f"users/{MARKERS['user']}").status == 200
    assert ask(broker, "GET", f"exchanges/%2F/{MARKERS['exchange']}").status == 200
    for queue, kind in DESTINATIONS:
        with channel_of(broker) as channel:
            # The previous reader's messages may still be on their way back.
            eventually(lambda queue=queue: message_count(channel, queue) == MESSAGES)
            channel.basic_qos(prefetch_count=MESSAGES)
            arguments = {"x-stream-offset": "first"} if kind == "record" else {}
            got = Consumer(channel, queue, arguments=arguments).wait_for(MESSAGES)
        assert [body for _, _, body in got] == bodies(kind)
        assert {properties.headers["h"] for _, properties, _ in got} == {MARKERS["header"]}


def markers_in(directory):
    """The suffixes of the files that contain each marker. No broker may be using the directory."""
    found = defaultdict(set)
    for name, content in files_of(directory).items():
        for kind, marker in MARKERS.items():
            if marker.encode() in content or marker in name:
                found[kind].add(Path(name).suffix)
    return dict(found)


def nodes_of(broker):
    """The encryption status of each node; none while there is no leader."""
    answer = ask(broker, "GET", "encryption")
    return answer.json["nodes"] if answer.status == 200 else []


def wait_for_states(broker, *states):
    """Returns the status of the nodes once they have these states, in the order of their names."""
    nodes = []

    def have_states():
        nodes[:] = nodes_of(broker)
        return tuple(node["state"] for node in nodes) == states

    try:
        eventually(have_states, CONVERTED_WITHIN_S)
    except AssertionError:
        raise AssertionError(f"not {states}: {nodes}") from None
    return nodes


def rotate(broker, kind):
    """Rotates the `data` or `master` key of every node."""
    answer = ask(broker, "POST", f"encryption/rotate-{kind}-key", {})
    assert answer.status == 200, answer.json
