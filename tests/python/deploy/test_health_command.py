"""`isthmus health`, mounted certificates and `isthmus check`."""

import shutil
import ssl

import pytest

from broker import Broker
from cluster import Cluster
from deploy_clients import isthmus
from helpers import eventually
from ports import Ports
from topology import IS_PRODUCTION


def health(settings, *words):
    return isthmus("health", *words, *(f"--set={key}={value}" for key, value in settings.items()))


def test_a_node_without_its_cluster_is_live_but_not_ready(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.lay_out()
    node = cluster.nodes[1]
    assert health(node.settings, "--live").returncode == 1
    node.begin_start()
    try:
        eventually(lambda: health(node.settings, "--live").returncode == 0)
        unready = health(node.settings)
        assert unready.returncode == 1 and "not ready" in unready.stderr
        node.pause()
        assert health(node.settings, "--live", "--timeout=1").returncode == 1
    finally:
        node.kill()


def project(directory, version):
    """Writes a new certificate as the kubelet updates a Secret: it swaps the link `..data`."""
    source = directory / version
    isthmus("certs", "authority", "--dir", source)
    isthmus("certs", "node", "--dir", source, "mq.example")
    shutil.copy(source / "nodes/mq.example.pem", source / "tls.crt")
    shutil.copy(source / "nodes/mq.example.key", source / "tls.key")
    (directory / "..new").symlink_to(version)
    (directory / "..new").rename(directory / "..data")
    return (source / "tls.crt").read_text().strip()


def test_a_mounted_certificate_is_served_checked_and_rotated(tmp_path):
    ports = Ports()
    (port,) = ports.take(1)
    mount = tmp_path / "tls"
    mount.mkdir()
    settings = {"tls.directory": mount, "listeners.amqps": "127.0.0.1:0"}
    settings |= {"listeners.http": "off", "listeners.https": f"127.0.0.1:{port}"}
    with Broker(tmp_path / "data", settings) as broker:
        assert "amqps" not in broker.ports
        first = project(mount, "..1")
        for name in ("tls.crt", "tls.key"):
            (mount / name).symlink_to(f"..data/{name}")
        address = ("127.0.0.1", broker.restart().ports["amqps"])
        assert ssl.get_server_certificate(address).strip() == first
        role = "standby" if IS_PRODUCTION else "single"
        eventually(lambda: health(settings).stdout == f"ready (role: {role}, alarms: none)\n")
        second = project(mount, "..2")
        eventually(lambda: "TLS certificates reloaded" in broker.log())
        assert ssl.get_server_certificate(address).strip() == second
        assert health(settings).returncode == 0


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        ('aws.sns.sms.format = "form"', "need a gateway"),
        ('aws.cloudwatch.queues = ["^orders$"]', "region"),
        ('tls = { certificate = "none.pem", key = "none.key" }', "none.pem"),
    ],
)
def test_check_names_what_stops_a_start(tmp_path, setting, reason):
    (tmp_path / "isthmus.toml").write_text(setting)
    checked = isthmus("check", "isthmus.toml", cwd=tmp_path)
    assert checked.returncode == 0 and reason in checked.stderr
    assert "would not start on this machine" in checked.stderr
    assert isthmus("check", "--strict", "isthmus.toml", cwd=tmp_path).returncode == 1
