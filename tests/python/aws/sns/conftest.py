"""A broker that may deliver to the tests' servers at 127.0.0.1."""

import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore.client import BaseClient

from broker import Broker, binary
from ports import Ports
from topology import IS_PRODUCTION
from wire import connect

from .objects import Topic
from .servers import Hook, Relay


@pytest.fixture(scope="session")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("sns") / "certificates"
    subprocess.run([binary(), "certs", "dev", "--out", directory], check=True, capture_output=True)
    return directory


@pytest.fixture(scope="session")
def tls(certificates: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates / "server.pem", certificates / "server.key")
    return context


@pytest.fixture(scope="session")
def relay(tls: ssl.SSLContext) -> Iterator[Relay]:
    with Relay(tls).running() as server:
        yield server


@pytest.fixture(scope="session")
def functions() -> Iterator[Hook]:
    with Hook().running() as server:
        yield server


@pytest.fixture
def cluster_url() -> Iterator[dict[str, str]]:
    """Settings for stable URLs in envelopes. The manual requires `aws.url` in a cluster."""
    with Ports() as ports:
        address = f"127.0.0.1:{ports.take(1)[0]}"
        yield {"listeners.aws": address, "aws.url": f"http://{address}"} if IS_PRODUCTION else {}


@pytest.fixture
def hook() -> Iterator[Hook]:
    with Hook().running() as server:
        yield server


@pytest.fixture(scope="package")
def broker(
    tmp_path_factory: pytest.TempPathFactory, certificates: Path, relay: Relay, functions: Hook
) -> Iterator[Broker]:
    settings = {
        "aws.sns.targets": "127.0.0.1",
        "aws.sns.ca_file": certificates / "ca.pem",
        "aws.sns.mail.relay": f"smtp+starttls://127.0.0.1:{relay.port}",
        "aws.sns.mail.from": "sns@example.com",
        "aws.sns.mail.user": "sns",
        "aws.sns.mail.password": "secret",
        "aws.sns.lambda.endpoint": functions.url,
        "aws.sns.lambda.credentials": "environment",
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", "test")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        with Broker(tmp_path_factory.mktemp("sns") / "data", settings) as started:
            yield started
            # No test on this broker asks for discarding, so these must all have been parked.
            metrics = started.get("/metrics")[1]
            for reason in ("rejected", "retries_exhausted", "queue_full", "endpoint_disabled"):
                assert f'sns_notifications_discarded_total{{reason="{reason}"}} 0\n' in metrics
            assert started.stop() == 0, started.log()


@pytest.fixture(scope="module")
def sns(url: str) -> BaseClient:
    return connect(url, service="sns")


@pytest.fixture
def topic(sns: BaseClient) -> Topic:
    return Topic(sns)
