"""Responses on the wire, checked against botocore's models of SQS and SNS."""

import json
from typing import Any
from xml.etree import ElementTree

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError
from botocore.model import OperationModel, Shape

from wire import connect, signed

SNS = "{http://sns.amazonaws.com/doc/2010-03-31/}"
# botocore's model of SQS has no codes and statuses. These are from AWS's Smithy model.
OLD = "AWS.SimpleQueueService."
SQS_ERRORS = {
    "BatchEntryIdsNotDistinct": (OLD + "BatchEntryIdsNotDistinct", 400),
    "BatchRequestTooLong": (OLD + "BatchRequestTooLong", 400),
    "EmptyBatchRequest": (OLD + "EmptyBatchRequest", 400),
    "InvalidAttributeName": ("InvalidAttributeName", 400),
    "InvalidAttributeValue": ("InvalidAttributeValue", 400),
    "InvalidBatchEntryId": (OLD + "InvalidBatchEntryId", 400),
    "InvalidMessageContents": ("InvalidMessageContents", 400),
    "OverLimit": ("OverLimit", 403),
    "QueueDoesNotExist": (OLD + "NonExistentQueue", 400),
    "QueueNameExists": ("QueueAlreadyExists", 400),
    "ReceiptHandleIsInvalid": ("ReceiptHandleIsInvalid", 404),
    "ResourceNotFoundException": ("ResourceNotFoundException", 404),
    "TooManyEntriesInBatchRequest": (OLD + "TooManyEntriesInBatchRequest", 400),
}
# Every operation can have these, and the model does not list them.
COMMON_ERRORS = {"MissingRequiredParameterException": ("MissingParameter", 400)}


def check_json(value: Any, shape: Shape) -> None:
    if shape.type_name == "structure":
        # AWS leaves out the empty list of this result, although the model requires both.
        required = [] if shape.name == "SendMessageBatchResult" else shape.required_members
        assert set(required) <= set(value) <= set(shape.members), shape.name
        for name, member in value.items():
            check_json(member, shape.members[name])
    elif shape.type_name == "list":
        for item in value:
            check_json(item, shape.member)
    elif shape.type_name == "map":
        for key, item in value.items():
            assert not shape.key.enum or key in shape.key.enum
            check_json(item, shape.value)
    else:
        kinds = {"string": str, "blob": str, "boolean": bool, "integer": int, "long": int}
        assert type(value) is kinds[shape.type_name], shape.name


def names(element: ElementTree.Element) -> list[str]:
    assert all(child.tag.startswith(SNS) for child in element)
    return [child.tag.removeprefix(SNS) for child in element]


def check_xml(element: ElementTree.Element, shape: Shape) -> None:
    if shape.type_name == "structure":
        assert set(shape.required_members) <= set(names(element)) <= set(shape.members), shape.name
        for name, child in zip(names(element), element, strict=True):
            check_xml(child, shape.members[name])
    elif shape.type_name == "list":
        assert set(names(element)) <= {"member"}
        for child in element:
            check_xml(child, shape.member)
    elif shape.type_name == "map":
        assert set(names(element)) <= {"entry"}
        assert all(names(entry) == ["key", "value"] for entry in element)
    else:
        assert not names(element)


def check_sqs(response: Any, model: OperationModel) -> None:
    assert response.headers["Content-Type"] == "application/x-amz-json-1.0"
    body = json.loads(response.content)
    if response.status_code != 200:
        shape = body["__type"].partition("#")[2]
        assert shape in COMMON_ERRORS or shape in [each.name for each in model.error_shapes], body
        code, status = (SQS_ERRORS | COMMON_ERRORS)[shape]
        assert response.headers["x-amzn-query-error"] == f"{code};Sender"
        assert (response.status_code, set(body)) == (status, {"__type", "message"})
    elif model.output_shape:
        check_json(body, model.output_shape)
    else:
        assert body == {}


def check_sns(response: Any, model: OperationModel) -> None:
    assert response.headers["Content-Type"] == "text/xml"
    root = ElementTree.fromstring(response.content)
    assert root.findtext(f".//{SNS}RequestId") == response.headers["x-amzn-RequestId"]
    if response.status_code != 200:
        assert (root.tag, names(root)) == (f"{SNS}ErrorResponse", ["Error", "RequestId"])
        assert names(root[0]) == ["Type", "Code", "Message"]
        errors = [each.metadata["error"] for each in model.error_shapes if "error" in each.metadata]
        modelled = [("Sender", each["code"], each["httpStatusCode"]) for each in errors]
        modelled.append(("Sender", "ValidationError", 400))  # common to all operations
        assert (root[0][0].text, root[0][1].text, response.status_code) in modelled, model.name
        return
    assert root.tag == f"{SNS}{model.name}Response"
    result = [f"{model.name}Result"] if model.output_shape else []
    assert names(root) == [*result, "ResponseMetadata"]
    if result:
        check_xml(root[0], model.output_shape)


def checked(url: str, service: str) -> Any:
    """A client that checks every response. Its set `succeeded` has the names of operations."""
    client = connect(url, service=service, parameter_validation=False)
    client.succeeded = set()

    def check(http_response: Any, model: OperationModel, **_: Any) -> None:
        assert {"x-amzn-requestid", "date"} <= {name.lower() for name in http_response.headers}
        {"sqs": check_sqs, "sns": check_sns}[service](http_response, model)
        if http_response.status_code == 200:
            client.succeeded.add(model.name)

    client.meta.events.register(f"after-call.{service}", check)
    return client


def shape_of(call: Any, **parameters: Any) -> str:
    with pytest.raises(ClientError) as caught:
        call(**parameters)
    return type(caught.value).__name__


@pytest.mark.parametrize("service", ["sqs", "sns"])
def test_every_operation_is_known(url: str, service: str) -> None:
    client = checked(url, service)
    for operation in client.meta.service_model.operation_names:
        try:
            getattr(client, xform_name(operation))()
        except ClientError as error:
            assert error.response["Error"]["Code"] != "InvalidAction"
        else:
            model = client.meta.service_model.operation_model(operation)
            assert not model.input_shape.required_members, operation


def test_every_response_of_sqs(url: str, name: str) -> None:
    sqs = checked(url, "sqs")
    fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    dead = {"QueueUrl": sqs.create_queue(QueueName=f"{name}-d.fifo", Attributes=fifo)["QueueUrl"]}
    dead_arn = sqs.get_queue_attributes(**dead, AttributeNames=["All"])["Attributes"]["QueueArn"]
    assert sqs.list_dead_letter_source_queues(**dead)["queueUrls"] == []
    sqs.create_queue(QueueName=f"{name}.fifo", Attributes=fifo, tags={"a": "1"})
    queue = {"QueueUrl": sqs.get_queue_url(QueueName=f"{name}.fifo")["QueueUrl"]}
    redrive = json.dumps({"deadLetterTargetArn": dead_arn, "maxReceiveCount": 5})
    sqs.set_queue_attributes(**queue, Attributes={"RedrivePolicy": redrive})
    sqs.list_dead_letter_source_queues(**dead)
    assert "NextToken" in sqs.list_queues(QueueNamePrefix=name, MaxResults=1)
    sqs.tag_queue(**queue, Tags={"b": "2"})
    sqs.untag_queue(**queue, TagKeys=["a", "none"])
    assert sqs.list_queue_tags(**queue)["Tags"] == {"b": "2"}
    sqs.add_permission(**queue, Label="a", AWSAccountIds=["1" * 12], Actions=["SendMessage"])
    sqs.remove_permission(**queue, Label="a")

    attributes = {"s": {"DataType": "String", "StringValue": "a"},
                  "b": {"DataType": "Binary", "BinaryValue": b"\0"}}
    sqs.send_message(**queue, MessageBody="a", MessageGroupId="g", MessageAttributes=attributes)
    entries = [{"Id": str(n), "MessageBody": "b" * n, "MessageGroupId": "g"} for n in range(6)]
    assert sqs.send_message_batch(**queue, Entries=entries)["Failed"][0]["Code"] == "EmptyValue"
    assert "Failed" not in sqs.send_message_batch(**dead, Entries=entries[1:])
    first, second, *_ = ({"ReceiptHandle": each["ReceiptHandle"]} for each in sqs.receive_message(
        **queue, MaxNumberOfMessages=10, AttributeNames=["All"], MessageAttributeNames=["All"]
    )["Messages"])
    sqs.change_message_visibility(**queue, **first, VisibilityTimeout=60)
    wrong = {"Id": "a", "ReceiptHandle": "x", "VisibilityTimeout": 60}
    assert sqs.change_message_visibility_batch(**queue, Entries=[wrong])["Successful"] == []
    sqs.delete_message(**queue, **first)
    assert sqs.delete_message_batch(**queue, Entries=[{"Id": "a"} | second])["Failed"] == []

    task = sqs.start_message_move_task(SourceArn=dead_arn, MaxNumberOfMessagesPerSecond=1,
                                       DestinationArn=dead_arn.replace("-d.fifo", ".fifo"))
    sqs.list_message_move_tasks(SourceArn=dead_arn)
    sqs.cancel_message_move_task(TaskHandle=task["TaskHandle"])
    sqs.purge_queue(**queue)
    sqs.delete_queue(**queue)
    assert sqs.succeeded == set(sqs.meta.service_model.operation_names)


def test_modelled_errors_of_sqs(url: str, queue: str, name: str) -> None:
    sqs = checked(url, "sqs")

    def batch(ids: str, size: int = 1) -> str:
        entries = [{"Id": each, "MessageBody": "a" * size} for each in ids]
        return shape_of(sqs.send_message_batch, QueueUrl=queue, Entries=entries)

    assert {
        batch("aa"), batch("ab", 600_000), batch(""), batch("!"), batch("abcdefghijk"),
        shape_of(sqs.get_queue_attributes, QueueUrl=queue, AttributeNames=["a"]),
        shape_of(sqs.set_queue_attributes, QueueUrl=queue, Attributes={"DelaySeconds": "901"}),
        shape_of(sqs.send_message, QueueUrl=queue, MessageBody="\1"),
        shape_of(sqs.add_permission, QueueUrl=queue, Label="a", AWSAccountIds=["1" * 12],
                 Actions=["SendMessage"] * 8),
        shape_of(sqs.get_queue_url, QueueName=f"{name}-none"),
        shape_of(sqs.create_queue, QueueName=name, Attributes={"DelaySeconds": "1"}),
        shape_of(sqs.delete_message, QueueUrl=queue, ReceiptHandle="x"),
        shape_of(sqs.list_message_move_tasks, SourceArn=f"arn:aws:sqs:a:{'0' * 12}:{name}-none"),
    } == set(SQS_ERRORS)


def test_every_response_about_topics(url: str, name: str) -> None:
    sns = checked(url, "sns")
    arn = sns.create_topic(Name=name, Tags=[{"Key": "a", "Value": "1"}])["TopicArn"]
    topic, resource = {"TopicArn": arn}, {"ResourceArn": arn}
    sns.set_topic_attributes(**topic, AttributeName="DisplayName", AttributeValue="a")
    sns.get_topic_attributes(**topic)
    sns.list_topics()
    sns.add_permission(**topic, Label="a", AWSAccountId=["1" * 12], ActionName=["Publish"])
    sns.remove_permission(**topic, Label="a")
    sns.tag_resource(**resource, Tags=[{"Key": "b", "Value": "2"}])
    sns.untag_resource(**resource, TagKeys=["a"])
    sns.list_tags_for_resource(**resource)
    assert "DataProtectionPolicy" not in sns.get_data_protection_policy(**resource)
    made = sns.subscribe(**topic, Protocol="sqs", Endpoint=arn.replace(":sns:", ":sqs:"))
    subscription = {"SubscriptionArn": made["SubscriptionArn"]}
    sns.set_subscription_attributes(**subscription, AttributeName="FilterPolicy",
                                    AttributeValue='{"a":[1]}')
    sns.get_subscription_attributes(**subscription)
    sns.list_subscriptions()
    sns.list_subscriptions_by_topic(**topic)
    sns.publish(**topic, Message="a")
    published = sns.publish_batch(**topic, PublishBatchRequestEntries=[{"Id": "a", "Message": "a"}])
    assert published["Failed"] == []
    many = [{"Key": str(n), "Value": ""} for n in range(51)]
    assert shape_of(sns.tag_resource, **resource, Tags=many) == "TagLimitExceededException"
    assert shape_of(sns.put_data_protection_policy, **resource, DataProtectionPolicy="{}") == (
        "InvalidParameterException")
    sns.unsubscribe(**subscription)
    sns.delete_topic(**topic)
    assert shape_of(sns.get_topic_attributes, **topic) == "NotFoundException"
    assert shape_of(sns.list_tags_for_resource, **resource) == "ResourceNotFoundException"

    model = sns.meta.service_model
    about_topics = {
        operation for operation in model.operation_names
        if {"TopicArn", "ResourceArn", "SubscriptionArn"}
        & set(model.operation_model(operation).input_shape.members)
    }
    assert about_topics - sns.succeeded == {"ConfirmSubscription", "PutDataProtectionPolicy"}


def test_an_error_has_the_form_of_its_service_before_authentication(broker: Any) -> None:
    for service, action in ("sns", "ListTopics"), ("sqs", "ListQueues"), ("sts", "AssumeRole"):
        status, _, body = signed(broker.ports["aws"], "GET", f"/?Action={action}", key="unknown",
                                 service=service)
        host = "queue" if service == "sqs" else service
        assert (status, f"//{host}.amazonaws.com/doc/" in body) == (403, True), body
        assert ("<Detail/>" in body) == (service == "sqs")


def test_empty_results_in_the_query_protocol(broker: Any, queue: str) -> None:
    def response(action: str) -> str:
        return signed(broker.ports["aws"], "GET", f"/{queue.split('/', 3)[3]}?Action={action}")[2]

    assert '"><ReceiveMessageResult/><ResponseMetadata>' in response("ReceiveMessage")
    assert '2012-11-05/"><ResponseMetadata>' in response("PurgeQueue")
