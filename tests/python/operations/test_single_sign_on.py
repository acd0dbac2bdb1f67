"""Single sign-on to the console, against the provider library oidc-provider."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from broker import Broker, binary
from cluster import STABLE_LEADER, Cluster

NODE_TESTS = Path(__file__).resolve().parents[2] / "clients" / "node"
# It has characters that the Authorization header must encode.
SECRET = "s3cret: +/%"
GROUPS = """{ "Broker Admins" = "tag:administrator read:*/*", developers = [\
"tag:management", "configure:%2F/{preferred_username}-*"] }"""


def oidc(**settings):
    return {f"auth.oidc.{key}": value for key, value in settings.items()}


@pytest.mark.browser
@pytest.mark.soak
@pytest.mark.timeout(300)
def test_in_the_browser(tmp_path):
    secret_file = tmp_path / "secret"
    secret_file.write_bytes(f"\ufeff{SECRET}\r\n".encode())
    token = {"cluster.token": "a-secret-that-all-nodes-share"}
    cluster = Cluster(tmp_path / "cluster", STABLE_LEADER | token)
    issuer = f"http://127.0.0.1:{cluster.ports.take(1)[0]}"
    cluster.settings |= oidc(
        issuer=issuer, client_id="confidential", client_secret_file=secret_file, groups=GROUPS
    )
    public = {"auth.oauth2.resource_server_id": "isthmus"} | oidc(
        issuer=issuer,
        client_id="public",
        scopes="profile,isthmus.read:*/*",
        groups_claims="realm_access.roles",
        groups='{ "Broker Admins" = "tag:management" }',
        password_login="false",
        logout_url=f"{issuer}/session/end",
    )
    with cluster, Broker(tmp_path / "single", public) as single:
        leader = cluster.leader()
        nodes = sorted(cluster.running, key=lambda node: node is not leader)
        given = {
            "issuer": issuer,
            "secret": SECRET,
            "single": single.ports["http"],
            "nodes": [{"port": node.http_port, "pid": node.pid} for node in nodes],
        }
        ran = subprocess.run(
            ["node", "--test-reporter=spec", "browser/single-sign-on/login.test.js"],
            cwd=NODE_TESTS,
            env=os.environ | {"ISTHMUS_TEST_SINGLE_SIGN_ON": json.dumps(given)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=260,
            check=False,
        )
        assert ran.returncode == 0, ran.stdout
        assert "logged in by single sign-on user=oidc:admin" in single.log()
        assert "s3cret" not in leader.log()


VALID = (
    '[auth.oidc]\nissuer = "https://id.test"\nclient_id = "c"\ngroups = { a = "tag:management" }\n'
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (VALID, ": ok"),
        (VALID.replace("https", "http"), "unencrypted"),
        (VALID.replace("tag:management", "administrator"), "neither a tag"),
        (VALID + 'client_secret_file = "missing"', "auth.oidc.client_secret_file: missing"),
        ("[auth.oidc]\npassword_login = false", "auth.oidc.issuer: must be set"),
        ('management.oauth_client_id = "c"', "use `auth.oidc.client_id`"),
    ],
)
def test_check(tmp_path, text, expected):
    (tmp_path / "isthmus.toml").write_text(text)
    ran = subprocess.run(
        [binary(), "check", "--strict", "isthmus.toml"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert expected in ran.stdout + ran.stderr
    assert (ran.returncode == 0) == (text == VALID)
