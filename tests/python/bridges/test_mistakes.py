"""A bridge ignores nothing that it accepts, and its test finds a misspelt source."""

from typing import Any

import pytest

from sites import KEY, Client, Json, Site, spelt


def source_test(near: Site, **keys: Any) -> Json:
    return near.api("POST", "bridges/%2F/new/test", {"value": spelt(keys | {"dest_queue": "to"})})["source"]


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"dest_uri": "amqp://127.0.0.1?hartbeat=5"}, "dest-uri: has the unknown option 'hartbeat'"),
        ({"dest_uri": "amqp://127.0.0.1?cacertfile=ca.pem"}, "needs a scheme with TLS"),
        ({"dest_protocol": "mqtt", "dest_uri": "mqtt://127.0.0.1?alpn=mqtt"}, "needs a scheme with TLS"),
        ({"dest_protocol": "local", "dest_uri": "amqp://other.example"}, "stays in this broker"),
        ({"dest_queue": "b", "dest_exchange_key": "k"}, "dest-exchange-key: has no effect"),
    ],
)
def test_what_has_no_effect_is_refused(near: Site, name: str, keys: Json, reason: str) -> None:
    status, answer = near.try_bridge(name, src_queue=name, **keys)
    assert status == 400 and reason in answer["reason"]


def test_upstreams_follow_the_same_rule(near: Site, name: str) -> None:
    value = {"value": {"uri": "amqp://127.0.0.1?hartbeat=5"}}
    status, answer = near.ask("PUT", f"parameters/federation-upstream/%2F/{name}", value)
    assert status == 400 and "unknown option 'hartbeat'" in answer["reason"]


def test_an_export_of_an_earlier_release_is_converted(near: Site, far: Site, name: str) -> None:
    value = {"src-queue": name, "dest-uri": f"{far.uri()}?locale=en&frame_max=8192", "dest-queue": name}
    parameter = {"vhost": "/", "component": "shovel", "name": name, "value": value}
    near.api("POST", "definitions", {"product_name": "Isthmus", "product_version": "0.5.0", "parameters": [parameter]})
    near.fill(name, [b"a"])
    near.act(name, "resume")
    assert far.bodies(name, 1) == [b"a"]


def test_a_misspelt_local_source_fails_the_test(near: Site, name: str) -> None:
    for key in ("src_queue", "src_exchange", "src_super_stream"):
        assert name in source_test(near, **{key: name})["error"]
    assert near.count(name) == -1
    near.declare(name)
    assert source_test(near, src_queue=name) == {"ok": True}


def assert_finds_amqp_sources(near: Site, far: Client, name: str) -> None:
    amqp10 = {"src_protocol": "amqp10"}
    for keys in (
        {"src_queue": name},
        {"src_exchange": name},
        amqp10 | {"src_address": f"/amq/queue/{name}"},
        amqp10 | {"src_address": f"/exchange/{name}/key"},
    ):
        assert name in source_test(near, src_uri=far.uri(), **keys)["error"]
        assert far.count(name) == -1
    far.fill(name, [b"stays"])
    for keys in ({"src_queue": name}, {"src_exchange": "amq.topic"}, amqp10 | {"src_address": name}):
        assert source_test(near, src_uri=far.uri(), **keys) == {"ok": True, "unchecked": "the permission to read"}
    assert not far.take(name, 1)[0].method.redelivered


def assert_finds_openwire_queues(near: Site, uri: str, name: str) -> None:
    keys = {"src_protocol": "openwire", "src_uri": uri, "src_address": name}
    assert f"there is no queue '{name}'" in source_test(near, **keys)["error"]
    near.fill(name, [b"a"])
    near.bridge(name, src_queue=name, dest_protocol="openwire", dest_uri=uri, dest_address=name)
    near.wait(name, forwarded=1)
    assert source_test(near, **keys) == {"ok": True, "unchecked": "the permission to read"}


def test_a_misspelt_amqp_source_fails_the_test(near: Site, far: Site, name: str) -> None:
    assert_finds_amqp_sources(near, far, name)


def test_a_misspelt_openwire_source_fails_the_test(near: Site, far: Site, name: str) -> None:
    assert_finds_openwire_queues(near, f"tcp://guest:guest@127.0.0.1:{far.ports['any']}", name)


def test_a_misspelt_aws_source_fails_the_test(near: Site, far: Site, name: str) -> None:
    for protocol, uri in (
        ("sqs", f"{far.aws_url}/000000000000/{name}"),
        ("kinesis", f"arn:aws:kinesis:eu-west-1:000000000000:stream/{name}"),
    ):
        assert not source_test(near, src_protocol=protocol, src_uri=uri, aws_endpoint=far.aws_url, **KEY)["ok"]


def test_the_test_says_what_it_cannot_know(near: Site, far: Site, name: str) -> None:
    result = source_test(near, src_protocol="mqtt", src_uri=far.uri("mqtt"), src_topics=name)
    assert result["ok"] and "whether the topics are in use" in result["unchecked"]
