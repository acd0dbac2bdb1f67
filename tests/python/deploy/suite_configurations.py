"""The example configurations, unchanged and on hosts of their own. Part of `make soak`."""

import ssl
import urllib.request

import pika
import pytest

from containers import ROOT, volume
from deploy_clients import amqp, isthmus

pytestmark = pytest.mark.soak_only

pytest_plugins = ["containers"]

LOGIN = ("admin", "a password")


def start(network, host, config, tls):
    environment = {
        "ISTHMUS_CONFIG": f"/config/{config}",
        "ISTHMUS_DEFAULT_USER": LOGIN[0],
        "ISTHMUS_DEFAULT_PASS": LOGIN[1],
        "ISTHMUS__CLUSTER__TOKEN": "0123456789abcdef",
    }
    tls = {name: path.read_bytes() for name, path in tls.items()}
    keys = volume(network.directory / host / "keys", {"master.key": b"ab" * 32})
    mounts = {
        "/etc/isthmus/master.key": (keys / "master.key", True),
        "/config": (ROOT / "config", True),
        "/var/lib/isthmus": (volume(network.directory / host / "data"), False),
        "/etc/isthmus/tls": (volume(network.directory / host / "tls", tls), True),
    }
    return network.add([host, f"{host}.example.com"], environment, mounts).start()


def test_cluster_toml_forms_a_cluster(network, tmp_path):
    ca = tmp_path / "cluster-ca"
    isthmus("certs", "authority", "--dir", ca, "--name", "Isthmus cluster")
    hosts = [f"mq{number}.example.com" for number in (1, 2, 3)]
    isthmus("certs", "node", "--dir", ca, *hosts, "--alias=mq.example.com")
    nodes = []
    for host in hosts:
        tls = {f"node.{end}": ca / f"nodes/{host}.{end}" for end in ("pem", "key")}
        name = host.partition(".")[0]
        nodes.append(start(network, name, "cluster.toml", tls | {"ca.pem": ca / "ca.pem"}))
    options = pika.SSLOptions(ssl.create_default_context(cafile=ca / "ca.pem"), "mq.example.com")
    for node in nodes:
        amqp((node.wait_until_healthy().address, 5671), LOGIN, ssl_options=options).close()


def test_tls_edge_toml_asks_only_devices_for_certificates(network, tmp_path):
    certs = tmp_path / "certs"
    isthmus("certs", "dev", "--out", certs, "--host=10.77.0.1")
    tls = {name: certs / name for name in ("server.pem", "server.key")}
    node = start(network, "edge", "tls-edge.toml", tls | {"devices-ca.pem": certs / "ca.pem"})
    context = ssl.create_default_context(cafile=certs / "ca.pem")
    url = f"https://{node.wait_until_healthy().address}:15671/health/ready"
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    assert urllib.request.build_opener(*handlers).open(url).status == 200
    with pytest.raises((pika.exceptions.AMQPConnectionError, ssl.SSLError)):
        amqp((node.address, 5671), LOGIN, ssl_options=pika.SSLOptions(context))
    context.load_cert_chain(certs / "client.pem", certs / "client.key")
    amqp((node.address, 5671), LOGIN, ssl_options=pika.SSLOptions(context)).close()
