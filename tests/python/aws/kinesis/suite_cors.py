"""CORS at the AWS listener."""

import http.client
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from botocore.exceptions import ClientError

from broker import Broker

from .objects import Stream, client
from .reading import Subscription

LOCAL, REMOTE = "http://localhost:3000", "https://app.example.com"
ALLOW = "access-control-allow-origin"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {"aws.cors_origins": f"{LOCAL},{REMOTE}"}
    with Broker(tmp_path_factory.mktemp("cors") / "data", settings) as own:
        yield own


def page(url: str, origin: str) -> Any:
    """A client that adds the headers of a browser."""
    kinesis, headers = client(url), {"Origin": origin, "Sec-Fetch-Site": "cross-site"}
    kinesis.meta.events.register(
        "before-send", lambda request, **_: request.headers.update(headers)
    )
    return kinesis


def allowed(response: dict[str, Any]) -> str | None:
    return response["ResponseMetadata"]["HTTPHeaders"].get(ALLOW)


@pytest.mark.parametrize("origin", [REMOTE, f"{REMOTE}.test", f"{REMOTE}:8443", "null"])
def test_only_a_configured_origin_passes_the_preflight(broker: Broker, origin: str) -> None:
    headers = {"Origin": origin, "Access-Control-Request-Method": "POST"}
    with closing(http.client.HTTPConnection("127.0.0.1", broker.ports["aws"])) as connection:
        connection.request("OPTIONS", "/", headers=headers)
        response = connection.getresponse()
    expected = (200, origin) if origin == REMOTE else (403, None)
    assert (response.status, response.getheader(ALLOW)) == expected


def test_a_page_reads_responses_and_events(url: str) -> None:
    stream = Stream(page(url, LOCAL))
    assert allowed(stream.put_record(PartitionKey="k", Data=b"click")) == LOCAL
    with Subscription(stream.kinesis, stream.register()) as events:
        assert (allowed(events.response), events.take(1)) == (LOCAL, [b"click"])


def test_a_signature_does_not_admit_another_origin(url: str) -> None:
    with pytest.raises(ClientError, match=r"aws\.cors_origins") as refused:
        page(url, "http://localhost:3001").list_streams()
    assert allowed(refused.value.response) is None


def test_a_remote_page_cannot_use_the_test_key(url: str) -> None:
    with pytest.raises(ClientError, match="AccessDenied") as refused:
        page(url, REMOTE).list_streams()
    assert allowed(refused.value.response) == REMOTE
