"""A stand-alone worker: its login, TLS, and the limits of its jobs."""

import signal

from broker import Broker
from helpers import eventually
from querying import WAIT_S, Client, sql_settings, table
from sql_workers import Worker, send_signal

TABLES = table("i", "n INT", "in") + table("o", "n BIGINT", "out")


def refusal(worker):
    """What a worker says when it gives up."""
    assert worker.start().process.wait(WAIT_S) == 1
    return worker.log()


def test_a_worker_says_why_it_is_refused(workerless):
    user = workerless.create_user("plain", "management")
    assert "sql-worker" in refusal(Worker(workerless, user=user))
    assert "refuses this worker" in refusal(Worker(workerless, user=("plain", "wrong")))
    assert "http://" in refusal(Worker(workerless, urls=["127.0.0.1:1"]))


def test_a_worker_verifies_the_broker_over_tls(tmp_path, certificates):
    settings = sql_settings(local_worker=False) | {
        "listeners.https": "127.0.0.1:0", "listeners.amqps": "off",
        "tls.certificate": certificates / "server.pem", "tls.key": certificates / "server.key",
    }
    with Broker(tmp_path / "data", settings) as broker:
        client, urls = Client(broker), [f"https://127.0.0.1:{broker.ports['https']}"]
        client.create_stream("in", [{"n": 1}])
        client.create_stream("out")
        doubting = Worker(client, "doubting", urls=urls).start()
        try:
            eventually(lambda: "UnknownIssuer" in doubting.log(), WAIT_S)
        finally:
            doubting.kill()
        with Worker(client, "trusting", "--ca-file", certificates / "ca.pem", urls=urls):
            # The smallest limit that the broker accepts must be enough to run.
            client.create("q", TABLES + "INSERT INTO o SELECT n FROM i", memory_limit_bytes=16 << 20)
            client.wait_caught_up("q")
        assert client.read("out") == [{"n": 1}]


def test_a_state_of_several_parts_survives_a_kill(workerless):
    client, keys = workerless, 3_000
    events = [{"k": f"{n:01000}", "ts": 0} for n in range(keys)]
    client.create_stream("in", events)
    client.create_stream("out")
    sql = table("i", "k STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts", "in") + table(
        "o", "k INT, n BIGINT", "out"
    ) + """INSERT INTO o SELECT CAST(k AS INT), COUNT(*)
           FROM TUMBLE(TABLE i, DESCRIPTOR(ts), INTERVAL '1' SECOND) GROUP BY k, window_end"""
    with Worker(client) as worker:
        client.create("q", sql)
        for _ in range(2):
            assert client.wait_caught_up("q", may_fail=True)["state_bytes"] > 2 << 20
            send_signal(worker.jobs(), signal.SIGKILL)
            client.publish("in", events)
        client.publish("in", [{"k": "0", "ts": 1_000}])
        client.wait_caught_up("q", may_fail=True)
    assert sorted(tuple(row.values()) for row in client.read("out")) == [(n, 3) for n in range(keys)]
