"""Topics in the management API and the CLI, checked with boto3."""

import base64
import json
import subprocess
import urllib.error
import urllib.request

from broker import binary
from test_mqtt import api, permit

from .objects import Queue, Topic, fetch
from .servers import Hook


def ask(broker, method, path, body=None, login="guest:guest"):
    """The status and the JSON of an answer, also of a refusal."""
    url = f"http://127.0.0.1:{broker.ports['http']}/api/{path}"
    headers = {"authorization": "Basic " + base64.b64encode(login.encode()).decode()}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status, json.loads(answer.read() or "null")
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code, json.load(refusal)


def cli(broker, *words):
    command = [binary(), "topics", "--url", f"http://127.0.0.1:{broker.ports['http']}", *words]
    return subprocess.check_output(command, text=True, timeout=60).strip()


def test_a_publish_is_that_of_an_sns_client(broker, sqs, topic, hook):
    wanted = topic.queue(sqs, FilterPolicy={"n": [{"numeric": [">", 4]}], "colours": ["red"]})
    unwanted = topic.queue(sqs, FilterPolicy={"n": ["5"]})
    topic.hook(hook)
    binary_value = {"DataType": "Binary", "BinaryValue": "AAE="}
    message = {
        "message": "for all",
        "subject": "Hello",
        "attributes": {"n": 5, "colours": ["red"], "text": "a", "bytes": binary_value},
        "protocol_messages": {"sqs": "for queues"},
    }
    sent = api(broker, "POST", f"topics/%2F/{topic.name}/publish", message)[1]
    [envelope] = wanted.envelopes(1)
    assert (envelope["Subject"], envelope["Message"]) == ("Hello", "for queues")
    assert envelope["MessageId"] == sent["message_id"]
    assert envelope["MessageAttributes"] == {
        "n": {"Type": "Number", "Value": "5"},
        "colours": {"Type": "String.Array", "Value": '["red"]'},
        "text": {"Type": "String", "Value": "a"},
        "bytes": {"Type": "Binary", "Value": "AAE="},
    }
    assert hook.next().json["Message"] == "for all"
    assert unwanted.take() == []

    for wrong, why in [
        ({"message": ""}, "body is required"),
        ({"message": "a", "subject": "two\nlines"}, "the subject"),
        ({"message": "a", "deduplication_id": "d"}, "only for FIFO topics"),
        ({"message": "a", "protocol_messages": {"SQS": "b"}}, "'SQS' is not one of sqs"),
        ({"message": "a" * 300_000}, "too long"),
        ({"message": "a", "delay": 1}, "unknown field `delay`"),
    ]:
        status, answer = ask(broker, "POST", f"topics/%2F/{topic.name}/publish", wrong)
        assert (status, why in answer["reason"]) == (400, True), answer


def test_a_fifo_topic_from_the_command_line(broker, sqs, sns, name):
    name += ".fifo"
    cli(broker, "create", name, "-a", "DisplayName=Pay", "--tag", "team=a", "--tag", "old=b")
    cli(broker, "create", name, "--untag", "old")
    topic, queue = Topic(sns, name, FifoTopic=True), Queue(sqs, FifoQueue=True)
    assert sns.list_tags_for_resource(ResourceArn=topic.arn)["Tags"] == [{"Key": "team", "Value": "a"}]
    assert all(text in cli(broker, "show", name) for text in (topic.arn, "Pay", "tag team"))
    assert ask(broker, "PUT", f"topics/%2F/{name}", {"create_only": True})[0] == 400

    cli(broker, "subscribe", name, "sqs", queue.name)
    words = ["--group-id", "g", "--deduplication-id", "d", "--subject", "S", "-a", "n=1.10"]
    first = cli(broker, "publish", name, "one", *words)
    assert topic.publish("two", MessageGroupId="g", MessageDeduplicationId="d")["MessageId"] == first
    [message] = queue.take(1)
    envelope = json.loads(message["Body"])
    assert (envelope["Message"], envelope["Subject"]) == ("one", "S")
    assert envelope["MessageAttributes"]["n"]["Type"] == "Number"
    assert message["Attributes"]["MessageGroupId"] == "g"


def test_subscriptions_are_paged_and_blocked_ones_say_so(broker, sqs, topic, hook):
    own, queue = f"topics/%2F/{topic.name}", topic.queue(sqs)
    for endpoint in ("missing-a", "missing-b"):
        api(broker, "POST", f"{own}/subscriptions", {"protocol": "sqs", "endpoint": endpoint})
    topic.subscribe(hook.url, "http")
    hook.next()

    def page(query, path=f"{own}/subscriptions"):
        answer = api(broker, "GET", f"{path}?page_size=1&sort=endpoint&{query}")[1]
        return answer["filtered_count"], answer["items"][0]

    assert page("page=1")[0] == page(f"page=1&name={topic.name}", "topic-subscriptions")[0] == 4
    count, blocked = page("page=2&having=problem")
    assert (count, blocked["queue"], blocked["waiting"]) == (2, "missing-b", 0)
    assert page(f"page=1&name={queue.name.upper()}")[1]["direct"]
    assert "subscriptions" not in api(broker, "GET", f"{own}?subscriptions=false")[1]
    assert page(f"page=1&name={topic.name}", "topics")[1]["subscriptions_failing"] == 2
    assert api(broker, "GET", f"{own}/subscriptions/{blocked['id']}")[1]["blocked"]
    lines = cli(broker, "test", topic.name).splitlines()
    assert blocked["blocked"] in next(line for line in lines if line.startswith("missing-b"))
    assert blocked["id"] in cli(broker, "subscriptions")

    pending = page("page=1&having=pending_confirmation")[1]
    again = f"{own}/subscriptions/{pending['id']}/request-confirmation"
    api(broker, "POST", again)
    fetch(hook.next().json["SubscribeURL"])
    assert ask(broker, "POST", again)[1]["reason"] == "the subscription is already confirmed"


def test_permissions_and_passwords(broker, sqs, sns, topic, name, tls):
    hidden = Topic(sns)
    hidden.queue(sqs)
    permit(broker, name, configure=f"^{topic.name}$", write="^$", read="^$")
    api(broker, "PUT", f"users/{name}", {"password": "secret", "tags": "management"})
    with Hook(tls=tls).running() as hook:
        topic.subscribe(hook.url.replace("://", "://shop:hook-secret@"), "https")
        hook.received.get(timeout=30)

    def as_user(method, path, body=None):
        return ask(broker, method, path, body, f"{name}:secret")

    assert [one["topic"] for one in as_user("GET", "topic-subscriptions")[1]] == [topic.name]
    assert as_user("GET", f"topics/%2F/{hidden.name}/subscriptions")[0] == 403
    assert as_user("POST", f"topics/%2F/{topic.name}/publish", {"message": "a"})[0] == 403
    for text, count in ("shop", 1), ("hook-secret", 0):
        found = as_user("GET", f"topic-subscriptions?page=1&name={text}")[1]
        assert found["filtered_count"] == count


def test_bindings_and_policies_are_paged(broker, sqs, name):
    queue = Queue(sqs)
    api(broker, "PUT", f"exchanges/%2F/{name}", {"type": "topic"})
    for key in ("eu.b", "eu.a", "us.a"):
        api(broker, "POST", f"bindings/%2F/e/{name}/q/{queue.name}", {"routing_key": key})
        policy = {"pattern": f"^{key}$", "definition": {"max-length": 1}}
        api(broker, "PUT", f"policies/%2F/{name}-{key[::-1]}", policy)
    for path, field, second in [
        (f"exchanges/%2F/{name}/bindings/source", "routing_key", "eu.b"),
        (f"queues/%2F/{queue.name}/bindings", "routing_key", "eu.b"),
        ("policies", "pattern", "^eu.b$"),
    ]:
        page = api(broker, "GET", f"{path}?page=2&page_size=1&name=eu.&sort={field}")[1]
        assert (page["filtered_count"], page["items"][0][field]) == (2, second)
