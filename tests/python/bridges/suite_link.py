"""Requests that take longer than `aws-timeout` because of their size."""

import json
import time
from typing import Any

from proxies import FaultySqs, SqsHandler
from sites import KEY, Json, Site

PIECES, PAUSE_S = 8, 0.5


class SlowHandler(SqsHandler):
    """Takes four seconds for a large request or response."""

    def body(self) -> bytes:
        body = super().body()
        time.sleep(PIECES * PAUSE_S * (len(body) > 50_000))
        return body

    def answer(self, status: int, body: Json | str, missing: int = 0) -> None:
        data = json.dumps(body).encode()
        if len(data) < 50_000:
            super().answer(status, body, missing)
            return
        super().answer(status, "", len(data))
        size = len(data) // PIECES + 1
        for start in range(0, len(data), size):
            time.sleep(PAUSE_S)
            self.wfile.write(data[start : start + size])


def test_large_messages_pass_a_slow_link_both_ways(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    near.fill(name, [b"x" * 100_000])
    with FaultySqs(far.ports["aws"]) as proxy:
        proxy.RequestHandlerClass = SlowHandler
        via = {"aws_endpoint": proxy.url, "aws_timeout": 3, **KEY}
        near.bridge("out", src_queue=name, dest_protocol="sqs", dest_uri=url, **via)
        source = {"src_protocol": "sqs", "src_uri": url, "src_wait_time": 1}
        near.bridge("in", dest_queue=f"{name}.back", **source, **via)
        for bridge in ("out", "in"):
            assert near.wait(bridge, forwarded=1, requests_failed=0)["window_bytes"] > 0
        assert 'isthmus_bridge_window_bytes{vhost="/",bridge="out"}' in near.api(
            "GET", "/metrics/per-object"
        )
    assert len(proxy.requests["SendMessageBatch"]) == 1
