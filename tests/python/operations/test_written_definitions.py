"""Definitions as a person writes and reviews them: with defaults and secrets left out."""

import json
from copy import deepcopy

import pytest

from aws.sns.objects import Queue, new_name, sns_and_sqs
from broker import Broker
from test_management import ask
from test_mqtt import api

HUSH = "hush-hush"
SETTINGS = {"aws.sns.targets": "127.0.0.1", "aws.sns.capture": "true", "aws.firehose.targets": "127.0.0.1",
            "aws.firehose.s3_endpoint": "http://127.0.0.1:9", "aws.firehose.buckets": "errors"}
BUCKET = {"BucketARN": "arn:aws:s3:::errors", "RoleARN": "arn:aws:iam::000000000000:role/firehose"}
ALLOW = {"Statement": [{"Effect": "Allow", "Action": "sqs:*", "Resource": "*"}]}
TRUST = {"Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole",
                        "Principal": {"AWS": "000000000000"}}]}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("written"), SETTINGS) as broker:
        yield broker


@pytest.fixture
def name():
    return new_name(is_fifo=False)


def written(vhost, secret):
    """Every section, with few fields. Without `secret`, the secrets are omitted or masked."""
    def only_with_secret(**fields):
        return fields if secret else {}

    own = {"vhost": vhost, "name": "a"}
    hook = f"https://app:{secret or '********'}@127.0.0.1:9/in"
    login = f"app:{secret}" if secret else "app"
    subscribed = {"vhost": vhost, "topic": "a", "subscriber": {"user": vhost}}
    bridge = {"src-uri": f"amqp://{login}@127.0.0.1:9", "src-queue": "a", "dest-protocol": "sqs",
              "dest-uri": "http://127.0.0.1:9/1/a", "aws-region": "eu-west-1", "aws-access-key-id": "id"}
    endpoint = {"Url": "https://127.0.0.1:9/in"} | only_with_secret(AccessKey=secret)
    redrive = {"deadLetterTargetArn": "dead", "maxReceiveCount": "2"}
    return {
        "vhosts": [{"name": vhost, "metadata": {"default_queue_type": "quorum"}}],
        "users": [{"name": vhost, "tags": "monitoring, management"} | only_with_secret(password=secret)],
        "iam_users": [{"name": vhost, "policies": {"p": json.dumps(ALLOW)}}],
        "iam_roles": [own | {"trust_policy": TRUST}],
        "permissions": [{"vhost": vhost, "user": vhost, "configure": "", "write": "^a$", "read": ".*",
                         "publish": ["a/#"], "topic_exchange": "amq.topic"}],
        "topic_permissions": [{"vhost": vhost, "user": vhost, "exchange": "a", "write": "", "read": ""}],
        "parameters": [
            own | {"component": "shovel",
                   "value": bridge | only_with_secret(**{"aws-secret-access-key": secret})},
            own | {"component": "federation-upstream", "value": {"uri": [f"amqp://{login}@127.0.0.1:9"]}},
            own | {"component": "vhost-limits", "value": {"max-queues": 50}},
            own | {"component": "operator_policy", "value": {"pattern": "a", "definition": {"max-length": 9}}},
            own | {"component": "query", "value": {"sql": "SELECT 1"}},
        ],
        "global_parameters": [{"name": vhost, "value": {"a": 1}}],
        "policies": [own | {"pattern": "^a$", "definition": {"max-length": 5}}],
        "exchanges": [own | {"type": "topic", "durable": "true"}],
        "queues": [
            own | {"tags": {"team": "shop"}, "attributes": {"VisibilityTimeout": 30, "RedrivePolicy": redrive}},
            own | {"name": "dead"},
            own | {"name": "volatile", "durable": False, "attributes": {"DelaySeconds": 1}},
        ],
        "bindings": [{"vhost": vhost, "source": "a", "destination_type": "queue", "destination": "a"}],
        "topics": [own | {"attributes": {"FifoTopic": False, "MaximumMessageSize": 2048}}],
        "subscriptions": [
            subscribed | {"protocol": "sqs", "endpoint": "a",
                          "attributes": {"RawMessageDelivery": False, "FilterPolicy": {"a": ["b"]}}},
            subscribed | {"protocol": "https", "endpoint": hook, "state": "confirmed"},
        ],
        "platform_applications": [own | {"platform": "GCM", "attributes": {"Enabled": "true"}
                                         | only_with_secret(PlatformCredential=secret)}],
        "platform_endpoints": [{"vhost": vhost, "platform": "GCM", "application": "a",
                                "id": "0b1e6f0a-55c1-4f0e-9d57-3a4c1d2e9f10", "attributes": {"Token": "t"}}],
        "sms": [{"vhost": vhost}],
        "kinesis_settings": [{"vhost": vhost}],
        "data_streams": [own | {"name": "clicks", "shard_count": 2, "attributes": {"consumers": {"a": {}}}}],
        "table_schemas": [{"vhost": vhost, "database": "a", "table": "b",
                           "columns": [{"Name": "id", "Type": "INT"}]}],
        "delivery_streams": [own | {"destination": {"HttpEndpointDestinationConfiguration": {
            "EndpointConfiguration": endpoint, "S3Configuration": BUCKET}}}],
    }


def load(broker, document):
    """Imports it, and returns the reasons for what is skipped rather than paused."""
    status, report = api(broker, "POST", "definitions", document)
    assert status in (200, 204), report
    left_out = report["left_out"] if status == 200 else []
    return [one["reason"] for one in left_out if one["code"] != "unsupported"]


def differences(broker, document, vhost):
    found = api(broker, "POST", "definitions-preview", document)[1]["differences"]
    return [one for one in found if vhost in one["object"].values()]


def changed(broker, document, vhost):
    """The changed values, by section and field."""
    return {(one["section"], value.pop("field")): value
            for one in differences(broker, document, vhost) for value in one["values"]}


def test_a_written_file_has_no_differences_and_keeps_the_secrets_that_it_omits(broker, name):
    whole, public = written(name, HUSH), written(name, None)
    for document in whole, public:
        assert load(broker, document) == []
        # The first shows that the secrets are still there.
        assert differences(broker, whole, name) == differences(broker, public, name) == []
    assert ask(broker, "GET", "whoami", None, f"{name}:{HUSH}").status == 200
    exported = api(broker, "GET", "definitions?secrets=false")[1]
    assert HUSH not in str(exported) and "password_hash" not in str(exported)
    assert differences(broker, exported, name) == [] == load(broker, exported)
    assert differences(broker, whole, name) == []


def test_a_preview_hides_only_secrets(broker, name):
    load(broker, written(name, HUSH))
    other = written(name, f"{HUSH}-2")
    other["parameters"][0]["value"] |= {"remove-headers": ["email"]}
    other["subscriptions"][0]["attributes"]["FilterPolicy"] = {"a": ["c"]}
    assert HUSH not in str(api(broker, "POST", "definitions-preview", other)[1])
    assert changed(broker, other, name) == {
        ("parameters", "value.remove-headers"): {"new": ["email"]},
        ("subscriptions", "attributes.FilterPolicy.a"): {"old": ["b"], "new": ["c"]},
        ("users", "password"): {},
        ("parameters", "value.src-uri"): {},
        ("parameters", "value.aws-secret-access-key"): {},
        ("parameters", "value.uri"): {},
        ("platform_applications", "secret"): {},
        ("delivery_streams", "secret"): {},
    }


def test_a_kept_secret_does_not_follow_a_new_address(broker, name):
    load(broker, written(name, HUSH))
    moved = json.loads(json.dumps(api(broker, "GET", f"definitions/{name}?secrets=false")[1])
                       .replace("127.0.0.1:9/", "127.0.0.1:10/"))
    reasons = load(broker, {section: moved[section] for section in ("subscriptions", "delivery_streams")})
    assert len(reasons) == 2 and all("secret" in reason for reason in reasons), reasons


def test_a_token_that_looks_like_a_word_is_not_exported(broker, name):
    whole = written(name, HUSH)
    urls = [f"https://127.0.0.1:9/in/{token}" for token in ("marmalade", "quince", "damson")]
    whole["subscriptions"] = [whole["subscriptions"][1] | {"endpoint": url} for url in urls[:2]]
    endpoint = whole["delivery_streams"][0]["destination"]["HttpEndpointDestinationConfiguration"]
    endpoint["EndpointConfiguration"] = {"Url": urls[2]}
    assert load(broker, whole) == []
    exported = api(broker, "GET", f"definitions/{name}?secrets=false")[1]
    assert not [url for url in urls if url.rpartition("/")[2] in str(exported)]
    assert differences(broker, exported, name) == [] == load(broker, exported)
    assert differences(broker, whole, name) == []
    ambiguous = whole["subscriptions"][0] | {"endpoint": "https://127.0.0.1:9/in/********"}
    assert "add the id" in load(broker, {"subscriptions": [ambiguous]})[0]


def test_an_import_changes_and_resets_sqs_attributes(broker, name):
    def document(**fields):
        return {"queues": [{"vhost": "/", "name": name} | fields]}

    def shown():
        return sqs.get_queue_attributes(QueueUrl=queue.url, AttributeNames=["All"])["Attributes"]

    _, sqs = sns_and_sqs(broker)
    queue, dead = Queue(sqs, name, DelaySeconds=5), Queue(sqs)
    redrive = dead.as_redrive | {"maxReceiveCount": 2}
    first = document(attributes={"VisibilityTimeout": 90, "RedrivePolicy": redrive}, tags={"team": "shop"})
    assert changed(broker, first, name)["queues", "attributes.DelaySeconds"] == {"old": "5"}
    assert load(broker, first) == [] == differences(broker, first, name)
    assert shown().items() >= {"VisibilityTimeout": "90", "DelaySeconds": "0"}.items()
    assert json.loads(shown()["RedrivePolicy"]) == redrive
    before, missing = shown(), deepcopy(first)
    missing["queues"][0]["attributes"]["RedrivePolicy"]["deadLetterTargetArn"] = "missing"
    for wrong, word in [(missing, "no queue 'missing'"), (document(attributes={"Polcy": ""}), "Polcy")]:
        [previewed] = api(broker, "POST", "definitions-preview", wrong)[1]["left_out"]
        assert word in previewed["reason"] and load(broker, wrong) == [previewed["reason"]]
    assert load(broker, document()) == []
    assert shown() | {"LastModifiedTimestamp": ""} == before | {"LastModifiedTimestamp": ""}
    assert load(broker, document(attributes={})) == []
    assert shown()["VisibilityTimeout"] == "30" and "RedrivePolicy" not in shown()
    assert sqs.list_queue_tags(QueueUrl=queue.url)["Tags"] == {"team": "shop"}


def test_sessions_are_exported_only_on_request(broker, name):
    queue = f"mqtt-subscription-{name}qos1"
    binding = {"vhost": "/", "source": "amq.topic", "destination_type": "queue", "destination": queue}
    assert load(broker, {"queues": [{"vhost": "/", "name": queue}], "bindings": [binding]}) == []
    assert queue not in str(api(broker, "GET", "definitions")[1])
    assert str(api(broker, "GET", "definitions?sessions=true")[1]).count(queue) == 2
    assert queue not in str(api(broker, "POST", "definitions-preview", {"queues": [], "bindings": []})[1])
