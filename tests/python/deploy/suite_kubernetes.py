"""The chart and the guide's procedures on a real API server and controllers. Part of `make soak`."""

import json
import os
import re
import subprocess
from base64 import b64decode
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError

import pytest

from containers import ROOT, Network, run
from control_plane import ControlPlane, Namespace, Object, until
from deploy_clients import amqp, http
from kubelet import Kubelet
from releases import COMMIT, release_binary
from rollout_load import Load
from test_bench import bench_binary
from timing import IS_BENCHMARK

pytest_plugins = ["containers"]
pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(1800)]

CHART = ROOT / "deploy/helm/isthmus"
BACKLOG = int(os.environ.get("ISTHMUS_SOAK_BACKLOG", "1000000"))


class Release:
    """The Helm release `isthmus`, as in the guide."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet, self.namespace = kubelet, kubelet.namespace

    def install(self, *options: str, chart: Path = CHART) -> str:
        # Older controllers ignore minReadySeconds, so rollouts must be safe without it.
        words = ["install", "isthmus", chart, "--set=minReadySeconds=0", *options]
        notes = self.namespace.run("helm", *words)
        self.wait()
        user = self.secrets()["default-user"]
        self.login = b64decode(user["username"]).decode(), b64decode(user["password"]).decode()
        return notes

    def upgrade(self, *options: str, fails: bool = False) -> str:
        words = ["upgrade", "isthmus", CHART, "--reuse-values", *options]
        return self.namespace.run("helm", *words, fails=fails)

    def kubectl(self, words: str) -> str:
        return self.namespace.run("kubectl", *words.split())

    def is_rolled_out(self) -> bool:
        self.kubelet.check()
        found = self.namespace.get("statefulsets/isthmus", "apis/apps")
        status = found["status"]
        counts = {status.get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
        is_current = status.get("observedGeneration") == found["metadata"]["generation"]
        return is_current and counts | {len(self.kubelet.ready())} == {found["spec"]["replicas"]}

    def wait(self) -> None:
        until(self.is_rolled_out)

    def secrets(self) -> Object:
        names = ("default-user", "cluster-token", "cluster-tls")
        return {name: self.namespace.get(f"secrets/isthmus-{name}")["data"] for name in names}

    def cluster(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.kubelet.ready()[0].container.exec("isthmus", "cluster", *words)

    def voters(self) -> int:
        return len(re.findall(r":7001 +(voter|leader)", self.cluster("status").stdout))

    def bench(self, *options: str) -> None:
        leader = until(lambda: next((p for p in self.kubelet.ready() if p.is_leader()), None))
        url = f"amqp://{':'.join(self.login)}@{leader.address}"
        shared = ["--name=backlog-{n}", "--run-id=0000000a", "--persistent", "--keep", "--quiet"]
        subprocess.run([bench_binary(), "run", url, *shared, "--drain=60s", *options], check=True)

    def write_backlog(self, count: int) -> None:
        self.bench("--consumers=0", f"--messages={count}", "--window=500")

    def verify_backlog(self, count: int) -> None:
        """The load generator checks the order and the checksums."""
        with amqp((self.kubelet.ready()[0].address, 5672), self.login) as connection:
            queue = connection.channel().queue_declare("backlog-0", passive=True)
        assert queue.method.message_count == count
        self.bench("--producers=0", f"--messages={count}", "--ack-every=100")


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with closing(ControlPlane(tmp_path_factory.mktemp("control-plane"))) as plane:
        plane.start()
        yield plane


@pytest.fixture
def release(plane: ControlPlane, network: Network) -> Iterator[Release]:
    with closing(Kubelet(Namespace(plane), network)) as kubelet:
        yield Release(kubelet)


def roll_with_backlog(release: Release, backlog: int, values: str) -> None:
    """The first pod that is replaced misses the whole backlog, and has to catch up."""
    kubelet, secrets = release.kubelet, release.secrets()
    first = kubelet.ready()[-1]
    kubelet.held.add(first.name)
    with Load(kubelet, release.login) as load:
        load.wait_for_progress()
        release.upgrade("--set", values)
        until(lambda: first.container.process.poll() is not None)
        release.write_backlog(backlog)
        kubelet.held.clear()
        release.wait()
    transfers, other = load.longest_pauses()
    times = load.confirmed.values()
    print(f"backlog: {backlog}; {len(times)} confirms in {max(times) - min(times):.0f} s")
    print("seconds until ready:", [round(pod.seconds_to_ready) for pod in kubelet.ready()])
    print(f"longest pauses: {[round(s, 2) for s in transfers]} s in transfers, else {other:.2f} s")
    logs = "".join(pod.container.log.read_text() for pod in kubelet.pods.values())
    step_downs = re.findall(r'no longer the leader: (?!it is about to stop)([^"]+)', logs)
    print("unplanned step-downs:", step_downs)
    assert transfers and len(kubelet.pods) == 6 and release.secrets() == secrets
    release.verify_backlog(backlog)
    if IS_BENCHMARK:
        assert not step_downs and other < 1 and max(transfers) < 5


def test_a_rollout_with_a_deep_backlog_loses_nothing(release: Release) -> None:
    release.install()
    roll_with_backlog(release, BACKLOG, "image.tag=next")


def test_a_release_of_the_previous_chart_upgrades(release: Release, tmp_path: Path) -> None:
    run(f"git -C '{ROOT}' archive {COMMIT} deploy/helm | tar -x -C '{tmp_path}'")
    release.kubelet.images["isthmus:0.5.0"] = release_binary()
    # The API server stores this size in another unit.
    release.install("--set=persistence.size=1.5Gi", chart=tmp_path / "deploy/helm/isthmus")

    def versions() -> list[str]:
        pods = release.kubelet.ready()
        return [pod.container.exec("isthmus", "--version").stdout.split()[1] for pod in pods]

    assert versions() == 3 * ["0.5.0"]
    roll_with_backlog(release, BACKLOG // 4, "image.tag=next")
    assert "0.5.0" not in versions()


def test_volumes_are_expanded_without_a_restart(release: Release) -> None:
    release.install()
    assert "--cascade=orphan" in release.upgrade("--set=persistence.size=20Gi", fails=True)
    patch = '{"spec":{"resources":{"requests":{"storage":"20Gi"}}}}'
    release.kubectl(f"patch pvc data-isthmus-0 data-isthmus-1 data-isthmus-2 --patch {patch}")
    release.kubectl("delete statefulset isthmus --cascade=orphan")
    assert "majority" in release.upgrade("--set=replicas=1", fails=True)
    release.upgrade("--set=persistence.size=20Gi")
    release.wait()
    claims = release.namespace.get("persistentvolumeclaims")["items"]
    spec = release.namespace.get("statefulsets/isthmus", "apis/apps")["spec"]
    claims += spec["volumeClaimTemplates"]
    assert [each["spec"]["resources"]["requests"]["storage"] for each in claims] == 4 * ["20Gi"]
    assert len(release.kubelet.pods) == 3


def test_a_cluster_grows_and_shrinks(release: Release) -> None:
    release.install("--set=replicas=1")
    release.write_backlog(1000)
    release.upgrade("--set=replicas=3")
    release.wait()
    until(lambda: release.voters() == 3)
    assert "majority" in release.upgrade("--set=replicas=1", fails=True)
    assert "empty" in release.upgrade("--set=fullnameOverride=other", fails=True)
    release.kubectl("scale statefulset/isthmus --replicas 2")
    release.wait()
    until(lambda: release.cluster("remove", "3").returncode == 0, 60)
    until(lambda: release.cluster("remove", "2").returncode == 0, 60)
    release.kubectl("scale statefulset/isthmus --replicas 1")
    release.kubectl("delete pvc data-isthmus-1 data-isthmus-2")
    release.upgrade("--set=replicas=1,fullnameOverride=isthmus")
    release.wait()
    assert release.voters() == 1
    release.verify_backlog(1000)
    # kubectl now co-owns the field, which Helm 4 reports as a conflict.
    release.upgrade("--set=replicas=3", "--force-conflicts")
    release.wait()
    until(lambda: release.voters() == 3)


def test_one_pod_at_a_time_is_evicted_and_a_lost_volume_is_replaced(release: Release) -> None:
    def evict(name: str) -> None:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        release.namespace.send("POST", f"pods/{name}/eviction", eviction)

    release.install()
    release.write_backlog(1000)
    release.kubectl("wait pdb/isthmus --for=jsonpath={.status.disruptionsAllowed}=1 --timeout=5m")
    release.kubelet.held.add("isthmus-0")
    release.kubectl("delete pvc data-isthmus-0 --wait=false")
    evict("isthmus-0")
    with pytest.raises(HTTPError, match="429"):
        evict("isthmus-1")
    release.kubectl("wait pvc/data-isthmus-0 --for=jsonpath={.status.phase}=Pending --timeout=5m")
    release.kubelet.held.clear()
    release.wait()
    until(lambda: release.voters() == 3)
    release.verify_backlog(1000)


def test_a_load_balancer_has_only_the_chosen_ports(release: Release) -> None:
    def ports(service: str) -> dict[str, int]:
        spec = release.namespace.get(f"services/{service}")["spec"]
        return {port["targetPort"]: port["port"] for port in spec["ports"]}

    assert "/metrics" in release.install("--set=replicas=1,service.type=LoadBalancer")
    every = ports("isthmus")
    chosen = {"ports": {"mqtt": 1883, "any": 443}, "loadBalancerSourceRanges": ["192.0.2.0/24"]}
    assert "/metrics" not in release.upgrade(f"--set-json=service={json.dumps(chosen)}")
    assert ports("isthmus") == chosen["ports"] and ports("isthmus-internal") == every
    assert release.namespace.get("services/isthmus-internal")["spec"]["type"] == "ClusterIP"
    spec = release.namespace.get("services/isthmus")["spec"]
    assert spec["loadBalancerSourceRanges"] == chosen["loadBalancerSourceRanges"]


def test_definitions_are_imported_after_each_change(release: Release) -> None:
    def option(queue: str) -> str:
        queues = [{"name": queue, "vhost": "/", "durable": True}]
        return f"--set-literal=definitions.json={json.dumps({'queues': queues})}"

    release.install("--set=replicas=1", option("first"))
    release.upgrade(option("second"))
    release.wait()
    queues = http((release.kubelet.ready()[0].address, 15672), "/api/queues", release.login)[1]
    assert [queue["name"] for queue in queues] == ["first", "second"]
