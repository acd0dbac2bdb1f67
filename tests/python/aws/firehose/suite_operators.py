"""Data streams and delivery streams as operators see them: the API, the command line and metrics."""

import base64
import json
import subprocess
import urllib.error
import urllib.parse
import urllib.request
import uuid

import pytest

from broker import binary
from helpers import eventually
from kpl import put_aggregated

from .objects import PATIENCE_S, Bucket, put

GUEST = "guest:guest"
COLUMNS = [{"Name": "id", "Type": "bigint"}, {"Name": "città", "Type": "string"}]


class Operator:
    def __init__(self, broker):
        self.broker = broker
        self.url = f"http://127.0.0.1:{broker.ports['http']}"

    def request(self, method, path, body=None, user=GUEST):
        login = {"authorization": "Basic " + base64.b64encode(user.encode()).decode()}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/{path}", data, login, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def api(self, method, path, body=None, user=GUEST, status=None):
        got, text = self.request(method, f"api/{path}", body, user)
        assert got == status if status else got < 300, (got, text)
        return json.loads(text or "null")

    def get(self, path, **more):
        return self.api("GET", path, **more)

    def cli(self, *words, code=0):
        command = [binary(), *map(str, words), "--url", self.url]
        ran = subprocess.run(command, capture_output=True, text=True, check=False, env={})
        assert ran.returncode == code, ran.stdout + ran.stderr
        return ran.stdout + ran.stderr

    def metrics(self, family):
        return Operator(self.broker.active).request("GET", f"metrics/detailed?family={family}")[1]

    def findings(self, kind, name):
        return {one["kind"]: one for one in self.get(f"findings?kind={kind}&name={name}")["findings"]}

    def edges(self, focus):
        return {(edge["from"], edge["to"]) for edge in self.get(f"flow/%2F?focus={focus}")["edges"]}

    def user(self, read):
        """The login of a new user who can only read what matches this pattern."""
        name = f"u-{uuid.uuid4().hex[:8]}"
        self.api("PUT", f"users/{name}", {"password": "secret", "tags": "management"})
        self.api("PUT", f"permissions/%2F/{name}", {"configure": "", "write": "", "read": read})
        return f"{name}:secret"


@pytest.fixture
def operator(broker):
    return Operator(broker)


@pytest.fixture
def name():
    return f"o-{uuid.uuid4().hex[:12]}"


def saved(path, document, encoding="utf-8"):
    path.write_text(json.dumps(document, ensure_ascii=False), encoding=encoding)
    return path


def test_the_command_line_manages_a_data_stream(operator, kinesis, name, tmp_path):
    def run(command, *words, code=0):
        return operator.cli("data-streams", command, name, *words, code=code)

    def summary():
        return kinesis.describe_stream_summary(StreamName=name)["StreamDescriptionSummary"]

    assert "24 to 8760 hours" in run("create", "--retention", "1h", code=1)
    run("create", "--shards", 2, "--retention", "7d", "--tag", "team=shop", "--tag", "old=")
    assert "already exists" in run("create", code=1)
    assert (summary()["OpenShardCount"], summary()["RetentionPeriodHours"]) == (2, 168)

    assert "25.0%" in run("split", 0)
    run("merge", 3, "shardId-000000000001")
    shards = operator.get(f"data-streams/%2F/{name}/shards")
    assert [(one["number"], one["first_hash_key"]) for one in shards if one["open"]] == [
        (2, "0"), (4, str(2**126))]
    assert (len(shards[0]["children"]), len(shards[4]["parents"])) == (2, 2)
    closed = operator.get(f"streams/%2F/{name}-0")
    assert (closed["closed"], closed["max_age_seconds"]) == (True, 7 * 86_400)
    assert "no shard" in run("split", 9, code=1)
    run("scale", 4)
    assert summary()["OpenShardCount"] == 4

    arn = operator.get(f"data-streams/%2F/{name}")["arn"]
    statement = {"Effect": "Allow", "Principal": {"AWS": "123456789012"},
                 "Action": "kinesis:GetRecords", "Resource": arn}
    policy = saved(tmp_path / "policy.json", {"Version": "2012-10-17", "Statement": [statement]})
    run("update", "--retention", "48h", "--untag", "old", "--policy", policy, "--max-record-size", "2MiB")
    assert kinesis.list_tags_for_stream(StreamName=name)["Tags"] == [{"Key": "team", "Value": "shop"}]
    assert json.loads(kinesis.get_resource_policy(ResourceARN=arn)["Policy"])["Statement"] == [statement]
    assert (summary()["RetentionPeriodHours"], summary()["MaxRecordSizeInKiB"]) == (48, 2048)
    run("update", "--no-policy")
    assert operator.get(f"data-streams/%2F/{name}")["policy"] is None

    shard = json.loads(run("publish", "grüße", "-k", "a", "--json"))["shard"]
    start = kinesis.get_shard_iterator(StreamName=name, ShardId=shard, ShardIteratorType="TRIM_HORIZON")
    records = kinesis.get_records(ShardIterator=start["ShardIterator"])["Records"]
    assert [one["Data"].decode() for one in records] == ["grüße"]
    assert arn in run("show") and name in operator.cli("data-streams")

    run("delete")
    assert "no data stream" in run("show", code=1)
    changes = [(change["action"], entry["user"]) for entry in operator.get(f"activity?page=1&name={name}")["items"]
               for change in entry["changes"] if change["kind"] == "data_stream"]
    assert ("changed", "guest") in changes


def test_hot_keys_inside_aggregates(operator, kinesis, name):
    kinesis.create_stream(StreamName=name, ShardCount=1)
    put_aggregated(kinesis, name, [("hot", b"x")] * 30)
    kinesis.put_records(StreamName=name, Records=[{"PartitionKey": "plain", "Data": b"x"}] * 10)
    found = operator.get(f"data-streams/%2F/{name}")["hot_keys"]
    assert [(one["key"], one["share"]) for one in found] == [("hot", 0.75), ("plain", 0.25)]


def test_hot_keys_and_lag_of_kinesis_clients(operator, kinesis, name):
    path = f"data-streams/%2F/{name}"
    operator.api("PUT", path, {})
    arn = operator.get(path)["arn"]
    kinesis.put_records(StreamName=name, Records=[{"PartitionKey": "hot", "Data": b"x"}] * 500)
    kinesis.register_stream_consumer(StreamARN=arn, ConsumerName="app")
    start = kinesis.get_shard_iterator(
        StreamName=name, ShardId="shardId-000000000000", ShardIteratorType="TRIM_HORIZON")
    assert len(kinesis.get_records(ShardIterator=start["ShardIterator"], Limit=100)["Records"]) == 100
    operator.api("PUT", f"streams/%2F/{name}-0/offsets/billing", {"to": 450})

    lags = {(one["type"], one["name"]): one["lag"] for one in operator.get(f"{path}/consumers")}
    assert lags == {("fan_out", "app"): None, ("polling", "guest"): 400, ("stored_offset", "billing"): 50}
    assert [(one["key"], one["share"]) for one in operator.get(path)["hot_keys"]] == [("hot", 1)]
    sample = f'isthmus_kinesis_shard_put_records_total{{vhost="/",stream="{name}",shard="shardId-000000000000"}} 500'
    assert sample in operator.metrics("kinesis_metrics")
    traffic = {one["protocol"]: one for one in operator.get("traffic")}
    assert traffic["kinesis"]["received"] >= 500 and traffic["kinesis"]["delivered"] >= 100
    eventually(lambda: operator.edges(f"exchange:{name}") >= {
        ("producer:kinesis:user:guest", f"exchange:{name}"), (f"exchange:{name}", f"queue:{name}-0"),
        (f"queue:{name}-0", "consumer:kinesis:user:guest")}, PATIENCE_S)
    found = operator.get(f"search?q={urllib.parse.quote(arn, safe='')}")["groups"]
    assert [(group["kind"], group["items"][0]["name"]) for group in found] == [("data_stream", name)]

    stranger = operator.user(read="^other$")
    assert operator.get(path, user=stranger)["hot_keys"] == []
    for method, part, body in [("POST", "/split", {"shard": 0}), ("PUT", "/settings", {"retention_hours": 48}),
                               ("POST", "/records", {"partition_key": "k", "data": ""}), ("DELETE", "", None)]:
        operator.api(method, path + part, body, user=stranger, status=403)
    operator.cli("data-streams", "delete-consumer", name, "app")
    assert kinesis.list_stream_consumers(StreamARN=arn)["Consumers"] == []


def test_a_super_stream_is_a_data_stream_even_if_kinesis_cannot_name_it(operator, name):
    path = f"%2F/{name}%20eu"
    operator.api("PUT", f"stream/super-streams/{path}", {"partitions": 2, "arguments": {"max-age": "1h"}})
    shown = operator.get(f"data-streams/{path}")
    assert (shown["arn"], shown["open_shards"], shown["retention_seconds"]) == (None, 2, 3600)
    operator.api("DELETE", f"data-streams/{path}")
    operator.get(f"stream/super-streams/{path}", status=404)


def test_the_command_line_manages_a_delivery_stream(operator, bucket, name, tmp_path):
    def run(command, *words, code=0):
        return operator.cli("delivery-streams", command, name, *words, code=code)

    path, slow = f"delivery-streams/%2F/{name}", {"SizeInMBs": 1, "IntervalInSeconds": 900}
    request = {"ExtendedS3DestinationConfiguration": bucket.destination(BufferingHints=slow)}
    other = saved(tmp_path / "other.json", request | {"DeliveryStreamName": "other"})
    assert "use the same name" in run("create", other, code=1)
    run("create", saved(tmp_path / "create.json", request, "utf-8-sig"))
    run("publish", "hello")
    eventually(lambda: (operator.get(path)["state"], operator.get(path)["lag"]) == ("buffering", 1), PATIENCE_S)
    assert f"s3://{bucket.name}/" in operator.cli("delivery-streams")
    eventually(lambda: operator.edges(f"delivery_stream:{name}") == {
        ("producer:firehose:protocol:", f"delivery_stream:{name}")}, PATIENCE_S)

    hidden = f"amq.stream.firehose.{name}"
    assert operator.get(f"streams/%2F/{hidden}")["internal"] == "service-stream"
    assert hidden not in [one["name"] for one in operator.get("streams")]
    operator.get(f"streams/%2F/{hidden}/messages", status=403)
    assert [group["kind"] for group in operator.get(f"search?q={name}")["groups"]] == ["delivery_stream"]
    stranger = operator.user(read="^other$")
    operator.api("POST", f"{path}/records", {"data": "x"}, user=stranger, status=403)
    operator.api("DELETE", path, user=stranger, status=403)

    update = {"ExtendedS3DestinationUpdate": {"BufferingHints": {"SizeInMBs": 1, "IntervalInSeconds": 0}}}
    run("update", saved(tmp_path / "update.json", update))
    assert bucket.lines(1) == [b"hello"]
    sample = f'isthmus_delivery_stream_delivered_records_total{{vhost="/",delivery_stream="{name}"}} 1'
    eventually(lambda: sample in operator.metrics("firehose_metrics"), PATIENCE_S)
    assert "last delivery" in run("show") and operator.findings("delivery_stream", name) == {}
    run("update", "--tag", "team=shop")
    described = json.loads(run("show", "--configuration"))
    assert (described["VersionId"], described["Tags"]) == ("2", [{"Key": "team", "Value": "shop"}])
    run("delete")
    operator.get(path, status=404)


def test_a_failing_delivery_stream_shows_its_error_and_its_lag_at_the_source(operator, s3, name):
    missing, path = Bucket(s3, exists=False), f"delivery-streams/%2F/{name}"
    operator.api("PUT", f"data-streams/%2F/{name}", {})
    operator.api("PUT", path, {"source": name, "ExtendedS3DestinationConfiguration": missing.destination()})
    operator.api("POST", f"data-streams/%2F/{name}/records", {"partition_key": "k", "data": "x"})
    eventually(lambda: operator.get(path)["failing_since"], PATIENCE_S)
    assert "NoSuchBucket" in operator.get(path)["last_error"]
    consumers = operator.get(f"data-streams/%2F/{name}/consumers")
    assert [(one["type"], one["name"], one["lag"]) for one in consumers] == [("delivery_stream", name, 1)]
    operator.api("DELETE", path)


def test_error_records_are_a_finding(operator, firehose, bucket, name):
    processors = {"Enabled": True, "Processors": [{"Type": "Decompression"}]}
    destination = bucket.destination(ProcessingConfiguration=processors)
    firehose.create_delivery_stream(DeliveryStreamName=name, ExtendedS3DestinationConfiguration=destination)
    put(firehose, name, b"not gzip")
    eventually(lambda: "delivery_stream_errors" in operator.findings("delivery_stream", name), PATIENCE_S)
    firehose.delete_delivery_stream(DeliveryStreamName=name)


def test_a_splunk_token_is_not_shown(operator, bucket, name):
    splunk = {"HECEndpoint": "https://127.0.0.1:8088", "HECEndpointType": "Raw", "HECToken": "hec-secret",
              "S3Configuration": bucket.destination()}
    path = f"delivery-streams/%2F/{name}"
    operator.api("PUT", path, {"SplunkDestinationConfiguration": splunk})
    shown = json.dumps([operator.get(path), operator.get(f"{path}/configuration")])
    assert "HECEndpointType" in shown and "hec-secret" not in shown
    operator.api("DELETE", path)


def test_table_schemas_are_read_as_powershell_saves_them(operator, name, tmp_path):
    table, path = f"{name}.Orders", f"table-schemas/%2F/{name}.Orders"
    output = {"Table": {"Name": "orders", "StorageDescriptor": {"Columns": COLUMNS}}}
    file = saved(tmp_path / "table.json", output, "utf-16")
    assert "DATABASE.TABLE" in operator.cli("table-schemas", "create", name, file, code=1)
    operator.cli("table-schemas", "create", table, file)
    assert operator.get(path)["columns"] == COLUMNS
    assert f"{name}.orders" in operator.cli("table-schemas")
    operator.api("PUT", path, [{"Name": "id", "Type": "nonsense"}], status=400)
    operator.api("DELETE", path, user=operator.user(read=".*"), status=403)
    operator.cli("table-schemas", "delete", table)
    operator.get(path, status=404)


def test_names_that_cannot_be_used(operator):
    assert "at most 255 bytes" in operator.api("PUT", f"queues/%2F/{'q' * 256}", {}, status=400)["reason"]
    assert "must not be empty" in operator.cli("queues", "create", "", code=1)
