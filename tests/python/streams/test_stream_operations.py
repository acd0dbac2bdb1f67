"""Streams in definitions, metrics, health findings and the command line."""

import base64
import json
import subprocess
import urllib.request
from pathlib import Path
from urllib.parse import quote

import pytest

from broker import Broker, binary
from helpers import eventually
from stream_peer import SETTINGS, Peer
from test_management import ask
from test_stream_management import consume, get, numbers, publish, wait_for

pytestmark = pytest.mark.isthmus_only

# Part of an export of RabbitMQ 4.2.5.
EXPORT = Path(__file__).with_name("rabbitmq_definitions.json")


def isthmus(peer, *words, code=0):
    url = f"http://127.0.0.1:{peer.ports['http']}"
    ran = subprocess.run(
        [binary(), *words, "--url", url], capture_output=True, text=True, check=False, env={}
    )
    assert ran.returncode == code, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def metrics(peer, path):
    url = f"http://127.0.0.1:{peer.isthmus.active.ports['http']}/{path}"
    login = {"authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
    with urllib.request.urlopen(urllib.request.Request(url, headers=login), timeout=20) as page:
        lines = page.read().decode().splitlines()
    samples = (line.rpartition(" ") for line in lines if not line.startswith("#"))
    return {name: float(value) for name, _, value in samples}


def test_definitions_of_rabbitmq_are_imported_and_exported(stream_peer):
    document = json.loads(EXPORT.read_text())
    assert ask(stream_peer, "PUT", "vhosts/imported", {}).status == 201
    assert ask(stream_peer, "POST", "definitions/imported", document).status == 204
    stream = get(stream_peer, "streams/imported/s")
    assert (stream["max_age_seconds"], stream["max_bytes"], stream["policy"]) == (7200, 10**9, "p")
    [super_stream] = get(stream_peer, "stream/super-streams/imported")
    assert [one["binding_key"] for one in super_stream["partitions"]] == ["eu", "us"]
    exported = get(stream_peer, "definitions/imported")

    def objects(section):
        return sorted(json.dumps(one | {"vhost": ""}, sort_keys=True) for one in section)

    for section in "queues", "exchanges", "bindings", "policies":
        assert objects(exported[section]) == objects(document[section])


def test_a_stream_is_no_backlog_and_lost_messages_are_reported(tmp_path):
    with Broker(tmp_path / "data", SETTINGS) as broker:
        peer = Peer(broker.ports, broker)
        publish(peer, peer.declare("kept"), numbers(5))
        ask(peer, "PUT", "streams/%2F/kept/offsets/billing", {"to": 2})
        totals = metrics(peer, "metrics")
        assert (totals["isthmus_messages_ready"], totals["isthmus_streams_messages"]) == (0, 5)
        assert totals["rabbitmq_queue_messages_ready"] == 5
        assert get(peer, "vhosts/%2F")["messages_ready_in_queues"] == 0
        assert "0 (0 ready, 0 unacknowledged), and 5 in streams" in isthmus(peer, "status")
        assert "backlog_per_consumer" not in get(peer, "queues/%2F/kept")

        with peer.connect() as connection:
            offsets = consume(connection, peer.declare("short", max_length_bytes=1_000))
            publish(peer, "short", ["a" * 100] * 50)
            wait_for(connection, lambda: offsets and get(peer, "streams/%2F/short")["missed"])
            eventually(lambda: get(peer, "findings?vhost=%2F")["findings"])
            [finding] = get(peer, "findings?vhost=%2F")["findings"]
            assert (finding["kind"], finding["severity"]) == ("stream_overtaken", "urgent")
            assert finding["about"] == {"kind": "stream", "vhost": "/", "name": "short"}
            each = metrics(peer, "metrics/per-object")
        kept, short = ('{vhost="/",stream="' + name + '"' for name in ("kept", "short"))
        assert each[f'isthmus_stream_stored_offset_lag{kept},consumer="billing"}}'] == 3
        assert each[f"isthmus_stream_next_offset{short}}}"] == 50
        for name in "trimmed_messages_total", "missed_messages_total", "consumer_max_lag":
            assert each[f"isthmus_stream_{name}{short}}}"] > 0
        assert not [name for name in each if name.startswith("isthmus_queue_backlog")]
        eventually(lambda: metrics(peer, "metrics")["isthmus_streams_missed_messages_total"] > 0)
        node = broker.active
        assert broker.stop() == 0
    inspect = [binary(), "storage", "inspect", node.data_dir]
    if key_file := node.settings.get("encryption.key_file"):
        inspect += ["--set", f"encryption.key_file={key_file}"]
    listing = subprocess.run(inspect, capture_output=True, text=True, check=True).stdout
    [line] = [line for line in listing.splitlines() if "kept in /" in line]
    assert "stream, 5 messages" in line
    assert line.endswith("next offset 5")


def test_a_paused_bridge_has_its_lag_as_backlog(stream_peer):
    peer, path = stream_peer, "bridges/%2F/api-bridge"
    publish(peer, peer.declare("api-bridged"), numbers(5))
    bridge = {"src-queue": "api-bridged", "dest-queue": peer.declare("api-copy")}
    assert ask(peer, "PUT", "parameters/shovel/%2F/api-bridge", {"value": bridge}).status == 201
    eventually(lambda: get(peer, "streams/%2F/api-bridged")["stored_offsets"])
    ask(peer, "POST", f"{path}/pause")
    eventually(lambda: get(peer, "streams/%2F/api-bridged")["consumers"] == 0)
    [stored] = get(peer, "streams/%2F/api-bridged/offsets")
    ask(peer, "PUT", f"streams/%2F/api-bridged/offsets/{quote(stored['name'], safe='')}", {"to": 3})
    eventually(lambda: get(peer, "bridges?page=1&name=api-bridge")["items"][0]["backlog"] == 2)
    assert ask(peer, "DELETE", "parameters/shovel/%2F/api-bridge").status == 204


def test_the_command_line(stream_peer):
    def streams(*words, code=0):
        return isthmus(stream_peer, "streams", *words, code=code)

    def row(text, name):
        [line] = [line.split() for line in text.splitlines() if name in line.split()]
        return line

    streams("create", "cli-events", "--retention", "7d", "--max-size", "1GiB")
    publish(stream_peer, "cli-events", numbers(5))
    assert " ".join(row(streams(), "cli-events")[5:8]) == "7d, 1.0 GiB"
    assert row(isthmus(stream_peer, "queues"), "cli-events")[2] == "stream"
    page = streams("browse", "cli-events", "--from", "2", "--count", "2")
    assert [line[:8] for line in page.splitlines() if line[0] == "o"] == ["offset 2", "offset 3"]
    assert page.endswith("continue with --from 4\n")
    time = page.split(", ")[1]
    assert "created at" in streams("reset-offset", "cli-events", "billing", "--to", time)
    assert "to 1; the lag is 4" in streams("reset-offset", "cli-events", "billing", "--to", "1")
    assert row(streams("offsets", "cli-events"), "billing") == ["billing", "1", "4", "0"]
    with stream_peer.connect() as connection:
        offsets = consume(connection, "cli-events", consumer_name="billing")
        wait_for(connection, lambda: offsets)
        assert row(streams("show", "cli-events"), "billing")[-3:] == ["true", "2", "3"]
    eventually(lambda: get(stream_peer, "streams/%2F/cli-events")["consumers"] == 0)
    streams("delete-offset", "cli-events", "billing")
    assert json.loads(streams("offsets", "cli-events", "--json")) == []
    assert "an age such as 1h" in streams("browse", "cli-events", "--from", "then", code=2)
    assert "isthmus streams browse" in isthmus(stream_peer, "get", "cli-events", code=1)
    assert "offset 0" in streams("browse", "cli-events", "--from", "7d")
    assert "no offset 'x' of stream" in streams("delete-offset", "cli-events", "x", code=1)
    streams("delete", "cli-events")
    assert "no stream 'cli-events'" in streams("show", "cli-events", code=1)
    assert "keep nothing" in streams("create", "cli-events", "--max-size", "0", code=2)
    assert "at most 255 bytes" in streams("create", "n" * 256, code=1)

    streams("create", "cli-super", "--binding-keys", "eu,us")
    assert row(streams("list", "--super"), "cli-super")[2] == "cli-super-eu,cli-super-us"
    policy = ["cli-policy", "^cli-super", "max-age=1h", "--apply-to", "streams"]
    isthmus(stream_peer, "policies", "create", *policy)
    assert row(streams(), "cli-super-eu")[5] == "1h"
    preview = get(stream_peer, "policies/%2F/matches?pattern=cli-super&apply-to=streams")
    assert preview["queues"]["matching"] == 2
    streams("delete", "cli-super", "--super")
    assert "cli-" not in streams("list")

    isthmus(stream_peer, "queues", "create", "cli.fifo")
    streams("delete", "cli.fifo", code=1)
    assert row(isthmus(stream_peer, "queues"), "cli.fifo")[2] == "fifo"
