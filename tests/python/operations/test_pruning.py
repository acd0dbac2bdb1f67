"""`definitions import --prune` makes the broker match files, and takes nothing else with it."""

import json

import pytest

import test_destructive_routes
from broker import Broker
from helpers import eventually
from test_cli import Cli
from test_destructive_routes import COUNT, S3, UNREACHABLE, Host
from test_management import ask

broker, host = test_destructive_routes.broker, test_destructive_routes.host

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


def queue(name, **arguments):
    return {"name": name, "arguments": {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}}


def exchange(name, kind="direct", **fields):
    return {"name": name, "type": kind} | fields


def binding(source, destination, key=""):
    return {"source": source, "destination": destination, "destination_type": "queue", "routing_key": key}


def policy(name, pattern, **definition):
    return {"name": name, "pattern": pattern, "apply-to": "queues", "definition": definition}


def parameter(component, name, value):
    return {"component": component, "name": name, "value": value}


class Files:
    """The files of one virtual host, and the commands that take them."""

    def __init__(self, host, directory, options=""):
        self.host, self.file, self.options = host, directory / "definitions.json", options
        self.cli = Cli(host.broker, directory)

    def write(self, **sections):
        def placed(section, entry):
            return entry if section in ("vhosts", "users", "global_parameters") else {"vhost": self.host.name} | entry
        document = {section: [placed(section, it) for it in entries] for section, entries in sections.items()}
        self.file.write_text(json.dumps(document | {"vhosts": sections.get("vhosts", [{"name": self.host.name}])}
                                        if "--vhost" not in self.options else document))

    def run(self, command, code=0):
        verb, _, flags = command.partition(" ")
        return self.cli(f"definitions {verb} {self.file} {flags} {self.options}", code)

    def apply(self, flags="", **sections):
        self.write(**sections)
        said = self.run(f"import --prune --yes {flags}")
        assert self.run("diff").startswith("no differences")
        return said

    def refused(self, **sections):
        self.write(**sections)
        return self.run("import --prune --yes", 1)

    def kept(self):
        """Why each object is kept, by its name or destination."""
        kept = json.loads(self.run("diff --json"))["kept"]
        return {it["object"].get("name") or it["object"].get("user") or f"to {it['object'].get('destination')}":
                it["reason"] for it in kept if it["object"].get("vhost", self.host.name) == self.host.name}

    def names(self, kind):
        return sorted(it["name"] for it in self.host("GET", f"{kind}/{{vhost}}")
                      if it["name"] and not it["name"].startswith("amq."))


@pytest.fixture
def files(host, tmp_path):
    return Files(host, tmp_path)


def test_a_change_is_reviewed_applied_and_rolled_back(files, host):
    yesterday = {"queues": [queue("old")], "exchanges": [], "bindings": [binding("amq.direct", "old")], "policies": []}
    today = {"queues": [queue("new")], "exchanges": [exchange("events")], "bindings": [binding("events", "new")],
             "policies": [policy("limit", "^new$", **{"max-length": 10})]}
    files.apply(**yesterday)
    host.publish("", "old")
    files.write(**today)
    plan = files.run("import --prune --dry-run")
    assert f"to delete: queues name 'old', vhost '{host.name}'; {COUNT} messages go to the trash" in plan
    reviewed = plan.split("preview ID: ")[1].split()[0]
    assert "add --yes" in files.run("import --prune", 1)
    host("PUT", "queues/{vhost}/by-hand", {"durable": True})
    assert "not those of that preview" in files.run(f"import --prune --preview-id {reviewed}", 1)
    for query in ("prune=true", f"prune=true&preview-id={reviewed}"):
        assert "nothing was changed" in host.ask("POST", f"definitions?{query}", files.file.read_bytes()).json["reason"]
    assert files.names("queues") == ["by-hand", "old"]
    host("DELETE", "queues/{vhost}/by-hand")
    assert "2 objects were deleted" in files.run(f"import --prune --preview-id {reviewed}")
    assert files.names("queues") == ["new"]

    files.write(**yesterday)
    (item,) = [it for it in host.trash() if it["messages"]]
    assert f"isthmus trash restore --id {item['id']}" in files.run("import --prune --dry-run")
    files.apply(**yesterday)
    assert (files.names("queues"), files.names("exchanges"), files.names("policies")) == (["old"], [], [])
    files.cli(f"trash restore --id {item['id']}")
    eventually(lambda: host.held("queue", "old") == COUNT)


def test_what_clients_have_created_or_use_stays(files, host):
    files.apply(exchanges=[exchange("events"), exchange("unused")], queues=[queue("recreated"), queue("bound")])
    with host.connect() as connection:
        channel = connection.channel()
        channel.queue_delete("recreated")
        for name in ("recreated", "own"):
            channel.queue_declare(name, durable=True)
        channel.queue_bind("own", "events")
        channel.queue_bind("bound", "amq.direct", "key")
    host.session()
    # Naming a client's queue does not make it the files'.
    files.apply(queues=[queue("own"), queue("bound")])
    files.apply(exchanges=[], queues=[], bindings=[])
    assert files.names("exchanges") == ["events"]
    assert files.names("queues") == ["bound", "mqtt-subscription-pumpqos1", "own", "recreated"]
    kept = files.kept()
    assert "a client" in kept["recreated"] and "binding from 'events'" in kept["events"]


def test_the_trash_keeps_the_creators(files, host):
    files.apply(queues=[queue("ours"), queue("log", queue_type="stream")], bindings=[binding("amq.direct", "ours")])
    with host.connect() as connection:
        connection.channel().queue_declare("theirs", durable=True)
    for name in ("ours", "log", "theirs"):
        host.publish("", name)
        host("DELETE", f"queues/{{vhost}}/{name}")
        files.cli(f"trash restore {name} --vhost {host.name}")
    eventually(lambda: not host.trash())
    host("DELETE", "vhosts/{vhost}")
    host("POST", f"trash/{host.trash()[0]['id']}/restore", {})
    files.apply(queues=[queue("theirs")], bindings=[])
    files.apply(queues=[], bindings=[])
    assert files.names("queues") == ["theirs"]


def test_the_last_way_of_dead_letters_stays_until_another_replaces_it(files):
    jobs = queue("jobs", dead_letter_exchange="dead", dead_letter_routing_key="jobs")
    files.apply(exchanges=[exchange("dead")], queues=[jobs, queue("failed"), queue("other")],
                bindings=[binding("dead", "failed", "jobs"), binding("dead", "other", "other")])
    files.apply(exchanges=[], queues=[jobs], bindings=[])
    assert (files.names("exchanges"), files.names("queues")) == (["dead"], ["failed", "jobs"])
    assert "dead letters of queue 'jobs'" in files.kept()["failed"]
    files.apply(exchanges=[], queues=[jobs, queue("next")], bindings=[binding("dead", "next", "jobs")])
    assert files.names("queues") == ["jobs", "next"]


def test_a_bridge_keeps_its_ends_and_leaves_its_backlog_in_the_trash(files, host):
    value = {"src-exchange": "events", "src-exchange-key": "up", "dest-uri": f"amqp://site:secret@{UNREACHABLE}"}
    files.apply(exchanges=[exchange("events")], parameters=[parameter("shovel", "uplink", value)])
    host("POST", "bridges/{vhost}/uplink/resume", {})
    eventually(lambda: host("GET", "exchanges/{vhost}/events/bindings/source"))
    host.publish("events", "up")
    files.apply(exchanges=[], queues=[], bindings=[])
    assert "bridge 'uplink'" in files.kept()["events"]
    files.apply(exchanges=[], queues=[], bindings=[], parameters=[])
    assert (files.names("exchanges"), files.names("queues")) == ([], [])
    assert [(it["kind"], it["messages"]) for it in host.trash()] == [("bridge", COUNT)]


def test_a_bridge_that_was_never_resumed_takes_its_restored_queue_along(files, host):
    value = {"src-exchange": "amq.topic", "src-exchange-key": "up", "dest-uri": f"amqp://site:secret@{UNREACHABLE}"}
    bridges = [parameter("shovel", "uplink", value)]
    files.apply(parameters=bridges)
    host("POST", "bridges/{vhost}/uplink/resume", {})
    eventually(lambda: host("GET", "exchanges/{vhost}/amq.topic/bindings/source"))
    host.publish("amq.topic", "up")
    files.apply(parameters=[])
    files.apply(parameters=bridges)
    files.cli(f"trash restore uplink --vhost {host.name}")
    files.apply(parameters=[])
    assert files.names("queues") == []
    assert [(it["kind"], it["messages"]) for it in host.trash()] == [("bridge", COUNT)]


def test_a_mistyped_limit_removes_none(files, host):
    host("PUT", "vhost-limits/{vhost}/max-bytes", {"value": 1000})
    for value in {"max-bytes": "10GiB"}, {"max-byte": 5}, 5:
        files.write(parameters=[parameter("vhost-limits", "limits", value)])
        files.run("import")
        assert host("GET", "vhost-limits/{vhost}")[0]["value"] == {"max-bytes": 1000}
    assert "unknown component" in files.refused(parameters=[parameter("vhost-limit", "limits", {"max-bytes": 5})])
    assert "vhost-limits" in files.refused(vhosts=[{"name": host.name, "limits": {"max-bytes": 5}}])


def test_a_rollback_resets_the_default_queue_type(files, host):
    files.apply(vhosts=[{"name": host.name, "default_queue_type": "stream"}])
    files.apply()
    assert host("GET", "vhosts/{vhost}")["default_queue_type"] == "classic"
    files.apply(vhosts=[{"name": host.name, "default_queue_type": "quorum"}], queues=[queue("untyped")])
    assert "cannot be changed" in files.refused(queues=[queue("untyped")])
    assert host("GET", "vhosts/{vhost}")["default_queue_type"] == "quorum"


@pytest.mark.parametrize("kind", ["stream", "exchange", "data_stream", "delivery_stream", "subscription"])
def test_every_kind_of_object_leaves_its_messages_in_the_trash(files, host, kind):
    getattr(host, kind)()
    sections = ("queues", "exchanges", "bindings", "topics", "subscriptions", "data_streams", "delivery_streams")
    files.apply(**{section: [] for section in sections})
    assert [(it["kind"], it["messages"]) for it in host.trash() if it["messages"]] == [(kind, COUNT)]
    assert not any(host("GET", "definitions/{vhost}").values()) and host.losses() == []


@pytest.mark.parametrize(("mistake", "said"), [
    ({"queues": [{"nmae": "jobs"}]}, "it has no 'name'"),
    ({"queues": [queue("jobs", max_length=1)]}, "cannot be changed"),
    ({"queues": [], "queus": [queue("jobs")]}, "no such section"),
    ({"bindings": [binding("amq.direct", "jbos", "key")]}, "jbos"),
    ({"bindings": [binding("amq.direct", "jobs") | {"routingkey": "key"}]}, "unknown field"),
])
def test_a_mistake_changes_nothing(files, host, mistake, said):
    files.apply(queues=[queue("jobs")], bindings=[binding("amq.direct", "jobs", "key")])
    before = host("GET", "definitions/{vhost}")
    assert said in files.refused(exchanges=[exchange("new")], **mistake)
    assert host("GET", "definitions/{vhost}") == before


def test_a_deletion_makes_room_under_a_limit_and_other_refusals_prevent_deletions(files):
    limit = [parameter("vhost-limits", "limits", {"max-queues": 1})]
    files.apply(parameters=limit, queues=[queue("a")])
    files.apply(parameters=limit, queues=[queue("b")], bindings=[binding("amq.direct", "b")])
    assert files.names("queues") == ["b"]
    assert "incomplete" in files.refused(parameters=limit, queues=[queue("b"), queue("c")])
    files.apply(parameters=[])
    assert "incomplete" in files.refused(queues=[queue("d", message_deduplication=7)])
    assert files.names("queues") == ["b"]


def test_users_and_virtual_hosts(tmp_path):
    with Broker(tmp_path / "data", {"trash.bytes_max": "1 KiB"}) as own:
        shop, other = Host(own, "shop"), Host(own, "other")
        files = Files(shop, tmp_path)
        users = [{"name": "root", "password": "secret", "tags": ["administrator"]}, {"name": "app"},
                 {"name": "elsewhere"}, {"name": "plain", "tags": ["monitoring"], "limits": {"max-connections": 1}}]
        guest = {"user": "guest"} | EVERYTHING
        topics = [{"user": "plain", "exchange": name, "write": "^a", "read": "^a"} for name in ("one", "two")]
        files.apply(users=users, permissions=[guest, {"user": "app"} | EVERYTHING], topic_permissions=topics,
                    vhosts=[{"name": "shop", "description": "The shop"}], queues=[queue("large")])
        other("PUT", "permissions/{vhost}/elsewhere", EVERYTHING)
        other.queue()
        files.apply(users=[{"name": "plain"}], permissions=[guest], topic_permissions=[])
        left = {it["name"]: (it["tags"], it["limits"]) for it in shop("GET", "users")}
        assert (sorted(left), left["plain"]) == (["elsewhere", "guest", "plain", "root"], ([], {}))
        assert (shop("GET", "vhosts/shop")["description"], shop("GET", "topic-permissions")) == ("", [])
        assert "no other administrator" in files.kept()["root"] and other.held("queue", "jobs") == COUNT
        assert "no administrator" in files.refused(users=[{"name": "root"}, {"name": "guest"}])

        # What the trash cannot take is refused.
        shop("POST", "exchanges/{vhost}/amq.default/publish", {
            "routing_key": "large", "payload": "x" * 5000, "payload_encoding": "string", "properties": {"delivery_mode": 2}})
        assert "trash.bytes_max" in files.refused(queues=[])
        files.apply("--permanent", queues=[])
        theirs = Host(own, "theirs")
        with theirs.connect() as connection:
            connection.channel().queue_declare("own", durable=True)
        files.apply("--all-vhosts", queues=[])
        assert [it["name"] for it in shop("GET", "vhosts")] == ["/", "shop", "theirs"]
        assert sum(it["messages"] for it in other.trash()) == COUNT


def test_files_that_only_administer_a_host_leave_its_contents_alone(files, host):
    both = [{"name": host.name}, {"name": f"{host.name}-other"}]
    host("PUT", "queues/{vhost}/theirs", {"durable": True})
    host("PUT", "policies/{vhost}/cap", {"pattern": ".", "definition": {"max-length": 5}})
    host("PUT", "parameters/shovel/{vhost}/out", {"value": {"src-queue": "theirs", "dest-uri": f"amqp://{UNREACHABLE}"}})
    files.apply(parameters=[parameter("vhost-limits", "limits", {"max-queues": 9})])
    assert "define nothing" in files.kept()["out"]
    files.apply(vhosts=both, queues=[], policies=[], parameters=[])
    assert (files.names("queues"), files.names("policies")) == (["theirs"], ["cap"])
    assert host("GET", "vhost-limits/{vhost}") == []
    files.apply(vhosts=both, queues=[queue("ours")], parameters=[])
    assert files.names("queues") == ["ours"]


def test_a_team_manages_what_its_permissions_cover(host, tmp_path):
    user = f"lead-{host.name}"
    host("PUT", f"users/{user}", {"password": "secret", "tags": ["policymaker"]})
    host("PUT", f"permissions/{{vhost}}/{user}", dict.fromkeys(EVERYTHING, r"^(team\.|amq\.default$)"))
    host("PUT", "queues/{vhost}/platform", {"durable": True})
    host("PUT", "vhost-limits/{vhost}/max-queues", {"value": 10})
    host("PUT", "delivery-streams/{vhost}/logs", {"ExtendedS3DestinationConfiguration": S3})
    host.bridge()
    files = Files(host, tmp_path, f"--vhost {host.name}")
    files.cli.env |= {"ISTHMUS_USER": user, "ISTHMUS_PASSWORD": "secret"}
    files.run("export")
    exported = files.file.read_text()
    assert "secret" not in exported and "logs" not in json.dumps(json.loads(exported).get("delivery_streams"))
    assert "0 objects were deleted" in files.run("import --prune")

    bridge = parameter("shovel", "copy", {"src-queue": "team.a", "dest-queue": "team.b"})
    own = {"queues": [queue("team.a"), queue("team.b")], "parameters": [bridge], "delivery_streams": []}
    files.apply(**own)
    host.publish("", "team.a")
    eventually(lambda: host.held("queue", "team.b") == COUNT)
    assert {"platform", "uplink", "limits"} <= files.kept().keys()
    before = host("GET", "definitions/{vhost}")
    for forbidden in ({"queues": [queue("others")]},
                      {"queues": [queue("team.c", dead_letter_exchange="amq.topic")]},
                      {"bindings": [binding("amq.topic", "team.a", "#")]},
                      {"policies": [policy("steal", "^platform$", **{"dead-letter-exchange": "team.x"})]},
                      {"parameters": [parameter("vhost-limits", "limits", {"max-queues": 11})]},
                      {"parameters": [parameter("operator_policy", "p", policy("p", ".", **{"max-length": 1}))]},
                      {"parameters": [parameter("shovel", "uplink", bridge["value"])]},
                      {"parameters": [parameter("shovel", "steal", {"src-queue": "platform", "dest-queue": "team.a"})]},
                      {"parameters": [parameter("query", "q", {"sql": "SELECT 1", "owner": "guest"})]},
                      {"users": [{"name": "root", "tags": ["administrator"]}]}):
        files.write(**forbidden)
        files.run("import --strict", 1)
        files.run("import --prune --yes", 1)
        assert host("GET", "definitions/{vhost}") == before, forbidden
    files.apply(queues=[], parameters=[])
    assert sum(it["messages"] for it in host.trash()) == COUNT
    for path in ("definitions", "definitions/%2F", f"definitions/{host.name}?secrets=true"):
        assert ask(host.broker, "GET", path, user=f"{user}:secret").status in (401, 403)
