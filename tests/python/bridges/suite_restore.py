"""Restores and restarts: ids stay unique, and a restored copy sends nothing until it is resumed."""

import os
import queue
import shutil
import subprocess
import time

import pytest

import rawopenwire as wire
from broker import binary
from proxies import Handler, Server
from rawstomp import Stomp
from sites import Site, aws_client, numbers, receive, until


def cli(site, *words, given=""):
    environment = os.environ | {"ISTHMUS_URL": f"http://127.0.0.1:{site.ports['http']}"}
    return subprocess.check_output([binary(), *words], env=environment, text=True, input=given)


def back_up(site):
    copy = site.data_dir.with_name(site.data_dir.name + "-backup")
    cli(site, "backup", copy)
    site.copy_secret(copy)
    return copy


def copy_directory(site):
    site.stop()
    copy = shutil.copytree(site.data_dir, site.data_dir.with_name("copy"))
    site.start()
    return copy


def restore(site, copy):
    site.kill()
    site.data_dir = copy
    site.start()


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path / "data", {"aws.sns.targets": "127.0.0.1"}) as site:
        yield site


FILE_COPY = pytest.mark.single_node("starts a standalone broker from a copy of its data")


@pytest.mark.parametrize("copy_of", [back_up, pytest.param(copy_directory, marks=FILE_COPY)])
def test_ids_and_receipt_handles_name_one_message(site, copy_of):
    sqs = aws_client("sqs", site.aws_url)
    url = sqs.create_queue(QueueName="q")["QueueUrl"]
    site.publish("q", [b"stored"])
    copy = copy_of(site)

    def publish_and_look():
        site.publish("q", [b"later"])
        with wire.OpenWire(site.ports["any"]) as jms:
            jms.login().consume("q", browses=True)
            jms_ids = [wire.Fields(jms.receive().id[2:]).text() for _ in range(2)]
        got = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=2, VisibilityTimeout=0)
        return got["Messages"], jms_ids

    before, jms_before = publish_and_look()
    restore(site, copy)
    after, jms_after = publish_and_look()
    assert (before[0]["MessageId"], jms_before[0]) == (after[0]["MessageId"], jms_after[0])
    assert before[1]["MessageId"] != after[1]["MessageId"]
    assert jms_before[1] != jms_after[1]
    for message in before:
        sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
    assert site.bodies("q", 1) == [b"later"]


def test_ids_of_transient_messages_do_not_repeat_after_a_restart(site):
    sqs = aws_client("sqs", site.aws_url)
    site.declare("q")
    url = sqs.get_queue_url(QueueName="q")["QueueUrl"]
    ids = []
    for _ in range(2):
        site.restart()
        with Stomp(site.ports["stomp"]) as stomp:
            stomp.request("SEND", b"same", destination="/amq/queue/q")
            ids.append(receive(sqs, url, 1)[0]["MessageId"])
            stomp.request("SEND", b"same", destination="/amq/queue/q")
            stomp.subscribe("/amq/queue/q")
            ids.append(stomp.read("MESSAGE").headers["message-id"])
    assert len(set(ids)) == 4


def test_a_deduplicating_destination_gets_what_is_sent_after_a_restore(site, far, name):
    far.declare(name, x_message_deduplication=True)
    site.declare("out")
    site.bridge("up", src_queue="out", dest_uri=far.uri(), dest_queue=name)
    site.wait_open("up")
    copy = back_up(site)
    site.publish("out", numbers(5))
    site.wait("up", forwarded=5)
    restore(site, copy)
    site.act("up", "resume")
    site.publish("out", numbers(5))
    assert far.bodies(name, 10) == numbers(5) * 2
    # Resuming one bridge does not carry over to the next restore.
    restore(site, back_up(site))
    site.wait("up", "paused")


@pytest.mark.parametrize("resumed_by", ["command", "flag"])
def test_a_restored_copy_is_paused_until_it_is_resumed(site, resumed_by):
    posts = queue.Queue()

    class Hook(Handler):
        def do_POST(self):
            posts.put(self.body())
            self.answer(200, "")

    for name in ("running", "paused"):
        site.declare(name)
        site.bridge(name, src_queue=name, dest_queue="arrived")
    site.act("paused", "pause")
    restore(site, back_up(site))
    site.restart()
    sns = aws_client("sns", site.aws_url)
    with Server(Hook) as hook:
        arn = sns.create_topic(Name="events")["TopicArn"]
        sns.subscribe(
            TopicArn=arn, Protocol="http", Endpoint=f"http://127.0.0.1:{hook.server_port}/"
        )
        site.publish("running", [b"held"])
        until(lambda: "RESTORED FROM A BACKUP" in site.log())
        assert "RESTORED FROM A BACKUP" in cli(site, "status")
        assert "\nisthmus_paused_after_restore 1" in site.api("GET", "/metrics")
        assert site.api("GET", "findings")["findings"][0]["kind"] == "paused_after_restore"
        time.sleep(0.5)
        assert (site.status("running")["state"], site.count("running")) == ("paused", 1)
        assert posts.empty()

        if resumed_by == "command":
            assert "resumed" in cli(site, "resume-outgoing")
            assert "restore.paused" in str(site.api("GET", "activity"))
        else:
            command = site.command()
            site.command = lambda: [*command, "--resume-outgoing"]
            site.restart()
        assert b"SubscriptionConfirmation" in posts.get(timeout=30)
    assert site.bodies("arrived", 1) == [b"held"]
    assert site.status("paused")["state"] == "paused"
    assert "nothing is paused" in cli(site, "resume-outgoing")


def test_backup_reads_a_piped_password(site, tmp_path):
    site.api("PUT", "users/admin", {"password": "secret", "tags": "administrator"})
    assert "backup in" in cli(site, "backup", "--user", "admin", tmp_path / "b", given="secret\n")


def test_deleting_a_bridge_of_a_restored_copy_leaves_the_remote_queue(site, far, name):
    site.bridge(
        name, src_uri=far.uri(), src_exchange="amq.topic", src_exchange_key=name, dest_queue="in"
    )
    site.wait_open(name)
    restore(site, back_up(site))
    site.wait(name, "paused")
    site.api("DELETE", f"parameters/shovel/%2F/{name}")
    until(lambda: "the remote source is left unchanged" in site.log())
    assert any(name in queue["name"] for queue in far.api("GET", "queues"))
