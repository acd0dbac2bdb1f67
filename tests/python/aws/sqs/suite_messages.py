"""Standard queues: sending, receiving, visibility, delays, batches."""

import threading
import time

import pytest

from helpers import eventually
from test_mqtt import api
from wire import bodies, connect, refused

pytestmark = pytest.mark.sqs_query

ALL = {"MessageAttributeNames": ["All"], "AttributeNames": ["All"]}


def text(value, kind="String"):
    return {"DataType": kind, "StringValue": value}


def receive(sqs, queue, **more):
    return sqs.receive_message(QueueUrl=queue, **{"MaxNumberOfMessages": 10} | more)


def test_empty_receives_omit_messages(sqs, queue):
    assert "Messages" not in receive(sqs, queue)
    started = time.monotonic()
    assert "Messages" not in receive(sqs, queue, WaitTimeSeconds=1)
    assert 0.9 < time.monotonic() - started < 15


def test_bodies_come_as_they_were_sent(sqs, queue):
    sent = ["plain", "é€😀", " \t\r\n<&>\"'\\ ", "\r", "{\"a\": [1]}", "\x7f\ufffd", "x" * 1_000_000]
    for body in sent:
        sqs.send_message(QueueUrl=queue, MessageBody=body)
    got = []
    while len(got) < len(sent):
        got += bodies(receive(sqs, queue, WaitTimeSeconds=1))
    assert sorted(got) == sorted(sent)


def test_characters_that_xml_lacks_are_refused(sqs, queue):
    for body in ("a\x01", "\uffff"):
        assert refused(sqs.send_message, QueueUrl=queue, MessageBody=body)[0] == (
            "InvalidMessageContents")
    entries = [{"Id": "bad", "MessageBody": "\x01"}, {"Id": "good", "MessageBody": "a"}]
    answer = sqs.send_message_batch(QueueUrl=queue, Entries=entries)
    assert [entry["Id"] for entry in answer["Successful"]] == ["good"]
    assert [(entry["Id"], entry["Code"], entry["SenderFault"]) for entry in answer["Failed"]] == [
        ("bad", "InvalidMessageContents", True)]


def test_ranges_are_refused_in_the_words_of_aws(sqs, queue):
    for parameters, message in [
        ({"MaxNumberOfMessages": 11},
         ("Value 11 for parameter MaxNumberOfMessages is invalid. Reason: Must be between 1 and 10, "
          "if provided.")),
        ({"WaitTimeSeconds": 21}, "Must be >= 0 and <= 20"),
        ({"WaitTimeSeconds": -1}, "Must be >= 0 and <= 20"),
        ({"VisibilityTimeout": 43201}, "Must be between 0 and 43200"),
    ]:
        told = refused(sqs.receive_message, QueueUrl=queue, **parameters)
        assert told[0] == "InvalidParameterValue"
        assert message in told[1]
    told = refused(sqs.send_message, QueueUrl=queue, MessageBody="")
    assert told == ("MissingParameter", "The request must contain the parameter MessageBody.")


def test_oversized_messages(sqs, queue):
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"MaximumMessageSize": "1024"})
    sqs.send_message(QueueUrl=queue, MessageBody="x" * 1024)
    told = refused(sqs.send_message, QueueUrl=queue, MessageBody="x" * 1025)
    assert told == ("InvalidParameterValue", ("One or more parameters are invalid. Reason: Message "
                                              "must be shorter than 1024 bytes."))
    # Names and types of attributes count, too.
    told = refused(sqs.send_message, QueueUrl=queue, MessageBody="x" * 1016,
                   MessageAttributes={"a": text("bc")})
    assert told[0] == "InvalidParameterValue"
    entries = [{"Id": "1", "MessageBody": "x" * 1025}, {"Id": "2", "MessageBody": "a"}]
    answer = sqs.send_message_batch(QueueUrl=queue, Entries=entries)
    assert [entry["Id"] for entry in answer["Successful"]] == ["2"]
    assert "cannot be validated" in answer["Failed"][0]["Message"]

    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"MaximumMessageSize": "1048576"})
    entries = [{"Id": "1", "MessageBody": "x" * 1_048_576}, {"Id": "2", "MessageBody": "a"}]
    told = refused(sqs.send_message_batch, QueueUrl=queue, Entries=entries)
    assert told == ("AWS.SimpleQueueService.BatchRequestTooLong", (
        "Batch requests cannot be longer than 1048576 bytes. You have sent 1048577 bytes."))


def test_wrong_batches_fail_whole(sqs, queue):
    def send(ids):
        entries = [{"Id": name, "MessageBody": "a"} for name in ids]
        return refused(sqs.send_message_batch, QueueUrl=queue, Entries=entries)
    prefix = "AWS.SimpleQueueService."
    assert send(map(str, range(20))) == (
        prefix + "TooManyEntriesInBatchRequest",
        "Maximum number of entries per request are 10. You have sent 20.")
    assert send([])[0] == prefix + "EmptyBatchRequest"
    assert send(["a", "a"])[0] == prefix + "BatchEntryIdsNotDistinct"
    for name in ("", "a:b", "a" * 81):
        assert send([name])[0] == prefix + "InvalidBatchEntryId"
    assert bodies(receive(sqs, queue)) == []


def test_attributes_are_filtered_by_name_and_beginning(sqs, queue):
    attributes = {"Hello": text("There"), "General": text("Kenobi"), "Help.Me": text("Me"),
                  "Count": text("5", "Number.int"),
                  "Bytes": {"DataType": "Binary", "BinaryValue": b"\0\xff"}}
    sqs.send_message(QueueUrl=queue, MessageBody="a", MessageAttributes=attributes)
    for asked, names in [
        ([], set()), (["All"], set(attributes)), (["*"], set(attributes)), ([".*"], set(attributes)),
        (["Hel.*"], {"Hello", "Help.Me"}), (["Help", "Hello"], {"Hello"}), (["nothing"], set()),
        (["!\"§(?"], set()),
    ]:
        more = {"MessageAttributeNames": asked} if asked else {}
        [message] = receive(sqs, queue, VisibilityTimeout=0, **more)["Messages"]
        got = message.get("MessageAttributes", {})
        assert got == {name: attributes[name] for name in names}, asked


def test_attributes_that_aws_refuses(sqs, queue):
    def send(name, value):
        return refused(sqs.send_message, QueueUrl=queue, MessageBody="a",
                       MessageAttributes={name: value})
    assert send("X", text("")) == (
        "InvalidParameterValue",
        "Message (user) attribute 'X' must contain a non-empty value of type 'String'.")
    for name in ("!\"§(?", "aWs.x", "AMAZON.x", ".a", "a..b"):
        assert send(name, text("a"))[0] == "InvalidParameterValue", name
    assert send("X", text("a", "Text"))[0] == "InvalidParameterValue"
    assert send("X", text("a\x08"))[0] == "InvalidParameterValue", "bodies have another code"
    sqs.send_message(QueueUrl=queue, MessageBody="a",
                     MessageAttributes={"attr.1øßä": text("a", "String.custom")})


def test_what_sqs_says_of_a_message(sqs, queue):
    header = "Root=1-5759e988-bd862e3fe1be46a994272793"
    before = time.time() * 1000 - 1000
    sent = sqs.send_message(
        QueueUrl=queue, MessageBody="a", MessageGroupId="fair",
        MessageSystemAttributes={"AWSTraceHeader": text(header)})
    [first] = receive(sqs, queue, VisibilityTimeout=0, **ALL)["Messages"]
    assert first["MessageId"] == sent["MessageId"]
    told = first["Attributes"]
    assert (told["SenderId"], told["ApproximateReceiveCount"]) == ("guest", "1")
    assert (told["AWSTraceHeader"], told["MessageGroupId"]) == (header, "fair")
    assert before < int(told["SentTimestamp"]) <= int(told["ApproximateFirstReceiveTimestamp"])
    assert "SequenceNumber" not in told
    time.sleep(0.01)
    [second] = receive(sqs, queue, VisibilityTimeout=0, **ALL)["Messages"]
    again = second["Attributes"]
    assert again["ApproximateReceiveCount"] == "2"
    for name in ("SentTimestamp", "ApproximateFirstReceiveTimestamp"):
        assert again[name] == told[name]
    [third] = receive(sqs, queue, AttributeNames=["SenderId"])["Messages"]
    assert third["Attributes"] == {"SenderId": "guest"}


def test_groups_of_standard_queues_are_checked_and_hold_nothing_up(sqs, queue):
    for group in ("", "group 123", "g" * 129):
        code, message = refused(sqs.send_message, QueueUrl=queue, MessageBody="a",
                                MessageGroupId=group)
        assert code == "InvalidParameterValue"
        assert message.endswith("MessageGroupId can only include alphanumeric and punctuation "
                                "characters. 1 to 128 in length.")
    for body in ("a", "b"):
        sqs.send_message(QueueUrl=queue, MessageBody=body, MessageGroupId="g")
    got = [bodies(sqs.receive_message(QueueUrl=queue)) for _ in range(2)]
    assert sorted(got) == [["a"], ["b"]]


def test_visibility(sqs, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    started = time.monotonic()
    [first] = receive(sqs, queue, VisibilityTimeout=1)["Messages"]
    [again] = receive(sqs, queue, WaitTimeSeconds=20, VisibilityTimeout=30)["Messages"]
    assert time.monotonic() - started > 0.9, "it was not hidden"
    assert again["ReceiptHandle"] != first["ReceiptHandle"]
    sqs.change_message_visibility(QueueUrl=queue, ReceiptHandle=again["ReceiptHandle"],
                                  VisibilityTimeout=0)
    assert bodies(receive(sqs, queue, VisibilityTimeout=1)) == ["a"]


def test_a_message_has_one_timeout_for_all_its_handles(sqs, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    [first] = receive(sqs, queue, VisibilityTimeout=0)["Messages"]
    assert bodies(receive(sqs, queue)) == ["a"]
    sqs.change_message_visibility(QueueUrl=queue, ReceiptHandle=first["ReceiptHandle"],
                                  VisibilityTimeout=0)
    assert bodies(receive(sqs, queue, WaitTimeSeconds=5)) == ["a"]


def test_a_timeout_of_0_gives_each_message_once(sqs, queue):
    for body in "abc":
        sqs.send_message(QueueUrl=queue, MessageBody=body)
    for _ in range(2):
        assert sorted(bodies(receive(sqs, queue, VisibilityTimeout=0))) == ["a", "b", "c"]


def test_messages_are_deleted_by_any_handle_and_repeatedly(sqs, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    [message] = receive(sqs, queue, VisibilityTimeout=1)["Messages"]
    # Somebody else has it when it is deleted.
    assert bodies(receive(sqs, queue, WaitTimeSeconds=5, VisibilityTimeout=1)) == ["a"]
    for _ in range(3):
        sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    assert bodies(receive(sqs, queue, WaitTimeSeconds=2)) == []
    # Nobody has it.
    sqs.send_message(QueueUrl=queue, MessageBody="b")
    [message] = receive(sqs, queue, VisibilityTimeout=0)["Messages"]
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    assert bodies(receive(sqs, queue)) == []


def test_visibility_after_it_ran_out_and_after_a_delete(sqs, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    [message] = receive(sqs, queue, VisibilityTimeout=1)["Messages"]
    change = {"QueueUrl": queue, "ReceiptHandle": message["ReceiptHandle"]}
    time.sleep(1.3)
    sqs.change_message_visibility(**change, VisibilityTimeout=30)
    assert bodies(receive(sqs, queue)) == [], "it is hidden again"
    sqs.delete_message(**change)
    code, text_of_error = refused(sqs.change_message_visibility, **change, VisibilityTimeout=5)
    assert code == "InvalidParameterValue"
    assert text_of_error.endswith("Message does not exist or is not available for visibility timeout "
                                  "change.")


def test_twelve_hours_are_the_limit_and_no_cut(sqs, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    [message] = receive(sqs, queue)["Messages"]
    change = {"QueueUrl": queue, "ReceiptHandle": message["ReceiptHandle"]}
    sqs.change_message_visibility(**change, VisibilityTimeout=43_000)
    time.sleep(1.1)
    assert refused(sqs.change_message_visibility, **change, VisibilityTimeout=43_200)[0] == (
        "InvalidParameterValue")


def test_handles_of_others_are_invalid(sqs, queue, name):
    told = refused(sqs.delete_message, QueueUrl=queue, ReceiptHandle="garbage")
    assert told == ("ReceiptHandleIsInvalid",
                    "The input receipt handle \"garbage\" is not a valid receipt handle.")
    other = sqs.create_queue(QueueName=f"{name}-other")["QueueUrl"]
    sqs.send_message(QueueUrl=other, MessageBody="a")
    [message] = receive(sqs, other)["Messages"]
    told = refused(sqs.delete_message, QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    assert told[0] == "ReceiptHandleIsInvalid"


def test_batches_of_deletes_and_changes(sqs, queue):
    entries = [{"Id": str(number), "MessageBody": str(number)} for number in range(10)]
    answer = sqs.send_message_batch(QueueUrl=queue, Entries=entries)
    assert (len(answer["Successful"]), "Failed" in answer) == (10, False)
    messages = receive(sqs, queue)["Messages"]
    assert len(messages) == 10
    handles = [message["ReceiptHandle"] for message in messages]
    entries = [{"Id": str(at), "ReceiptHandle": handle, "VisibilityTimeout": 0}
               for at, handle in enumerate(handles[:5])]
    assert len(sqs.change_message_visibility_batch(QueueUrl=queue, Entries=entries)["Successful"]) == 5
    assert len(receive(sqs, queue)["Messages"]) == 5
    entries = [{"Id": str(at), "ReceiptHandle": handle} for at, handle in enumerate(handles[:9])]
    answer = sqs.delete_message_batch(QueueUrl=queue,
                                      Entries=[*entries, {"Id": "bad", "ReceiptHandle": "x"}])
    assert len(answer["Successful"]) == 9
    assert [(entry["Id"], entry["Code"]) for entry in answer["Failed"]] == [
        ("bad", "ReceiptHandleIsInvalid")]
    counts = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    assert (counts["ApproximateNumberOfMessages"],
            counts["ApproximateNumberOfMessagesNotVisible"]) == ("0", "1")


def test_long_polls_are_woken_by_whatever_becomes_visible(sqs, queue):
    def polled(after):
        """How long a poll takes that begins before `after` is done."""
        answer = {}

        def poll():
            answer["got"] = bodies(receive(sqs, queue, WaitTimeSeconds=20, VisibilityTimeout=60))
            answer["at"] = time.monotonic()
        thread = threading.Thread(target=poll)
        thread.start()
        time.sleep(0.3)
        started = time.monotonic()
        after()
        thread.join(30)
        return answer["got"], answer["at"] - started
    for action, least in [
        (lambda: sqs.send_message(QueueUrl=queue, MessageBody="a"), 0),
        (lambda: sqs.send_message(QueueUrl=queue, MessageBody="a", DelaySeconds=1), 0.9),
    ]:
        got, took = polled(action)
        assert got == ["a"], "with what is there, and not with ten"
        assert least < took < 15
    sqs.send_message(QueueUrl=queue, MessageBody="b")
    [message] = receive(sqs, queue)["Messages"]
    got, took = polled(lambda: sqs.change_message_visibility(
        QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=0))
    assert (got, took < 15) == (["b"], True)


def test_a_poll_ends_with_its_queue(sqs, queue, name):
    told = {}

    def poll():
        told["error"] = refused(receive, sqs, queue, WaitTimeSeconds=20)
    thread = threading.Thread(target=poll)
    thread.start()
    time.sleep(0.3)
    sqs.delete_queue(QueueUrl=queue)
    thread.join(15)
    assert told["error"][0] == "AWS.SimpleQueueService.NonExistentQueue"
    sqs.create_queue(QueueName=name)
    sqs.send_message(QueueUrl=queue, MessageBody="for the namesake")
    assert bodies(receive(sqs, queue)) == ["for the namesake"]


def test_delays(sqs, queue):
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "900"})
    sqs.send_message(QueueUrl=queue, MessageBody="much later")
    sqs.send_message(QueueUrl=queue, MessageBody="at once", DelaySeconds=0)
    assert bodies(receive(sqs, queue)) == ["at once"]
    counts = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    assert counts["ApproximateNumberOfMessagesDelayed"] == "1"
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "1"})
    started = time.monotonic()
    sqs.send_message(QueueUrl=queue, MessageBody="by the queue")
    assert bodies(receive(sqs, queue, WaitTimeSeconds=20)) == ["by the queue"]
    assert 0.9 < time.monotonic() - started
    for wrong in (901, -1):
        assert refused(sqs.send_message, QueueUrl=queue, MessageBody="a", DelaySeconds=wrong)[0] == (
            "InvalidParameterValue")


def test_a_client_that_goes_away_takes_nothing_with_it(broker, sqs, url, queue):
    """A poll whose connection is closed must not eat what comes later."""
    def connections():
        return {each["name"] for each in api(broker, "GET", "connections")[1]}

    before = connections()
    impatient = connect(url, read_timeout=0.4)
    for _ in range(3):
        with pytest.raises(Exception, match="[Tt]imed? ?out|timeout"):
            impatient.receive_message(QueueUrl=queue, WaitTimeSeconds=20)
    # Sooner than the polls end by themselves.
    eventually(lambda: connections() <= before, 15)
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    [message] = receive(sqs, queue, WaitTimeSeconds=5, AttributeNames=["All"])["Messages"]
    assert message["Attributes"]["ApproximateReceiveCount"] == "1"


def test_a_quiet_group_passes_the_backlog_of_a_noisy_one(sqs, queue):
    entries = [{"Id": str(at), "MessageBody": "noisy", "MessageGroupId": "a"} for at in range(10)]
    for _ in range(10):
        sqs.send_message_batch(QueueUrl=queue, Entries=entries)
    sqs.send_message(QueueUrl=queue, MessageBody="quiet", MessageGroupId="b")
    answers = [bodies(sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)) for _ in range(12)]
    assert "quiet" in answers[0]
    assert sum(map(len, answers)) == 101
