"""The image and the Compose files, as `docker-compose config` resolves them. Part of `make soak`."""

import json
import os
import ssl
import subprocess

import pika
import pytest
from paho.mqtt import publish

from containers import ENTRYPOINT, ENV, ROOT, instructions, volume
from deploy_clients import Publisher, amqp, http, isthmus, sqs
from helpers import get_all
from rawstream import RawStream

pytestmark = pytest.mark.soak_only

pytest_plugins = ["containers"]

LOGIN, KEY = ("admin", "a password"), ("test", "test")
VARIABLES = {
    "ISTHMUS_DEFAULT_PASS": LOGIN[1],
    "ISTHMUS_DEFAULT_ACCESS_KEY_ID": KEY[0],
    "ISTHMUS_DEFAULT_SECRET_ACCESS_KEY": KEY[1],
}


def services(network, project):
    command = ["docker-compose", "config", "--format=json"]
    directory = ROOT / "deploy/compose" / project
    resolved = subprocess.check_output(command, cwd=directory, env=os.environ | VARIABLES)
    containers = {}
    for name, service in json.loads(resolved)["services"].items():
        mounts = {
            each["target"]: (volume(network.directory / each["source"]), each.get("read_only"))
            for each in service["volumes"]
        }
        command = service.get("command") and service["entrypoint"] + service["command"]
        containers[name] = network.add(
            [name], ENV | service.get("environment", {}), mounts, command
        )
    return containers


def test_one_node_serves_other_machines(network):
    node = services(network, "single")["isthmus"].start().wait_until_healthy()
    assert http((node.address, 15672), "/api/whoami", ("guest", "guest"))[0] == 401
    with RawStream(5552, node.address).login(*LOGIN) as client:
        assert client.advertised["advertised_host"] == node.address
    url = sqs((node.address, 4566), KEY).create_queue(QueueName="orders")["QueueUrl"]
    sqs((node.address, 4566), KEY).send_message(QueueUrl=url, MessageBody="kept")
    node.stop(40)
    node.start().wait_until_healthy()
    with amqp((node.address, 5672), LOGIN) as connection:
        assert get_all(connection.channel(), "orders") == [b"kept"]
    assert "Server startup complete" in node.log.read_text()


def test_three_nodes_are_rolled_without_loss(network):
    containers = services(network, "cluster")
    secrets = containers.pop("secrets")
    tokens = set()
    for _ in range(2):
        assert secrets.start().process.wait() == 0, secrets.log.read_text()
        tokens.add((network.directory / "secrets/token").read_text())
    assert len(tokens) == 1
    nodes = [node.start() for node in containers.values()]
    publisher = Publisher([node.wait_until_healthy().address for node in nodes], LOGIN)
    publisher.start()
    for node in nodes:
        publisher.wait_for_progress()
        node.stop(40)
        publisher.wait_for_progress()
        node.start().wait_until_healthy()
    publisher.assert_nothing_is_lost()
    assert nodes[0].exec("isthmus", "cluster", "status").returncode == 0


def test_a_mounted_certificate_opens_the_exposed_ports(network, tmp_path):
    isthmus("certs", "dev", "--out", tmp_path / "certs", "--host", "10.77.0.1")
    files = {"tls.crt": "server.pem", "tls.key": "server.key"}
    files = {name: (tmp_path / "certs" / source).read_bytes() for name, source in files.items()}
    mounts = {
        "/var/lib/isthmus": (volume(tmp_path / "data"), False),
        "/etc/isthmus/tls": (volume(tmp_path / "tls", files), True),
    }
    login = {"RABBITMQ_DEFAULT_USER": LOGIN[0], "RABBITMQ_DEFAULT_PASS": LOGIN[1]}
    node = network.add(["mq"], ENV | login, mounts).start().wait_until_healthy()
    node.exec("rabbitmqctl", "status").check_returncode()
    node.exec("rabbitmq-diagnostics", "-q", "check_port_connectivity").check_returncode()
    listeners = http((node.address, 15672), "/api/overview", LOGIN)[1]["listeners"]
    listening = {each["port"] for each in listeners if each["ip_address"] == "0.0.0.0"}
    assert listening == set(map(int, instructions("EXPOSE")[0].split()))
    context = ssl.create_default_context(cafile=tmp_path / "certs/ca.pem")
    amqp((node.address, 5671), LOGIN, ssl_options=pika.SSLOptions(context)).close()


def test_a_mounted_file_keeps_the_data_in_the_volume(network, tmp_path):
    config = volume(tmp_path / "config", {"isthmus.toml": b'log.format = "text"'})
    mounts = {"/var/lib/isthmus": (volume(tmp_path / "data"), False), "/etc/isthmus": (config, True)}
    node = network.add(["mq"], ENV, mounts).start().wait_until_healthy()
    assert (tmp_path / "data/FORMAT").exists()
    assert "data_dir=/var/lib/isthmus" in node.log.read_text()


def test_websockets_at_the_port_of_activemq(network, tmp_path):
    environment = ENV | {
        "ACTIVEMQ_CONNECTION_USER": LOGIN[0],
        "ACTIVEMQ_CONNECTION_PASSWORD": LOGIN[1],
        "ISTHMUS__LISTENERS__ANY": "0.0.0.0:61616,0.0.0.0:61614",
    }
    mounts = {"/var/lib/isthmus": (volume(tmp_path / "data"), False)}
    node = network.add(["mq"], environment, mounts, ENTRYPOINT).start().wait_until_healthy()
    login = {"username": LOGIN[0], "password": LOGIN[1]}
    publish.single(
        "a", "b", 1, hostname=node.address, port=61614, auth=login, transport="websockets"
    )
