"""Defining and operating bridges, and what they may not do."""

import json
import subprocess
from pathlib import Path

import pytest

import mqttclient
from broker import binary
from sites import PORTS, Site, numbers, spelt, until


def add_user(site: Site, name: str, tags: str, pattern: str) -> None:
    site.api("PUT", f"users/{name}", {"password": name, "tags": tags})
    site.api(
        "PUT", f"permissions/%2F/{name}", dict.fromkeys(("configure", "write", "read"), pattern)
    )


def test_a_failing_bridge_is_listed_takes_nothing_and_is_deleted(near: Site, name: str) -> None:
    [closed] = PORTS.take(1)
    # As Terraform's provider writes it.
    value = {
        "ack-mode": "on-confirm",
        "reconnect-delay": 1,
        "src-delete-after": "never",
        "src-protocol": "amqp091",
        "src-uri": ["amqp:///%2f"],
        "src-queue": name,
        "dest-protocol": "amqp091",
        "dest-uri": [f"amqp://u:hush@127.0.0.1:{closed}"],
        "dest-queue": name,
        "dest-add-forward-headers": False,
        "dest-address": "",
    }
    near.fill(name, numbers(3))
    assert [near.try_bridge(name, **value)[0] for _ in range(2)] == [201, 204]
    assert "cannot connect" in near.wait(name, "retrying", backlog=3, in_flight=0)["reason"]
    [shovel] = near.api("GET", "shovels")
    assert (shovel["state"], shovel["type"], shovel["src_queue"]) == ("terminated", "dynamic", name)
    metrics = near.api("GET", "/metrics/per-object")
    assert f'isthmus_bridge_backlog{{vhost="/",bridge="{name}"}} 3\n' in metrics
    assert (
        "hush"
        not in f"{shovel}{near.status(name)}{metrics}{near.log()}{near.api('GET', 'activity')}"
    )
    near.api("DELETE", f"shovels/vhost/%2F/{name}/restart")
    near.act(name, "pause")
    path = f"parameters/shovel/%2F/{name}"
    assert near.api("GET", path) == {
        "component": "shovel",
        "vhost": "/",
        "name": name,
        "value": value,
    }
    assert [near.ask("DELETE", path)[0] for _ in range(2)] == [204, 404]
    assert near.api("GET", "shovels/%2F") == []


def test_invalid_definitions_are_refused(near: Site, name: str) -> None:
    near.bridge(name, src_queue=f"{name}.b", dest_queue=name)
    for keys, words in [
        ({"src_queue_args": {"x-max-length": "many"}}, "src-queue-args"),
        ({"filter": "a = "}, "filter: at character"),
        ({"dest_queue": f"{name}.b"}, "back to"),
    ]:
        status, answer = near.try_bridge("bad", src_queue=name, **keys)
        assert status == 400
        assert words in answer["reason"]


@pytest.mark.parametrize(("after", "moved"), [(7, 7), ("queue-length", 20)])
def test_a_bridge_deletes_itself(
    near: Site, far: Site, name: str, after: int | str, moved: int
) -> None:
    far.fill(name, numbers(20))
    near.bridge(name, src_uri=far.uri(), src_queue=name, dest_queue=name, src_delete_after=after)
    until(lambda: not near.api("GET", "parameters/shovel"))
    assert near.bodies(name, moved) == numbers(moved)
    until(lambda: far.count(name) == 20 - moved)


def test_a_deleted_bridge_leaves_its_backlog_at_another_broker(near: Site, far: Site, name: str) -> None:
    def own_queues() -> list[str]:
        return [queue["name"] for queue in far.api("GET", "queues") if name in queue["name"]]

    def is_bound() -> bool:
        return any(binding["routing_key"] == name for binding in far.api("GET", "bindings"))

    keys = {"src_uri": far.uri(), "src_exchange": "amq.topic", "src_exchange_key": name, "dest_queue": name}
    near.bridge(name, **keys)
    near.wait_open(name)
    near.act(name, "pause")
    near.wait(name, "paused")
    (queue,) = own_queues()
    until(lambda: far.api("GET", f"queues/%2F/{queue}")["consumers"] == 0)
    far.publish(name, numbers(5), "amq.topic")
    near.api("DELETE", f"parameters/shovel/%2F/{name}")
    until(lambda: not is_bound())
    assert far.count(queue) == 5

    near.bridge(name, **keys)
    assert near.bodies(name, 5) == numbers(5)
    until(lambda: far.api("GET", f"queues/%2F/{queue}")["messages"] == 0)
    near.api("DELETE", f"parameters/shovel/%2F/{name}")
    until(lambda: not own_queues())


def test_a_bridge_has_its_owners_permissions(near: Site, far: Site, name: str) -> None:
    add_user(near, name, "policymaker", rf"^({name}|amq\.default)")
    near.api("PUT", f"vhosts/{name}")
    own = {"src_queue": name, "dest_queue": f"{name}.to"}
    for keys, words in [
        ({"src_queue": "payroll"}, "source: "),
        ({"dest_uri": f"amqp:///{name}"}, "destination: "),
        ({"src_uri": "amqp://guest@"}, "another user"),
        ({"dest_uri": "amqps://127.0.0.1?certfile=server.pem"}, "only administrators"),
    ]:
        status, answer = near.try_bridge(name, name, **own | keys)
        assert status == 403
        assert words in answer["reason"]
    # There it could log in as guest.
    near.bridge(name, user=name, dest_uri=near.uri(), **own)
    assert "loopback" in near.wait(name, "refused")["reason"]
    near.bridge(name, user=name, **own)
    near.wait_open(name)
    add_user(near, name, "policymaker", "^$")
    assert name in near.wait(name, "refused")["reason"]
    near.api("DELETE", f"users/{name}")
    until(lambda: "its owner" in (near.status(name)["reason"] or ""))


def test_others_see_no_messages_and_change_nothing(near: Site, name: str) -> None:
    near.bridge(name, src_queue=name, dest_queue=f"{name}.to")
    near.act(name, "pause")
    near.wait(name, "paused")
    near.fill(name, [b"private"])
    path = f"bridges/%2F/{name}"
    assert near.act(name, "test")["message"]["body"] == "private"
    add_user(near, name, "policymaker", "^$")
    assert near.ask("POST", f"{path}/test", user=name)[0] == 403
    assert near.ask("POST", f"{path}/resume", user=name)[0] == 403
    add_user(near, name, "management", ".*")
    assert near.ask("POST", f"{path}/resume", user=name)[0] == 403
    near.api("DELETE", f"permissions/%2F/{name}")
    assert near.ask("GET", "bridges", user=name) == (200, [])
    with pytest.raises(mqttclient.Refused):
        mqttclient.Client(near.ports["mqtt"], client_id=f"isthmus-bridge:{name}").connect()


def test_imported_shovels_wait_for_an_owner(near: Site, name: str) -> None:
    near.fill(name, numbers(3))
    value = spelt(
        {"src_uri": "amqp://", "src_queue": name, "dest_uri": "amqp://", "dest_queue": f"{name}.to"}
    )
    document = {
        "parameters": [
            {"component": "shovel", "vhost": "/", "name": name, "value": value, "owner": "guest"}
        ]
    }
    assert "paused" in str(near.api("POST", "definitions", document))
    assert near.wait(name, "paused")["owner"] is None
    near.act(name, "resume")
    assert near.bodies(f"{name}.to", 3) == numbers(3)
    near.api("POST", "definitions", document)
    assert near.status(name)["owner"] == "guest"


def test_the_file_defines_bridges_and_binds_secrets(far: Site, name: str, tmp_path: Path) -> None:
    host = f"127.0.0.1:{far.ports['amqp']}"
    uri = f"amqp://guest:${{secret.far}}@{host}"
    (tmp_path / "password").write_text("guest\n")
    settings = {
        "secrets": f'{{far = {{file = "{tmp_path}/password", hosts = ["{host}"], vhosts = ["/"]}}}}',
        "bridges": f'[{{name = "out", from.queue = "a", to = {{amqp = "{uri}", queue = "{name}"}}}}]',
    }
    with Site(tmp_path / "data", settings) as site:
        assert site.try_bridge("out", src_queue="b")[0] == 400
        elsewhere = f"amqp://guest:${{secret.far}}@127.0.0.1:{site.ports['amqp']}"
        assert site.try_bridge("other", src_queue="b", dest_uri=elsewhere)[0] == 403
        site.bridge("other", src_queue="b", dest_uri=uri)
        for bridge in ("out", "other"):
            site.act(bridge, "pause")
        site.restart()
        site.fill("a", numbers(5))
        site.wait("other", "paused")
        assert site.wait("out", "paused", backlog=5)["type"] == "static"
        site.act("out", "drain")
        site.wait("out", "drained", forwarded=5)
    assert far.bodies(name, 5) == numbers(5)


def test_check_names_the_key_as_the_file_has_it(tmp_path: Path) -> None:
    file = tmp_path / "isthmus.toml"
    file.write_text('[[bridges]]\nname = "a"\nfrom.queue = "a"\nto.qeue = "b"\n')
    ran = subprocess.run([binary(), "check", file], capture_output=True, text=True, check=False)
    assert "a: to.qeue: unknown key; did you mean to.queue?" in ran.stderr


def test_the_command_line(near: Site, far: Site, name: str) -> None:
    def cli(*words: str, code: int = 0, **keys: str) -> str:
        command = [binary(), "bridges", "--url", f"http://127.0.0.1:{near.ports['http']}", *words]
        ran = subprocess.run(
            command, input=json.dumps(spelt(keys)), capture_output=True, text=True, check=False
        )
        assert ran.returncode == code, ran.stderr
        return ran.stdout

    near.fill(name, [b"first"])
    keys = {"src_queue": name, "dest_queue": name}
    wrong = far.uri().replace(":guest", ":wrong")
    assert "ACCESS_REFUSED" in cli("test", name, "-", code=1, dest_uri=wrong, **keys)
    assert '"body":"first"' in cli("test", name, "-", dest_uri=far.uri(), **keys)
    assert (near.count(name), far.count(name)) == (1, -1)
    cli("create", name, "-", dest_uri=far.uri(), **keys)
    cli("drain", name)
    near.wait(name, "drained")
    assert f"queue {name} at 127.0.0.1" in cli()
    assert ["forwarded", "1"] in [line.split() for line in cli("show", name).splitlines()]
    cli("delete", name)
    assert json.loads(cli("list", "--json")) == []
