"""The classes of AWS's errors in the broker's source, against botocore's service models."""

import re
from pathlib import Path

import botocore.session
import pytest
from botocore.retries.standard import ThrottledRetryableChecker, TransientRetryableChecker

SOURCE = Path(__file__).resolve().parents[3] / "src"
AWS = SOURCE / "services/bridge/src/aws"
OPERATIONS = {
    "sqs": [
        "SendMessageBatch",
        "GetQueueAttributes",
        "ReceiveMessage",
        "DeleteMessageBatch",
        "ChangeMessageVisibilityBatch",
        # The entries of batches fail with the errors of these.
        "SendMessage",
        "DeleteMessage",
        "ChangeMessageVisibility",
    ],
    "sns": ["PublishBatch", "GetTopicAttributes", "Publish"],
    "kinesis": [
        "PutRecords",
        "DescribeStreamSummary",
        "ListShards",
        "GetShardIterator",
        "GetRecords",
    ],
    "lambda": ["Invoke"],
    "s3": [
        "PutObject",
        "GetObject",
        "DeleteObject",
        "ListObjectsV2",
        "CreateMultipartUpload",
        "UploadPart",
        "CompleteMultipartUpload",
        "AbortMultipartUpload",
    ],
}
RETRIED = {"Server", "Transient", "Throttled"}


def table(name):
    source = (SOURCE / "support/outbound/src/aws/errors/tables.rs").read_text()
    body = re.search(rf"const {name.upper()}: Table = &\[(.*?)\n\];", source, re.DOTALL)[1]
    rows = re.findall(r'\("([\w.]+)", (\w+)\)', body)
    assert len(rows) == len(dict(rows)) == body.count('("')
    return dict(rows)


def model(service):
    return botocore.session.get_session().get_service_model(service)


@pytest.mark.parametrize("service", OPERATIONS)
def test_each_modelled_error_has_a_class_that_agrees_with_its_model(service):
    classes, operation = table("common") | table(service), model(service).operation_model
    shapes = {it.error_code: it for name in OPERATIONS[service] for it in operation(name).error_shapes}
    assert shapes
    assert shapes.keys() - classes.keys() == set()
    for code, shape in shapes.items():
        found, traits = classes[code], shape.metadata.get("error", {})
        status = traits.get("httpStatusCode", 400)
        if shape._shape_model.get("fault") or status >= 500 or status == 408:
            assert found in RETRIED, code
        else:
            assert found != "Server", code
        if traits.get("senderFault"):
            assert found != "Server", code
        if status == 429 or re.search("Throttl|ThroughputExceeded", code):
            assert found == "Throttled", code
        if status == 413:
            assert found == "Message", code
        # Only an object in S3 belongs to one message.
        if status in (401, 403, 404) and service != "s3":
            assert found == "Configuration", code


@pytest.mark.parametrize("service", OPERATIONS)
def test_what_botocore_retries_is_retried(service):
    classes = table("common") | table(service)
    # Only DynamoDB and EC2 return these.
    foreign = {"TransactionInProgressException"} | ({"EC2ThrottledException"} - classes.keys())
    for code in set(ThrottledRetryableChecker._THROTTLED_ERROR_CODES) - foreign:
        assert classes[code] == "Throttled", code
    for code in TransientRetryableChecker._TRANSIENT_ERROR_CODES:
        assert classes[code] in RETRIED, code


@pytest.mark.parametrize("service", ["sqs", "sns", "kinesis"])
def test_each_operation_that_the_bridge_names_is_checked(service):
    source = "".join(file.read_text() for file in AWS.rglob("*.rs"))
    named = set(re.findall(r'"([A-Z]\w+)"', source)) & set(model(service).operation_names)
    assert named and named <= set(OPERATIONS[service])
