"""Federation for operators: the API, permissions, definitions, findings, metrics and commands."""

import json
import subprocess
from urllib.parse import quote

import pytest

from broker import binary
from cluster import STABLE_LEADER, Cluster
from members import Client, Mesh, until

UPSTREAM = "parameters/federation-upstream/{vhost}/"


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    directory = tmp_path_factory.mktemp("mesh")
    with Mesh(directory, ["east", "west"], exchanges=r"^amq\.topic$") as mesh:
        mesh.wait_links(exchange="amq.topic")
        yield mesh


@pytest.fixture
def pair(mesh, name):
    """A virtual host outside the mesh at both brokers: downstream and upstream."""
    clients = [Client(member.ports, name) for member in mesh]
    for client in clients:
        client.api("PUT", "vhosts/{vhost}")
        allow(client, "guest")
    yield clients
    for client in clients:
        client.api("DELETE", "vhosts/{vhost}")


def allow(client, user):
    client.api(
        "PUT", f"permissions/{{vhost}}/{user}", dict.fromkeys(["configure", "write", "read"], ".*")
    )


def federate(down, up, **keys):
    down.add_upstream("up", up.uri(), **keys)
    down.add_policy("federate", r"^amq\.fanout$", federation_upstream="up")
    return down.wait_links(1)[0]


def cli(client, *words):
    command = [binary(), *words, "--url", f"http://127.0.0.1:{client.ports['http']}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout + done.stderr


def finding(client, kind):
    def found():
        return [
            f for f in client.api("GET", "findings?vhost={vhost}")["findings"] if f["kind"] == kind
        ]

    return until(found)[0]


def test_members_see_each_other_and_keep_their_names(mesh):
    east, west = mesh
    west.declare("audit")
    west.bind("audit", "amq.topic", "audit")
    east.wait_bound("amq.topic", "audit")
    east.publish("audit", [b"1", b"2"], "amq.topic")
    shown = until(
        lambda: west.api("GET", "mesh"), lambda m: m["members"][0]["incoming"]["forwarded"] == 2
    )
    (member,) = shown["members"]
    assert (shown["name"], shown["enabled"], member["name"]) == ("west", True, "east")
    assert (member["incoming"]["state"], member["incoming"]["states"]) == (
        "running",
        {"running": 1},
    )
    assert (member["outgoing"]["queues"], shown["downstreams"]) == (1, [])
    assert "guest" not in json.dumps(shown)
    code, printed = cli(west, "mesh", "status")
    assert code == 0 and printed.splitlines()[-1].split()[:3] == ["east", "running", "1"], printed

    with east.channel() as channel:
        assert channel.connection._impl.server_properties["cluster_name"] == "east"
    status, answer = east.ask("PUT", "cluster-name", {"name": "north"})
    assert status == 400 and "mesh.name" in answer["reason"]
    assert east.ask("DELETE", "global-parameters/cluster_name")[0] == 400
    assert east.api("GET", "cluster-name") == {"name": "east"}


def test_a_link_has_rabbitmqs_fields_and_can_be_restarted(pair):
    down, up = pair
    link = federate(down, up)
    expected = {"vhost": down.vhost, "type": "exchange", "upstream": "up", "mesh": False}
    expected |= {"exchange": "amq.fanout", "upstream_exchange": "amq.fanout"}
    assert expected.items() <= link.items() and "error" not in link and "guest" not in link["uri"]
    assert down.api("GET", "federation-links/{vhost}/state/down") == []
    assert down.api("GET", "federation-links/{vhost}?queue=amq.fanout") == []
    assert down.api("GET", "federation-links/{vhost}?page=1&name=up")["filtered_count"] == 1

    def link_exchanges():
        exchanges = up.api("GET", "exchanges/{vhost}")
        return [one["name"] for one in exchanges if one["type"] == "x-federation-upstream"]

    (before,) = until(link_exchanges, lambda names: len(names) == 1)
    restart = f"federation-links/vhost/{{vhost}}/%s/{link['node']}/restart"
    assert down.ask("DELETE", restart % "unknown")[0] == 404
    code, printed = cli(down, "federation", "restart", "up", "--vhost", down.vhost)
    assert (code, printed) == (0, "restarted 1 link\n")
    until(link_exchanges, lambda names: len(names) == 1 and names != [before])

    def logged(client):
        changes = [c for entry in reversed(client.api("GET", "activity")) for c in entry["changes"]]
        own = [c for c in changes if c["vhost"] == client.vhost]
        return [(c["action"], c["kind"]) for c in own if c["kind"] not in ("vhost", "permission")]

    assert logged(down) == [
        ("created", "parameter"),
        ("created", "policy"),
        ("restarted", "federation_link"),
    ]
    assert logged(up) == [("created", "queue")]

    assert [queue["internal"] for queue in up.api("GET", "queues/{vhost}")] == ["federation"]
    exported = up.api("GET", "definitions/{vhost}")
    assert [exported[section] for section in ("queues", "exchanges", "bindings")] == [[], [], []]

    labels = f'vhost="{down.vhost}",upstream="up",mesh="false",state="running"'
    down.wait_links(1)
    page = down.api("GET", "/metrics/per-object")
    assert (
        f"isthmus_upstream_links{{{labels}}} 1" in page and "isthmus_federation_link_" not in page
    )
    page = down.api("GET", "/metrics/detailed?family=federation_link_metrics&vhost={vhost}")
    assert page.count("isthmus_federation_link_up{") == 1
    assert 'rabbitmq_federation_links{status="running"}' in down.api("GET", "/metrics")


def test_policymakers_cannot_change_an_administrators_upstream(pair):
    down, up = pair
    link = federate(down, up)
    down.api("PUT", "users/pat", {"password": "pat", "tags": "policymaker"})
    value = {"value": {"uri": up.uri()}}
    restart = f"federation-links/vhost/{{vhost}}/{link['id']}/{link['node']}/restart"
    assert down.ask("DELETE", restart, user="pat")[0] == 403
    assert down.ask("GET", "mesh", user="pat")[1]["upstreams"] == []
    allow(down, "pat")
    assert down.ask("DELETE", restart, user="pat")[0] == 204
    assert down.ask("GET", "federation-links", user="pat")[0] == 403
    assert down.ask("PUT", UPSTREAM + "up", value, "pat")[0] == 403
    assert down.ask("DELETE", UPSTREAM + "up", user="pat")[0] == 403
    assert down.ask("PUT", UPSTREAM + "own", value, "pat")[0] == 201
    shown = down.ask("GET", "mesh", user="pat")[1]
    assert [(one["name"], one["owner"]) for one in shown["upstreams"]] == [
        ("own", "pat"),
        ("up", "guest"),
    ]
    assert shown["members"] == []
    assert down.ask("DELETE", UPSTREAM + "own", user="pat")[0] == 204
    status, answer = down.ask("PUT", UPSTREAM + "bad", {"value": {"uri": up.uri(), "max-hops": 0}})
    assert status == 400 and "max-hops" in answer["reason"]


def test_an_imported_upstream_is_paused_until_it_is_resumed(pair, tmp_path):
    down, up = pair
    upstream = {"component": "federation-upstream", "name": "up", "value": {"uri": up.uri()}}
    listed = {"component": "federation-upstream-set", "name": "set", "value": [{"upstream": "up"}]}
    policy = {
        "name": "p",
        "pattern": r"^amq\.fanout$",
        "definition": {"federation-upstream-set": "set"},
    }
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps({"parameters": [upstream, listed], "policies": [policy]}))
    code, printed = cli(down, "definitions", "import", file, "--strict", "--vhost", down.vhost)
    assert code == 0 and "upstream 'up'" in printed and "paused" in printed, printed
    down.wait_links(1, "error", state="paused")
    assert finding(down, "federation_paused")["about"] == {
        "kind": "upstream",
        "vhost": down.vhost,
        "name": "up",
    }
    assert "is paused" in cli(down, "federation", "status", "--vhost", down.vhost)[1]
    assert cli(down, "federation", "resume", "other")[0] == 1
    assert cli(down, "federation", "resume", "up")[0] == 0
    down.wait_links(1)

    exported = down.api("GET", "definitions/{vhost}")
    masked = {"uri": up.uri().replace(":guest@", ":********@")}
    assert [one["value"] for one in exported["parameters"]] == [masked, listed["value"]]
    assert not (down.api("POST", "definitions/{vhost}", exported) or {}).get("left_out")
    assert [one["paused"] for one in down.api("GET", "mesh")["upstreams"]] == [False]


def test_both_ends_report_a_broken_link(pair):
    down, up = pair
    down.declare("local")
    down.bind("local", "amq.fanout")
    federate(down, up, max_length_bytes=1000, overflow="reject-publish")
    up.wait_bound("amq.fanout", "")
    wrong = json.dumps({"uri": up.uri().replace(":guest@", ":wrong-password@")})
    assert cli(down, "federation", "update", "up", wrong, "--vhost", down.vhost) == (0, "")
    down.wait_links(1, "error", state="refused")
    assert len(down.api("GET", "federation-links/{vhost}/state/down")) == 1
    buffer = quote("federation: amq.fanout -> east")
    until(lambda: up.api("GET", f"queues/{{vhost}}/{buffer}")["consumers"] == 0)
    up.publish("", [b"x" * 850], "amq.fanout")

    refused = finding(down, "federation_refused")
    assert refused["severity"] == "urgent" and "wrong-password" not in json.dumps(refused)
    assert refused["related"] == [{"kind": "exchange", "vhost": down.vhost, "name": "amq.fanout"}]
    full = finding(up, "downstream_full")
    assert "85%" in full["title"] and "east is not consuming" in full["reason"]
    (downstream,) = up.api("GET", "mesh")["downstreams"]
    assert (downstream["name"], downstream["outgoing"]["backlog_bytes"]) == ("east", 850)
    assert cli(down, "federation", "delete", "up", "--vhost", down.vhost) == (0, "")
    down.wait_links(0)


@pytest.mark.soak
def test_findings_with_a_grace_period(pair):
    down, up = pair
    down.declare("local")
    down.bind("local", "amq.fanout")
    federate(down, up)
    up.wait_bound("amq.fanout", "")
    # Nothing listens on port 1.
    down.add_upstream("up", up.uri(1))
    down.add_policy("typo", "^none$", federation_upstream="pu")
    down.wait_links(1, "error", state="retrying")
    up.publish("", [b"x"], "amq.fanout")
    assert "1 of 1 link" in finding(down, "federation_failing")["reason"]
    assert "'pu'" in finding(down, "unknown_upstream")["reason"]
    assert "east" in finding(up, "downstream_away")["title"]


def test_a_standby_answers_for_the_leader(pair, tmp_path):
    up = pair[1]
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        standby = Client(cluster.standby().ports)
        standby.api("PUT", "cluster-name", {"name": "renamed"})
        link = federate(standby, up)
        assert up.count("federation: amq.fanout -> renamed:/:amq.fanout") == 0
        standby.api("DELETE", f"federation-links/vhost/%2F/{link['id']}/{link['node']}/restart")
        with standby.channel() as channel:
            assert channel.connection._impl.server_properties["cluster_name"] == "renamed"


@pytest.mark.parametrize(
    ("section", "problem"),
    [
        ('members = { a = "amqp://a" }\nqueues = "q"', "mesh.name: must be set"),
        ('name = "b"\nmembers = { a = "amqp://a" }\nqueues = "q"', "must be one of mesh.members"),
        (
            'name = "a"\nmembers = { a = "http://u:hidden@a" }\nqueues = "q"',
            "mesh.members: a: a URI",
        ),
        ('name = "a"\nmembers = { a = 1 }', "a: must be a URI or a list of URIs"),
        ('name = "a"\nmembers = { a = ["amqp://a"] }', "nothing is shared"),
        ('overflow = "drop"', '"reject-publish" or "drop-head"'),
        (
            (
                'name = "a"\nqueues = "q"\n[mesh.members]\na = "amqp://a"\nb = "amqp://u:${secret.s}@b"\n'
                '[secrets]\ns = { env = "UNSET_PASSWORD", hosts = ["amqp://b"], vhosts = ["/"] }'
            ),
            "mesh.members: b: secret 's'",
        ),
    ],
)
def test_check_names_what_is_wrong_with_the_mesh(tmp_path, section, problem):
    file = tmp_path / "isthmus.toml"
    file.write_text(f"[mesh]\n{section}\n")
    command = [binary(), "check", "--strict", file]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and problem in done.stderr and "hidden" not in done.stderr, (
        done.stderr
    )
