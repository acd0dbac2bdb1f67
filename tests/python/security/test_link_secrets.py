"""The passwords and keys of bridges, upstreams and moves stay with the user who wrote them."""

import itertools
import json
import re
import shutil

import pytest

from cluster import Cluster
from sites import Client, Site, until
from suite_restore import cli

SECRET = "planted0secret"
MASK = "********"
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
BRIDGE, UPSTREAM = "parameters/shovel/%2F/link", "parameters/federation-upstream/%2F/link"


def add_user(site, name, tags, password=None):
    site.api("PUT", f"users/{name}", {"password": password or name, "tags": tags})
    site.api("PUT", f"permissions/%2F/{name}", ALL)


@pytest.fixture
def old(tmp_path):
    with Site(tmp_path / "old") as site:
        add_user(site, "remote", "administrator", SECRET)
        site.api("PUT", "cluster-name", {"name": "old"})
        site.declare("in")
        yield site


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path / "data") as site:
        add_user(site, "other", "administrator")
        yield site


def uri(old, password=SECRET):
    return f"amqp://remote:{password}@127.0.0.1:{old.ports['amqp']}"


def definitions(old, password=SECRET):
    shovel = {"src-queue": "out", "dest-uri": uri(old, password), "dest-queue": "in"}
    return {BRIDGE: shovel, UPSTREAM: {"uri": uri(old, password)}}


def define(site, old):
    site.declare("out")
    for path, value in definitions(old).items():
        site.api("PUT", path, {"value": value})
    federate = {"pattern": r"^amq\.fanout$", "definition": {"federation-upstream": "link"}}
    site.api("PUT", "policies/%2F/link", federate)


def read(site, user="guest", query=""):
    return {path: site.ask("GET", path + query, user=user)[1]["value"] for path in (BRIDGE, UPSTREAM)}


def is_running(links):
    return [it["status"] for it in links] == ["running"]


def assert_connects(site, old):
    site.act("link", "restart")
    site.publish("out", [b"m"])
    assert old.bodies("in", 1) == [b"m"]
    until(lambda: site.api("GET", "federation-links"), is_running)
    site.wait("link", in_flight=0)


def is_on_disk(node):
    return any(SECRET.encode() in path.read_bytes() for path in node.data_dir.rglob("*") if path.is_file())


def source(old):
    management = f"http://remote@127.0.0.1:{old.ports['http']}"
    return {"from": [f"amqp://remote@127.0.0.1:{old.ports['amqp']}"], "management": management, "password": SECRET}


def rotate_twice(site):
    until(lambda: site.api("GET", "keys")["state"] == "open")
    for _ in range(2):
        site.api("POST", "keys/rotate", {})


def read_routes(site):
    names = {
        "vhost": ["%2F"],
        "component": ["shovel", "federation-upstream"],
        "name": ["link", "aws", "move.in", "in"],
    }
    for path, methods in site.api("GET", "openapi.json")["paths"].items():
        # A trace shows only messages, and would run for a minute.
        if "get" in methods and not path.startswith("/trace"):
            choices = [names.get(name, ["1"]) for name in re.findall(r"{([^}]+)}", path)]
            for chosen in itertools.product(*choices):
                yield "/api" + re.sub(r"{[^}]+}", "{}", path).format(*chosen)


@pytest.mark.parametrize(("route", "terms"), [("migration", {}), ("migrations/%2F", {"all": True})])
def test_no_read_route_log_or_file_has_a_secret(site, old, route, terms):
    define(site, old)
    aws = {"aws_region": "us-east-1", "aws_access_key_id": "id", "aws_secret_access_key": SECRET}
    queue_url = f"{old.aws_url}/000000000000/in"
    site.bridge("aws", src_queue="aws", dest_protocol="sqs", dest_uri=queue_url, aws_session_token=SECRET, **aws)
    site.bridge("deleted", src_exchange="amq.direct", src_exchange_key="k", dest_uri=uri(old, SECRET + "x"))
    until(lambda: site.api("GET", "exchanges/%2F/amq.direct/bindings/source"))
    site.publish("k", [b"kept"], "amq.direct")
    site.api("DELETE", "parameters/shovel/%2F/deleted")
    until(lambda: site.api("GET", "trash"), lambda all: [it["kind"] for it in all] == ["bridge"])
    site.api("POST", route, source(old) | terms)

    paths = [*read_routes(site), "/metrics"]
    assert len(paths) > 200
    own = {f"/api/{path}" for path in (BRIDGE, UPSTREAM, "parameters/shovel/%2F/aws")}
    for user, expected in ("other", set()), ("guest", own):
        assert {path for path in paths if SECRET in str(site.ask("GET", path, user=user))} == expected
    assert read(site, query="?secrets=false") == definitions(old, MASK)
    changed = json.loads(json.dumps(site.api("GET", "definitions?secrets=true")).replace(SECRET, SECRET + "2"))
    preview = site.api("POST", "definitions-preview", changed)
    assert {it["object"]["name"] for it in preview["differences"]} >= {"link", "aws"}
    assert SECRET not in str(preview)
    assert "secrets_export" in str(site.api("GET", "activity"))
    site.stop()
    assert SECRET not in site.log() and not is_on_disk(site)


def test_writing_back_keeps_a_secret_and_does_not_reveal_it(site, old):
    define(site, old)
    for path, value in read(site, "other").items():
        assert site.ask("PUT", path, {"value": value}, "other")[0] == 204
    assert site.status("link")["owner"] == "other"
    assert (read(site, "other"), read(site)) == (definitions(old, MASK), definitions(old))
    assert_connects(site, old)

    for path, value in definitions(site, MASK).items():
        status, answer = site.ask("PUT", path, {"value": value}, "other")
        assert status == 400 and "none is stored for this address" in answer["reason"]
    test = "bridges/%2F/link/test"
    assert site.ask("POST", test, {"value": definitions(site, MASK)[BRIDGE]}, "other")[0] == 400
    assert site.ask("POST", test, {"value": definitions(old, MASK)[BRIDGE]}, "other")[1]["ok"]
    assert read(site) == definitions(old)


def test_a_new_user_with_the_writers_name_reads_no_secret(site, old):
    for path, value in definitions(old).items():
        assert site.ask("PUT", path, {"value": value}, "other")[0] == 201
        site.api("PUT", path, {"value": definitions(old, MASK)[path]})
    assert read(site, "other") == definitions(old)
    site.api("DELETE", "users/other")
    add_user(site, "other", "administrator")
    assert read(site, "other") == definitions(old, MASK)


def test_an_export_needs_its_secrets_only_for_another_broker(site, old, tmp_path):
    define(site, old)
    exported = site.api("GET", "definitions")
    assert site.api("POST", "definitions-preview", exported)["differences"] == []
    assert site.ask("POST", "definitions", exported)[0] == 204
    assert read(site) == definitions(old)
    whole = cli(site, "definitions", "export", "--with-secrets")
    site.stop()

    with Site(tmp_path / "new") as new:
        left_out = new.api("POST", "definitions", exported)["left_out"]
        assert [it["object"]["component"] for it in left_out] == ["federation-upstream", "shovel"]
        assert all(MASK in it["reason"] and "--with-secrets" in it["action"] for it in left_out)
        assert new.api("GET", "parameters") == []
        new.api("POST", "definitions", json.loads(whole))
        new.act("link", "resume")
        new.api("POST", "federation-upstreams/%2F/link/resume")
        assert_connects(new, old)
        assert read(new) == definitions(old, MASK)
        new.stop()
        assert not is_on_disk(new)


def test_a_running_and_a_finished_migration_survive_rotations(site, old):
    add_user(site, "remote", "administrator")
    site.api("POST", "migration", source(old))
    rotate_twice(site)
    site.restart()
    old.fill("later", [b"m"])
    until(lambda: site.api("POST", "migration/finish", {}), lambda result: result["finished"])
    assert site.bodies("later", 1) == [b"m"]
    rotate_twice(site)
    site.restart()
    until(lambda: site.api("GET", "old-brokers"), lambda all: [it["answer"] for it in all] == ["yes"])
    site.stop()
    assert not is_on_disk(site)


@pytest.mark.single_node("needs keys.secret, and a cluster uses its token instead")
def test_a_restored_backup_needs_the_secret_of_the_key_ring(site, old, tmp_path):
    define(site, old)
    rotate_twice(site)
    backup = tmp_path / "backup"
    site.api("POST", "backup", {"directory": str(backup)})
    site.stop()
    with Site(backup) as restored:
        cli(restored, "resume-outgoing")
        until(lambda: restored.status("link"), lambda it: "cannot be decrypted" in str(it))
        assert restored.ask("GET", "definitions?secrets=true")[0] == 412
        # These store the bridge again, which must keep what cannot be decrypted.
        restored.act("link", "pause")
        restored.act("link", "resume")
        restored.stop()
        shutil.copy(site.data_dir / "keys.secret", backup)
        restored.start()
        assert_connects(restored, old)


@pytest.mark.heavy
@pytest.mark.parametrize("settings", [{"cluster.token": "the secret of this cluster"}, {}])
def test_the_next_leader_has_the_secrets(old, tmp_path, settings):
    def client(node):
        return Client(amqp=node.amqp_port, http=node.http_port)

    with Cluster(tmp_path / "cluster", settings) as cluster:
        leader, standby = cluster.leader(), client(cluster.standby())
        define(standby, old)
        if settings:
            rotate_twice(standby)
        assert read(standby) == definitions(old)
        assert SECRET not in str([standby.api("GET", path) for path in ("parameters", "definitions")])
        leader.kill()
        assert is_on_disk(leader) == (not settings)
        following = client(cluster.leader())
        until(lambda: following.ask("GET", "bridges/%2F/link")[0] == 200)
        assert_connects(following, old)
