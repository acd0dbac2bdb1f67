"""`isthmus migrate plan` and `apply`: the command line, the files, and repeats."""

import json
import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from broker import Broker, binary

ELASTICMQ = "queues { jobs { defaultVisibilityTimeout = 2 minutes } }\n"
EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}
DEFINITIONS = {
    "rabbit_version": "3.13.0",
    "vhosts": [{"name": "/", "metadata": {"tags": [], "default_queue_type": "undefined"}}],
    "users": [
        {"name": "app", "password": "old-secret", "tags": ["management"]},
        {"name": "guest", "password": "other-secret", "tags": []},
    ],
    "permissions": [
        {"user": "app", "vhost": "/", **EVERYTHING},
        {"user": "guest", "vhost": "/", "configure": "", "write": "", "read": ""},
    ],
    "queues": [{"vhost": "/", "name": name, "durable": True} for name in ("a", "b")],
    "bindings": [
        {"vhost": "/", "source": "amq.topic", "destination": "a", "destination_type": "queue",
         "routing_key": "#", "arguments": {}},
    ],
    "parameters": [
        {"vhost": "/", "component": "shovel", "name": "s",
         "value": {"src-queue": "a", "dest-queue": "b"}},
    ],
}


def isthmus(*args, status=0, cwd=None, **variables):
    """The output of a command, which must exit with `status`."""
    done = subprocess.run([binary(), *args], capture_output=True, text=True, check=False, cwd=cwd,
                          stdin=subprocess.DEVNULL, start_new_session=True,
                          env=os.environ | variables)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def manage(broker, *args, **options):
    return isthmus(*args, ISTHMUS_URL=f"http://127.0.0.1:{broker.ports['http']}", **options)


def planned(folder, data_dir):
    """A broker that starts with the plan in `folder`."""
    broker = Broker(data_dir)
    command = broker.command
    broker.command = lambda: [*command(), "--config", str(folder / "isthmus.toml")]
    return broker


@pytest.fixture
def source(tmp_path):
    (tmp_path / "elasticmq.conf").write_text(ELASTICMQ)
    return tmp_path / "elasticmq.conf"


def test_the_files_are_private_and_start_a_broker_from_any_directory(source, tmp_path):
    isthmus("migrate", "plan", source.name, "--out", "out", cwd=tmp_path)
    out = tmp_path / "out"
    assert [file.stat().st_mode & 0o777 for file in out.iterdir()] == [0o600, 0o600]
    assert "ok" in isthmus("check", "--strict", out / "isthmus.toml")
    with planned(out, tmp_path / "data") as broker:
        queue = json.loads(manage(broker, "queues", "show", "jobs", "--json"))
    assert queue["sqs"]["attributes"]["VisibilityTimeout"] == "120"
    (out / "definitions.json").write_text('{"queues": [{"vhost": "none", "name": "q"}]}')
    assert "would be skipped" in isthmus("check", "--strict", out / "isthmus.toml", status=1)


def test_a_shovel_to_an_exchange_drops_unroutable_messages(tmp_path):
    ends = {"src-uri": "amqp://", "src-queue": "a", "dest-uri": "amqp://"}
    targets = {"exchange": {"dest-exchange": "amq.topic"}, "queue": {"dest-queue": "b"}, "own": {}}
    shovels = [{"vhost": "/", "component": "shovel", "name": name, "value": ends | target}
               for name, target in targets.items()]
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps({"rabbit_version": "4.2.5", "parameters": shovels}))
    subprocess.run([binary(), "migrate", "plan", path, "--out", tmp_path / "out"], check=False)
    imported = json.loads((tmp_path / "out" / "definitions.json").read_text())["parameters"]
    assert {each["name"]: each["value"].get("unroutable") for each in imported} == {
        "exchange": "drop", "queue": None, "own": None}


def test_edited_files_are_overwritten_only_by_force(source, tmp_path):
    command = ("migrate", "plan", source, "--out", tmp_path / "out")
    isthmus(*command)
    isthmus(*command)
    settings = tmp_path / "out" / "isthmus.toml"
    settings.write_text("# mine")
    settings.chmod(0o644)
    assert "--force" in isthmus(*command, status=1)
    assert settings.read_text() == "# mine"
    isthmus(*command, "--force")
    assert settings.stat().st_mode & 0o777 == 0o600


def test_reports_have_lines_and_no_control_characters(source):
    source.write_text(ELASTICMQ + '"x\\u001b[2J\\u009b\\n" = 1\n')
    text = isthmus("migrate", "plan", source, status=2)
    assert "  x\\u{1b}[2J\\u{9b}\\n  (elasticmq.conf:2)\n" in text
    assert "queue jobs" not in text
    assert "queue jobs" in isthmus("migrate", "plan", source, "--verbose", status=2)
    text = isthmus("migrate", "plan", source, "--json", status=2)
    assert text.isascii()
    assert "x\x1b[2J\x9b\n" in [item["subject"] for item in json.loads(text)["items"]]


def test_settings_that_the_broker_refuses_are_manual(source, tmp_path):
    source.write_text(ELASTICMQ + "node-address { protocol = gopher }")
    report = isthmus("migrate", "plan", source, "--json", "--out", tmp_path / "out", status=2)
    outcomes = {item["subject"]: item["outcome"] for item in json.loads(report)["items"]}
    assert outcomes["setting aws.url"] == "manual"
    isthmus("check", "--strict", tmp_path / "out" / "isthmus.toml")


@pytest.mark.parametrize(("args", "cause"), [
    ([], "SOURCE"),
    (["missing"], "missing: No such file"),
    (["amqp://me:hunter2@127.0.0.1"], "use the management API"),
    (["me:hunter2@127.0.0.1:1"], "use the management API"),
    (["http://me@127.0.0.1:1"], "ISTHMUS_SOURCE_PASSWORD"),
    (["http://me:hunter2@127.0.0.1:1"], "refused"),
    ([".", "--var", "hunter2"], "NAME=VALUE"),
    ([".", "--kind", "kafka"], "mosquitto"),
    ([".", "--profile", "p"], "aws://REGION"),
])
def test_errors_exit_with_1_and_show_no_secret(args, cause):
    output = isthmus("migrate", "plan", *args, status=1)
    assert cause in output
    assert "hunter2" not in output


def test_a_running_source_gets_the_login_and_an_origin():
    seen = []

    class Nothing(BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append((self.path, self.headers["Origin"], self.headers["Authorization"]))
            self.send_error(404)

    with HTTPServer(("127.0.0.1", 0), Nothing) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        host = f"127.0.0.1:{server.server_port}"
        output = isthmus("migrate", "plan", f"http://me@{host}/api/jolokia/", status=1,
                         ISTHMUS_SOURCE_PASSWORD="pw")
        server.shutdown()
    assert "found neither" in output
    assert ("/api/jolokia/version", f"http://{host}", "Basic bWU6cHc=") in seen


def test_apply_can_be_repeated_and_keeps_the_operators_login(own_isthmus, tmp_path):
    def run(*args, **options):
        return manage(own_isthmus, *args, **options)

    def apply(*args, status=0):
        return json.loads(run("migrate", "apply", tmp_path, "--json", *args, status=status))

    file, settings = tmp_path / "definitions.json", tmp_path / "isthmus.toml"
    file.write_text(json.dumps(DEFINITIONS))
    settings.write_text(f"definitions.file = '{file}'\nlisteners.mqtt = '127.0.0.1:1'")
    isthmus("check", "--strict", settings)
    first = apply()
    assert first["created"] == {
        "bindings": 1, "parameters": 1, "permissions": 1, "queues": 2, "users": 1,
    }
    assert [kept["reason"] for kept in first["kept"]] == ["own_login"] * 2
    assert (len(first["paused"]), first["settings"]) == (1, ["listeners.mqtt"])

    run("bridges", "resume", "s")
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("new-secret")
    run("users", "update", "app", "--tags", "management", "--new-password-file", password)
    run("permissions", "create", "app", "--read", "^a$")
    before = run("definitions", "export")
    text = run("migrate", "apply", tmp_path, status=2)
    assert "Created nothing." in text
    assert "kept: permissions user 'app', vhost '/': it differs" in text
    assert "secret" not in text
    assert run("definitions", "export") == before
    run("queues", "--user", "app", ISTHMUS_PASSWORD="new-secret")

    assert apply("--overwrite")["paused"] == []
    run("queues", "--user", "app", ISTHMUS_PASSWORD="old-secret")
    assert json.loads(run("bridges", "--json"))[0]["state"] != "paused"
    run("queues", "create", "still-allowed")


def test_apply_reports_refusals_and_goes_on(own_isthmus, source):
    manage(own_isthmus, "queues", "create", "jobs", "--visibility-timeout", "5s")
    source.write_text(ELASTICMQ + "queues.more {}")
    text = manage(own_isthmus, "migrate", "apply", source, status=2)
    assert "Created 1 permission, 1 queue, 1 user." in text
    assert "kept: queues name 'jobs'" in text and "--overwrite replaces it" in text
    assert "listeners.aws." in text
    assert "kept: queues" in manage(own_isthmus, "migrate", "apply", source, status=2)
    manage(own_isthmus, "migrate", "apply", source, "--overwrite")
    assert "kept: queues" not in manage(own_isthmus, "migrate", "apply", source)
