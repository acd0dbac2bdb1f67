"""Advisories, Jolokia and destination policies through a standby, before and after a failover."""

import time

import pytest

from cluster import Cluster
from distant import replica_of
from helpers import eventually
from rawopenwire import OpenWire
from rawstomp import Stomp
from test_advisories import ADVISORY, advisory
from test_jolokia import QUEUE, fetch, jolokia
from test_mqtt import api

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(120)]

PRICES = {"last-value-key": "symbol", "forward-to": [{"queue": "history"}]}


def quote(node, symbol, price):
    with Stomp(node.ports["any"]) as client:
        headers = {"destination": "/queue/prices", "persistent": "true", "symbol": symbol}
        client.request("SEND", price, **headers)


def check_through(standby, prices, history):
    def size(queue):
        return jolokia(standby, f"/read/{QUEUE}{queue}/QueueSize").get("value")

    eventually(lambda: (size("prices"), size("history")) == (prices, history))
    assert b'name="history"' in fetch(standby, "/admin/xml/queues.jsp")[1]
    assert fetch(standby, "/console/jolokia/version")[0] == 200
    with Stomp(standby.ports["any"]) as watcher:
        watcher.subscribe(f"{ADVISORY}Queue")
        queues = {advisory(watcher)[2]["destination"] for _ in range(2)}
        assert queues == {"queue://prices", "queue://history"}


def test_a_failover_keeps_last_values_copies_and_advisories(tmp_path):
    cluster = Cluster(tmp_path)
    addresses = [f"127.0.0.1:{port}" for port in cluster.ports.take(3)]
    cluster.own_settings = {n: {"listeners.any": at} for n, at in enumerate(addresses, 1)}
    with cluster:
        cluster.wait_for_format()
        standby = cluster.standby()
        api(standby, "PUT", "policies/%2F/prices", {"pattern": "^prices$", "definition": PRICES})
        for symbol, price in [("a", b"a1"), ("b", b"b1"), ("a", b"a2")]:
            quote(standby, symbol, price)
        check_through(standby, prices=2, history=3)

        cluster.kill(cluster.leader().number)
        cluster.leader()
        standby = cluster.standby()
        quote(standby, "b", b"b2")
        check_through(standby, prices=2, history=4)
        with Stomp(standby.ports["any"]) as client:
            client.subscribe("/queue/prices")
            assert [client.read("MESSAGE").body for _ in range(2)] == [b"a2", b"b2"]


def test_a_reconnecting_client_has_time_to_restore_its_state_before_a_refusal(tmp_path):
    """ActiveMQ's failover transport ignores an earlier close, and then never reconnects."""
    with Cluster(tmp_path) as cluster, replica_of(cluster) as replica:
        replica.start()
        with OpenWire(replica.ports["any"]) as client:
            started = time.monotonic()
            with pytest.raises(EOFError):
                client.login(failover=True)
            assert time.monotonic() - started >= 0.45
