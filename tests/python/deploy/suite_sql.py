"""Queries run with the Debian package, and with the Helm chart's workers. Part of `make soak`."""

import configparser
import os
import subprocess
import sys

import pytest

from broker import binary
from containers import ROOT, volume
from querying import sql_binary
from suite_helm import Pod, credentials, render

pytestmark = pytest.mark.soak_only

pytest_plugins = ["containers"]

SQL = b"""
CREATE TABLE a (n INT) WITH ('connector' = 'topic', 'topic' = 'a');
CREATE TABLE b (n INT) WITH ('connector' = 'topic', 'topic' = 'b');
INSERT INTO b SELECT n FROM a;
"""


def run_a_query(node, file):
    created = node.exec("isthmus", "queries", "create", "copy", file)
    assert created.returncode == 0, created.stderr
    node.wait_until(lambda: "running" in node.exec("isthmus", "queries").stdout)


def test_the_packaged_broker_starts_its_worker(network, tmp_path):
    command = [sys.executable, ROOT / "tools/build/dist.py", "--build=test", "--out", tmp_path]
    environment = os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none"}
    subprocess.run([*command, "--broker", binary(), "--sql", sql_binary()], check=True, env=environment)

    def unpack(root):
        subprocess.run(["dpkg-deb", "--extract", next(tmp_path.glob("*.deb")), root], check=True)

    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read(ROOT / "packaging/isthmus.service")
    mounts = {"/var/lib/isthmus": (volume(tmp_path / "data"), False),
              "/sql": (volume(tmp_path / "sql", {"copy.sql": SQL}), True)}
    host = network.add(["host"], {}, mounts, unit["Service"]["ExecStart"].split(), unpack)
    run_a_query(host.start().wait_until_healthy(), "/sql/copy.sql")
    assert (host.root / "usr/lib/systemd/system/isthmus-sql.service").exists()
    assert "datafusion-sql" in (host.root / "usr/share/doc/isthmus/THIRD-PARTY-NOTICES").read_text()


def test_the_workers_of_the_chart_run_queries(network, tmp_path):
    objects = render("--set=replicas=1,sqlWorkers.replicas=1,sqlWorkers.existingSecret=worker")
    template = objects["Deployment", "mq-isthmus-sql"]["spec"]["template"]
    selector = objects["Service", "mq-isthmus"]["spec"]["selector"]
    assert not selector.items() <= template["metadata"]["labels"].items()
    objects["ConfigMap", "mq-isthmus"]["data"]["copy.sql"] = SQL.decode()
    pod = Pod(network, objects, 0)
    with network.hosts.open("a") as hosts:
        hosts.write(f"{pod.address} mq-isthmus\n")
    pod.container.start()
    pod.wait_until_ready()
    user, password = credentials(objects)[0]
    node = pod.container
    node.environment |= {"ISTHMUS_USER": user, "ISTHMUS_PASSWORD": password, "ISTHMUS_NEW_PASSWORD": "secret"}
    assert node.exec("isthmus", "users", "create", "worker", "--tags=sql-worker").returncode == 0

    (container,) = template["spec"]["containers"]
    login = volume(tmp_path / "login", {"password": b"secret\n"})
    mounts = {container["volumeMounts"][0]["mountPath"]: (login, True),
              container["command"][0]: (sql_binary(), False)}
    environment = {container["env"][0]["name"]: "worker"}
    worker = network.add(["worker-pod"], environment, mounts, container["command"] + container["args"])
    worker.start().wait_until(lambda: "worker-pod" in node.exec("isthmus", "queries", "workers").stdout)
    run_a_query(node, "/etc/isthmus/config/copy.sql")
    worker.stop(10)
