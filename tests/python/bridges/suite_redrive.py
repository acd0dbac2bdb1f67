"""The dead letters of bridges get another attempt."""

import os
import subprocess
from contextlib import contextmanager

import pytest

from broker import binary
from functions import ARN, Function
from kinesis_peers import Stream
from sites import KEY, REGION, Site, aws_client, receive, until

PATH = "x-isthmus-path"
RETURN = {"do": "return", "all": True}


def dead(name):
    return f"bridge.{name}.dead-letters"


def redrive(site, name, user="guest"):
    status, job = site.ask("POST", f"queues/%2F/{dead(name)}/messages/act", RETURN, user)
    assert status == 200, job
    return job


def to_function(function):
    keys = {"dest_protocol": "lambda", "dest_uri": ARN, "dest_aws_endpoint": function.url}
    return {**keys, **KEY, "dest_max_receive_count": 1, "dest_retry_delay": 0}


def fail(*_):
    raise ValueError("the database is down")


def to_unbound_key(name):
    """Changes that differ if they are made twice, and a key without a queue."""
    return {
        "dest_exchange": "amq.direct",
        "dest_exchange_key": f"{name}.${{routing_key}}",
        "dest_add_forward_headers": True,
        "unroutable": "dead-letter",
        "hops": 1,
    }


@pytest.mark.parametrize("source", ["queue", "exchange", "stream", "remote"])
def test_a_redriven_message_is_changed_once(near, far, name, source):
    site = far if source == "remote" else near
    site.declare(name, **{"x_queue_type": "stream"} if source == "stream" else {})
    keys = {"src_queue": name} | ({"src_uri": far.uri()} if source == "remote" else {})
    if source == "exchange":
        keys = {"src_exchange": "amq.topic", "src_exchange_key": name}
    near.bridge(name, **keys, **to_unbound_key(name))
    near.wait_open(name)
    death = {"x-death": [{"queue": "elsewhere", "reason": "expired", "count": 3}]}
    site.publish(name, [b"a"], "amq.topic" if source == "exchange" else "", headers=death)
    near.wait(name, rejected=1)
    assert redrive(near, name)["done"] == 1
    near.wait(name, rejected=2)

    near.bind(f"{name}.to", "amq.direct", f"{name}.{name}")
    assert redrive(near, name)["done"] == 1
    [got] = near.take(f"{name}.to", 1)
    assert set(got.headers) - {"x-deduplication-header"} == {PATH, "x-shovelled", "x-death"}
    hops = [entry for entry in got.headers[PATH].split(",") if not entry.startswith(">")]
    assert (len(got.headers["x-shovelled"]), len(hops)) == (1, 1)
    assert got.headers["x-death"] == death["x-death"]
    near.wait(name, forwarded=1, rejected=2, in_flight=0)
    assert near.count(dead(name)) == 0
    if source == "stream":
        assert near.api("GET", f"queues/%2F/{name}")["messages"] == 1


def test_a_corrected_definition_applies(near, name):
    near.fill(name, [b"a"])
    near.bridge(name, src_queue=name, **to_unbound_key(name))
    near.wait(name, rejected=1)
    near.bridge(name, src_queue=name, dest_queue=f"{name}.to")
    until(lambda: near.count(f"{name}.to") == 0)
    command = [binary(), "queues", "redrive", dead(name), "--url", f"http://127.0.0.1:{near.ports['http']}"]
    login = os.environ | {"ISTHMUS_USER": "guest", "ISTHMUS_PASSWORD": "guest"}

    def run(*more):
        done = subprocess.run([*command, *more], env=login, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout.splitlines()

    assert run("--dry-run") == (0, [f"would move 1 message to {name}"])
    near.publish(dead(name), [b"no dead letter"])
    skipped = "skipped 1 message: they have no recorded source queue; move them instead"
    assert run() == (1, [f"moved 1 message to {name}", skipped])
    [got] = near.take(f"{name}.to", 1)
    assert (got.body, got.headers) == (b"a", {})


@pytest.mark.parametrize("has_fixed_destination", [True, False])
def test_a_dead_letter_without_a_death_is_never_lost(near, name, has_fixed_destination):
    """Release 0.4 stored them like this."""
    address = {"x-isthmus-exchange": "amq.direct", "x-isthmus-routing-key": "k"}
    near.fill(dead(name), [b"a"], headers=address | {"x-isthmus-error": "unroutable"})
    near.declare(name)
    keys = {"dest_queue": f"{name}.to"} if has_fixed_destination else to_unbound_key(name) | {"unroutable": "drop"}
    near.bridge(name, src_queue=name, **keys)
    near.wait_open(name)
    assert redrive(near, name)["done"] == 0
    near.api("POST", f"queues/%2F/{dead(name)}/messages/act", {"do": "move", "to": name, "all": True})
    near.wait(name, forwarded=int(has_fixed_destination), rejected=int(not has_fixed_destination), in_flight=0)
    [got] = near.take(f"{name}.to" if has_fixed_destination else dead(name), 1)
    assert got.body == b"a"
    assert (address.items() <= got.headers.items()) != has_fixed_destination


def test_a_move_task_returns_them_to_a_fifo_queue(near, name):
    sqs = aws_client("sqs", near.aws_url)
    url = sqs.create_queue(QueueName=f"{name}.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    attributes = {f"a{n}": {"DataType": "String", "StringValue": "b"} for n in range(10)}
    sent = sqs.send_message(
        QueueUrl=url,
        MessageBody="a",
        MessageGroupId="g",
        MessageDeduplicationId="d",
        MessageAttributes=attributes,
    )
    with Function(fail) as function:
        near.bridge(name, src_queue=f"{name}.fifo", **to_function(function))
        near.wait(name, rejected=1)
        function.handler = lambda *_: None
        sqs.start_message_move_task(SourceArn=f"arn:aws:sqs:{REGION}:000000000000:{dead(name)}")
        near.wait(name, forwarded=1)
    first, again = function.records()
    assert again["attributes"]["MessageGroupId"] == "g"
    assert again["messageAttributes"] == first["messageAttributes"]
    assert again["messageId"] != sent["MessageId"]


def test_a_function_gets_the_record_of_a_shard_again(near, name):
    stream = Stream(near.aws_url, name)
    stream.put([b"0"])
    with Function(fail) as function:
        near.bridge(name, src_super_stream=name, dest_event_format="kinesis", **to_function(function))
        near.wait(name, rejected=1)
        function.handler = lambda *_: None
        sqs = aws_client("sqs", near.aws_url)
        sqs.start_message_move_task(SourceArn=f"arn:aws:sqs:{REGION}:000000000000:{dead(name)}")
        near.wait(name, forwarded=1)
    first, again = function.records()
    assert again == first
    assert len(stream.records(stream.shards())) == 1


def test_a_redriven_message_of_a_remote_queue_can_fail_again(near, far, sqs, name):
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    sent = sqs.send_message(QueueUrl=url, MessageBody="a")
    source = {"src_protocol": "sqs", "src_uri": url}
    with Function(fail) as function:
        near.bridge(name, **source, **to_function(function))
        near.wait(name, rejected=1)
        near.bridge(name, **source, **to_function(function) | {"dest_max_receive_count": 2})
        assert redrive(near, name)["done"] == 1
        until(lambda: near.count(dead(name)) == 1)
        function.handler = lambda *_: None
        assert redrive(near, name)["done"] == 1
        near.wait(name, forwarded=1)
    assert near.count(dead(name)) == 0
    assert {record["messageId"] for record in function.records()} == {sent["MessageId"]}


def test_the_retry_queue_belongs_to_its_bridge(near, far, name):
    far.fill(name, [b"a"])
    near.bridge(name, src_uri=far.uri(), src_queue=name, **to_unbound_key(name))
    near.wait(name, rejected=1)
    near.act(name, "pause")
    near.wait(name, "paused")
    retries = f"amq.bridge.{name}"
    assert redrive(near, name)["done_to"] == {retries: 1}
    forged = {"routing_key": retries, "payload": "forged", "payload_encoding": "string"}
    assert near.api("POST", "exchanges/%2F/amq.default/publish", forged | {"properties": {}}) == {
        "routed": False
    }
    near.publish(dead(name), [b"forged"])
    move = {"do": "move", "to": retries, "all": True}
    assert near.ask("POST", f"queues/%2F/{dead(name)}/messages/act", move)[0] >= 400
    sqs, prefix = aws_client("sqs", near.aws_url), f"arn:aws:sqs:{REGION}:000000000000:"
    with pytest.raises(sqs.exceptions.ClientError):
        sqs.start_message_move_task(SourceArn=prefix + dead(name), DestinationArn=prefix + retries)

    near.api("DELETE", f"parameters/shovel/%2F/{name}")
    assert near.bodies(dead(name), 2) == [b"forged", b"a"]
    until(lambda: near.ask("GET", f"queues/%2F/{retries}")[0] == 404)


def test_the_retry_queue_survives_a_crash(tmp_path, far, name):
    far.fill(name, [b"a"])
    with Site(tmp_path / "data") as site:
        site.bridge(name, src_uri=far.uri(), src_queue=name, **to_unbound_key(name))
        site.wait(name, rejected=1)
        site.act(name, "pause")
        site.wait(name, "paused")
        assert redrive(site, name)["done"] == 1
        site.bind(f"{name}.to", "amq.direct", f"{name}.{name}")
        site.kill()
        site.start()
        site.act(name, "resume")
        assert site.bodies(f"{name}.to", 1) == [b"a"]


def store_as_0_4(site, name, exchange, key, **headers):
    """Release 0.4 stored the transformed message, with no death."""
    headers |= {"x-isthmus-error": "x", "x-isthmus-exchange": exchange, "x-isthmus-routing-key": key}
    site.fill(dead(name), [b"old"], headers=headers)


def move(site, name, to):
    site.api("POST", f"queues/%2F/{dead(name)}/messages/act", {"do": "move", "to": to, "all": True})


def test_headers_cannot_choose_a_key_outside_of_the_definition(near, name):
    near.bind(f"{name}.to", "amq.direct", f"secret.{name}")
    near.bridge(name, src_queue=name, **to_unbound_key(name))
    near.wait_open(name)
    store_as_0_4(near, name, "amq.direct", f"secret.{name}")
    move(near, name, name)
    near.wait(name, rejected=1, forwarded=0)
    [letter] = near.take(dead(name), 1)
    assert "source address was not recorded" in letter.headers["x-isthmus-error"]
    assert letter.headers["x-isthmus-routing-key"] == f"secret.{name}"


def test_a_dead_letter_of_0_4_stays_at_a_redrive_and_can_be_moved(near, sqs, name):
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    near.bridge(name, src_queue=name, dest_protocol="sqs", dest_uri=url, **KEY)
    near.wait_open(name)
    store_as_0_4(near, name, "", name)
    assert (redrive(near, name)["done"], near.count(dead(name))) == (0, 1)
    move(near, name, name)
    [message] = receive(sqs, url, 1)
    assert message["Body"] == "old"
    assert "x-isthmus-error" not in message.get("MessageAttributes", {})


@contextmanager
def retry_at_the_origin(near, origin, name, tmp_path):
    """Republishes a job with its headers where a chain of two bridges begins, which ends at an
    exchange and key of the same name. Yields the broker at that end."""
    with Site(tmp_path / "end") as end:
        end.bind(name, "amq.topic", name)
        source = {} if origin is near else {"src_uri": origin.uri()}
        near.bridge(name, src_exchange="amq.topic", src_exchange_key=name, dest_exchange="amq.direct", **source)
        near.bridge("on", src_exchange="amq.direct", src_exchange_key=name, dest_uri=end.uri(), dest_exchange="amq.topic")
        near.wait_open(name)
        near.wait_open("on")
        origin.publish(name, [b"job"], "amq.topic")
        [got] = end.take(name, 1)
        origin.publish(name, [b"retry"], "amq.topic", headers=got.headers)
        yield end


@pytest.mark.parametrize("source", ["local", "remote"])
def test_a_suspected_loop_is_parked_and_passes_after_a_redrive(near, far, name, source, tmp_path):
    with retry_at_the_origin(near, far if source == "remote" else near, name, tmp_path) as end:
        status = until(lambda: near.wait(name, looped=1, rejected=0), lambda it: it["parked"] == 1)
        path = f"queues/%2F/{status['parking_queue']}/messages"
        [parked] = near.api("GET", path)["messages"]
        assert "already forwarded" in parked["error"]
        near.api("PUT", f"users/{name}", {"password": name, "tags": "management"})
        for read, is_allowed in (("^other$", False), (f"^bridge.{name}", True)):
            near.api("PUT", f"permissions/%2F/{name}", {"configure": "", "write": "", "read": read})
            assert (near.ask("GET", path, None, name)[0] == 200) == is_allowed
        assert near.api("POST", f"{path}/act", RETURN)["done"] == 1
        [got] = end.take(name, 1)
        assert (got.body, "x-isthmus-error" in got.headers) == (b"retry", False)


def test_a_policy_discards_suspected_loops(near, name, tmp_path):
    policy = {"pattern": rf"^amq\.parked\.bridge\.{name}$", "definition": {"undeliverable": "discard"}}
    near.api("PUT", f"policies/%2F/{name}", policy)
    with retry_at_the_origin(near, near, name, tmp_path):
        assert "parking_queue" not in near.wait(name, looped=1, in_flight=0, rejected=0)


def test_the_parked_messages_of_a_deleted_bridge_become_dead_letters(near, far, name, tmp_path):
    with retry_at_the_origin(near, far, name, tmp_path):
        until(lambda: near.wait(name, looped=1, in_flight=0)["parked"] == 1)
        near.api("DELETE", f"parameters/shovel/%2F/{name}")
        assert near.bodies(dead(name), 1) == [b"retry"]
