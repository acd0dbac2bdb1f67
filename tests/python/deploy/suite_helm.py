"""The Helm chart: real processes run what it renders. Part of `make soak`."""

import json
import re
import ssl
import subprocess
import threading
from base64 import b64decode, b64encode
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pika
import pytest
import yaml

from containers import ENTRYPOINT, ENV, ROOT, volume
from deploy_clients import Publisher, amqp, http, isthmus, sqs

pytest_plugins = ["containers"]

CHART = ROOT / "deploy/helm/isthmus"


def render(*options):
    """The objects of a release by kind and name."""
    command = ["helm", "template", "mq", CHART, "--namespace=shop", *options]
    objects = filter(None, yaml.safe_load_all(subprocess.check_output(command)))
    return {(each["kind"], each["metadata"]["name"]): each for each in objects}


def files(objects, kind, name):
    data = objects[kind, name]["data"].items()
    return {key: b64decode(value) if kind == "Secret" else value.encode() for key, value in data}


class Pod:
    """What the StatefulSet controller and the kubelet do with the rendered objects."""

    def __init__(self, network, objects, ordinal):
        stateful_set = objects["StatefulSet", "mq-isthmus"]["spec"]
        self.spec = stateful_set["template"]["spec"]
        (self.template,) = self.spec["containers"]
        name, service = f"mq-isthmus-{ordinal}", stateful_set["serviceName"]
        assert objects["Service", service]["spec"]["publishNotReadyAddresses"]
        contents = {each["metadata"]["name"]: {} for each in stateful_set["volumeClaimTemplates"]}
        for each in self.spec["volumes"]:
            contents[each["name"]] = {}
            if "secret" in each:
                contents[each["name"]] = files(objects, "Secret", each["secret"]["secretName"])
            elif "configMap" in each:
                contents[each["name"]] = files(objects, "ConfigMap", each["configMap"]["name"])
        mounts = {}
        for each in self.template["volumeMounts"]:
            directory = volume(network.directory / name / each["name"], contents[each["name"]])
            mounts[each["mountPath"]] = (directory, each.get("readOnly"))
        names = [name, f"{name}.{service}.shop.svc.cluster.local"]
        self.container = network.add(names, {}, mounts, ENTRYPOINT + self.template["args"])
        self.address = self.container.address
        self.update(objects)

    def update(self, objects):
        pod = objects["StatefulSet", "mq-isthmus"]["spec"]["template"]["spec"]
        variables = {each["name"]: each["value"] for each in pod["containers"][0]["env"]}
        self.container.environment = ENV | variables

    def passes(self, probe):
        request = self.template[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.template["ports"]}
        return http((self.address, ports[request["port"]]), request["path"])[0] == 200

    def wait_until_ready(self):
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            self.container.wait_until(lambda probe=probe: self.passes(probe))

    def voters(self):
        status = self.container.exec("isthmus", "cluster", "status").stdout
        return len(re.findall(r":7001 +(voter|leader)", status))

    def replace(self):
        assert not self.container.exec(
            *self.template["lifecycle"]["preStop"]["exec"]["command"]
        ).stderr
        self.container.stop(self.spec["terminationGracePeriodSeconds"])
        self.container.start()
        self.wait_until_ready()


def credentials(objects):
    secret = {k: v.decode() for k, v in files(objects, "Secret", "mq-isthmus-default-user").items()}
    login = secret["username"], secret["password"]
    return login, (secret["access-key-id"], secret["secret-access-key"])


def test_a_rolling_update_loses_no_confirmed_message(network):
    objects = render()
    login, key = credentials(objects)
    pods = [Pod(network, objects, ordinal) for ordinal in range(3)]
    pods[0].container.start().wait_until(lambda: pods[0].passes("livenessProbe"))
    assert not pods[0].passes("readinessProbe")
    for pod in pods[1:]:
        pod.container.start()
    for pod in pods:
        pod.wait_until_ready()
    publisher = Publisher([pod.address for pod in pods], login)
    publisher.start()
    # Without minReadySeconds, which only makes it safer.
    for pod in reversed(pods):
        publisher.wait_for_progress()
        pod.replace()
    publisher.wait_for_progress()
    publisher.assert_nothing_is_lost()
    assert len(sqs((pods[1].address, 4566), key).list_queues()["QueueUrls"]) == 1
    container = pods[2].container
    assert pods[2].voters() == 3
    container.environment |= {"ISTHMUS_USER": login[0], "ISTHMUS_PASSWORD": login[1]}
    assert container.exec("isthmus", "backup", "/var/backups/isthmus/today").returncode == 0


def test_one_node_with_tls_grows_to_three(network, tmp_path):
    options = ["--set=tls.existingSecret=tls", "--set=listeners.plaintext=false"]
    one, three = render(*options, "--set=replicas=1"), render(*options)
    isthmus("certs", "dev", "--out", tmp_path / "certs", "--host=10.77.0.3")
    pair = {"tls.crt": "server.pem", "tls.key": "server.key"}
    pair = {name: (tmp_path / "certs" / source).read_bytes() for name, source in pair.items()}
    one["Secret", "tls"] = {"data": {name: b64encode(content) for name, content in pair.items()}}
    three |= {key: each for key, each in one.items() if key[0] == "Secret"}
    pods = [Pod(network, one, 0)]
    pods[0].container.start()
    pods[0].wait_until_ready()
    for ordinal in (1, 2):
        pods.append(Pod(network, three, ordinal))
        pods[-1].container.start()
    for pod in pods:
        pod.wait_until_ready()
    pods[0].update(three)
    pods[0].replace()
    tls = pika.SSLOptions(ssl.create_default_context(cafile=tmp_path / "certs/ca.pem"))
    amqp((pods[2].address, 5671), credentials(one)[0], ssl_options=tls).close()
    assert pods[0].voters() == 3
    with pytest.raises(pika.exceptions.AMQPConnectionError):
        amqp((pods[2].address, 5672), credentials(one)[0])


def test_the_config_value_keeps_the_defaults_of_the_image(network):
    objects = render("--set-literal=config=limits.channels_max = 9", "--set=replicas=1")
    pod = Pod(network, objects, 0)
    pod.container.start()
    pod.wait_until_ready()
    first = json.loads(pod.container.log.read_text().splitlines()[0])
    assert "/var/lib/isthmus/data" in str(first)
    version = pod.container.exec("isthmus", "--version").stdout.split()[1]
    assert pod.template["image"] == f"isthmus:{version}"
    with amqp((pod.address, 5672), credentials(objects)[0]) as connection:
        assert connection._impl.params.channel_max == 9


def test_a_secret_enables_encryption(network):
    objects = render("--set=encryption.existingSecret=key", "--set=replicas=1")
    objects["Secret", "key"] = {"data": {"master.key": b64encode(b"5c" * 32)}}
    pod = Pod(network, objects, 0)
    pod.container.start()
    pod.wait_until_ready()
    assert "encryption at rest is enabled" in pod.container.log.read_text()


@contextmanager
def api_server(objects, directory):
    """The part of Kubernetes' API that Helm's `lookup` uses. Yields a kubeconfig file."""
    answers = {
        "/version": {"major": "1", "minor": "31", "gitVersion": "v1.31.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": []},
    }
    for (kind, name), each in objects.items():
        version, plural = each["apiVersion"], f"{kind.lower()}s"
        path = "/api/v1" if version == "v1" else f"/apis/{version}"
        if path not in answers and version != "v1":
            group, _, number = version.partition("/")
            versions = [{"groupVersion": version, "version": number}]
            answers["/apis"]["groups"].append({"name": group, "versions": versions})
        resources = answers.setdefault(path, {"groupVersion": version, "resources": []})
        resource = {"name": plural, "kind": kind, "namespaced": True, "verbs": ["get"]}
        if resource not in resources["resources"]:
            resources["resources"].append(resource)
        answers[f"{path}/namespaces/shop/{plural}/{name}"] = each

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            answer = answers.get(self.path.split("?")[0])
            self.send_response(200 if answer else 404)
            self.send_header("content-type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer or {}).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cluster = {"server": f"http://127.0.0.1:{server.server_port}"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "current-context": "test",
        }
        (directory / "kubeconfig").write_text(json.dumps(config))
        yield directory / "kubeconfig"
        server.shutdown()


def test_an_upgrade_keeps_the_secrets(tmp_path):
    installed = render()
    secrets = [key for key in installed if key[0] == "Secret"]
    options = ["--dry-run=server", "--is-upgrade", "--disable-openapi-validation"]
    with api_server(installed, tmp_path) as kubeconfig:
        upgraded = render(*options, f"--kubeconfig={kubeconfig}", "--set=replicas=5")
    assert len(secrets) == 3 and all(upgraded[key] == installed[key] for key in secrets)


@pytest.mark.parametrize(
    "values",
    [
        "antiAffinity=hard,serviceMonitor.enabled=true,persistence.enabled=false",
        "defaultUser.existingSecret=a,cluster.existingTokenSecret=b,cluster.existingTlsSecret=c",
    ],
)
def test_the_chart_passes_the_linter(values):
    subprocess.run(["helm", "lint", "--strict", CHART, "--set", values], check=True)


@pytest.mark.parametrize(
    "value", ["replicas=2", "replica=3", "defaultUser.username=guest", "listeners.plaintext=false"]
)
def test_values_that_cannot_work_are_refused(value):
    with pytest.raises(subprocess.CalledProcessError):
        render("--set", value)
