"""The operations of Firehose. Every response is checked against botocore's model."""

import pytest

from helpers import eventually
from iam import allow, deny, make_user, restrict
from kinesis.objects import Stream
from test_mqtt import api, permit
from wire import REGION, refused

from .objects import ACCOUNT, ROLE
from .streams import DESTINATION_ID, LONG_BUFFERING, DeliveryStream, client, from_kinesis, to_bucket

INVALID, VALIDATION, DENIED = "InvalidArgumentException", "ValidationException", "AccessDeniedException"
NOT_FOUND = "ResourceNotFoundException"
KEY = f"arn:aws:kms:{REGION}:{ACCOUNT}:key/1234"
QUIET = to_bucket("quiet", BufferingHints=LONG_BUFFERING)


@pytest.fixture(scope="module")
def firehose(broker):
    return client(broker, parameter_validation=False)


def test_the_life_of_a_delivery_stream(broker, firehose):
    stream = DeliveryStream(firehose, {"RoleARN": ROLE, "BucketARN": "arn:aws:s3:::events"},
                            DirectPutSourceConfiguration={"ThroughputHintInMBs": 5})
    assert stream.arn == f"arn:aws:firehose:{REGION}:{ACCOUNT}:deliverystream/{stream.name}"
    assert refused(DeliveryStream, firehose, QUIET, stream.name)[0] == "ResourceInUseException"
    described = stream.describe()
    assert described.items() >= {
        "DeliveryStreamARN": stream.arn, "DeliveryStreamStatus": "ACTIVE", "VersionId": "1",
        "DeliveryStreamType": "DirectPut",
        "DeliveryStreamEncryptionConfiguration": {"Status": "DISABLED"},
        "Source": {"DirectPutSourceDescription": {"ThroughputHintInMBs": 5}},
    }.items()
    s3 = described["Destinations"][0]["ExtendedS3DestinationDescription"]
    assert s3["BufferingHints"] == {"SizeInMBs": 5, "IntervalInSeconds": 300}
    assert s3["CompressionFormat"] == "UNCOMPRESSED"
    rest = stream.describe_delivery_stream(ExclusiveStartDestinationId=DESTINATION_ID)
    assert rest["DeliveryStreamDescription"]["Destinations"] == []

    stream.update(Prefix="new/")
    described = stream.describe()
    assert described["Destinations"][0]["ExtendedS3DestinationDescription"] == s3 | {"Prefix": "new/"}
    assert described["VersionId"] == "2" and "LastUpdateTimestamp" in described
    for version, destination, code in [("1", DESTINATION_ID, "ConcurrentModificationException"),
                                       ("2", "other", INVALID)]:
        assert refused(stream.update_destination, CurrentDeliveryStreamVersionId=version,
                       DestinationId=destination, ExtendedS3DestinationUpdate={})[0] == code

    stream.delete_delivery_stream()
    for operation in (stream.describe, stream.delete_delivery_stream, lambda: stream.put(b"a")):
        assert refused(operation) == (
            NOT_FOUND, f"Firehose {stream.name} under account {ACCOUNT} not found.")

    def audited():
        lines = [line for line in broker.output if "definition changed" in line and stream.name in line]
        return [("delivery_stream" in line, line.split('action="')[1].split('"')[0]) for line in lines]

    eventually(lambda: len(audited()) >= 3)
    assert audited() == [(True, "created"), (True, "changed"), (True, "deleted")]


def test_lists_are_paged_and_show_what_the_user_may_use(broker, firehose, kinesis, name):
    names = [f"{name}-{number:02}" for number in range(12)]
    for one in names[:-1]:
        DeliveryStream(firehose, QUIET, one)
    DeliveryStream(firehose, QUIET, names[-1], **from_kinesis(Stream(kinesis).arn))
    own = make_user(broker, name, configure="^$", read="^$", write=f"^{name}").client("firehose")

    def listed(**parameters):
        page = own.list_delivery_streams(**parameters)
        return page["DeliveryStreamNames"], page["HasMoreDeliveryStreams"]

    assert listed() == (names[:10], True)
    assert listed(ExclusiveStartDeliveryStreamName=names[9], Limit=2) == (names[10:], False)
    assert listed(DeliveryStreamType="KinesisStreamAsSource") == (names[-1:], False)
    assert firehose.list_delivery_streams(Limit=1)["HasMoreDeliveryStreams"]


def test_tags(firehose):
    stream = DeliveryStream(firehose, QUIET, Tags=[{"Key": "b", "Value": "1"}, {"Key": "c"}])
    stream.tag_delivery_stream(Tags=[{"Key": "a", "Value": "é 2"}, {"Key": "b", "Value": "3"}])
    stream.untag_delivery_stream(TagKeys=["c", "unknown"])
    first = stream.list_tags_for_delivery_stream(Limit=1)
    rest = stream.list_tags_for_delivery_stream(ExclusiveStartTagKey="a")
    assert (first["Tags"], first["HasMoreTags"]) == ([{"Key": "a", "Value": "é 2"}], True)
    assert (rest["Tags"], rest["HasMoreTags"]) == ([{"Key": "b", "Value": "3"}], False)
    for count, key, code in [(49, "k", "LimitExceededException"), (51, "k", VALIDATION),
                             (1, "aws:", VALIDATION), (1, "<", VALIDATION)]:
        tags = [{"Key": f"{key}{number}"} for number in range(count)]
        assert refused(stream.tag_delivery_stream, Tags=tags)[0] == code
    assert stream.describe()["VersionId"] == "1"


def test_a_customer_managed_key_needs_its_arn(firehose):
    stream = DeliveryStream(firehose, QUIET)
    key = {"KeyType": "CUSTOMER_MANAGED_CMK", "KeyARN": KEY}
    stream.stop_delivery_stream_encryption()
    assert stream.describe()["DeliveryStreamEncryptionConfiguration"] == {"Status": "DISABLED"}
    code, message = refused(stream.start_delivery_stream_encryption,
                            DeliveryStreamEncryptionConfigurationInput=key | {"KeyARN": None})
    assert code == INVALID and "KeyARN" in message


def test_limits_of_puts(broker, firehose, kinesis):
    stream, largest = DeliveryStream(firehose, to_bucket("quiet")), bytes(1000 * 1024)
    stream.update(BufferingHints={"SizeInMBs": 128, "IntervalInSeconds": 900})
    for records, code in [([], VALIDATION), ([b""] * 501, VALIDATION),
                          ([largest + b"x"], VALIDATION), ([largest[:900_000]] * 5, INVALID)]:
        assert refused(stream.put, *records)[0] == code
    answer = stream.put_record_batch(Records=[{"Data": largest}] + [{"Data": b""}] * 499)
    assert len({one["RecordId"] for one in answer["RequestResponses"]}) == 500
    stream.wait_for(broker, state="buffering", lag=500, lag_bytes=len(largest))
    reader = DeliveryStream(firehose, QUIET, **from_kinesis(Stream(kinesis).arn))
    assert refused(reader.put, b"a")[0] == INVALID
    assert refused(reader.start_delivery_stream_encryption)[0] == INVALID


def test_what_cannot_work_is_refused_in_words(firehose, name):
    kinesis = f"arn:aws:kinesis:{REGION}:{ACCOUNT}:stream/{name}"
    for s3, more, words in [
        (QUIET, {"DeliveryStreamType": "MSKAsSource"}, "MSKAsSource is not supported"),
        (QUIET, {"DatabaseSourceConfiguration": {}}, "DatabaseSourceConfiguration is not supported"),
        (QUIET, {"DeliveryStreamType": "KinesisStreamAsSource"}, "must be given together"),
        (QUIET, from_kinesis(kinesis), "does not exist"),
        (QUIET, from_kinesis(kinesis.replace(ACCOUNT, "1" * 12)), "must be in the account"),
        (None, {"SnowflakeDestinationConfiguration": {}}, "Snowflake"),
        (None, {"IcebergDestinationConfiguration": {}}, "Iceberg"),
        (None, {}, "Exactly one destination"),
    ]:
        code, message = refused(DeliveryStream, firehose, s3, name, **more)
        assert code == INVALID and words in message, message
    assert refused(DeliveryStream, firehose, QUIET, "a b")[0] == VALIDATION
    assert refused(firehose.describe_delivery_stream, DeliveryStreamName=name)[0] == NOT_FOUND


def test_permissions_of_the_broker(broker, firehose, kinesis, functions, name):
    own = make_user(broker, name).client("firehose")
    processing = {"Enabled": True, "Processors": [functions.add(dict)]}
    s3, source = QUIET | {"ProcessingConfiguration": processing}, Stream(kinesis)
    for patterns, missing in [
        ({"configure": "^$"}, name),
        ({"read": f"^{source.name}"}, name),
        ({"write": r"^lambda\."}, "s3.quiet"),
        ({"write": r"^s3\.quiet$"}, "lambda.f-"),
        ({"read": f"^{name}$"}, f"{source.name}-0"),
    ]:
        permit(broker, name, **patterns)
        code, message = refused(DeliveryStream, own, s3, name, **from_kinesis(source.arn))
        assert code == DENIED and f"'{missing}" in message, message

    # Nor may this user redirect what another user's delivery stream reads.
    stream = DeliveryStream(firehose, QUIET, name, **from_kinesis(source.arn))
    stream.firehose = own
    assert refused(stream.update, Prefix="mine/")[0] == DENIED

    direct = DeliveryStream(firehose, QUIET)
    direct.firehose = own
    permit(broker, name, configure="^$", read="^$", write=f"^{direct.name}$")
    direct.put(b"a")
    assert direct.describe()["VersionId"] == "1"
    for operation in (direct.delete_delivery_stream, direct.stop_delivery_stream_encryption,
                      direct.update, stream.describe, lambda: stream.put(b"a")):
        assert refused(operation)[0] == DENIED


def test_iam_policies(broker, firehose, kinesis, name):
    own = make_user(broker, name).client("firehose")
    ours = DeliveryStream(firehose, QUIET, Tags=[{"Key": "team", "Value": "a"}])
    theirs = DeliveryStream(firehose, QUIET)
    ours.firehose = theirs.firehose = own
    restrict(broker, name, allow("firehose:PutRecordBatch", Resource=theirs.arn),
             allow("firehose:*", Condition={"StringEquals": {"aws:ResourceTag/team": "a"}}),
             deny("firehose:DeleteDeliveryStream"))
    theirs.put(b"a")
    ours.put_record(Record={"Data": b"a"})
    for operation in (theirs.describe, ours.delete_delivery_stream, own.list_delivery_streams,
                      lambda: theirs.put_record(Record={"Data": b"a"})):
        assert refused(operation)[0] == DENIED
    restrict(broker, name, allow("firehose:*"))
    code, message = refused(DeliveryStream, own, QUIET, **from_kinesis(Stream(kinesis).arn))
    assert code == DENIED and "kinesis:GetRecords" in message


def test_the_buffer_is_hidden(broker, firehose, url):
    stream = DeliveryStream(firehose, QUIET)
    stream.put(b"private")
    hidden = f"amq.stream.firehose.{stream.name}"
    assert api(broker, "GET", f"queues/%2F/{hidden}")[1]["name"] == hidden
    assert "amq.stream" not in str(api(broker, "GET", "definitions")[1])
    sqs = client(broker, "sqs")
    assert refused(sqs.send_message, QueueUrl=f"{url}/{ACCOUNT}/{hidden}", MessageBody="a")
