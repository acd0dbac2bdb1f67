"""Two brokers that the tests of one process share, and moto."""

import os
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from moto.server import ThreadedMotoServer

from accounts import AwsAccount
from sites import Site, aws_client

for variable in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[variable]
os.environ.update(
    AWS_EC2_METADATA_DISABLED="true",
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
)


@pytest.fixture(scope="session")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("near") / "data") as site:
        yield site
        assert site.stop() == 0, site.log()


def delete_bridges(site: Site) -> None:
    for bridge in site.api("GET", "bridges"):
        site.ask("DELETE", f"parameters/shovel/%2F/{bridge['name']}?permanent=true")


@pytest.fixture
def near(shared: Site) -> Iterator[Site]:
    """The broker that runs the bridges; they are deleted after each test."""
    lines = len(shared.output)
    yield shared
    print("".join(shared.output[lines:]))
    delete_bridges(shared)
    assert "panicked" not in shared.log()


@pytest.fixture(scope="session")
def far(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The other broker."""
    with Site(
        tmp_path_factory.mktemp("far") / "data", {"limits.message_bytes_max": "2 MiB"}
    ) as site:
        yield site


@pytest.fixture(scope="session")
def sqs(far: Site) -> Any:
    return aws_client("sqs", far.aws_url)


@pytest.fixture(scope="module")
def moto() -> Iterator[str]:
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    yield f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    server.stop()


@pytest.fixture
def cloud_account(request: pytest.FixtureRequest, near: Site) -> Iterator[AwsAccount]:
    """moto, or with --aws-account the account that a developer has supplied."""
    if request.config.option.aws_account:
        account = AwsAccount.from_variables(os.environ)
    else:
        account = AwsAccount(request.getfixturevalue("moto"))
    with account:
        yield account
        # A running bridge could store another object in a bucket that was just emptied.
        delete_bridges(near)


@pytest.fixture
def aws_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Brokers that the test starts find these in their environment."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")


@pytest.fixture
def name() -> str:
    return f"n{uuid.uuid4().hex[:10]}"
