"""The exporter of queue metrics, against moto's CloudWatch and a server that fails on request."""

import json
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import pytest

from broker import DidNotStart
from cluster import Cluster
from sites import REGION, Client, Json, Site, aws_client, numbers, until

pytestmark = pytest.mark.usefixtures("aws_keys")


def settings(endpoint: str, **more: Any) -> Json:
    keys = {"endpoint": endpoint, "region": REGION, "interval": "1s", "queues": "^jobs"} | more
    return {f"aws.cloudwatch.{key}": value for key, value in keys.items()}


def last_hour() -> Json:
    now = datetime.now(UTC)
    return {"StartTime": now - timedelta(hours=1), "EndTime": now + timedelta(minutes=1)}


def statistics(cloudwatch: Any, namespace: str, metric: str) -> Json:
    """Of the queue `jobs`, over all data points."""
    points = cloudwatch.get_metric_statistics(
        Namespace=namespace,
        MetricName=metric,
        Dimensions=[{"Name": "QueueName", "Value": "jobs"}],
        Period=7200,
        Statistics=["Sum", "Minimum", "Maximum", "SampleCount"],
        **last_hour(),
    )["Datapoints"]
    return points[0] if points else {}


def test_sqs_metrics_are_read_back(moto: str, name: str, tmp_path: Path) -> None:
    cloudwatch = aws_client("cloudwatch", moto)

    def wait_for(metric: str, **expected: float) -> None:
        until(lambda: statistics(cloudwatch, name, metric), lambda s: expected.items() <= s.items())

    with Site(tmp_path / "data", settings(moto, namespace=name)) as site:
        sqs = aws_client("sqs", site.aws_url)
        sqs.create_queue(QueueName="not-exported")
        url = sqs.create_queue(QueueName="jobs")["QueueUrl"]
        wait_for("ApproximateNumberOfMessagesVisible", Maximum=0, Unit="Count")
        sqs.receive_message(QueueUrl=url)
        entries = [{"Id": str(n), "MessageBody": "job", "DelaySeconds": 0} for n in range(8)]
        entries[0]["DelaySeconds"] = 600
        sqs.send_message_batch(QueueUrl=url, Entries=entries)
        [done] = sqs.receive_message(QueueUrl=url)["Messages"]
        sqs.delete_message(QueueUrl=url, ReceiptHandle=done["ReceiptHandle"])
        sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=2, VisibilityTimeout=600)
        age = "ApproximateAgeOfOldestMessage"
        until(lambda: statistics(cloudwatch, name, age), lambda seen: seen["Maximum"] >= 1)
        assert site.stop() == 0

    wait_for(age, Minimum=0, Unit="Seconds")
    counts = {"Sent": 8, "Received": 3, "Deleted": 1}
    for metric, count in counts.items():
        wait_for(f"NumberOfMessages{metric}", Sum=count, Minimum=0)
    wait_for("NumberOfEmptyReceives", Sum=1)
    wait_for("ApproximateNumberOfMessagesNotVisible", Maximum=2)
    wait_for("ApproximateNumberOfMessagesDelayed", Maximum=1)
    # An export may fall between the send and the receives.
    assert 4 <= statistics(cloudwatch, name, "ApproximateNumberOfMessagesVisible")["Maximum"] <= 7
    assert 6 <= statistics(cloudwatch, name, "BacklogPerConsumer")["Maximum"] <= 7
    listed = cloudwatch.list_metrics(Namespace=name)["Metrics"]
    assert {metric["Dimensions"][0]["Value"] for metric in listed} == {"jobs"}


def test_counts_add_up_across_leaders_and_a_stop(moto: str, name: str, tmp_path: Path) -> None:
    cloudwatch = aws_client("cloudwatch", moto)

    def sent() -> Json:
        return statistics(cloudwatch, name, "NumberOfMessagesSent")

    def publish(count: int) -> None:
        Client(**cluster.leader().ports).fill("jobs", numbers(count))

    exported = settings(moto, namespace=name, metrics="NumberOfMessagesSent")
    with Cluster(tmp_path, exported | {"cluster.election_timeout": "1s"}) as cluster:
        first = cluster.leader()
        publish(5)
        until(sent, lambda seen: seen.get("Sum") == 5)
        cluster.transfer()
        publish(3)
        until(sent, lambda seen: seen["Sum"] == 8)
        cluster.transfer(first.number)
        publish(2)
        until(sent, lambda seen: seen["Sum"] == 10)
        cluster.kill(first.number)
        publish(7)
        assert cluster.leader().stop() == 0
        assert (sent()["Sum"], sent()["Minimum"] >= 0) == (17, True)


class Recorder(ThreadingHTTPServer):
    """Keeps the accepted requests, or refuses them as CloudWatch does."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.accepted: list[dict[str, str]] = []
        self.refuses = False

    def values(self, suffix: str) -> list[str]:
        forms = list(self.accepted)
        return [value for form in forms for key, value in form.items() if key.endswith(suffix)]


class Handler(BaseHTTPRequestHandler):
    server: Recorder

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers["Content-Length"])).decode()
        assert f"/{REGION}/monitoring/aws4_request" in self.headers["Authorization"]
        status, body = 403, b"<Error><Code>AccessDenied</Code><Message>token</Message></Error>"
        if not self.server.refuses:
            self.server.accepted.append(dict(parse_qsl(form)))
            status, body = 200, b""
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def recorder() -> Iterator[Recorder]:
    with Recorder() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()


def export_finding(site: Site) -> Json:
    findings = site.api("GET", "findings")["findings"]
    [finding] = [one for one in findings if one["kind"] == "cloudwatch_export"]
    return finding


def test_failures_are_reported_and_lose_no_count(recorder: Recorder, tmp_path: Path) -> None:
    recorder.refuses = True
    with Site(tmp_path / "data", settings(recorder.url, metrics="NumberOfMessagesSent")) as site:
        site.fill("jobs", numbers(4))
        until(lambda: "isthmus_cloudwatch_failures_total 0" not in site.get("/metrics")[1])
        until(lambda: "isthmus_cloudwatch_failures_total 1\n" not in site.get("/metrics")[1])
        assert "403 Forbidden (AccessDenied)" in export_finding(site)["reason"]
        recorder.refuses = False
        until(lambda: "CloudWatch export has recovered" in site.log())
        assert site.log().count("queue metrics are missing in CloudWatch") == 1
        assert recorder.values("member.1.Value")[0] == "4"


def test_many_queues_are_batched_and_limited(recorder: Recorder, tmp_path: Path) -> None:
    names = ["jobs é\t&=", *(f"jobs{n:03}" for n in range(125))]
    more = {"queues_max": 120, "high_resolution": "true", "dimensions": '{ Zone = "a & b" }'}
    with Site(tmp_path / "data") as site:
        queues = [{"vhost": "/", "name": name, "durable": True} for name in names]
        site.api("POST", "definitions", {"queues": queues})
        site.settings |= settings(recorder.url, interval="1h", **more)
        site.restart()
        until(lambda: len(recorder.accepted) == 2)
        assert "126 queues match" in export_finding(site)["reason"]
    sizes = [sum(key.endswith("MetricName") for key in form) for form in recorder.accepted]
    assert sizes == [1000, 120 * 9 - 1000]
    exported = set(recorder.values("Dimensions.member.1.Value"))
    assert exported == {"jobs %C3%A9%09&=", *names[1:120]}
    assert set(recorder.values("Dimensions.member.2.Value")) == {"a & b"}
    assert recorder.values("StorageResolution") == ["1"] * 1080


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("namespace", "AWS/SQS", "reserved"),
        ("region", "", "set `region`"),
        ("queues", json.dumps(["("]), "aws.cloudwatch.queues"),
        ("metrics", "SentMessageSize", "unknown metric"),
        ("dimensions", '{ QueueName = "x" }', "must not have QueueName"),
        ("dimensions", '{ Zone = "é" }', "printable ASCII"),
    ],
)
def test_bad_settings_are_refused(key: str, value: str, error: str, tmp_path: Path) -> None:
    site = Site(tmp_path / "data", settings("http://127.0.0.1:9", **{key: value}))
    with pytest.raises(DidNotStart, match=error), site:
        pass
