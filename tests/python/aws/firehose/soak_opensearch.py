"""For `make soak`: a real OpenSearch."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import urllib.request

import pytest

from broker import Broker
from helpers import eventually
from ports import Ports

from .destinations import Endpoint, errors
from .objects import NO_BUFFERING, PATIENCE_S, ROLE, settings
from .programs import installed, unprivileged
from .streams import DeliveryStream, client

pytestmark = pytest.mark.timeout(900)


class OpenSearch:
    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"

    def request(self, method, path, body=None):
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"content-type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
            return json.load(response)

    def is_ready(self):
        with contextlib.suppress(OSError):
            return self.request("GET", "/_cluster/health")["status"] != "red"
        return False

    def hits(self, index):
        self.request("POST", f"/{index}/_refresh")
        return self.request("GET", f"/{index}/_search?size=1000&sort=n")["hits"]["hits"]

    def numbers(self, index):
        return [hit["_source"]["n"] for hit in self.hits(index)]


@pytest.fixture(scope="module")
def opensearch(tmp_path_factory):
    prefix, directory = installed("opensearch=3.5.0", "ISTHMUS_TEST_OPENSEARCH"), tmp_path_factory.mktemp("opensearch")
    home = prefix / "libexec/opensearch"
    (home / "plugins").mkdir(exist_ok=True)
    shutil.copytree(home / "config", directory / "config")
    environment = os.environ | {
        "OPENSEARCH_JAVA_HOME": str(prefix / "lib/jvm"),
        "OPENSEARCH_PATH_CONF": str(directory / "config"),
        "OPENSEARCH_JAVA_OPTS": "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1 -Xlog:disable",
    }
    with Ports() as ports:
        http, transport = ports.take(2)
        options = {"network.host": "127.0.0.1", "http.port": http, "transport.port": transport,
                   "discovery.type": "single-node", "path.data": directory / "data", "path.logs": directory / "logs",
                   "cluster.routing.allocation.disk.threshold_enabled": "false"}
        command = [*unprivileged(), home / "bin/opensearch", *(f"-E{key}={value}" for key, value in options.items())]
        with subprocess.Popen(command, env=environment) as process:
            try:
                server = OpenSearch(http)
                eventually(lambda: process.poll() is not None or server.is_ready(), 600)
                assert process.poll() is None
                yield server
            finally:
                process.kill()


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
