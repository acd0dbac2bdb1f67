"""For `make soak`: a real OpenSearch."""

import json
import re

import pytest

from broker import Broker

from .cost import SHAPES, UNTIL_FLUSHED, assert_linear
from .destinations import Endpoint, errors
from .objects import ERROR_QUEUE, NO_BUFFERING, ROLE, settings
from .programs import running_opensearch
from .streams import DeliveryStream, client, to_bucket
from .suite_error_queue import settled
from .suite_operators import Operator

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def opensearch(tmp_path_factory):
    with running_opensearch(tmp_path_factory.mktemp("opensearch")) as server:
        yield server


@pytest.fixture(scope="module")
def broker(tmp_path_factory, s3_url, opensearch):
    domains = {"aws.firehose.domains": f'{{ logs = "{opensearch.url}" }}'}
    with Broker(tmp_path_factory.mktemp("firehose") / "data", settings(s3_url) | domains) as started:
        yield started


def to_index(broker, bucket, index, **more):
    address = {} if "ClusterEndpoint" in more else {"DomainARN": "arn:aws:es:us-east-1:000000000000:domain/logs"}
    return DeliveryStream(client(broker), AmazonopensearchserviceDestinationConfiguration={
        "IndexName": index, "IndexRotationPeriod": "NoRotation", "RoleARN": ROLE,
        "BufferingHints": NO_BUFFERING, "S3Configuration": bucket.destination()} | address | more)


def documents(numbers):
    return [json.dumps({"n": n, "@timestamp": 0}, indent=1).encode() for n in numbers]


def test_documents_are_indexed_and_refused_ones_go_to_s3(broker, opensearch, bucket, name):
    stream = to_index(broker, bucket, name, IndexRotationPeriod="OneDay", S3BackupMode="AllDocuments")
    bad = [b'{"n": "not a number"}', b"not JSON"]
    stream.put(*documents(range(300)), *bad)
    stream.wait_for(broker, delivered=300, error_records=2)
    assert opensearch.numbers(f"{name}-*") == list(range(300))
    assert re.fullmatch(rf"{name}-\d{{4}}-\d\d-\d\d", opensearch.hits(f"{name}-*")[0]["_index"])
    failed = errors(bucket, 2, "AmazonOpenSearchService-failed/")
    assert set(failed) == set(bad) and "mapper_parsing_exception" in failed[bad[0]]["errorMessage"]
    assert list(bucket.objects("2").values()) == [b"".join(documents(range(300)) + bad)]


def test_a_data_stream_without_ids(broker, opensearch, bucket, name):
    opensearch.request("PUT", f"/_index_template/{name}", {"index_patterns": [name], "data_stream": {}})
    stream = to_index(broker, bucket, name, DocumentIdOptions={"DefaultDocumentIdFormat": "NO_DOCUMENT_ID"})
    stream.put(*documents([1, 2]))
    stream.wait_for(broker, delivered=2)
    assert [len(hit["_id"]) for hit in opensearch.hits(name)] == [20, 20]


def test_a_blocked_index_is_retried(broker, opensearch, bucket, name):
    opensearch.request("PUT", f"/{name}", {"settings": {"index.blocks.write": True}})
    stream = to_index(broker, bucket, name)
    stream.put(*documents([1]))
    assert "cluster_block_exception" in stream.wait_for(broker, state="retrying")["last_error"]
    opensearch.request("PUT", f"/{name}/_settings", {"index.blocks.write": False})
    stream.wait_for(broker, delivered=1, error_records=0)
    assert opensearch.numbers(name) == [1]


@pytest.mark.parametrize("ids", ["FIREHOSE_DEFAULT", "NO_DOCUMENT_ID"])
def test_a_pipeline_refuses_and_drops_documents(broker, opensearch, bucket, name, ids):
    opensearch.request("PUT", f"/_ingest/pipeline/{name}", {"processors": [
        {"fail": {"if": "ctx.n % 5 == 1", "message": "no tenant in {{n}}"}},
        {"drop": {"if": "ctx.n % 5 == 2"}},
        {"script": {"source": "ctx.share = 1 / (ctx.n % 5 - 3)"}},
        {"date": {"if": "ctx.n % 5 == 4", "field": "n", "formats": ["yyyy-MM-dd"]}},
    ]})
    opensearch.request("PUT", f"/{name}", {"settings": {"index.default_pipeline": name}})
    stream = to_index(broker, bucket, name, DocumentIdOptions={"DefaultDocumentIdFormat": ids})
    stream.put(*documents(range(50)))
    stream.wait_for(broker, delivered=10, dropped=10, error_records=30, failed_attempts=0)
    assert opensearch.numbers(name) == list(range(0, 50, 5))
    failed = {json.loads(data)["n"]: error["errorMessage"] for data, error in errors(bucket, 30, "").items()}
    assert set(failed) == {n for n in range(50) if n % 5 in (1, 3, 4)}
    assert all(failed[n].endswith(f"no tenant in {n}") for n in range(1, 50, 5))


def test_a_replay_skips_redriven_documents(broker, opensearch, bucket, name):
    types = {"n": {"type": "long"}}
    opensearch.request("PUT", f"/{name}", {"mappings": {"dynamic": "strict", "properties": types}})
    stream = to_index(broker, bucket, name, S3Configuration=to_bucket("unused", **ERROR_QUEUE))
    stream.put(*documents(range(10)))
    settled(broker, stream, 10, delivered=0)
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 10, redriven=10)
    opensearch.request("PUT", f"/{name}/_mapping", {"dynamic": True})
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 0, delivered=10)
    Operator(broker).cli("delivery-streams", "replay", stream.name, "--from", "first")
    settled(broker, stream, 0, delivered=10, skipped=10)
    assert opensearch.numbers(name) == list(range(10))


def test_a_document_that_a_pipeline_cannot_parse_fails_alone(broker, opensearch, bucket, name):
    opensearch.request("PUT", f"/_ingest/pipeline/{name}", {"processors": [{"set": {"field": "a", "value": 1}}]})
    opensearch.request("PUT", f"/{name}", {"settings": {"index.default_pipeline": name}})
    stream, bad = to_index(broker, bucket, name), b'{"n": 1, "n": 2}'
    stream.put(*documents(range(20)), bad, *documents(range(20, 50)))
    stream.wait_for(broker, delivered=50, error_records=1, failed_attempts=0)
    assert opensearch.numbers(name) == list(range(50))
    assert set(errors(bucket, 1, "")) == {bad}


def test_a_missing_pipeline_is_retried(broker, opensearch, bucket, name):
    opensearch.request("PUT", f"/{name}", {"settings": {"index.default_pipeline": name}})
    stream = to_index(broker, bucket, name)
    stream.put(*documents([1]))
    assert "does not exist" in stream.wait_for(broker, state="retrying")["last_error"]
    opensearch.request("PUT", f"/_ingest/pipeline/{name}", {"processors": []})
    stream.wait_for(broker, delivered=1, error_records=0)


def test_the_shard_limit_is_retried(broker, opensearch, bucket, name):
    stream = to_index(broker, bucket, name)
    opensearch.request("PUT", "/_cluster/settings", {"transient": {"cluster.max_shards_per_node": 1}})
    try:
        stream.put(*documents(range(100)))
        assert "shards open" in stream.wait_for(broker, state="retrying")["last_error"]
    finally:
        opensearch.request("PUT", "/_cluster/settings", {"transient": {"cluster.max_shards_per_node": None}})
    stream.wait_for(broker, delivered=100, error_records=0)


@SHAPES
def test_cpu_per_bad_record(broker, opensearch, bucket, name, growth):
    opensearch.request("PUT", f"/{name}", {"mappings": {"properties": {"n": {"type": "long"}}}})
    assert_linear(broker, lambda: to_index(broker, bucket, name, **UNTIL_FLUSHED),
                  lambda hints: {"AmazonopensearchserviceDestinationUpdate": hints}, b'{"n": "x"}', growth)


def test_a_repeat_after_a_kill_creates_no_duplicates(broker, opensearch, bucket, name):
    responses = []

    def relay(request):
        responses.append(opensearch.request("POST", request.path, request.body))
        if len(responses) == 1:
            broker.kill()
        return 200, responses[-1]

    with Endpoint(relay).running() as endpoint:
        stream = to_index(broker, bucket, name, ClusterEndpoint=endpoint.url,
                          BufferingHints={"SizeInMBs": 1, "IntervalInSeconds": 2})
        stream.put(*documents(range(100)))
        endpoint.next()
        broker.start()
        stream.wait_for(broker, delivered=100, error_records=0)
    assert {item["create"]["status"] for item in responses[-1]["items"]} == {409}
    assert opensearch.numbers(name) == list(range(100))
