"""Topics and subscriptions in definitions."""

import json
import subprocess

from broker import Broker, binary
from cluster import Cluster
from iam import allow, deny, make_role, make_user, policy, restrict, trusting
from test_mqtt import api
from wire import connect

from .objects import Queue, Topic, attribute, fetch, sns_and_sqs

HOOKS = {"aws.sns.targets": "127.0.0.1"}


def document(topic, *changes):
    """A topic and a queue of this name, with a subscription for each of `changes`."""
    common = {"vhost": "/", "topic": topic, "protocol": "sqs", "endpoint": topic}
    return {
        "queues": [{"vhost": "/", "name": topic, "durable": True}],
        "topics": [{"vhost": "/", "name": topic}],
        "subscriptions": [common | {"subscriber": {"user": "guest"}} | one for one in changes],
    }


def everything(broker):
    """What SQS and SNS clients can read about queues, topics and subscriptions."""
    sns, sqs = sns_and_sqs(broker)
    answers = []
    for url in sqs.list_queues()["QueueUrls"]:
        answers.append(sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"]))
        answers.append(sqs.list_queue_tags(QueueUrl=url))
    for topic in sns.list_topics()["Topics"]:
        answers.append(sns.get_topic_attributes(**topic))
        answers.append(sns.list_tags_for_resource(ResourceArn=topic["TopicArn"]))
    for one in sns.list_subscriptions()["Subscriptions"]:
        answers.append(sns.get_subscription_attributes(SubscriptionArn=one["SubscriptionArn"]))
    return [answer | {"ResponseMetadata": None} for answer in answers]


def test_an_export_rebuilds_sqs_and_sns_at_the_start(tmp_path, hook):
    file = tmp_path / "definitions.json"
    with Broker(tmp_path / "old", HOOKS) as old:
        sns, sqs = sns_and_sqs(old)
        topic = Topic(sns, DisplayName="Orders", Policy=policy(allow(Principal="*")))
        sns.tag_resource(ResourceArn=topic.arn, Tags=[{"Key": "team", "Value": "a"}])
        dead = Queue(sqs, RedriveAllowPolicy={"redrivePermission": "allowAll"})
        filtered = topic.queue(sqs, FilterPolicy={"k": ["v"]}, RedrivePolicy=dead.as_redrive)
        filtered.set(RedrivePolicy=dead.as_redrive | {"maxReceiveCount": 3}, VisibilityTimeout=70)
        sqs.tag_queue(QueueUrl=filtered.url, Tags={"team": "b"})
        topic.hook(hook, RawMessageDelivery=True)
        fifo, ordered = Topic(sns, FifoTopic=True), Queue(sqs, FifoQueue=True)
        fifo.subscribe(ordered.arn)
        app = make_user(old, "app")
        make_role(old, "reader", trusting(app.arn()), allow())
        of_role = Topic(app.assume("reader").sns, topic.name).queue(sqs)
        denied = Topic(make_user(old, "former").sns, topic.name).queue(sqs)
        restrict(old, "former", deny())
        before, exported = everything(old), api(old, "GET", "definitions")[1]
        file.write_text(json.dumps(exported))
    assert "secret" not in json.dumps(exported["subscriptions"])
    with Broker(tmp_path / "new", old.settings | {"definitions.file": file}) as new:
        topic.publish("a", MessageAttributes={"k": attribute("v")})
        topic.publish("b")
        fifo.publish("c", MessageGroupId="g", MessageDeduplicationId="1")
        assert [one.messages() for one in (filtered, of_role, denied)] == [["a"], ["a", "b"], []]
        assert ordered.messages(1) == ["c"]
        assert {hook.next().body for _ in "ab"} == {"a", "b"}
        assert everything(new) == before
        assert api(new, "POST", "definitions", exported)[0] == 204
        assert everything(new) == before


def test_a_new_cluster_imports_them(tmp_path):
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps(document("orders", {})))
    with Cluster(tmp_path, {"definitions.file": file, "cluster.election_timeout": "2s"}) as cluster:
        sns, sqs = sns_and_sqs(cluster.leader())
        Topic(sns, "orders").publish("a")
        assert Queue(sqs, "orders").messages(1) == ["a"]


def test_queues_follow_their_topic_into_another_virtual_host(broker, url, sqs, topic, name):
    dead = Queue(sqs)
    queue = topic.queue(sqs, RedrivePolicy=dead.as_redrive)
    exported = api(broker, "GET", "definitions/%2F")[1]
    own = {
        "queues": [one for one in exported["queues"] if one["name"] == queue.name],
        "topics": [one for one in exported["topics"] if one["name"] == topic.name],
        "subscriptions": [one for one in exported["subscriptions"] if one["topic"] == topic.name],
    }
    api(broker, "PUT", f"vhosts/{name}", {})
    rights = dict.fromkeys(("configure", "write", "read"), ".*")
    api(broker, "PUT", f"permissions/{name}/guest", rights)
    assert api(broker, "POST", f"definitions/{name}", own)[0] == 204
    copy = api(broker, "GET", f"topics/{name}/{topic.name}")[1]
    account = copy["arn"].split(":")[4]
    assert account in copy["subscriptions"][0]["attributes"]["RedrivePolicy"]
    topic.sns.publish(TopicArn=copy["arn"], Message="a")
    assert Queue(connect(f"{url}/{account}"), queue.name).messages() == ["a"]
    assert queue.messages() == []


def test_an_import_replaces_attributes_and_requests_confirmations(broker, sns, hook, name):
    web_hook = {"protocol": "http", "endpoint": hook.url}
    api(broker, "POST", "definitions", document(name, web_hook))
    fetch(hook.next().json["SubscribeURL"])
    raw = web_hook | {"attributes": {"RawMessageDelivery": True}}
    assert api(broker, "POST", "definitions", document(name, raw))[0] == 204
    Topic(sns, name).publish("a")
    assert hook.next().body == "a"


def test_mistakes_are_named_by_the_import_and_the_preview(broker, sns, tmp_path, name):
    mistakes = {
        "no user 'nobody'": {"subscriber": {"user": "nobody"}},
        "has no subscriber": {"subscriber": None},
        "Topic does not exist": {"topic": "missing"},
        "FilterPolicy": {"attributes": {"FilterPolicy": "{"}},
        "must be a UUID": {"id": "fifo.1"},
        "state must be": {"state": "pending"},
        "unknown field": {"raw": True},
        "aws.sns.targets": {"protocol": "http", "endpoint": "http://127.0.0.2:9/"},
    }
    wrong = document(name, {}, *mistakes.values())
    left_out = api(broker, "POST", "definitions", wrong)[1]["left_out"]
    for reason, one in zip(mistakes, left_out, strict=True):
        assert reason in one["reason"]
    assert Topic(sns, name).status(broker)["direct"]
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps(wrong | {"users": [{"name": "guest", "password": "guest"}]}))
    (tmp_path / "isthmus.toml").write_text(f'definitions.file = "{file}"')
    command = [binary(), "check", "isthmus.toml"]
    told = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True, cwd=tmp_path)
    assert all(reason in told for reason in mistakes), told
