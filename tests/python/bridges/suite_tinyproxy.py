"""Outgoing connections through Debian's tinyproxy, which requires a login."""

import re
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Self

import pytest

from aws_mocks import Aws, first_error, grants, outcome, self_signed, serving
from proxies import Handler, Server
from sites import KEY, PORTS, Site, aws_client, until

pytestmark = pytest.mark.bridge_peers

PASSWORD = "proxy-secret"


class Tinyproxy:
    def __init__(self, directory: Path, settings: str = "") -> None:
        (self.port,) = PORTS.take(1)
        self.url = f"http://ann:{PASSWORD}@127.0.0.1:{self.port}"
        self.log, config = (directory / f"{self.port}.{suffix}" for suffix in ("log", "conf"))
        config.write_text(
            f'Port {self.port}\nListen 127.0.0.1\nLogFile "{self.log}"\nLogLevel Connect\n'
            f"BasicAuth ann {PASSWORD}\n{settings}\n"
        )
        self.process = subprocess.Popen(["tinyproxy", "-d", "-c", config])
        until(self.listens)

    def listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def requests(self) -> set[str]:
        """Method and target of each."""
        return set(re.findall(r"Request \(.*?\): (\S+ \S+)", self.log.read_text()))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[Tinyproxy]:
    with Tinyproxy(tmp_path) as started:
        yield started


@pytest.fixture
def secure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Aws]:
    certificate = self_signed(tmp_path, "aws")
    monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
    with Aws(serving(certificate)) as aws:
        yield aws


def test_the_proxy_variables_apply(
    proxy: Tinyproxy, secure: Aws, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Aws() as plain, Aws() as exempt:
        monkeypatch.setenv("HTTPS_PROXY", "socks5://ignored")
        monkeypatch.setenv("https_proxy", proxy.url)
        monkeypatch.setenv("HTTP_PROXY", proxy.url.removeprefix("http://"))
        monkeypatch.setenv("NO_PROXY", f"example.com, 127.0.0.1:{exempt.server_port}")
        with Site(tmp_path / "data") as site:
            for name, aws in {"secure": secure, "plain": plain, "exempt": exempt}.items():
                assert outcome(site, name, aws.url, **KEY) is None
            assert proxy.requests() == {
                f"CONNECT localhost:{secure.server_port}",
                f"POST {plain.url}/",
            }
    headers = secure.headers + plain.headers + exempt.headers
    assert not any("Proxy-Authorization" in each for each in headers)


def test_sts_uses_the_proxy_and_metadata_services_do_not(
    proxy: Tinyproxy, secure: Aws, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    role = "role_arn = arn:aws:iam::123456789012:role/a\ncredential_source"
    (tmp_path / "config").write_text(
        f"[profile container]\n{role} = EcsContainer\n[profile instance]\n{role} = Ec2InstanceMetadata"
    )
    with Aws() as local:
        for name, value in {
            "CONFIG_FILE": tmp_path / "config",
            "ENDPOINT_URL_STS": secure.url,
            "CONTAINER_CREDENTIALS_FULL_URI": f"{local.url}/container",
            "CONTAINER_AUTHORIZATION_TOKEN": "token",
            "EC2_METADATA_SERVICE_ENDPOINT": local.url,
            "EC2_METADATA_DISABLED": "false",
        }.items():
            monkeypatch.setenv(f"AWS_{name}", str(value))
        settings = grants("profile:container", "profile:instance") | {"outgoing.proxy": proxy.url}
        with Site(tmp_path / "data", settings) as site, Aws() as sqs:
            for name in ("container", "instance"):
                assert outcome(site, name, sqs.url, aws_credentials=f"profile:{name}") is None
    assert sqs.keys == {"container": "a.container.token", "instance": "a.latest.name"}
    assert proxy.requests() == {f"CONNECT localhost:{secure.server_port}", f"POST {sqs.url}/"}


@pytest.mark.parametrize(
    ("url", "settings", "cause"),
    [
        ("http://127.0.0.1:{port}", "", "407 Proxy Authentication Required; add USER:PASSWORD@"),
        ("http://ann:wrong-secret@127.0.0.1:{port}", "", "check the user and password"),
        ("{url}", "Deny 127.0.0.1", "403 Forbidden; the proxy must allow"),
        ("http://ann:proxy-secret@127.0.0.1:{closed}", "", "Connection refused"),
    ],
)
def test_errors_name_the_proxy_without_its_login(
    secure: Aws, tmp_path: Path, url: str, settings: str, cause: str
) -> None:
    with Tinyproxy(tmp_path, settings) as proxy, Aws() as plain:
        url = url.format(port=proxy.port, url=proxy.url, closed=PORTS.take(1)[0])
        with Site(tmp_path / "data", {"outgoing.proxy": url, "log.level": "debug"}) as site:
            errors = [outcome(site, n, aws.url, **KEY) for n, aws in (("a", secure), ("b", plain))]
    assert all("through the proxy 127.0.0.1:" in error and cause in error for error in errors), (
        errors
    )
    assert "-secret" not in site.log() + str(errors)


def test_brokers_are_reached_through_the_proxy_only_on_request(
    proxy: Tinyproxy, far: Site, tmp_path: Path
) -> None:
    with Site(tmp_path / "data", {"outgoing.proxy": proxy.url}) as site:
        for name, option in (("direct", ""), ("proxied", "?proxy=true")):
            assert proxy.requests() == set()
            site.bridge(name, src_queue=name, dest_uri=far.uri() + option, dest_queue=name)
            assert first_error(site, name) is None
    assert proxy.requests() == {f"CONNECT 127.0.0.1:{far.ports['amqp']}"}


@pytest.mark.parametrize("setting", ["outgoing.proxy", "outgoing.web_hook_proxy"])
def test_web_hooks_use_only_their_own_proxy_and_the_checked_address(
    proxy: Tinyproxy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    hosts = []

    class Hook(Handler):
        def do_POST(self) -> None:
            self.body()
            hosts.append(self.headers["Host"])
            self.answer(200, "")

    certificate = self_signed(tmp_path, "hook")
    settings = {setting: proxy.url, "outgoing.ca_file": certificate, "aws.sns.targets": "127.0.0.1"}
    site = Site(tmp_path / "data", settings)
    sns = aws_client("sns", site.aws_url)
    for name in ("HTTP_PROXY", "HTTPS_PROXY"):
        monkeypatch.setenv(name, proxy.url)
    with site, Aws(serving(certificate)) as secure, Server(Hook) as plain:
        secure.RequestHandlerClass = Hook
        topic = sns.create_topic(Name="topic")["TopicArn"]
        ports = {"https": secure.server_port, "http": plain.server_port}
        for scheme, port in ports.items():
            sns.subscribe(TopicArn=topic, Protocol=scheme, Endpoint=f"{scheme}://localhost:{port}/")
        until(lambda: len(hosts) == 2)
    assert set(hosts) == {f"localhost:{port}" for port in ports.values()}
    tunnels = {f"CONNECT 127.0.0.1:{port}" for port in ports.values()}
    assert proxy.requests() == (tunnels if "web_hook" in setting else set())
