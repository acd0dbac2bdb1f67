"""Plans of SQS and SNS, with moto and Isthmus as the account, and of ElasticMQ."""

import json
import os
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs
from urllib.request import urlopen

import boto3
import pytest
from botocore.exceptions import ClientError
from moto.server import ThreadedMotoServer

from at_rest import write_keys
from broker import Broker, binary
from helpers import eventually
from test_plan import isthmus, manage, planned

pytestmark = pytest.mark.soak_only

ROOT = Path(__file__).resolve().parents[3]
REGION, ACCOUNT = "eu-west-1", "123456789012"
SQS, SNS = (f"arn:aws:{service}:{REGION}:{ACCOUNT}" for service in ("sqs", "sns"))
FROM_SNS = json.dumps({"Version": "2012-10-17", "Statement": [{
    "Effect": "Allow", "Principal": {"Service": "sns.amazonaws.com"}, "Action": "sqs:SendMessage",
    "Resource": f"{SQS}:*", "Condition": {"ArnEquals": {"aws:SourceArn": f"{SNS}:orders"}},
}]})
ONLY_TLS = json.dumps({"Version": "2012-10-17", "Statement": [{
    "Effect": "Deny", "Principal": "*", "Action": "sqs:SendMessage", "Resource": f"{SQS}:locked",
    "Condition": {"Bool": {"aws:SecureTransport": "false"}},
}]})
OPEN = ("manual", "unsupported")
QUEUES = {
    "dead": {},
    "billing": {
        "VisibilityTimeout": "77", "MessageRetentionPeriod": "3600", "MaximumMessageSize": "2048",
        "Policy": FROM_SNS,
        "RedrivePolicy": json.dumps({"deadLetterTargetArn": f"{SQS}:dead", "maxReceiveCount": 4}),
    },
    "jobs.fifo": {
        "FifoQueue": "true", "ContentBasedDeduplication": "true", "DelaySeconds": "5",
        "DeduplicationScope": "messageGroup", "KmsMasterKeyId": "alias/jobs",
    },
    "locked": {"Policy": ONLY_TLS},
    "no-policy": {},
}


@pytest.fixture(autouse=True)
def only_test_credentials(monkeypatch):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in {
        "ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test", "EC2_METADATA_DISABLED": "true",
        "CONFIG_FILE": os.devnull, "SHARED_CREDENTIALS_FILE": os.devnull,
    }.items():
        monkeypatch.setenv(f"AWS_{name}", value)


def clients(url):
    return (boto3.client(name, endpoint_url=url, region_name=REGION) for name in ("sqs", "sns"))


def url_of(broker):
    return f"http://127.0.0.1:{broker.ports['aws']}"


def source_at(url):
    return f"aws://{REGION}", "--endpoint-url", url


def plan(url, *args):
    """The items by subject."""
    report = json.loads(isthmus("migrate", "plan", *source_at(url), "--json", *args, status=2))
    return {item["subject"]: item for item in report["items"]}


def fill(url):
    sqs, sns = clients(url)
    for name, attributes in QUEUES.items():
        sqs.create_queue(QueueName=name, Attributes=attributes, tags={"team": "a<&>b"})
    sns.create_topic(Name="orders", Attributes={"DisplayName": "Orders"},
                     Tags=[{"Key": "team", "Value": "shop"}])
    sns.create_topic(Name="events.fifo", Attributes={"FifoTopic": "true"})
    attributes = {"RawMessageDelivery": "true", "FilterPolicy": '{"region": ["eu"]}'}
    for queue in ("billing", "no-policy"):
        sns.subscribe(TopicArn=f"{SNS}:orders", Protocol="sqs", Endpoint=f"{SQS}:{queue}",
                      Attributes=attributes)


def described(url):
    """What an SDK sees of the objects that `fill` creates."""
    sqs, sns = clients(url)
    seen = {}
    for name, given in QUEUES.items():
        queue = sqs.get_queue_url(QueueName=name)["QueueUrl"]
        has = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
        # Only an encrypted broker reports the key.
        seen[name] = [json.loads(has[key]) if "Policy" in key else has[key]
                      for key in [*given, "QueueArn", "MessageRetentionPeriod"]
                      if key != "KmsMasterKeyId"]
        seen[name].append(sqs.list_queue_tags(QueueUrl=queue)["Tags"])
    seen["topics"] = sorted(topic["TopicArn"] for topic in sns.list_topics()["Topics"])
    seen["tags"] = sns.list_tags_for_resource(ResourceArn=f"{SNS}:orders")["Tags"]
    for one in sns.list_subscriptions()["Subscriptions"]:
        has = sns.get_subscription_attributes(SubscriptionArn=one["SubscriptionArn"])["Attributes"]
        seen[one["SubscriptionArn"]] = [has["Endpoint"], has["RawMessageDelivery"],
                                        json.loads(has["FilterPolicy"])]
    return seen


def bodies(sqs, queue, **options):
    url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]
    received = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, **options)
    return [message["Body"] for message in received.get("Messages", [])]


@pytest.fixture
def moto():
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    url = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    yield url
    urlopen(f"{url}/moto-api/reset", data=b"").close()
    server.stop()


@pytest.fixture
def old_isthmus(tmp_path):
    settings = {"aws.accounts": f"{ACCOUNT}=/"} | write_keys(tmp_path / "old.key")
    with Broker(tmp_path / "old", settings) as broker:
        yield url_of(broker)


@contextmanager
def serving(respond):
    """An HTTP server; `respond` gets a request's body, and returns the status and text."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            status, text = respond(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize("account", ["moto", "old_isthmus"])
def test_clients_see_the_same_account(account, request, tmp_path, monkeypatch):
    url = request.getfixturevalue(account)
    fill(url)
    items = plan(url, "--out", tmp_path / "plan")
    assert {subject for subject, item in items.items() if item["outcome"] in OPEN} == {
        "IAM users, roles and their policies", "KMS key of queue jobs.fifo",
        "subscription orders -> queue no-policy",
    }
    isthmus("check", "--strict", tmp_path / "plan" / "isthmus.toml")
    with (planned(tmp_path / "plan", tmp_path / "without-key") as new,
          pytest.raises(ClientError, match="InvalidClientTokenId")):
        described(url_of(new))
    for name in ("USER", "PASSWORD", "DEFAULT_USER", "DEFAULT_PASS", "DEFAULT_ACCESS_KEY_ID",
                 "DEFAULT_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(f"ISTHMUS_{name}", "test")
    with planned(tmp_path / "plan", tmp_path / "new") as new:
        assert described(url_of(new)) == described(url)
        sqs, sns = clients(url_of(new))
        for region in ("us", "eu"):
            sns.publish(TopicArn=f"{SNS}:orders", Message=region, MessageAttributes={
                "region": {"DataType": "String", "StringValue": region}})
        assert bodies(sqs, "billing", WaitTimeSeconds=5) == ["eu"]
        assert bodies(sqs, "no-policy", WaitTimeSeconds=1) == []
        with pytest.raises(ClientError, match="AccessDenied"):
            sqs.send_message(QueueUrl=f"{url_of(new)}/{ACCOUNT}/locked", MessageBody="x")
        # An application's own CreateQueue must find its queue unchanged.
        for name, attributes in QUEUES.items():
            sqs.create_queue(QueueName=name, Attributes=attributes)
        again = json.loads(manage(new, "migrate", "apply", tmp_path / "plan", "--json"))
        assert (again["created"], again["left_out"]) == ({}, [])


def test_apply_refuses_another_account(moto, own_isthmus):
    fill(moto)
    before = manage(own_isthmus, "definitions", "export")
    output = manage(own_isthmus, "migrate", "apply", *source_at(moto), status=1)
    assert f'Add "{ACCOUNT}=/" to aws.accounts' in output
    assert manage(own_isthmus, "definitions", "export") == before
    own_isthmus.settings["aws.accounts"] = f"{ACCOUNT}=/"
    own_isthmus.restart()
    assert "5 queues" in manage(own_isthmus, "migrate", "apply", *source_at(moto), status=2)
    assert described(url_of(own_isthmus)) == described(moto)


def test_outside_endpoints_are_called_only_on_request(moto, tmp_path):
    _, sns = clients(moto)
    topic, calls = sns.create_topic(Name="orders")["TopicArn"], []
    settings = {"aws.accounts": f"{ACCOUNT}=/", "aws.sns.targets": "127.0.0.1"}
    with (serving(lambda body: (calls.append(body), (200, ""))[1]) as hook,
          Broker(tmp_path / "data", settings) as broker):
        for protocol, endpoint in [
            ("http", f"{hook}/hunter2"), ("email", "ops@example.com"),
            ("lambda", f"arn:aws:lambda:{REGION}:{ACCOUNT}:function:f"),
            ("sqs", f"arn:aws:sqs:us-east-1:{ACCOUNT}:far"),
        ]:
            sns.subscribe(TopicArn=topic, Protocol=protocol, Endpoint=endpoint)
        calls.clear()
        items = plan(moto)
        assert [item["outcome"] for name, item in items.items() if "->" in name] == ["manual"] * 4
        assert "hunter2" not in json.dumps([items, plan(moto, "--external-subscriptions")])
        apply = ("migrate", "apply", *source_at(moto))
        manage(broker, *apply, status=2)
        assert json.loads(manage(broker, "topics", "subscriptions", "orders", "--json")) == []
        output = manage(broker, *apply, "--external-subscriptions", status=2)
        assert "aws.sns.mail.relay" in output
        assert "hunter2" not in output
        eventually(lambda: calls)
        manage(broker, *apply, "--external-subscriptions", status=2)
        assert [json.loads(call)["Type"] for call in calls] == ["SubscriptionConfirmation"]


def test_lists_of_several_pages(old_isthmus):
    sqs, sns = clients(old_isthmus)
    for n in range(1_005):
        sqs.create_queue(QueueName=f"q{n}")
    for n in range(105):
        sns.create_topic(Name=f"t{n}")
        sns.subscribe(TopicArn=f"{SNS}:t0", Protocol="sqs", Endpoint=f"{SQS}:q{n}")
    kinds = [subject.split()[0] for subject in plan(old_isthmus)]
    assert [kinds.count(kind) for kind in ("queue", "topic", "subscription")] == [1_005, 105, 105]


def test_throttling_is_retried_and_only_reads_are_sent():
    actions = []

    def respond(body):
        actions.append(action := parse_qs(body)["Action"][0])
        if action == "ListQueues" and actions.count(action) == 3:
            return 200, "<ListQueuesResponse/>"
        return 400, "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>"

    with serving(respond) as url:
        items = plan(url)
    assert "all queues" not in items
    assert "kept throttling sns:ListTopics" in items["all topics"]["detail"]
    assert actions == ["ListQueues"] * 3 + ["ListTopics"] * 6


def test_a_profile_replaces_the_environments_key(old_isthmus, tmp_path, monkeypatch):
    file = tmp_path / "credentials"
    file.write_text("[old]\naws_access_key_id = test\naws_secret_access_key = test\n")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    command = ("migrate", "plan", *source_at(old_isthmus))
    assert "credentials were refused" in isthmus(*command, status=1)
    assert "found no queues or topics" in isthmus(*command, "--profile", "old")


def test_elasticmq_forwards_and_dead_letters_between_queue_types(tmp_path):
    (tmp_path / "elasticmq.conf").write_text("""queues {
      a { fifo = true, deadLettersQueue { name = dead, maxReceiveCount = 2 } }
      b { deadLettersQueue { name = dead2, maxReceiveCount = 2 } }
      dead2 { fifo = true }
      copied { copyTo = audit }
      moved { moveTo = audit }
    }""")
    isthmus("migrate", "plan", tmp_path / "elasticmq.conf", "--out", tmp_path / "plan")
    with planned(tmp_path / "plan", tmp_path / "data") as broker:
        sqs, _ = clients(url_of(broker))
        for queue in ("b", "copied", "moved"):
            sqs.send_message(QueueUrl=queue, MessageBody=queue)
        sqs.send_message(QueueUrl="a.fifo", MessageBody="a", MessageGroupId="g",
                         MessageDeduplicationId="1")
        for queue, dead in (("a.fifo", "dead"), ("b", "dead2.fifo")):
            received = [bodies(sqs, queue, VisibilityTimeout=0, WaitTimeSeconds=1) for _ in "123"]
            assert received == [[queue[0]], [queue[0]], []]
            assert bodies(sqs, dead, WaitTimeSeconds=5) == [queue[0]]
        got = [sorted(bodies(sqs, queue)) for queue in ("copied", "moved", "audit")]
        assert got == [["copied"], [], ["copied", "moved"]]


# Starts the bridges of the guide for the other direction, and checks both routes.
CHECK_FORWARDING = r"""
<!-- test: until ready -->
```sh
cat to-aws.toml >> plan/isthmus.toml
isthmus --config plan/isthmus.toml
```
```sh
isthmus topics unsubscribe orders "$(isthmus topics subscriptions orders --json | jq -r '.[0].id')"
```
```sh
isthmus bridges test billing-to-aws
isthmus queues publish billing 'from the queue'
isthmus topics publish orders 'from the topic'
for _ in 1 2; do
  aws sqs receive-message --queue-url https://sqs.eu-west-1.amazonaws.com/123456789012/billing \
    --region eu-west-1 --wait-time-seconds 20 --query 'Messages[0].Body' --output text
done | sort
```
```text
from the queue
from the topic
```
```sh
isthmus bridges drain billing-to-aws
isthmus bridges drain orders-to-aws
```
"""


def test_the_guide(tmp_path):
    """Follows the guide in a network namespace, with moto's address in place of AWS's."""
    moto = "http://127.0.0.1:5000"
    aws = f"aws --endpoint-url {moto} --region {REGION}"
    page = (ROOT / "docs/guides/migrate-aws.md").read_text()
    to_aws = (ROOT / "docs/guides/migrate-to-aws.md").read_text()
    page += to_aws.split("## Forward a topic")[1] + CHECK_FORWARDING
    for old, new in {
        f"aws://{REGION} ": f"aws://{REGION} --endpoint-url {moto} ",
        f"https://sqs.{REGION}.amazonaws.com": moto,
        "  aws sqs ": f"  {aws} sqs ",
        "\nto = {": f'\naws = {{ endpoint = "{moto}", region = "{REGION}" }}\nto = {{',
    }.items():
        assert old in page
        page = page.replace(old, new)
    (tmp_path / "page.md").write_text(f"""<!-- test: until Running on -->
```sh
moto_server -H 127.0.0.1 -p 5000
```
```sh
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_EC2_METADATA_DISABLED=true
{aws} sqs create-queue --queue-name billing --attributes '{json.dumps({"Policy": FROM_SNS})}'
{aws} sns create-topic --name orders
{aws} sns subscribe --topic-arn {SNS}:orders --protocol sqs \\
  --notification-endpoint {SQS}:billing --attributes RawMessageDelivery=true
```
{page}""")
    support = ROOT / "tests/python/support"
    path = f"{binary().parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    command = [sys.executable, support / "namespace.py", sys.executable, support / "manual.py"]
    done = subprocess.run([*command, "page.md"], cwd=tmp_path, env=os.environ | {"PATH": path},
                          capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
