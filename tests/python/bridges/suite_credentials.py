"""The machine's AWS credentials. Every provider's endpoint is set to a mock on loopback."""

import time
from pathlib import Path
from typing import Any, ClassVar

import pytest

from proxies import FaultySqs, Handler, Server
from sites import REGION, Site, until
from suite_aws import make_queue


class Issuer(Handler):
    """Instance metadata, a container's endpoint, and STS."""

    paths: ClassVar[list[str]] = []

    def issue(self) -> None:
        self.body()
        self.paths.append(self.path)
        source = {"latest": "instance", "container": "container"}.get(
            self.path.split("/")[1], "web-identity"
        )
        lasts_s = 15 if source == "container" else 3600
        expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + lasts_s))
        key = {"AccessKeyId": source, "SecretAccessKey": "s", "Expiration": expiry}
        if self.path.endswith(("/token", "/security-credentials/")):
            self.answer(200, "name")
        elif source == "web-identity":
            xml = "".join(f"<{k}>{v}</{k}>" for k, v in (key | {"SessionToken": "t"}).items())
            for tag in (
                "Credentials",
                "AssumeRoleWithWebIdentityResult",
                "AssumeRoleWithWebIdentityResponse",
            ):
                xml = f"<{tag}>{xml}</{tag}>"
            self.answer(200, xml)
        else:
            self.answer(200, key | {"Code": "Success", "Token": f"t{len(self.paths)}"})

    do_GET = do_PUT = do_POST = issue


def test_each_source_signs_and_expiring_ones_are_renewed(
    far: Site, sqs: Any, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = make_queue(sqs, name)
    (tmp_path / "token").write_text("token")
    (tmp_path / "keys").write_text(
        "[shop]\naws_access_key_id = profile\naws_secret_access_key = s\n"
    )
    sources = ["environment", "default", "profile:shop", "web-identity", "instance", "container"]
    with Server(Issuer) as issuer, FaultySqs(far.ports["aws"]) as proxy:
        for variable, value in {
            "ACCESS_KEY_ID": "environment",
            "SECRET_ACCESS_KEY": "s",
            "SHARED_CREDENTIALS_FILE": tmp_path / "keys",
            "WEB_IDENTITY_TOKEN_FILE": tmp_path / "token",
            "ROLE_ARN": "arn:aws:iam::123456789012:role/shop",
            "ENDPOINT_URL_STS": issuer.url,
            "CONTAINER_CREDENTIALS_FULL_URI": f"{issuer.url}/container",
            "EC2_METADATA_SERVICE_ENDPOINT": issuer.url,
            "EC2_METADATA_DISABLED": "false",
        }.items():
            monkeypatch.setenv(f"AWS_{variable}", str(value))
        grant = f'vhosts = ["/"], resources = ["{url}"], endpoints = ["{proxy.url}"]'
        grants = ", ".join(f'{{credentials = "{source}", {grant}}}' for source in sources)
        keys = {"dest_protocol": "sqs", "aws_region": REGION, "aws_endpoint": proxy.url}
        with Site(tmp_path / "data", {"bridge_grants": f"[{grants}]"}) as site:
            assert (
                site.try_bridge("other", src_queue="a", dest_uri=f"{url}-other", **keys)[0] == 403
            )
            for source in sources:
                proxy.logins.clear()
                site.fill(source, [b"a"])
                site.bridge(source, src_queue=source, dest_uri=url, aws_credentials=source, **keys)
                site.wait(source, forwarded=1)
                expected = "environment" if source == "default" else source.split(":")[0]
                assert {key for key, _ in proxy.logins} == {expected}
                assert bool(Issuer.paths) == (source in sources[3:])
            until(lambda: site.publish("container", [b"a"]) or len(proxy.logins) > 1)


@pytest.mark.parametrize(
    ("source", "variables", "expected"),
    [
        ("profile:works", {}, None),
        ("profile:missing", {}, "does not exist"),
        ("default", {"PROFILE": "fails", "WEB_IDENTITY_TOKEN_FILE": ""}, "process failed"),
        ("default", {"PROFILE": "missing"}, "does not exist"),
        ("default", {"ACCESS_KEY_ID": "half"}, "AWS_SECRET_ACCESS_KEY"),
        ("default", {"WEB_IDENTITY_TOKEN_FILE": "/missing"}, "token"),
    ],
)
def test_no_other_identity_stands_in(
    far, sqs, name, tmp_path, monkeypatch, source, variables, expected
):
    url = make_queue(sqs, name)
    (tmp_path / "key").write_text('{"Version":1,"AccessKeyId":"process","SecretAccessKey":"s"}')
    (tmp_path / "config").write_text(
        f"[profile works]\ncredential_process = cat {tmp_path}/key\n"
        "[profile fails]\ncredential_process = false\n"
    )
    with Server(Issuer) as issuer, FaultySqs(far.ports["aws"]) as proxy:
        for variable, value in {
            "CONFIG_FILE": tmp_path / "config",
            "WEB_IDENTITY_TOKEN_FILE": tmp_path / "key",
            "ROLE_ARN": "arn:aws:iam::123456789012:role/shop",
            "ENDPOINT_URL_STS": issuer.url,
            "CONTAINER_CREDENTIALS_FULL_URI": f"{issuer.url}/container",
            **variables,
        }.items():
            monkeypatch.setenv(f"AWS_{variable}", str(value))
        grant = f'vhosts = ["/"], resources = ["{url}"], endpoints = ["{proxy.url}"]'
        grants = f'[{{credentials = "{source}", {grant}}}]'
        keys = {"dest_protocol": "sqs", "aws_region": REGION, "aws_endpoint": proxy.url}
        with Site(tmp_path / "data", {"bridge_grants": grants}) as site:
            site.bridge(name, src_queue=name, dest_uri=url, aws_credentials=source, **keys)
            reason = site.wait(name, "refused", "running", "idle")["reason"]
        assert proxy.logins == (set() if expected else {("process", None)})
        assert expected in reason if expected else reason is None


class ExpiredInstance(Handler):
    """Instance metadata while EC2 cannot renew credentials."""

    def issue(self) -> None:
        key = {"AccessKeyId": self.server.key, "SecretAccessKey": "s", "Token": "t"}
        is_key = self.path.endswith("/role")
        self.answer(self.server.status, key | {"Expiration": "2020-01-01T00:00:00Z"} if is_key else "role")

    do_GET = do_PUT = issue


def test_an_instances_last_credentials_are_used_until_they_are_refused(
    far, sqs, name, tmp_path, monkeypatch
):
    url = make_queue(sqs, name)
    with Server(ExpiredInstance) as metadata, FaultySqs(far.ports["aws"]) as proxy:
        metadata.key, metadata.status = "old", 200
        monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.url)
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "false")
        grant = f'vhosts = ["/"], resources = ["{url}"], endpoints = ["{proxy.url}"]'
        keys = {"dest_protocol": "sqs", "dest_uri": url, "aws_region": REGION, "aws_endpoint": proxy.url}
        with Site(tmp_path / "data", {"bridge_grants": f'[{{credentials = "default", {grant}}}]'}) as site:
            for bridge, metadata.status in [("expired", 200), ("down", 500)]:
                site.fill(bridge, [b"a"])
                site.bridge(bridge, src_queue=bridge, **keys)
                site.wait(bridge, forwarded=1)
            assert proxy.logins == {("old", "t")}

            metadata.key, metadata.status = "new", 200
            proxy.faults["SendMessageBatch"] = ["deny"]
            site.publish("down", [b"b"])
            site.wait("down", forwarded=2)
            assert ("new", "t") in proxy.logins

            metadata.status = 404
            site.bridge("detached", src_queue="detached", **keys)
            assert "no IAM role" in site.wait("detached", "refused")["reason"]
