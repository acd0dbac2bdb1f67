"""Streams keep their shards and attributes through exports, restarts, backups and failovers."""

import json
import os
import re
import subprocess

from anywhere import SHARED_SECRET, Anywhere, wait_for_sqs
from broker import Broker, binary
from cluster import Cluster
from helpers import eventually
from iam import deny, policy
from test_mqtt import api
from wire import refused

from .objects import Stream, client, shard_id
from .suite_streams import MANUAL

COMMITMENT = "MinimumThroughputBillingCommitment"


def kinesis_of(broker):
    return client(f"http://127.0.0.1:{broker.ports['aws']}")


def elaborate(kinesis, name):
    """A resharded stream with every attribute."""
    stream = Stream(kinesis, 2, name, Tags={"team": "a"}, MaxRecordSizeInKiB=2048)
    stream.update_shard_count(TargetShardCount=3, ScalingType="UNIFORM_SCALING")
    stream.increase_stream_retention_period(RetentionPeriodHours=100)
    stream.enable_enhanced_monitoring(ShardLevelMetrics=["IncomingBytes"])
    stream.update_stream_mode(StreamModeDetails={"StreamMode": "ON_DEMAND"})
    for arn in (stream.arn, stream.register(Tags={"team": "b"})):
        text = policy(deny("kinesis:PutRecords", Principal="*", Resource=arn))
        kinesis.put_resource_policy(ResourceARN=arn, Policy=text)
    return stream


def everything(kinesis, name):
    """What clients can read about a stream."""
    summary = kinesis.describe_stream_summary(StreamName=name)
    arn = summary["StreamDescriptionSummary"]["StreamARN"]
    consumers = kinesis.list_stream_consumers(StreamARN=arn)
    answers = [summary, consumers, kinesis.list_shards(StreamName=name),
               kinesis.list_shards(StreamName=name, ShardFilter={"Type": "AT_TRIM_HORIZON"})]
    # An imported stream is a new one, with its own sequence numbers.
    for shard in answers[2]["Shards"] + answers[3]["Shards"]:
        shard["SequenceNumberRange"] = list(shard["SequenceNumberRange"])
    for resource in [arn] + [one["ConsumerARN"] for one in consumers["Consumers"]]:
        answers.append(kinesis.list_tags_for_resource(ResourceARN=resource))
        answers.append(kinesis.get_resource_policy(ResourceARN=resource))
    return [answer | {"ResponseMetadata": None} for answer in answers]


def test_an_export_a_restart_and_a_backup_keep_everything(tmp_path):
    def check(broker):
        kinesis = kinesis_of(broker)
        assert [everything(kinesis, name) for name in names] == before
        assert kinesis.describe_account_settings()[COMMITMENT] == commitment
        put = kinesis.put_record(StreamName="a", PartitionKey="k", ExplicitHashKey="0", Data=b"")
        assert put["ShardId"] == shard_id(2)
        assert api(broker, "GET", "definitions")[1]["data_streams"] == exported["data_streams"]

    file, backup, names = tmp_path / "definitions.json", tmp_path / "backup", ["a", "rabbit"]
    with Broker(tmp_path / "old") as old:
        kinesis = kinesis_of(old)
        elaborate(kinesis, "a")
        api(old, "PUT", "stream/super-streams/%2F/rabbit", {"binding-keys": "x,y"})
        kinesis.add_tags_to_stream(StreamName="rabbit", Tags={"a": "b"})
        commitment = kinesis.update_account_settings(**{COMMITMENT: {"Status": "ENABLED"}})[COMMITMENT]
        before = [everything(kinesis, name) for name in names]
        exported = api(old, "GET", "definitions")[1]
        file.write_text(json.dumps(exported))
        subprocess.run([binary(), "backup", backup], check=True, capture_output=True,
                       env=os.environ | {"ISTHMUS_URL": f"http://127.0.0.1:{old.ports['http']}"})
        old.copy_secret(backup)
        old.restart()
        check(old)
    for data, settings in [(tmp_path / "new", {"definitions.file": file}), (backup, {})]:
        with Broker(data, settings) as new:
            check(new)


def test_an_older_export_keeps_newer_shards_and_consumers(broker, kinesis, stream):
    def exported():
        entries = api(broker, "GET", "definitions/%2F")[1]["data_streams"]
        return {"data_streams": [entry for entry in entries if entry["name"] == stream.name]}

    older = exported()
    stream.split_shard(ShardToSplit=shard_id(0), NewStartingHashKey="5")
    stream.register()
    before, newer = everything(kinesis, stream.name), exported()
    assert api(broker, "POST", "definitions", older)[0] == 204
    assert everything(kinesis, stream.name) == before
    stream.delete_stream(EnforceConsumerDeletion=True)
    assert api(broker, "POST", "definitions", older)[0] == 204
    [left_out] = api(broker, "POST", "definitions", newer)[1]["left_out"]
    assert "exists with other shards" in left_out["reason"] and len(stream.shards()) == 2


def test_entries_by_hand_and_their_mistakes(broker, kinesis, name, tmp_path):
    example = re.search(r'```json\n(\{"data_streams".*?)```', MANUAL.read_text(), re.DOTALL)[1]
    [entry] = json.loads(example.replace("orders", name))["data_streams"]
    gap = [{"number": 0, "stream": "a", "first_hash_key": "0", "last_hash_key": "5"}]
    mistakes = {
        "1 to 128 letters": {"name": "a b"},
        "unknown field `hours`": {"hours": 1},
        "retention_hours must be": {"retention_hours": 1},
        "must cover every hash key": {"shards": gap, "shard_count": None},
        "unknown attribute `tag`": {"attributes": {"tag": {}}},
        "unknown attribute `polcy`": {"attributes": {"consumers": {"a": {"polcy": ""}}}},
        "the resource policy is invalid": {"attributes": {"policy": "{"}},
    }
    document = {"data_streams": [entry | change for change in mistakes.values()] + [entry]}
    left_out = api(broker, "POST", "definitions", document)[1]["left_out"]
    assert all(words in one["reason"] for words, one in zip(mistakes, left_out, strict=True)), left_out
    summary = kinesis.describe_stream_summary(StreamName=name)["StreamDescriptionSummary"]
    assert summary.items() >= {"OpenShardCount": 4, "RetentionPeriodHours": 72, "ConsumerCount": 1,
                               "MaxRecordSizeInKiB": 2048}.items()
    (tmp_path / "definitions.json").write_text(json.dumps(document))
    (tmp_path / "isthmus.toml").write_text('[definitions]\nfile = "definitions.json"\n')
    told = subprocess.check_output([binary(), "check", "isthmus.toml"], stderr=subprocess.STDOUT,
                                   text=True, cwd=tmp_path)
    assert all(words in told for words in mistakes), told


def test_an_undo_brings_back_shards_and_attributes(broker, kinesis, name):
    stream = elaborate(kinesis, name)
    before = everything(kinesis, name)
    stream.delete_stream(EnforceConsumerDeletion=True)

    def deletions():
        return [one["id"] for one in api(broker, "GET", "activity")[1] if one["can_undo"] and name in str(one)]

    eventually(deletions)
    api(broker, "POST", f"activity/{deletions()[0]}/undo")
    assert everything(kinesis, name) == before


def test_the_next_leader_has_everything(tmp_path):
    with Cluster(tmp_path, SHARED_SECRET | {"cluster.election_timeout": "2s"}) as cluster:
        wait_for_sqs(cluster)
        kinesis = kinesis_of(cluster.standby())
        stream = elaborate(kinesis, "a")
        before, page = everything(kinesis, "a"), stream.list_shards(MaxResults=2)
        rest = stream.shards()[2:]
        cluster.transfer()
        assert Anywhere(cluster, service="kinesis")("list_shards", NextToken=page["NextToken"])["Shards"] == rest
        kinesis = kinesis_of(cluster.leader())
        assert everything(kinesis, "a") == before
        records = [{"PartitionKey": "k", "Data": b""}]
        assert refused(kinesis.put_records, StreamName="a", Records=records)[0] == "AccessDeniedException"
