"""The examples of autoscaling.md. The requests of the triggers are those in the source of KEDA's
scalers (pkg/scalers)."""

import json
import re
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote_plus, urlencode

import boto3
import pika
import pytest
import yaml

from guides import PASSWORD, ConfiguredSite, examples, replaced, run_aws, run_isthmus
from sites import Json, Site, aws_client, numbers, until
from suite_cloudwatch import last_hour

PAGE = "autoscaling.md"
READY, UNACKED = 5, 2


def fill_orders(site: Site) -> None:
    site.fill("orders", numbers(READY + UNACKED))
    aws_client("sqs", site.aws_url).receive_message(
        QueueUrl=f"{site.aws_url}/000000000000/orders",
        MaxNumberOfMessages=UNACKED,
        VisibilityTimeout=600,
    )


@pytest.mark.usefixtures("aws_keys")
def test_the_scaling_policy_finds_the_exported_metric(moto: str, tmp_path: Path) -> None:
    [permission] = examples(PAGE, "Exporting to CloudWatch", "json")
    aws_client("iam", moto).create_policy(PolicyName="isthmus", PolicyDocument=permission)
    groups = aws_client("autoscaling", moto)
    groups.create_launch_configuration(
        LaunchConfigurationName="worker", ImageId="ami-12345678", InstanceType="t3.micro"
    )
    groups.create_auto_scaling_group(
        AutoScalingGroupName="workers",
        LaunchConfigurationName="worker",
        MinSize=0,
        MaxSize=20,
        AvailabilityZones=["eu-west-1a"],
    )
    [policy] = examples(PAGE, "EC2 Auto Scaling", "json")
    (tmp_path / "backlog.json").write_text(policy)
    run_aws(*examples(PAGE, "EC2 Auto Scaling", "sh"), moto, tmp_path)
    [stored] = groups.describe_policies(AutoScalingGroupName="workers")["ScalingPolicies"]
    metrics = stored["TargetTrackingConfiguration"]["CustomizedMetricSpecification"]["Metrics"]
    assert [metric["Id"] for metric in metrics if metric["ReturnData"]] == ["backlog"]

    [exporter] = examples(PAGE, "Exporting to CloudWatch", "toml")
    with ConfiguredSite(tmp_path / "data") as site:
        fill_orders(site)
        site.config = tmp_path / "isthmus.toml"
        site.config.write_text(f'{exporter}endpoint = "{moto}"\n')
        site.restart()
        visible = metrics[0]["MetricStat"]
        allowed = json.loads(permission)["Statement"][0]["Condition"]["StringEquals"]
        assert allowed == {"cloudwatch:namespace": visible["Metric"]["Namespace"]}
        query = [{"Id": "visible", "MetricStat": visible | {"Period": 60}}]
        cloudwatch = aws_client("cloudwatch", moto)
        until(
            lambda: cloudwatch.get_metric_data(MetricDataQueries=query, **last_hour()),
            lambda answer: answer["MetricDataResults"][0]["Values"] == [READY],
        )


@dataclass
class Keda:
    """A broker with the page's user, and what the page's TriggerAuthentication gives a scaler."""

    site: Site
    parameters: dict[str, str]

    def yaml(self, example: str) -> list:
        for port, listener in [(4566, "aws"), (15672, "http")]:
            example = example.replace(f"isthmus:{port}", f"127.0.0.1:{self.site.ports[listener]}")
        assert not re.search(r"isthmus:\d", example)
        return list(yaml.safe_load_all(example))

    def trigger(self, kind: str) -> Json:
        with_object, others = examples(PAGE, "KEDA", "yaml")
        triggers = self.yaml(with_object)[1]["spec"]["triggers"] + self.yaml(others)[0]
        [found] = [trigger for trigger in triggers if trigger["type"] == kind]
        assert found["authenticationRef"] == {"name": "isthmus"}
        return found["metadata"]

    def get(self, url: str, **headers: str) -> bytes:
        login = f"{self.parameters['username']}:{self.parameters['password']}"
        headers["Authorization"] = f"Basic {b64encode(login.encode()).decode()}"
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers)) as response:
            return response.read()


def set_up_keda(site: Site, directory: Path) -> Keda:
    fill_orders(site)
    [script] = examples(PAGE, "KEDA", "sh")
    script = replaced(
        script, "access-keys create keda", "access-keys create keda --json > key.json"
    )
    run_isthmus(script, site, directory)
    key = json.loads((directory / "key.json").read_text())
    secret = {"username": "keda", "password": PASSWORD}
    secret |= {"access-key-id": key["id"], "secret-access-key": key["secret"]}
    authentication = next(yaml.safe_load_all(examples(PAGE, "KEDA", "yaml")[0]))
    references = authentication["spec"]["secretTargetRef"]
    return Keda(site, {one["parameter"]: secret[one["key"]] for one in references})


@pytest.fixture(scope="module")
def keda(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Keda]:
    directory = tmp_path_factory.mktemp("keda")
    with Site(directory / "data") as site:
        yield set_up_keda(site, directory)


def test_the_sqs_scaler(keda: Keda) -> None:
    trigger = keda.trigger("aws-sqs-queue")
    sqs = boto3.client(
        "sqs",
        trigger["awsRegion"],
        endpoint_url=trigger["awsEndpoint"],
        aws_access_key_id=keda.parameters["awsAccessKeyID"],
        aws_secret_access_key=keda.parameters["awsSecretAccessKey"],
    )
    names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    answer = sqs.get_queue_attributes(QueueUrl=trigger["queueURL"], AttributeNames=names)
    assert [int(answer["Attributes"][name]) for name in names] == [READY, UNACKED]


def test_the_rabbitmq_scaler(keda: Keda) -> None:
    trigger = keda.trigger("rabbitmq")
    queues, name = f"{trigger['host']}api/queues/%2F", quote_plus(trigger["queueName"])
    single = json.loads(keda.get(f"{queues}/{name}"))
    by_regex = f"?page=1&use_regex=true&pagination=false&name={name}&page_size=100"
    page = json.loads(keda.get(queues + by_regex))
    assert page["page_count"] == 1
    for queue in [single, *page["items"]]:
        assert (queue["messages"], queue["messages_ready"]) == (READY + UNACKED, READY)
    url = f"amqp://keda:{PASSWORD}@127.0.0.1:{keda.site.ports['amqp']}/"
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        declared = connection.channel().queue_declare(trigger["queueName"], passive=True)
        assert declared.method.message_count == READY


def test_the_activemq_scaler(keda: Keda) -> None:
    trigger = keda.trigger("activemq")
    origin = f"http://{trigger['managementEndpoint']}"
    bean = (
        f"org.apache.activemq:type=Broker,brokerName={trigger['brokerName']},"
        f"destinationType=Queue,destinationName={trigger['destinationName']}"
    )
    headers = {"Origin": origin, "Content-Type": "application/json"}
    answer = json.loads(keda.get(f"{origin}/api/jolokia/read/{bean}/QueueSize", **headers))
    assert (answer["status"], answer["value"]) == (200, READY + UNACKED)


def test_the_scrape_has_the_series_of_the_prometheus_triggers(keda: Keda) -> None:
    [config], [triggers] = map(keda.yaml, examples(PAGE, "With Prometheus", "yaml"))
    [job] = config["scrape_configs"]
    [target] = job["static_configs"][0]["targets"]
    # The page says to scrape every node, because only the leader has these metrics.
    target = target.replace(str(keda.site.ports["http"]), str(keda.site.active.ports["http"]))
    url = f"http://{target}{job['metrics_path']}?{urlencode(job['params'], doseq=True)}"
    series = [re.fullmatch(r"max\((.*)\)", one["metadata"]["query"])[1] for one in triggers]

    def values() -> list[float]:
        samples = dict(line.rsplit(" ", 1) for line in keda.get(url).decode().splitlines())
        return [float(samples[name]) for name in series]

    until(values, lambda seen: seen[0] == READY + UNACKED and seen[1] > 0)
