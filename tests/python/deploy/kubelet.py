"""Stands in for the scheduler, kubelet, DNS and volume driver: runs a namespace's pods as processes."""

import threading
import time
from base64 import b64decode
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from broker import binary
from containers import ENTRYPOINT, ENV, Container, Network, volume
from control_plane import Namespace, Object
from deploy_clients import http


class Pod:
    """One pod, from its creation to its deletion. Its successor gets another address."""

    def __init__(self, namespace: Namespace, pod: Object, container: Container) -> None:
        self.namespace, self.container, self.spec = namespace, container, pod["spec"]
        self.name, self.address = pod["metadata"]["name"], container.address
        (self.template,) = self.spec["containers"]
        self.deleted = threading.Event()
        self.is_ready = False
        self.seconds_to_ready: float | None = None
        # From SIGTERM to the exit, if it was the leader then.
        self.transfer: tuple[float, float] | None = None

    def probe(self, name: str) -> Object | None:
        request = self.template[name]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.template["ports"]}
        return http((self.address, ports[request["port"]]), request["path"])[1]

    def is_leader(self) -> bool:
        return (self.probe("readinessProbe") or {}).get("role") == "leader"

    def report(self, is_ready: bool) -> None:
        self.is_ready = is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": "Running", "conditions": [ready]}
        self.namespace.send("PATCH", f"pods/{self.name}/status", {"status": status})

    def run(self) -> None:
        """Starts the container, and reports its readiness until the pod is deleted."""
        started, failures, probe = time.monotonic(), 0, self.template["readinessProbe"]
        self.container.start()
        self.report(is_ready=False)
        while not self.deleted.wait(probe["periodSeconds"]):
            failures = 0 if self.probe("readinessProbe") else failures + 1
            if not failures and not self.is_ready:
                self.seconds_to_ready = self.seconds_to_ready or time.monotonic() - started
                self.report(is_ready=True)
            elif failures == probe["failureThreshold"]:
                self.report(is_ready=False)
        self.is_ready = False

    def terminate(self) -> None:
        hook = self.template["lifecycle"]["preStop"]["exec"]["command"]
        self.container.exec(*hook).check_returncode()
        was_leader, signalled = self.is_leader(), time.monotonic()
        self.container.stop(self.spec["terminationGracePeriodSeconds"])
        if was_leader:
            self.transfer = signalled, time.monotonic()
        self.container.remove()
        self.namespace.send("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0})


class Kubelet:
    def __init__(self, namespace: Namespace, network: Network) -> None:
        self.namespace, self.network = namespace, network
        # Images with another binary than the one under test.
        self.images: dict[str, Path] = {}
        # Names of pods that stay pending, as during a slow image pull.
        self.held: set[str] = set()
        # By UID, including deleted ones.
        self.pods: dict[str, Pod] = {}
        self.closing = threading.Event()
        self.threads = ThreadPoolExecutor(16)
        self.tasks: list[Future[None]] = []
        self.watcher = self.threads.submit(self.watch)

    def ready(self) -> list[Pod]:
        """The endpoints of the Service."""
        return sorted((p for p in list(self.pods.values()) if p.is_ready), key=lambda p: p.name)

    def check(self) -> None:
        """Raises the exception of a failed thread."""
        for task in (self.watcher, *self.tasks):
            if task.done():
                task.result()

    def watch(self) -> None:
        while not self.closing.wait(0.5):
            for pod in self.namespace.get("pods")["items"]:
                metadata = pod["metadata"]
                uid, name = metadata["uid"], metadata["name"]
                if "deletionTimestamp" in metadata:
                    if uid in self.pods:
                        self.pods[uid].deleted.set()
                elif uid not in self.pods and name not in self.held:
                    # Only a pod on a node is deleted gracefully.
                    binding = {"metadata": {"name": name}, "target": {"name": "node"}}
                    self.namespace.send("POST", f"pods/{name}/binding", binding)
                    self.pods[uid] = Pod(self.namespace, pod, self.container(pod))
                    self.tasks.append(self.threads.submit(self.run, self.pods[uid]))

    def run(self, pod: Pod) -> None:
        pod.run()
        if not self.closing.is_set():
            pod.terminate()

    def container(self, pod: Object) -> Container:
        spec = pod["spec"]
        (template,) = spec["containers"]
        volumes = {each["name"]: self.volume(pod, each) for each in spec["volumes"]}
        mounts = {"/usr/bin/isthmus": (self.images.get(template["image"], binary()), False)}
        for each in template["volumeMounts"]:
            mounts[each["mountPath"]] = (volumes[each["name"]], each.get("readOnly"))
        host, service = spec["hostname"], spec["subdomain"]
        assert self.namespace.get(f"services/{service}")["spec"]["publishNotReadyAddresses"]
        names = [host, f"{host}.{service}.{self.namespace.name}.svc.cluster.local"]
        environment = ENV | {each["name"]: each["value"] for each in template["env"]}
        self.network.forget(host)
        return self.network.add(names, environment, mounts, ENTRYPOINT + template["args"])

    def volume(self, pod: Object, source: Object) -> Path:
        if "persistentVolumeClaim" in source:
            path = f"persistentvolumeclaims/{source['persistentVolumeClaim']['claimName']}"
            claim = self.namespace.get(path)
            status = {"phase": "Bound", "capacity": claim["spec"]["resources"]["requests"]}
            self.namespace.send("PATCH", f"{path}/status", {"status": status})
            return volume(self.network.directory / claim["metadata"]["uid"])
        files = {}
        if "secret" in source:
            data = self.namespace.get(f"secrets/{source['secret']['secretName']}")["data"]
            files = {name: b64decode(value) for name, value in data.items()}
        elif "configMap" in source:
            data = self.namespace.get(f"configmaps/{source['configMap']['name']}")["data"]
            files = {name: value.encode() for name, value in data.items()}
        return volume(self.network.directory / pod["metadata"]["uid"] / source["name"], files)

    def close(self) -> None:
        self.closing.set()
        # Waits for the watcher, which could still add a pod.
        self.watcher.exception()
        for pod in self.pods.values():
            pod.deleted.set()
        self.threads.shutdown()
        self.check()
