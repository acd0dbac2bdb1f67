"""Amazon's KCL, with moto as DynamoDB. `make soak` installs its jars, and runs this."""

import os
import subprocess
from pathlib import Path

import pytest
from moto.server import ThreadedMotoServer

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker
from cluster import Cluster
from java import QUICK_START
from kpl import put_aggregated
from ports import Ports
from test_mqtt import api

from .objects import Stream
from .suite_restore import back_up, client_of, restart

pytestmark = pytest.mark.soak_only

FLEET = Path(__file__).resolve().parents[3] / "clients" / "kcl" / "KclFleet.java"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
JARS = CACHE / "isthmus" / "kcl" / "amazon_kclpy" / "jars"


@pytest.fixture(scope="module")
def dynamodb():
    """moto's port. KclFleet checks the namespace again, because it can be run by hand."""
    interfaces = {line.split()[0] for line in Path("/proc/net/route").read_text().splitlines()[1:]}
    assert interfaces <= {"lo"}, "KCL runs only in a network namespace with only loopback"
    assert JARS.is_dir(), f"KCL is not in {JARS}: run `make soak-kinesis`"
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    yield server.get_host_and_port()[1]
    server.stop()


@pytest.mark.parametrize("retrieval", ["push", "poll"])
def test_each_trucks_positions_arrive_in_order_through_a_split_and_a_failover(
    tmp_path, dynamodb, retrieval
):
    # A busy machine must not cause an election.
    with Cluster(tmp_path, SHARED_SECRET | {"cluster.election_timeout": "2s"}) as cluster:
        wait_for_sqs(cluster)
        # KCL knows one address. This node passes it to the leader, or becomes the leader.
        entrance = cluster.standby()
        arguments = [FLEET, entrance.ports["aws"], dynamodb, retrieval]
        command = ["java", *QUICK_START, "-cp", f"{JARS}/*", *map(str, arguments)]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as fleet:
            try:
                for line in fleet.stdout:
                    print(line, end="")
                    if line == "ask kill\n":
                        leader = cluster.leader()
                        assert leader is not entrance
                        cluster.kill(leader.number)
                        print(file=fleet.stdin, flush=True)
                assert fleet.wait() == 0
            finally:
                fleet.kill()


@pytest.mark.parametrize(("retrieval", "deaggregates"), [("push", True), ("poll", False)])
def test_aggregates_arrive_behind_a_bridge_and_after_a_restore(tmp_path, dynamodb, retrieval, deaggregates):
    ports = Ports()
    [port] = ports.take(1)
    listener = {"listeners.aws": f"127.0.0.1:{port}"}
    with Broker(tmp_path / "site") as site, Broker(tmp_path / "cloud", listener) as cloud:
        source, target = Stream(client_of(site), 3), Stream(client_of(cloud), 4, "fleet")
        bridge = {
            "src-super-stream": source.name, "src-deaggregate": deaggregates,
            "dest-protocol": "kinesis", "dest-uri": target.arn,
            "aws-endpoint": f"http://127.0.0.1:{port}",
            "aws-access-key-id": "test", "aws-secret-access-key": "test",
        }
        assert api(site, "PUT", "parameters/shovel/%2F/up", {"value": bridge})[0] == 201
        arguments = [FLEET, port, dynamodb, retrieval, "consume"]
        command = ["java", *QUICK_START, "-cp", f"{JARS}/*", *map(str, arguments)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as fleet:

            def send(steps):
                for step in steps:
                    pairs = [(f"truck-{n}", bytes([step])) for n in range(100)]
                    put_aggregated(source.kinesis, source.name, pairs)
                print(len(steps), file=fleet.stdin, flush=True)
                assert any(line.startswith("all positions have arrived") for line in fleet.stdout)

            try:
                send(range(10))
                copy = back_up(cloud)
                send(range(10, 13))
                restart(cloud, target, copy)
                send(range(13, 20))
                fleet.communicate()
                assert fleet.returncode == 0
            finally:
                fleet.kill()
