"""Rules of access and retention that earlier releases applied only with a behaviour flag."""

import time

import pika
import pytest

import mqttclient
from helpers import get_all
from sites import numbers, receive, until


def namesake_inherits_no_session(site):
    def phone():
        return mqttclient.Client(site.ports["mqtt"], mqttclient.V3, "sam", "sam", **session)

    session = {"client_id": "phone", "lasts_s": 3600}
    site.create_user("sam")
    with phone() as client:
        client.subscribe("payslips/sam")
    with mqttclient.Client(site.ports["mqtt"]) as sender:
        sender.publish("payslips/sam", b"private")
    site.api("DELETE", "users/sam")
    status, answer = site.ask("PUT", "users/sam", {"password": "sam", "tags": ""})
    assert 400 <= status < 500 and "session" in answer["reason"], answer


def bindings_obey_topic_permissions(site):
    site.create_user("app")
    public = {"exchange": "amq.topic", "write": r"^public\.", "read": r"^public\."}
    site.api("PUT", "topic-permissions/%2F/app", public)
    with site.connect("app") as connection:
        channel = connection.channel()
        channel.exchange_declare("own", "fanout")
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
            channel.exchange_bind("amq.topic", "own")


def new_ttl_spares_the_backlog(site):
    site.fill("invoices", numbers(50))
    site.api("PUT", "policies/%2F/ttl", {"pattern": "^invoices$", "definition": {"message-ttl": 1}})
    site.publish("invoices", [b"expires"])
    time.sleep(0.5)
    with site.channel() as channel:
        assert get_all(channel, "invoices") == numbers(50)


def sns_waits_for_a_missing_permission(site):
    site.create_user("billing")
    key = site.api("POST", "access-keys", {"user": "billing"})
    sqs, sns = site.aws("sqs"), site.aws("sns")
    url = sqs.create_queue(QueueName="bills")["QueueUrl"]
    topic = sns.create_topic(Name="bills")["TopicArn"]
    site.aws("sns", key["id"], key["secret"]).subscribe(
        TopicArn=topic,
        Protocol="sqs",
        Endpoint=topic.replace(":sns:", ":sqs:"),
        Attributes={"RawMessageDelivery": "true"},
    )
    site.api("DELETE", "permissions/%2F/billing")
    sent = []

    def is_withheld():
        # The subscription notices the change in its own time.
        sent.append(str(len(sent)))
        sns.publish(TopicArn=topic, Message=sent[-1])
        return site.count("bills") < len(sent) - 10

    until(is_withheld)
    site.create_user("billing")
    assert sorted(each["Body"] for each in receive(sqs, url, len(sent))) == sorted(sent)


RULES = [
    namesake_inherits_no_session,
    bindings_obey_topic_permissions,
    new_ttl_spares_the_backlog,
    sns_waits_for_a_missing_permission,
]
