"""Indirect changes of a bridge do not delete the messages that wait for it at another broker."""

from sites import Site, numbers, until


def test_another_topic_needs_a_drained_bridge(near: Site, far: Site, name: str) -> None:
    keys = {"src_protocol": "amqp10", "src_uri": far.uri(), "dest_queue": name}
    near.bridge(name, src_address=f"topic://{name}", **keys)
    near.wait_open(name)
    near.act(name, "pause")
    near.wait(name, "paused")
    far.publish(name, numbers(3), "amq.topic")
    status, refusal = near.try_bridge(name, src_address=f"topic://{name}.new", **keys)
    assert status >= 400 and "drain the bridge first" in refusal["reason"]
    stored = near.api("GET", f"parameters/shovel/%2F/{name}")
    stored["value"]["src-address"] += ".new"
    [skipped] = near.api("POST", "definitions", {"parameters": [stored]})["left_out"]
    assert "drain the bridge first" in skipped["reason"]
    near.act(name, "drain")
    near.wait(name, "drained")
    near.bridge(name, src_address=f"topic://{name}.new", **keys)
    assert near.bodies(name, 3) == numbers(3)


def test_the_remote_session_outlives_the_virtual_host_of_its_bridge(near, far, name) -> None:
    near.api("PUT", f"vhosts/{name}")
    value = {"src-protocol": "mqtt", "src-uri": far.uri("mqtt"), "src-topics": [name]}
    value |= {"dest-uri": far.uri(), "dest-queue": name}
    near.api("PUT", f"parameters/shovel/{name}/feed", {"value": value})
    until(lambda: name in str(far.api("GET", "exchanges/%2F/amq.topic/bindings/source")))
    near.api("DELETE", f"vhosts/{name}")
    until(lambda: "its virtual host was deleted" in near.log())
    far.publish(name, numbers(3), "amq.topic")
    near.api("PUT", f"vhosts/{name}")
    near.api("PUT", f"parameters/shovel/{name}/feed", {"value": value})
    assert far.bodies(name, 3) == numbers(3)
    near.api("DELETE", f"parameters/shovel/{name}/feed?permanent=true")
