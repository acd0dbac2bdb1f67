"""CAs, pinned certificates and endpoints. Proxies are in suite_tinyproxy.py."""

import ssl
from pathlib import Path

import pytest
from botocore.endpoint_provider import EndpointProvider
from botocore.exceptions import EndpointResolutionError
from botocore.loaders import Loader

from aws_mocks import NEW_KEY, Aws, first_error, openssl, outcome, self_signed, serving
from sites import KEY, REGION, Site

ENDPOINTS = Path(__file__).parents[3] / "src/support/outbound/src/aws/endpoints.txt"
SERVICES = ("sqs", "sns", "s3", "sts", "sso", "sso-oidc", "lambda", "monitoring")


def endpoints_of_botocore() -> str:
    """A line has service and region, then the standard, FIPS, dual-stack and combined host."""
    loader, lines = Loader(), []
    partitions = loader.load_data("partitions")
    for service in SERVICES:
        name = service.replace("monitoring", "cloudwatch")
        rules = EndpointProvider(loader.load_service_model(name, "endpoint-rule-set-1"), partitions)
        for partition in partitions["partitions"]:
            region, hosts = partition["outputs"]["implicitGlobalRegion"], []
            for dual, fips in ((False, False), (False, True), (True, False), (True, True)):
                try:
                    found = rules.resolve_endpoint(Region=region, UseFIPS=fips, UseDualStack=dual)
                    hosts.append(found.url.removeprefix("https://"))
                except EndpointResolutionError:
                    hosts.append("-")
            lines.append(" ".join([service, region, *hosts]) + "\n")
    return "".join(lines)


def test_table_of_endpoints_is_that_of_botocore() -> None:
    """A unit test compares the broker's endpoints with that table."""
    assert ENDPOINTS.read_text() == endpoints_of_botocore()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_pinned_certificates(near: Site, tmp_path: Path, version: ssl.TLSVersion) -> None:
    self_signed(tmp_path, "subject")
    self_signed(tmp_path, "names", "-subj /CN=x -addext subjectAltName=DNS:localhost")
    self_signed(tmp_path, "other", "-subj /CN=localhost -addext subjectAltName=DNS:other")
    for name, days in (("version1", 1), ("expired", -1)):
        openssl(tmp_path, f"req {NEW_KEY} -subj /CN=localhost -keyout {name}.key -out request")
        openssl(tmp_path, f"x509 -req -in request -signkey {name}.key -days {days} -out {name}.pem")
    for served, trusted, cause in [
        ("subject", "subject", None),
        ("names", "names", None),
        ("version1", "version1", None),
        ("subject", "version1", "add that certificate to the CA file"),
        ("other", "other", "subjectAltName"),
        ("expired", "expired", "Expired"),
    ]:
        context = serving(tmp_path / f"{served}.pem")
        context.maximum_version = version
        with Aws(context) as aws:
            ca_file = str(tmp_path / f"{trusted}.pem")
            error = outcome(near, served + trusted, aws.url, aws_ca_file=ca_file, **KEY)
        assert cause in error if cause else error is None, (served, trusted)
        assert bool(aws.keys) == (cause is None)


def test_cas_of_the_setting_the_variable_and_the_profile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    setting, variable, profile = (self_signed(tmp_path, name) for name in "abc")
    (tmp_path / "config").write_text(f"[default]\nca_bundle = {profile}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    for trusted in (profile, variable):
        with Site(tmp_path / f"data-{trusted.stem}", {"outgoing.ca_file": setting}) as site:
            for served in (setting, variable, profile):
                with Aws(serving(served)) as aws:
                    error = outcome(site, served.stem, aws.url, **KEY)
                assert (error is None) == (served in (setting, trusted)), error
        monkeypatch.setenv("AWS_CA_BUNDLE", str(variable))


def test_server_name_and_encrypted_key_of_a_broker(near: Site, tmp_path: Path) -> None:
    certificate, names = self_signed(tmp_path, "server", "-subj /CN=broker.example"), []
    openssl(tmp_path, "pkey -in server.key -aes256 -passout pass:secret -out encrypted.key")
    context = serving(certificate)
    context.sni_callback = lambda _socket, name, _context: names.append(name)

    def error(name: str, options: str) -> str:
        uri = f"amqps://localhost:{server.server_port}?cacertfile={certificate}&{options}"
        near.bridge(name, src_queue=name, dest_uri=uri, dest_queue=name)
        return first_error(near, name)

    with Aws(context) as server:
        # It hangs up after the handshake.
        server.RequestHandlerClass = lambda *_: None
        assert "TLS handshake" not in error("named", "server_name_indication=broker.example")
        assert "subjectAltName" in error("unnamed", "server_name_indication=disable")
        assert set(names) == {"broker.example", None}
        files = f"certfile={certificate}&keyfile={tmp_path}/encrypted.key"
        assert "the private key is encrypted" in error("encrypted", files)


def test_endpoint_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Aws() as of_sqs, Aws() as of_all, Aws() as named:
        monkeypatch.setenv("AWS_ENDPOINT_URL", of_all.url)
        monkeypatch.setenv("AWS_ENDPOINT_URL_SQS", of_sqs.url)
        # With this proxy, a request to the standard endpoint would end on loopback too.
        settings = {"outgoing.proxy": of_all.url, "outgoing.no_proxy": "127.0.0.1"}
        with Site(tmp_path / "data", settings) as site:
            assert outcome(site, "standard", f"https://sqs.{REGION}.amazonaws.com", **KEY) is None
            assert outcome(site, "named", named.url, **KEY) is None
    assert [list(aws.keys) for aws in (of_sqs, of_all, named)] == [["standard"], [], ["named"]]
