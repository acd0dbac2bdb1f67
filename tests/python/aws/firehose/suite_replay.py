"""Replays, and the settings of PostgreSQL that need no server."""

import json
import time

import pytest
from botocore.exceptions import ClientError

from broker import Broker
from kinesis.objects import Stream

from .destinations import Endpoint
from .objects import NO_BUFFERING, ROLE, settings
from .streams import DeliveryStream, Store, client, from_kinesis, to_bucket
from .suite_error_queue import settled
from .suite_operators import Operator
from .tables import describe, import_legacy, set_options, to_table

NOWHERE = "jdbc:postgresql://127.0.0.1:1/shop?sslmode=disable"


@pytest.fixture
def store():
    with Store().running() as server:
        yield server


@pytest.fixture
def broker(tmp_path, store):
    with Broker(tmp_path / "data", settings(store.url)) as started:
        yield started


def replay_path(stream):
    return f"delivery-streams/%2F/{stream.name}/replay"


def test_direct_puts_are_replayed_from_a_time(broker, store):
    operator, stream = Operator(broker), DeliveryStream(client(broker), to_bucket("one"))
    stream.put(b"a")
    settled(broker, stream, 0, delivered=1)
    time.sleep(1.1)
    since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    stream.put(b"b", b"c")
    settled(broker, stream, 0, delivered=3)
    assert "2 records" in operator.cli("delivery-streams", "replay", stream.name, "--from", since)
    settled(broker, stream, 0, delivered=5)
    assert [body for _, body in store.wait("one", 3)] == [b"a", b"bc", b"bc"]
    assert f"{stream.name} (from {since})" in str(operator.get("activity"))

    later = operator.api("POST", replay_path(stream), {"from": "2999-01-01T00:00:00Z"})
    assert later == {"records": 0, "oldest_at": None}
    for wrong in ("next", "7", "yesterday"):
        refusal = operator.api("POST", replay_path(stream), {"from": wrong}, status=400)
        assert "from must be" in str(refusal)


def test_a_replay_survives_a_restart(broker, store):
    stream = DeliveryStream(client(broker), to_bucket("one"))
    stream.put(b"a")
    settled(broker, stream, 0, delivered=1)
    store.down.add("one")
    assert Operator(broker).api("POST", replay_path(stream), {"from": "1h"})["records"] == 1
    broker.kill()
    store.down.clear()
    broker.start()
    settled(broker, stream, 0, delivered=1)
    assert len({key for key, _ in store.wait("one", 2)}) == 2


def test_a_replay_needs_the_rights_to_the_source(broker):
    operator, source = Operator(broker), Stream(client(broker, "kinesis"))
    stream = DeliveryStream(client(broker), to_bucket("one"), **from_kinesis(source.arn))
    user = operator.user("")
    for configure, read in ("", ".*"), (".*", stream.name), (".*", source.name), (".*", ".*"):
        rights = {"configure": configure, "write": "", "read": read}
        operator.api("PUT", f"permissions/%2F/{user.split(':')[0]}", rights)
        status, _ = operator.request("POST", f"api/{replay_path(stream)}", {"from": "1h"}, user)
        assert status in ((200,) if configure == read else (401, 403)), rights


def test_documents_that_exist_do_not_count_as_delivered(broker):
    stored = set()

    def bulk(request):
        ids = [json.loads(line)["create"]["_id"] for line in request.body.splitlines()[::2]]
        items = [{"create": {"_id": it, "status": 409 if it in stored else 201}} for it in ids]
        stored.update(ids)
        return 200, {"items": items}

    with Endpoint(bulk).running() as cluster:
        search = {"ClusterEndpoint": cluster.url, "IndexName": "logs", "RoleARN": ROLE}
        search |= {"BufferingHints": NO_BUFFERING, "S3Configuration": to_bucket("one")}
        stream = DeliveryStream(client(broker), ElasticsearchDestinationConfiguration=search)
        stream.put(b"{}", b"{}", b"{}")
        settled(broker, stream, 0, delivered=3)
        stored.pop()
        Operator(broker).api("POST", replay_path(stream), {"from": "first"})
        settled(broker, stream, 0, delivered=4, skipped=2)


def test_a_pause_survives_updates_imports_and_restarts(broker):
    def paused():
        return [stream.status(broker)["state"] == "paused" for stream in (old, new)]

    operator, destination = Operator(broker), to_table(NOWHERE, "CSV")
    old, new = (DeliveryStream(client(broker), name=name, **destination) for name in ("a", "b"))
    import_legacy(broker, old)
    assert "legacy mapping" in old.status(broker)["pause_reason"]
    new.delete_delivery_stream()
    by_hand = [{"vhost": "/", "name": name, "destination": destination} for name in ("a", "b")]
    operator.api("POST", "definitions", {"delivery_streams": by_hand})
    for stream in (old, new):
        set_options(stream, "JSON 'auto'")
        assert "mapping" not in str(describe(stream)).lower()
    assert paused() == [True, False]

    exported = json.dumps(operator.get("definitions")["delivery_streams"])
    old.delete_delivery_stream()
    new.delete_delivery_stream()
    entries = json.loads(exported.replace("********", "s3cret"))
    operator.api("POST", "definitions", {"delivery_streams": entries})
    broker.restart()
    assert paused() == [True, False]

    old.firehose = client(broker)
    set_options(old, "JSON 'auto' MAPPING 'standard'")
    set_options(old, "JSON 'auto'")
    assert paused() == [False, False]


def test_the_same_import_does_not_pause_a_resumed_delivery_stream(broker):
    operator, stream = Operator(broker), DeliveryStream(client(broker), **to_table(NOWHERE, "CSV"))
    document = import_legacy(broker, stream)
    assert "legacy mapping" in str(operator.cli("delivery-streams", "show", stream.name))
    operator.cli("delivery-streams", "resume", stream.name)
    operator.api("POST", "definitions", document)
    assert stream.status(broker)["pause_reason"] is None


def test_invalid_options_are_refused(broker):
    for options in (
        "ON CONFLICT DO UPDATE",
        "ON CONFLICT () DO NOTHING",
        "ON CONFLICT (id)",
        "ON CONFLICT (id) DO UPDATE SET a",
        "ON CONFLICT DO NOTHING ON CONFLICT DO NOTHING",
        "MAPPING 'new'",
        "MAPPING 'legacy'",
        "TIMEZONE 'Europe/Nowhere'",
        "TIMEFORMAT 'YYYY'",
    ):
        with pytest.raises(ClientError, match="CopyOptions"):
            DeliveryStream(client(broker), **to_table(NOWHERE, options))
