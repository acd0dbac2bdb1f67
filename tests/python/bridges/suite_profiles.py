"""Credentials, side by side with boto3: the same files and variables must give the same identity."""

import hashlib
import json
from collections.abc import Iterator
from pathlib import Path

import botocore.session
import pytest
from botocore.credentials import SSOProvider
from botocore.exceptions import BotoCoreError, ClientError
from botocore.loaders import Loader
from botocore.tokens import SSOTokenProvider

from aws_mocks import SESSION_TOKEN, Aws, grants, in_seconds, outcome
from sites import REGION, Site

ROLE = "role_arn = arn:aws:iam::123456789012:role/"
SSO = "sso_account_id = 123456789012; sso_role_name = dev; "
PRINTS = "credential_process = cat '{home}/my key.json'"
OPTIONS = "external_id = ext; duration_seconds = 1800; role_session_name = mine"
LOADER = Loader()


def keys(name: str) -> str:
    return f"aws_access_key_id = {name}; aws_secret_access_key = secret-key"


# The profile's lines in `config` and in `credentials`, and the key that signs.
WORKING = {
    "keys": ("", keys("file"), "file"),
    "keys-in-config": (keys("config"), "", "config"),
    "keys-in-both": (keys("config"), keys("file"), "file"),
    "spelling": ("  AWS_Access_Key_Id: odd;   # note;   aws_secret_access_key=s", "", "odd"),
    "process": (PRINTS, "", "process"),
    "process-in-credentials": ("", PRINTS, "process"),
    "process-before-config-keys": (f"{PRINTS}; {keys('config')}", "", "process"),
    "keys-before-process": (PRINTS, keys("file"), "file"),
    "web": (f"{ROLE}web; web_identity_token_file = {{home}}/token", "", "web.secret-jwt"),
    "role": (f"{ROLE}a; source_profile = keys", "", "a.file"),
    "role-in-credentials": ("", f"{ROLE}a; source_profile = keys", "a.file"),
    "role-options": (
        f"{ROLE}a; source_profile = keys; {OPTIONS}",
        "",
        "a.file.ext.1800.mine",
    ),
    "role-of-role": (f"{ROLE}b; source_profile = role", "", "b.a.file"),
    "role-of-itself": (f"{ROLE}a; source_profile = role-of-itself", keys("own"), "a.own"),
    "role-of-role-with-keys": (f"{ROLE}b; source_profile = role-of-itself", "", "b.own"),
    "role-of-process": (f"{ROLE}a; source_profile = process", "", "a.process"),
    "role-of-web": (f"{ROLE}a; source_profile = web", "", "a.web.secret-jwt"),
    "role-of-sso": (f"{ROLE}a; source_profile = sso", "", "a.dev.123456789012.cached"),
    "role-of-variables": (f"{ROLE}a; credential_source = Environment", "", "a.variables"),
    "role-of-container": (f"{ROLE}a; credential_source = EcsContainer", "", "a.container.file"),
    "sso": (f"{SSO}sso_session = fresh", "", "dev.123456789012.cached"),
    "sso-refreshed": (f"{SSO}sso_session = stale", "", "dev.123456789012.refreshed-by-r"),
    "sso-legacy": (
        f"{SSO}sso_start_url = old; sso_region = {REGION}",
        "",
        "dev.123456789012.cached",
    ),
}
# The profile's lines in `config`, and what the error says.
FAILING = {
    "half-a-key": ("aws_access_key_id = half", "without aws_secret_access_key"),
    "process-fails": (
        "credential_process = sh -c 'echo it expired >&2 && exit 3'",
        "3: it expired",
    ),
    "process-missing": ("credential_process = /missing --secret-key", "/missing: No such file"),
    "process-version": ("credential_process = echo secret-key", '"Version": 1'),
    "no-source": (f"{ROLE}a", "either source_profile or credential_source"),
    "two-sources": (f"{ROLE}a; source_profile = keys; credential_source = Environment", "either"),
    "unknown-source": (f"{ROLE}a; credential_source = Laptop", "must be Environment"),
    "missing-source": (f"{ROLE}a; source_profile = nobody", "'nobody' does not exist"),
    "empty-source": (f"{ROLE}a; source_profile = empty", "source_profile has no credentials"),
    "loop": (f"{ROLE}a; source_profile = loop-back", "forms a loop"),
    "loop-back": (f"{ROLE}a; source_profile = loop", "forms a loop"),
    "denied": (f"{ROLE}denied; source_profile = role", "403 Forbidden AccessDenied"),
    "web-denied": (f"{ROLE}denied; web_identity_token_file = {{home}}/token", "AccessDenied"),
    "web-without-role": ("web_identity_token_file = {home}/token", "role_arn"),
    "sso-incomplete": ("sso_role_name = dev", "SSO needs sso_start_url"),
    "sso-no-session": (f"{SSO}sso_session = none", "[sso-session none] does not exist"),
    "sso-not-logged-in": (f"{SSO}sso_start_url = new; sso_region = {REGION}", "aws sso login"),
    "sso-expired": (f"{SSO}sso_start_url = stale-url; sso_region = {REGION}", "it has expired"),
}
# boto3 would ask for a code, go on to the container's role, and need the instance's metadata.
ONLY_HERE = {
    "mfa": (f"{ROLE}a; source_profile = keys; mfa_serial = 1", "mfa_serial is not supported"),
    "empty": (f"region = {REGION}", "has no keys, role, SSO or process"),
    "instance": (f"{ROLE}a; credential_source = Ec2InstanceMetadata", "METADATA_DISABLED"),
}


def write_files(home: Path) -> None:
    """With Windows line ends. Both sides write to the SSO cache, so each gets a new one."""
    profiles = WORKING | FAILING | ONLY_HERE
    config = {f"profile {name}": lines for name, (lines, *_) in profiles.items() if lines}
    for name in ("fresh", "stale"):
        config[f"sso-session {name}"] = f"sso_start_url = url; sso_region = {REGION}"
    credentials = {name: lines for name, (_, lines, _) in WORKING.items() if lines}
    for file, sections in (("config", config), ("credentials", credentials)):
        text = "".join(f"[{name}]; {lines}; " for name, lines in sections.items())
        (home / file).write_text(text.format(home=home).replace("; ", "\r\n"))
    printed = {"Version": 1, "AccessKeyId": "process", "SecretAccessKey": "secret-key"}
    (home / "my key.json").write_text(json.dumps(printed))
    (home / "token").write_text("secret-jwt")
    (home / "container-token").write_text("file")
    (cache := home / ".aws/sso/cache").mkdir(parents=True, exist_ok=True)
    token = {"accessToken": "cached", "refreshToken": "r", "clientId": "c", "clientSecret": "s"}
    for name, left_s in {"fresh": 3600, "old": 3600, "stale": -60, "stale-url": -60}.items():
        ends = {"expiresAt": in_seconds(left_s), "registrationExpiresAt": in_seconds(3600)}
        path = cache / f"{hashlib.sha1(name.encode()).hexdigest()}.json"
        path.write_text(json.dumps(token | ends))


@pytest.fixture
def aws(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Aws]:
    """With an environment in which every source has an identity."""
    write_files(tmp_path)
    for provider in (SSOProvider, SSOTokenProvider):
        monkeypatch.setattr(provider, "_SSO_TOKEN_CACHE_DIR", str(tmp_path / ".aws/sso/cache"))
    monkeypatch.setenv("HOME", str(tmp_path))
    with Aws() as mock:
        variables = {
            "CONFIG_FILE": "~/config",
            "SHARED_CREDENTIALS_FILE": "~/credentials",
            "DEFAULT_REGION": REGION,
            "ENDPOINT_URL": mock.url,
            "EC2_METADATA_SERVICE_ENDPOINT": mock.url,
            "ACCESS_KEY_ID": "variables",
            "SECRET_ACCESS_KEY": "secret-key",
            "WEB_IDENTITY_TOKEN_FILE": tmp_path / "token",
            "ROLE_ARN": "arn:aws:iam::123456789012:role/pod",
            "CONTAINER_CREDENTIALS_FULL_URI": f"{mock.url}/container",
            "CONTAINER_AUTHORIZATION_TOKEN": "variable",
            "CONTAINER_AUTHORIZATION_TOKEN_FILE": tmp_path / "container-token",
        }
        set_variables(monkeypatch, variables)
        yield mock


def set_variables(monkeypatch: pytest.MonkeyPatch, variables: dict) -> None:
    for name, value in variables.items():
        if value is None:
            monkeypatch.delenv(f"AWS_{name}")
        else:
            monkeypatch.setenv(f"AWS_{name}", str(value))


def key_of_boto3(profile: str | None = None) -> str | None:
    session = botocore.session.Session(profile=profile)
    session.register_component("data_loader", LOADER)
    try:
        found = session.get_credentials()
        return found and found.get_frozen_credentials().access_key
    except (BotoCoreError, ClientError, OSError, ValueError):
        return None


def test_profiles(aws: Aws, tmp_path: Path) -> None:
    expected = {name: key for name, (_, _, key) in WORKING.items()}
    assert {name: key_of_boto3(name) for name in WORKING} == expected
    assert {name: key_of_boto3(name) for name in FAILING} == dict.fromkeys(FAILING)

    write_files(tmp_path)
    # Unlike boto3, the broker accepts the byte order mark of Windows editors.
    (tmp_path / "config").write_bytes(b"\xef\xbb\xbf" + (tmp_path / "config").read_bytes())
    refused = FAILING | ONLY_HERE
    sources = {name: f"profile:{name}" for name in WORKING | refused}
    with Site(tmp_path / "data", grants(*sources.values())) as site:
        errors = {n: outcome(site, n, aws.url, aws_credentials=s) for n, s in sources.items()}
    assert aws.keys == expected, errors
    for name, (_, cause) in refused.items():
        assert cause in errors[name], name
    for secret in ("secret-key", "secret-jwt", SESSION_TOKEN):
        assert secret not in site.log() + str(errors)
    saved = tmp_path / ".aws/sso/cache" / f"{hashlib.sha1(b'stale').hexdigest()}.json"
    assert json.loads(saved.read_text())["accessToken"] == "refreshed-by-r"
    assert saved.stat().st_mode & 0o777 == 0o600


NO_KEY = {"ACCESS_KEY_ID": None}
NO_POD = NO_KEY | {"WEB_IDENTITY_TOKEN_FILE": None}


@pytest.mark.parametrize(
    ("variables", "key"),
    [
        ({"PROFILE": "role"}, "variables"),
        (NO_KEY | {"PROFILE": "role"}, "a.file"),
        (NO_KEY | {"PROFILE": "keys", "ROLE_SESSION_NAME": "mine"}, "pod.secret-jwt.mine"),
        (NO_KEY | {"ROLE_ARN": "arn:aws:iam::123456789012:role/denied"}, None),
        (NO_POD | {"PROFILE": "keys", "DEFAULT_PROFILE": "process"}, "process"),
        (NO_POD | {"PROFILE": "empty"}, "container.file"),
        (NO_POD | {"CONTAINER_AUTHORIZATION_TOKEN_FILE": None}, "container.variable"),
        (NO_POD | {"CONTAINER_CREDENTIALS_FULL_URI": None}, None),
    ],
)
def test_order_of_the_default_chain(
    aws: Aws, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variables: dict, key: str | None
) -> None:
    set_variables(monkeypatch, variables)
    assert key_of_boto3() == key
    with Site(tmp_path / "data", grants("default")) as site:
        error = outcome(site, "queue", aws.url)
    assert (aws.keys.get("queue"), error is None) == (key, key is not None), error
