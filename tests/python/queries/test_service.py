"""The broker's side of queries: permissions, the CLI, definitions, backups and monitoring."""

import json
import os
import signal
import subprocess
from base64 import b64encode
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from broker import Broker, binary
from endpoints import copy, topic
from helpers import eventually
from querying import WAIT_S, Client, sql_settings, table
from sql_workers import children


def copying(source: str, target: str) -> str:
    return table("i", "n INT", source) + table("o", "n INT", target) + "INSERT INTO o SELECT n FROM i"


def streams(client: Client, prefix: str, *numbers: int) -> str:
    """Creates the streams PREFIX.in and PREFIX.out, and returns SQL that copies between them."""
    source = client.create_stream(f"{prefix}.in", [{"n": n} for n in numbers])
    return copying(source, client.create_stream(f"{prefix}.out"))


def cli(client: Client, *words: object, text: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run([binary(), *map(str, words), "--url", client.url], input=text, text=True,
                          capture_output=True, timeout=WAIT_S, check=False)


def wait_error(client: Client, name: str) -> str:
    return client.wait_state(name, "failed", may_fail=True)["error"]["message"]


def test_a_query_has_the_current_permissions_of_its_owner(sql):
    text = streams(sql, "own", 1)
    anna = Client(sql.broker, sql.create_user("anna", "policymaker", allowed=r"^own\."))
    secret = copying(sql.create_stream("secret"), "own.out")
    for method, path in ("PUT", "queries/%2F/own.q"), ("POST", "query-previews/%2F"):
        status, answer = anna.request(method, path, {"sql": secret})
        assert (status, "read access to queue 'secret'" in answer["reason"]) == (403, True)
    status, answer = anna.request("PUT", "queries/%2F/other", {"sql": text})
    assert (status, "other.rejected" in answer["reason"]) == (403, True)
    anna.create("own.q", text)
    sql.wait_caught_up("own.q")

    def allow(read: str, write: str) -> None:
        sql.api("PUT", "permissions/%2F/anna", {"configure": "", "read": read, "write": write})

    allow(".*", "rejected")
    sql.publish("own.in", [{"n": 2}])
    assert "write access to queue 'own.out'" in wait_error(sql, "own.q")
    assert sql.read("own.out") == [{"n": 1}]
    allow(".*", ".*")
    sql.resume("own.q")
    sql.wait_caught_up("own.q", may_fail=True)
    assert sql.read("own.out") == [{"n": 1}, {"n": 2}]
    sql.api("DELETE", "users/anna")
    # A check that is under way reports a missing permission first.
    sql.wait("own.q", lambda query: "the owner 'anna' does not exist" in str(query.get("error")),
             may_fail=True)


def test_topic_permissions_apply_to_filters_and_to_each_result(sql):
    bob = Client(sql.broker, sql.create_user("bob", "policymaker"))
    sql.api("PUT", "topic-permissions/%2F/bob",
            {"exchange": "amq.topic", "read": r"^site\.", "write": r"^alerts\.ok$"})
    text = """
        CREATE TABLE i (t STRING) WITH ('connector' = 'topic', 'topic' = '{}');
        CREATE TABLE o (t STRING, k STRING METADATA FROM 'key')
          WITH ('connector' = 'topic', 'topic' = 'alerts/ok');
        INSERT INTO o SELECT t, t AS k FROM i"""
    status, answer = bob.request("PUT", "queries/%2F/topics", {"sql": text.format("#")})
    assert status == 403, answer
    bob.create("topics", text.format("site/+"))
    sql.publish("site.a", [{"t": "alerts/ok"}], "amq.topic")
    sql.wait("topics", lambda query: query["counts"]["written"] == 1)
    sql.publish("site.a", [{"t": "alerts/other"}, {"t": "alerts/ok"}], "amq.topic")
    assert sql.wait_caught_up("topics")["counts"]["written"] == 2
    rejected, = sql.read("topics.rejected")
    assert "write access to topic 'alerts.other'" in rejected["error"]
    fixed = copy(topic("site/+"), topic("alerts/other"))
    status, answer = bob.request("PUT", "queries/%2F/fixed", {"sql": fixed})
    assert (status, "alerts.other" in answer["reason"]) == (403, True)


def test_only_reserved_dollar_topics_are_refused(sql: Client) -> None:
    text = """
        CREATE TABLE i (n INT) WITH ('connector' = 'topic', 'topic' = '{}');
        CREATE TABLE o (n INT) WITH ('connector' = 'topic', 'topic' = '{}');
        INSERT INTO o SELECT n FROM i"""
    for topics in ("$SYS/#", "out"), ("in", "$presence/connected"):
        status, answer = sql.request("PUT", "queries/%2F/dollar", {"sql": text.format(*topics)})
        assert (status, "reserved prefix" in answer["reason"]) == (400, True)
    sql.create("dollar", text.format("$aws/in/+", "$aws/out"))
    sql.publish("$aws.in.a", [{"n": 1}], "amq.topic")
    sql.wait("dollar", lambda query: query["counts"]["written"] == 1)


def test_nobody_gains_the_rights_of_another_user(sql):
    text = streams(sql, "rights")
    sql.create("rights", text, paused=True)
    maker = Client(sql.broker, sql.create_user("maker", "policymaker"))
    viewer = Client(sql.broker, sql.create_user("viewer", "management"))
    worker = Client(sql.broker, sql.create_user("only-worker", "sql-worker"))
    preview = sql.api("POST", "query-previews/%2F", {"sql": text})["id"]
    for client, method, path, body, expected in [
        (maker, "PUT", "queries/%2F/rights", {"sql": text}, 403),
        (maker, "POST", "queries/%2F/rights/resume", None, 403),
        (maker, "DELETE", "queries/%2F/rights", None, 403),
        (maker, "PUT", "queries/%2F/new", {"sql": text, "owner": "guest"}, 403),
        (maker, "PUT", "parameters/query/%2F/new", {"value": {"sql": text, "owner": "guest"}}, 400),
        (maker, "PUT", "queries/%2F/new", {"sql": copying("amq.stream.query.state.1.rights", "x")}, 403),
        (maker, "GET", f"query-previews/%2F/{preview}", None, 404),
        (maker, "POST", "query-workers/poll", None, 403),
        (viewer, "POST", "query-checks/%2F", {"sql": text}, 403),
        (viewer, "GET", "queries/%2F/rights", None, 200),
        (worker, "GET", "queries", None, 403),
        (sql, "DELETE", f"query-previews/%2F/{preview}", None, 204),
    ]:
        assert client.request(method, path, body)[0] == expected, (client.user, method, path)


def test_the_cli_manages_queries(sql, tmp_path):
    file = tmp_path / "query.sql"
    file.write_text(streams(sql, "cli", 1, 2, 3))

    def run(*words: object, text: str = "") -> str:
        done = cli(sql, "queries", *words, text=text)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert run("check", file).split() == ["reads", "stream", "cli.in", "writes", "stream", "cli.out"]
    assert "line 1, column" in cli(sql, "queries", "check", "-", text="SELEKT 1").stderr
    assert "no stream" in cli(sql, "queries", "check", "-", text=copying("cli.in", "none")).stderr
    select = table("i", "n INT", "cli.in") + "SELECT n AS z, -n AS a FROM i"
    assert run("preview", "-", "--rows", 2, text=select) == '{"z":1,"a":-1}\n{"z":2,"a":-2}\n'
    run("create", "cli", file, "--paused", "--memory-limit", "128MiB")
    assert "--replace" in cli(sql, "queries", "create", "cli", file).stderr
    run("create", "cli", file, "--replace")
    assert run().splitlines()[1].split()[:5] == ["/", "cli", "paused", "-", "3"]
    run("resume", "cli")
    assert sql.wait_caught_up("cli")["memory_limit_bytes"] == 128 << 20
    assert "INSERT INTO o" in run("show", "cli")
    assert json.loads(run("workers", "--json"))[0]["is_local"]
    assert run("pause", "cli") + run("delete", "cli") == "query cli paused\nquery cli deleted\n"
    assert "no query 'cli'" in cli(sql, "queries", "show", "cli").stderr
    changes = [entry["changes"][0] for entry in sql.api("GET", "activity")]
    assert [(change["kind"], change["action"]) for change in changes[:4]] == [
        ("query", action) for action in ("deleted", "changed", "changed", "created")]
    assert not [queue for queue in sql.api("GET", "queues") if queue["name"].endswith(".cli")]


def test_the_examples_of_the_openapi_document_are_accepted(sql):
    schemas = sql.api("GET", "openapi.json")["components"]["schemas"]
    sql.create_stream("orders")
    sql.api("PUT", "queues/%2F/large-orders", {"durable": True})
    sql.api("PUT", "queries/%2F/example", schemas["PutQuery"]["examples"][0])
    assert "warning" not in sql.api("POST", "query-checks/%2F", schemas["QuerySql"]["examples"][0])


def test_metrics_and_findings_show_rejected_records(sql):
    sql.create("watched", streams(sql, "watched", 1))
    sql.publish("watched.in", ["not JSON"])
    sql.wait_caught_up("watched")
    url = f"http://127.0.0.1:{sql.broker.active.ports['http']}"
    request = Request(f"{url}/metrics/detailed?family=query_metrics",
                      headers={"authorization": "Basic " + b64encode(b"guest:guest").decode()})
    with urlopen(request) as response:
        page = response.read().decode()
    for sample in ('records_total{vhost="/",query="watched",result="unreadable"} 1',
                   'state{vhost="/",query="watched",state="running"} 1'):
        assert f"isthmus_query_{sample}\n" in page
    path = "findings?kind=query&name=watched"
    eventually(lambda: [one["kind"] for one in sql.api("GET", path)["findings"]] == ["query_rejects"])


def test_queries_go_with_their_virtual_host(sql):
    for _ in range(2):
        sql.api("PUT", "vhosts/short")
        sql.api("PUT", "permissions/short/guest", dict.fromkeys(("configure", "write", "read"), ".*"))
        for name in "ab":
            sql.api("PUT", f"queues/short/{name}",
                    {"durable": True, "arguments": {"x-queue-type": "stream"}})
        assert sql.request("PUT", "queries/short/q", {"sql": copying("a", "b")})[0] == 201
        eventually(lambda: sql.api("GET", "queries/short/q")["state"] == "running", WAIT_S)
        sql.api("DELETE", "vhosts/short")
        assert sql.api("GET", "queries") == []


def test_the_local_worker_is_restarted_and_ends_with_the_broker(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "only for the broker")
    with Broker(tmp_path / "data", sql_settings()) as broker:
        client = Client(broker)
        assert children(broker.active.pid) == []
        client.create("q", streams(client, "local", 1))
        client.wait_caught_up("q")
        first, = children(broker.active.pid)
        variable, = Path(f"/proc/{first}/environ").read_text().rstrip("\0").split("\0")
        assert variable.partition("=")[2] not in broker.log()
        os.kill(first, signal.SIGKILL)
        client.publish("local.in", [{"n": 2}])
        client.wait("q", lambda query: query["restarts"] == 1 and query["lag"] == 0)
        assert client.read("local.out") == [{"n": 1}, {"n": 2}]
        second, = children(broker.active.pid)
        broker.kill()
        eventually(lambda: not is_alive(second))


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_definitions_are_imported_without_a_worker_and_the_error_says_how_to_get_one(sql, tmp_path):
    text = streams(sql, "exported")
    sql.create("exported", text, memory_limit_bytes=64 << 20)
    exported = sql.api("GET", "definitions")
    assert "amq.stream" not in json.dumps(exported)
    parameter, = exported["parameters"]
    exported["parameters"] += [parameter | {"name": "ownerless", "value": {"sql": text}},
                               parameter | {"name": "invalid", "value": {"sq": text}}]
    program = tmp_path / "isthmus-sql"
    with Broker(tmp_path / "data", sql_settings(program=program)) as broker:
        client = Client(broker)
        left_out = client.api("POST", "definitions", exported)["left_out"]
        assert [one["object"]["name"] for one in left_out] == ["invalid"]
        status, answer = client.request("POST", "query-checks/%2F", {"sql": text})
        assert (status, "make sql-release" in answer["reason"]) == (503, True)
        query = client.query("exported")
        assert (query["state"], query["error"]["message"]) == ("waiting", answer["reason"])
        assert (query["owner"], query["memory_limit_bytes"]) == ("guest", 64 << 20)
        assert client.query("ownerless")["state"] == "paused"
        assert (query["semantics"], client.query("ownerless")["semantics"]) == ("flink", "flink")

        program.symlink_to(sql_settings()["sql.program"])
        client.resume("ownerless")
        client.publish("exported.in", [{"n": 1}])
        for name in "exported", "ownerless":
            assert client.wait_caught_up(name)["owner"] == "guest"
        assert client.read("exported.out") == [{"n": 1}] * 2


@pytest.mark.heavy
def test_a_restored_query_is_paused_and_continues_with_its_state(tmp_path):
    with Broker(tmp_path / "data", sql_settings()) as broker:
        client = Client(broker)
        client.create_stream("in", [{"ts": 1000}, {"ts": 2000}])
        client.create("q", table("i", "ts TIMESTAMP(3), WATERMARK FOR ts AS ts", "in")
                      + table("o", "n BIGINT", client.create_stream("out")) + """
            INSERT INTO o SELECT COUNT(*)
            FROM TABLE(TUMBLE(TABLE i, DESCRIPTOR(ts), INTERVAL '1' MINUTE)) GROUP BY window_start""")
        client.wait_caught_up("q")
        assert cli(client, "backup", tmp_path / "copy").returncode == 0
    with Broker(tmp_path / "copy", sql_settings()) as broker:
        client = Client(broker)
        client.publish("in", [{"ts": 3000}, {"ts": 60_000}])
        query = client.query("q")
        assert (query["state"], query["lag"], query["counts"]["read"]) == ("paused", 2, 2)
        client.api("POST", "restore/resume")
        client.wait_caught_up("q")
        assert client.read("out") == [{"n": 3}]


def test_the_key_of_a_result_for_a_stream_routes_nowhere_else(sql, name):
    source, target = sql.create_stream(f"{name}.in", [{"n": 1}]), sql.create_stream(f"{name}.out")
    other = sql.create_stream(f"{name}.other")
    sql.create(name, table("i", "n INT", source)
               + table("o", "n INT, k STRING METADATA FROM 'key'", target)
               + f"INSERT INTO o SELECT n, '{other}' FROM i")
    sql.wait_caught_up(name)
    assert (sql.read(target), sql.read(other)) == ([{"n": 1}], [])
