"""Permissions, IAM policies, resource policies and the audit log."""

import pytest

from helpers import eventually
from iam import FIRST, allow, anonymous, deny, make_user, policy, restrict
from sqs.suite_audit import logged, recorded
from test_mqtt import api, permit
from wire import REGION, refused

from .objects import Stream, shard_id

DENIED, NOT_FOUND = "AccessDeniedException", "ResourceNotFoundException"
RECORD = {"PartitionKey": "a", "Data": b"a"}


def user(broker, name, **patterns):
    return make_user(broker, name, **patterns).client("kinesis")


def outcome(call, **parameters):
    """"ok", or the code of the refusal."""
    try:
        call(**parameters)
    except call.__self__.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def protect(kinesis, arn, *statements):
    text = policy(*({"Principal": "*"} | each for each in statements))
    kinesis.put_resource_policy(ResourceARN=arn, Policy=text)
    return text


def test_what_each_permission_allows(broker, stream, name):
    kinesis, arn = user(broker, name), {"StreamARN": stream.arn}
    calls = {
        "describe": lambda: outcome(kinesis.describe_stream, **arn),
        "tags": lambda: outcome(kinesis.list_tags_for_stream, **arn),
        "register": lambda: outcome(kinesis.register_stream_consumer, ConsumerName="a", **arn),
        "deregister": lambda: outcome(kinesis.deregister_stream_consumer, ConsumerName="a", **arn),
        "tag": lambda: outcome(kinesis.add_tags_to_stream, Tags={"a": "b"}, **arn),
        "policy": lambda: outcome(kinesis.put_resource_policy, ResourceARN=stream.arn,
                                  Policy=policy(allow(Principal={"AWS": FIRST}))),
        "retention": lambda: outcome(kinesis.increase_stream_retention_period,
                                     RetentionPeriodHours=25, **arn),
        "merge": lambda: outcome(kinesis.merge_shards, ShardToMerge=shard_id(0),
                                 AdjacentShardToMerge=shard_id(1), **arn),
        "delete": lambda: outcome(kinesis.delete_stream, **arn),
    }
    exchange, shards = f"^{stream.name}$", f"^{stream.name}-"
    for patterns, allowed in [
        ({}, ""),
        ({"write": exchange}, "describe tags"),
        ({"read": shards}, "describe tags register deregister"),
        ({"configure": exchange}, "describe tags register deregister tag policy"),
        ({"configure": f"{exchange}|{shards}"}, " ".join(calls)),
    ]:
        permit(broker, name, **{"configure": "^$", "write": "^$", "read": "^$"} | patterns)
        expected = {what: "ok" if what in allowed.split() else DENIED for what in calls}
        assert {what: call() for what, call in calls.items()} == expected, patterns
    assert outcome(kinesis.describe_stream, **arn) == NOT_FOUND
    assert outcome(kinesis.describe_stream, StreamName="missing") == DENIED
    assert outcome(kinesis.create_stream, StreamName=stream.name) == DENIED
    assert outcome(kinesis.update_account_settings,
                   MinimumThroughputBillingCommitment={"Status": "ENABLED"}) == DENIED


def test_lists_have_only_what_the_user_may_use(broker, kinesis, name):
    for end, shards in [("a", 2), ("b", 1), ("c", None), ("d", 3)]:
        Stream(kinesis, shards, f"{name}.{end}")
    own = user(broker, name, configure="^$", write=rf"^{name}\.[ac]$", read=rf"^{name}\.d-2$")
    pages = list(own.get_paginator("list_streams").paginate(PaginationConfig={"PageSize": 2}))
    assert [(page["StreamNames"], page["HasMoreStreams"]) for page in pages] == [
        ([f"{name}.a", f"{name}.c"], True), ([f"{name}.d"], False)]
    modes = [one["StreamModeDetails"]["StreamMode"] for one in pages[0]["StreamSummaries"]]
    assert modes == ["PROVISIONED", "ON_DEMAND"]
    assert own.list_streams(ExclusiveStartStreamName=f"{name}.c")["StreamNames"] == [f"{name}.d"]
    assert own.describe_limits().items() >= {"OpenShardCount": 5, "OnDemandStreamCount": 1}.items()


def test_identity_policies_name_actions_streams_and_consumers(broker, stream, name):
    kinesis, consumer = user(broker, name), stream.register()
    restrict(broker, name, allow("kinesis:Describe*", Resource=f"{stream.arn}/consumer/app:*"))
    assert outcome(kinesis.describe_stream_consumer, ConsumerARN=consumer) == "ok"
    assert outcome(kinesis.describe_stream_consumer, StreamARN=stream.arn, ConsumerName="app") == "ok"
    assert outcome(kinesis.list_streams) == DENIED
    assert refused(kinesis.describe_stream, StreamName=stream.name) == (DENIED, (
        f"User: arn:aws:iam::{FIRST}:user/{name} is not authorized to perform: kinesis:DescribeStream "
        f"on resource: {stream.arn} because no identity-based policy allows the "
        "kinesis:DescribeStream action"))
    restrict(broker, name, allow("kinesis:PutRecord", Resource=stream.arn))
    assert outcome(kinesis.put_record, StreamName=stream.name, **RECORD) == "ok"
    assert outcome(kinesis.put_records, StreamName=stream.name, Records=[RECORD]) == DENIED


def test_conditions_on_tags(broker, stream, name):
    kinesis = user(broker, name)
    own = allow("kinesis:*", Condition={"StringEquals": {"aws:ResourceTag/team": "blue"}})
    restrict(broker, name, own, deny(Condition={"ForAnyValue:StringEquals": {"aws:TagKeys": "owner"}}))
    for team, expected in [("blue", "ok"), ("red", DENIED)]:
        stream.add_tags_to_stream(Tags={"team": team})
        assert outcome(kinesis.put_record, StreamName=stream.name, **RECORD) == expected
        assert outcome(kinesis.create_stream, StreamName=name, Tags={"team": team}) == expected
    assert outcome(kinesis.remove_tags_from_stream, StreamName=name, TagKeys=["owner"]) == DENIED
    restrict(broker, name, allow(["kinesis:CreateStream", "kinesis:RegisterStreamConsumer"]))
    for call, parameters in [
        (kinesis.create_stream, {"StreamName": f"{name}.b", "ShardCount": 1}),
        (kinesis.register_stream_consumer, {"StreamARN": stream.arn, "ConsumerName": "a"}),
    ]:
        assert outcome(call, Tags={"a": "b"}, **parameters) == DENIED, "tagging is an action too"
        assert outcome(call, **parameters) == "ok"


def test_resource_policies_are_stored_and_cannot_lock_out_administrators(kinesis, stream):
    consumer = stream.register()
    for arn, call in [(consumer, lambda: kinesis.describe_stream_consumer(ConsumerARN=consumer)),
                      (stream.arn, lambda: stream.put_record(**RECORD))]:
        assert kinesis.get_resource_policy(ResourceARN=arn)["Policy"] == "{}"
        assert refused(kinesis.delete_resource_policy, ResourceARN=arn)[0] == NOT_FOUND
        code, message = refused(protect, kinesis, arn, deny("kinesis:PutRekord"))
        assert code == "InvalidArgumentException" and "spelling" in message
        call()
        text = protect(kinesis, arn, deny())
        assert refused(call)[0] == DENIED
        assert kinesis.get_resource_policy(ResourceARN=arn)["Policy"] == text
        kinesis.delete_resource_policy(ResourceARN=arn)
        call()


def test_another_account_needs_both_policies_and_the_permission(broker, kinesis, stream, name):
    api(broker, "PUT", f"vhosts/{name}", {})
    signer = make_user(broker, name, name)
    permit(broker, name)
    restrict(broker, name, allow("kinesis:*"), vhost=name)
    other, arn = signer.client("kinesis"), {"StreamARN": stream.arn}
    own = Stream(other, name=stream.name)
    assert own.arn == f"arn:aws:kinesis:{REGION}:{signer.arn().split(':')[4]}:stream/{stream.name}"
    assert outcome(other.put_record, **arn, **RECORD) == DENIED
    protect(kinesis, stream.arn, allow("kinesis:*", Principal={"AWS": signer.arn()}))
    assert outcome(other.put_record, **arn, **RECORD) == "ok"
    assert outcome(other.delete_resource_policy, ResourceARN=stream.arn) == DENIED
    permit(broker, name, write="^$")
    assert outcome(other.put_record, **arn, **RECORD) == DENIED
    protect(kinesis, stream.arn, allow())
    unsigned = anonymous(broker).client("kinesis")
    assert outcome(unsigned.put_record, **arn, **RECORD) == "MissingAuthenticationTokenException"


@pytest.mark.parametrize("of_consumer", [False, True])
def test_changes_are_in_the_audit_log(broker, name, of_consumer):
    kinesis = user(broker, name)
    stream = Stream(kinesis, name=name)
    consumer = stream.register()
    arn, shown = (consumer, f"{name}/consumer/app") if of_consumer else (stream.arn, name)
    protect(kinesis, arn, allow("kinesis:ListShards"))
    stream.add_tags_to_stream(Tags={"a": "b"})
    protect(kinesis, arn, allow())
    kinesis.delete_resource_policy(ResourceARN=arn)
    stream.split_shard(ShardToSplit=shard_id(0), NewStartingHashKey="5")
    stream.delete_stream(EnforceConsumerDeletion=True)
    created, changed, deleted = [(name, action) for action in ("created", "changed", "deleted")]
    eventually(lambda: recorded(broker, "stream", f"{name}-2") == [created, deleted])
    assert all('protocol="Kinesis"' in line for line in logged(broker, "stream", f"{name}-2"))
    assert recorded(broker, "data_stream_access_policy", shown) == [created, changed, deleted]
    assert recorded(broker, "data_stream", name)[:6] == [created] + [changed] * 5
    eventually(lambda: logged(broker, "data_stream_access_policy", name))
    assert "kinesis:ListShards" in logged(broker, "data_stream_access_policy", name)[0]
