"""The Helm chart: real processes run what it renders. Part of `make soak`."""

import json
import re
import shutil
import ssl
import subprocess
from base64 import b64decode, b64encode

import pika
import pytest
import yaml

from containers import ENTRYPOINT, ENV, ROOT, volume
from deploy_clients import Publisher, amqp, http, isthmus, sqs

pytestmark = pytest.mark.soak_only

pytest_plugins = ["containers"]

CHART = ROOT / "deploy/helm/isthmus"


def render(*options, chart=CHART):
    """The objects of a release by kind and name."""
    command = ["helm", "template", "mq", chart, "--namespace=shop", *options]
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


def test_an_existing_service_account_and_a_traffic_policy():
    service = "--set=service.type=LoadBalancer,service.externalTrafficPolicy=Local"
    objects = render(service, "--set=serviceAccount.create=false,serviceAccount.name=own")
    (pod,) = [each["spec"]["template"] for key, each in objects.items() if key[0] == "StatefulSet"]
    assert pod["spec"]["serviceAccountName"] == "own" and "ServiceAccount" not in dict(objects.keys())
    assert "Local" in [each.get("spec", {}).get("externalTrafficPolicy") for each in objects.values()]
    assert ("ServiceAccount", "own") in render("--set=serviceAccount.name=own")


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


def test_subcharts_can_be_disabled_and_select_only_their_own_pods(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/isthmus")
    aliases = {"a": {}, "b": {"nameOverride": "b"}, "c": {"fullnameOverride": "rabbitmq"}}
    aliases["d"] = {"fullnameOverride": "d", "enabled": False}
    dependencies = [
        {"name": "isthmus", "version": ">0.0.0-0", "alias": name, "condition": f"{name}.enabled"}
        for name in aliases
    ]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    (tmp_path / "Chart.yaml").write_text(yaml.dump(parent))
    (tmp_path / "values.yaml").write_text(yaml.dump(aliases))
    objects = render(chart=tmp_path)
    names = {name for kind, name in objects if kind == "StatefulSet"}
    assert names == {"mq-isthmus", "mq-b", "rabbitmq"}
    assert len({str(objects["Service", name]["spec"]["selector"]) for name in names}) == 3


def test_the_platform_can_assign_the_user():
    keys = {"runAsUser", "runAsGroup", "fsGroup"}
    objects = render(*(f"--set=podSecurityContext.{key}=null" for key in keys))
    context = objects["StatefulSet", "mq-isthmus"]["spec"]["template"]["spec"]["securityContext"]
    assert context["runAsNonRoot"] and not keys & context.keys()


def test_sql_workers_do_not_depend_on_the_published_ports():
    objects = render("--set=sqlWorkers.replicas=1,sqlWorkers.existingSecret=a,service.ports.any=443")
    (worker,) = objects["Deployment", "mq-isthmus-sql"]["spec"]["template"]["spec"]["containers"]
    assert "--url=http://mq-isthmus-internal:15672" in worker["args"]


def test_definitions_come_from_an_existing_secret(network):
    objects = render("--set=definitions.existingSecret=own,replicas=1")
    content = b64encode(b'{"vhosts": [{"name": "shop"}]}')
    objects["Secret", "own"] = {"data": {"definitions.json": content}}
    pod = Pod(network, objects, 0)
    pod.container.start()
    pod.wait_until_ready()
    assert http((pod.address, 15672), "/api/vhosts/shop", credentials(objects)[0])[0] == 200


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
    ("value", "error"),
    [
        ("replicas=2", "replicas"),
        ("replica=3", "replica"),
        ("defaultUser.username=guest", "username"),
        ("listeners.plaintext=false", "needs tls.existingSecret"),
        ("enabled=false", "condition: isthmus.enabled"),
        ("fullnameOverride=My_Broker", "fullnameOverride"),
        ("service.ports.mqtts=8883", "the available listeners are amqp, any"),
        ("service.ports.mqtt=443,service.ports.any=443", "any and mqtt both use port 443"),
        ("service.loadBalancerSourceRanges={192.0.2.0/24}", "needs service.type"),
        ("definitions.json=queues", "not a JSON object"),
        ("definitions.json=a,definitions.existingSecret=b", "either"),
    ],
)
def test_values_that_cannot_work_are_refused(value, error, capfd):
    with pytest.raises(subprocess.CalledProcessError):
        render("--set", value)
    assert error in capfd.readouterr().err
