"""Large requests and responses share a budget of memory, and stalled clients do not keep it."""

import base64
import http.client
import json
import os
import re
import select
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from broker import Broker

from .objects import Stream, client, shard_id
from .raw import signed_headers

pytestmark = pytest.mark.soak

REQUESTS = 100 if os.environ.get("ISTHMUS_SOAK") == "1" else 6

# The budgets have 320 MiB; decoded records and the log's buffers add to that.
PEAK_MIB_MAX = 600


def post(port, headers, body):
    """Repeats a request while the broker is overloaded, as SDKs do."""
    while True:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=90)) as connection:
            connection.request("POST", "/", body, headers)
            response = connection.getresponse()
            answer = json.loads(response.read())
        is_throttled = answer.get("__type") == "ProvisionedThroughputExceededException"
        if response.status != 503 and not is_throttled and not answer.get("FailedRecordCount"):
            assert response.status == 200, answer
            return len(answer["Records"])


def test_memory_is_bounded_with_concurrent_requests_of_the_largest_size(tmp_path):
    with Broker(tmp_path / "data") as broker, ThreadPoolExecutor(REQUESTS) as pool:
        port = broker.ports["aws"]
        stream = Stream(client(f"http://127.0.0.1:{port}"))

        def all_at_once(operation, fields):
            body = json.dumps(fields).encode()
            headers = signed_headers(port, operation, body)
            return list(pool.map(lambda _: post(port, headers, body), range(REQUESTS)))

        record = {"PartitionKey": "k", "Data": base64.b64encode(os.urandom((1 << 20) - 1)).decode()}
        counts = all_at_once("PutRecords", {"StreamName": stream.name, "Records": [record] * 10})
        assert counts == [10] * REQUESTS
        start = stream.get_shard_iterator(ShardId=shard_id(0), ShardIteratorType="TRIM_HORIZON")
        assert all_at_once("GetRecords", {"ShardIterator": start["ShardIterator"]}) == counts

        status = Path(f"/proc/{broker.pid}/status").read_text()
        peak_mib = int(re.findall(r"VmHWM:\s+(\d+) kB", status)[0]) >> 10
        print(f"{REQUESTS} concurrent requests: peak resident memory {peak_mib} MiB")
        assert peak_mib < PEAK_MIB_MAX


def test_stalled_uploads_do_not_starve_others(broker, stream):
    port = broker.ports["aws"]
    headers = signed_headers(port, "PutRecords", b"") | {"content-length": 14 << 20}
    head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    with ExitStack() as stack:
        # More than the budget of new connections has room for.
        stalled = [stack.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(5)]
        for each in stalled:
            each.sendall(f"POST / HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n{head}\r\n".encode() + bytes(70_000))
        body = json.dumps({"StreamName": stream.name, "Records": [
            {"PartitionKey": "k", "Data": base64.b64encode(bytes(100_000)).decode()}]}).encode()
        assert post(port, signed_headers(port, "PutRecords", body), body) == 1
        [disconnected, *_], _, _ = select.select(stalled, [], [], 40)
        assert disconnected.recv(100).startswith(b"HTTP/1.1 503 ")
