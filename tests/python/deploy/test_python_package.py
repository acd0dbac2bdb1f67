"""The wheel's Python package, from source. suite_packages.py tests the installed wheel."""

import os
import subprocess
import sys
from pathlib import Path

from broker import binary

SOURCE = Path(__file__).resolve().parents[3] / "packaging/python"
USER_TESTS = """
import os, signal
import pika, pytest
from isthmus import BrokerError, serve

@pytest.mark.isthmus({"limits.channels_max": 1, "listeners.server_names": ["a.test=mqtt"]})
def test_settings(isthmus):
    with pika.BlockingConnection(pika.URLParameters(isthmus.amqp_url)) as connection:
        connection.channel()
        with pytest.raises(pika.exceptions.NoFreeChannels):
            connection.channel()

def test_cleanup_after_a_kill(isthmus):
    with serve() as second:
        assert second.endpoints["mqtt"] != isthmus.endpoints["mqtt"] and second.data_dir.is_dir()
        os.kill(second.pid, signal.SIGKILL)
    assert not second.data_dir.exists()

def test_the_error_has_the_log():
    with pytest.raises(BrokerError, match="limits.mistyped"), serve({"limits.mistyped": 1}):
        pass
"""
AWS_TESTS = """
import os, socket, subprocess, sys
import boto3, pytest
from botocore.endpoint import Endpoint

AT_IMPORT = boto3.client("sqs")
BEFORE = dict(os.environ), boto3.DEFAULT_SESSION, Endpoint.make_request
cached = []

@pytest.fixture(autouse=True)
def only_loopback(monkeypatch):
    resolve = socket.getaddrinfo
    def checked(host, *args, **kwargs):
        assert host == "127.0.0.1"
        return resolve(host, *args, **kwargs)
    monkeypatch.setattr(socket, "getaddrinfo", checked)

@pytest.mark.parametrize("name", ["first", "second"])
def test_all_clients_reach_this_tests_broker(isthmus_aws, name):
    cached.append(boto3.client("sqs"))
    assert cached[-1].meta.region_name == "us-east-1"
    assert boto3.DEFAULT_SESSION.get_credentials().access_key == "test"
    url = cached[-1].create_queue(QueueName=name)["QueueUrl"]
    assert url.startswith(isthmus_aws.aws_endpoint_url)
    for client in (AT_IMPORT, *cached):
        assert client.list_queues()["QueueUrls"] == [url]
    assert boto3.client("s3").meta.endpoint_url == isthmus_aws.aws_endpoint_url
    child = "import boto3; print(boto3.client('sqs').meta.endpoint_url)"
    assert subprocess.check_output([sys.executable, "-c", child], text=True).strip() == isthmus_aws.aws_endpoint_url
    assert os.environ["AWS_SQS_QUEUE_NAME"] == "orders"

@pytest.mark.isthmus({"aws.accounts": ["123456789012=/"]})
def test_both_fixtures_share_a_configured_broker(isthmus, isthmus_aws):
    assert isthmus is isthmus_aws and "TEST MODE" in isthmus.log()
    assert boto3.client("sts").get_caller_identity()["Account"] == "123456789012"

def test_everything_is_restored(isthmus):
    assert "TEST MODE" not in isthmus.log()
    now = dict(os.environ)
    del now["PYTEST_CURRENT_TEST"]
    assert (now, boto3.DEFAULT_SESSION, Endpoint.make_request) == BEFORE
"""


def test_the_fixture_and_the_context_manager(tmp_path):
    run_pytest(tmp_path, USER_TESTS)


def test_the_aws_fixture_overrides_the_developers_shell(tmp_path):
    (tmp_path / "config").write_text(
        "[profile work]\nregion = eu-west-1\naws_access_key_id = work\naws_secret_access_key = secret\n")
    run_pytest(tmp_path, AWS_TESTS, {
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ENDPOINT_URL_S3": "http://127.0.0.1:1",
        "AWS_MAX_ATTEMPTS": "1",
        "AWS_PROFILE": "work",
        "AWS_SQS_QUEUE_NAME": "orders",
        "AWS_USE_FIPS_ENDPOINT": "true",
    })


def test_the_example_in_the_readme(tmp_path):
    example = (SOURCE.parents[1] / "README.md").read_text().split("```python\n")[1].split("```")[0]
    run_pytest(tmp_path, example, {"AWS_EC2_METADATA_DISABLED": "true"})


def run_pytest(tmp_path, tests, variables=None):
    (tmp_path / "test_user.py").write_text(tests)
    (tmp_path / "isthmus").symlink_to(binary())
    (tmp_path / "tmp").mkdir()
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "PYTHONPATH": str(SOURCE),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "TMPDIR": str(tmp_path / "tmp"),
        # These must not reach the broker.
        "ISTHMUS_CONFIG": "missing.toml",
        "RABBITMQ_DEFAULT_USER": "developer",
        "RABBITMQ_DEFAULT_PASS": "secret",
    } | (variables or {})
    command = [sys.executable, "-m", "pytest", "-p", "isthmus.pytest_plugin", "-Werror"]
    command.append("-Wignore:BlockingConnection is deprecated")
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    assert list((tmp_path / "tmp").iterdir()) == []
