"""A broker that delivers to moto's S3, and to the tests' servers at 127.0.0.1."""

from collections.abc import Iterator

import pytest
from botocore.client import BaseClient
from moto.server import ThreadedMotoServer

from broker import Broker
from wire import connect

from .objects import Bucket, Functions, settings
from .programs import PostgreSql, running_postgresql


@pytest.fixture(scope="package", autouse=True)
def aws_keys() -> Iterator[None]:
    """Brokers find their credentials for S3 and Lambda in the environment."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", "firehose-test")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "firehose-test")
        yield


@pytest.fixture(scope="session")
def s3_url() -> Iterator[str]:
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    yield f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    server.stop()


@pytest.fixture(scope="session")
def s3(s3_url: str) -> BaseClient:
    return connect(s3_url, service="s3")


@pytest.fixture
def bucket(s3: BaseClient) -> Bucket:
    return Bucket(s3)


@pytest.fixture(scope="session")
def functions() -> Iterator[Functions]:
    with Functions().running() as server:
        yield server


@pytest.fixture(scope="session")
def postgresql(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgreSql]:
    with running_postgresql(tmp_path_factory.mktemp("postgresql")) as server:
        yield server


@pytest.fixture(scope="package")
def broker(
    tmp_path_factory: pytest.TempPathFactory, s3_url: str, functions: Functions
) -> Iterator[Broker]:
    data = tmp_path_factory.mktemp("firehose") / "data"
    with Broker(data, settings(s3_url, functions.url)) as started:
        yield started
        assert started.stop() == 0, started.log()


@pytest.fixture(scope="module")
def firehose(url: str) -> BaseClient:
    return connect(url, service="firehose")


@pytest.fixture(scope="module")
def kinesis(url: str) -> BaseClient:
    return connect(url, service="kinesis")
