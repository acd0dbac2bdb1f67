"""Kubernetes' etcd, API server and controller manager, on loopback in the tests' namespace."""

import json
import os
import secrets
import socket
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from deploy_clients import isthmus

Object = dict[str, Any]
URL = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,serviceaccount,disruption,garbagecollector,pvc-protection"


def until(condition: Callable[[], Any], within_s: float = 600) -> Any:
    """Polls slowly, because each attempt is a request. Returns the first true result."""
    deadline = time.monotonic() + within_s
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {within_s} s"
        time.sleep(0.5)
    return result


class ControlPlane:
    def __init__(self, directory: Path) -> None:
        interfaces = [name for _, name in socket.if_nameindex()]
        assert interfaces == ["lo"], "run this through support/namespace.py"
        self.directory, self.token = directory, secrets.token_hex(16)
        self.processes: list[subprocess.Popen[bytes]] = []
        isthmus("certs", "dev", "--out", directory / "tls", "--host=127.0.0.1").check_returncode()
        tls = ssl.create_default_context(cafile=directory / "tls/ca.pem")
        self.http = urllib.request.build_opener(urllib.request.HTTPSHandler(context=tls))
        cluster = {"server": URL, "certificate-authority": "tls/ca.pem"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (directory / "kubeconfig").write_text(json.dumps(config))
        (directory / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        # Nothing of the user's own clusters.
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "kubeconfig"),
        }

    def start(self) -> None:
        self.spawn("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        self.spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.78.0.0/24",
            "--tls-cert-file=tls/server.pem",
            "--tls-private-key-file=tls/server.key",
            "--token-auth-file=tokens",
            f"--service-account-issuer={URL}",
            "--service-account-key-file=tls/server.pem",
            "--service-account-signing-key-file=tls/server.key",
        )
        until(self.is_ready)
        self.spawn(
            "kube-controller-manager",
            "--kubeconfig=kubeconfig",
            f"--controllers={CONTROLLERS}",
            "--leader-elect=false",
            "--secure-port=0",
        )
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        storage_class = {
            "metadata": {"name": "directories", "annotations": default},
            "provisioner": "kubernetes.io/no-provisioner",
            "allowVolumeExpansion": True,
        }
        self.request("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)

    def spawn(self, *command: str) -> None:
        with (self.directory / f"{command[0]}.log").open("w") as log:
            options = {"cwd": self.directory, "env": self.environment}
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log, **options))

    def is_ready(self) -> bool:
        assert all(each.poll() is None for each in self.processes), f"see {self.directory}/*.log"
        try:
            return self.request("GET", "/readyz") == b"ok"
        except OSError:
            return False

    def request(self, method: str, path: str, body: Object | None = None) -> bytes:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"authorization": f"Bearer {self.token}", "content-type": f"application/{kind}"}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(URL + path, data, headers, method=method)
        with self.http.open(request, timeout=60) as response:
            return response.read()

    def close(self) -> None:
        for process in reversed(self.processes):
            process.kill()
            process.wait()


class Namespace:
    """A new namespace that enforces the `restricted` Pod Security level."""

    def __init__(self, plane: ControlPlane) -> None:
        self.plane, self.name = plane, f"test-{secrets.token_hex(3)}"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        metadata = {"name": self.name, "labels": labels}
        plane.request("POST", "/api/v1/namespaces", {"metadata": metadata})

    def get(self, path: str, group: str = "api") -> Object:
        return json.loads(self.plane.request("GET", f"/{group}/v1/namespaces/{self.name}/{path}"))

    def send(self, method: str, path: str, body: Object) -> None:
        self.plane.request(method, f"/api/v1/namespaces/{self.name}/{path}", body)

    def run(self, program: str, *words: str | Path, fails: bool = False) -> str:
        """The output of helm or kubectl."""
        command = [program, f"--namespace={self.name}", *words]
        result = subprocess.run(
            command, env=self.plane.environment, capture_output=True, text=True, check=False
        )
        assert bool(result.returncode) == fails, result.stdout + result.stderr
        return result.stdout + result.stderr
