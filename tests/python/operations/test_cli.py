"""The CLI's verbs, errors, confirmations and contexts, against a real broker."""

import json
import os
import pty
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from broker import Broker, binary


class Cli:
    def __init__(self, broker: Broker, home: Path) -> None:
        self.home = home
        self.url = f"http://127.0.0.1:{broker.ports['http']}"
        self.https = f"https://localhost:{broker.ports.get('https')}"
        # Without a URL or a context, no other broker on this machine is reached.
        self.env = {"HOME": str(home), "ISTHMUS__LISTENERS__HTTP": "off"}
        self.env |= {"ISTHMUS_URL": self.url, "ISTHMUS_NEW_PASSWORD": "hush-hush"}

    def __call__(self, line: str, code: int = 0, **env: str) -> str:
        done = subprocess.run(
            [binary(), *line.split()],
            env=self.env | env,
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            start_new_session=True,
        )
        assert done.returncode == code, done
        return done.stderr if code else done.stdout

    def json(self, line: str) -> Any:
        return json.loads(self(f"--json {line}"))

    def on_terminal(self, line: str, answer: str) -> tuple[int, str]:
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, f"{answer}\n".encode())
            command = [binary(), *line.split()]
            code = subprocess.call(command, env=self.env, stdin=terminal, stderr=terminal)
            os.write(terminal, b"END")
            screen = b""
            while b"END" not in screen:
                screen += os.read(keyboard, 4096)
            return code, screen.decode()
        finally:
            os.close(keyboard)
            os.close(terminal)


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Iterator[Broker]:
    tls = {"tls.certificate": certificates / "server.pem", "tls.key": certificates / "server.key"}
    with Broker(tmp_path_factory.mktemp("cli") / "data", tls) as started:
        yield started


@pytest.fixture
def cli(broker: Broker, tmp_path: Path) -> Cli:
    return Cli(broker, tmp_path)


PRINCIPAL = {"AWS": "arn:aws:iam::000000000000:user/guest"}
TRUST = {"Statement": [{"Effect": "Allow", "Principal": PRINCIPAL, "Action": "sts:AssumeRole"}]}
# No policy uses this upstream, so nothing connects to it.
URI = '"uri":"amqp://user:hush@127.0.0.1:1"'


@pytest.mark.parametrize(
    ("noun", "create", "update", "shown"),
    [
        ("queues", "--retention 7D", "--delay 2m", "7d 2m"),
        ("streams", "--retention 7d --max-size 1GiB", "--retention 30D", "30d GiB"),
        ("data-streams", "--retention 7D", "--tag team=data", "7d team"),
        ("topics", "--tag kept=1", "--tag added=2", "kept added"),
        ("vhosts", "--description Shop", "--tags live", "Shop live"),
        ("users", "", "--tags monitoring", "monitoring"),
        ("policies", "^none max-length=17 --priority 42", "expires=9000", "^none 17 42 9000"),
        ("iam roles", "trust --acts-as guest", "--max-session-duration 2h", "guest 7200"),
        (
            "bridges",
            '{"src-queue":"a","dest-queue":"b"}',
            '{"src-queue":"a","dest-queue":"c"}',
            "guest",
        ),
        ("federation", f"{{{URI}}}", f'{{{URI},"max-hops":3}}', "max-hops"),
        ("contexts", "--url http://127.0.0.1:1", "--user ops", "127.0.0.1:1 ops"),
    ],
)
def test_standard_verbs(cli: Cli, noun: str, create: str, update: str, shown: str) -> None:
    (cli.home / "trust").write_text(json.dumps(TRUST))
    for line in ("show sample", f"update sample {update}", "delete sample"):
        error = cli(f"{noun} {line}", 1)
        assert "sample" in error and f"`isthmus {noun} " in error, line
        assert "404" not in error and "/api/" not in error
    cli(f"{noun} create sample {create}")
    if noun not in ("users", "data-streams"):
        cli(f"{noun} create sample {create}")
    cli(f"{noun} update sample {update}")
    if noun not in ("queues", "streams", "topics", "vhosts"):
        assert "already exists" in cli(f"{noun} create sample {create}", 1)
    text = cli(f"{noun} show sample")
    assert all(word in text for word in shown.split())
    assert "password hash" not in text and "hush" not in text
    assert "sample" in [each["name"] for each in cli.json(f"{noun} list")]
    cli(f"{noun} delete sample")
    cli(f"{noun} show sample", 1)


def test_permissions_are_updated_one_at_a_time(cli: Cli) -> None:
    cli("users create reader")
    cli("permissions create reader --read ^in")
    cli("permissions update reader --write ^out")
    expected = {"user": "reader", "vhost": "/", "configure": "", "write": "^out", "read": "^in"}
    assert cli.json("permissions show reader") == expected
    assert expected in cli.json("permissions list --vhost /")


def test_a_retention_update_affects_only_its_stream(cli: Cli) -> None:
    cli("policies create logs ^log max-length-bytes=5000000 --apply-to streams --priority 3")
    for name in ("log.a", "log-a"):
        cli(f"streams create {name} --retention 1h")
    for retention in ("2h", "3h"):
        cli(f"streams update log.a --retention {retention}")
    found = {
        each["name"]: (each["policy"], each["max_age_seconds"], each["max_bytes"])
        for each in cli.json("streams list")
    }
    assert found["log.a"] == ("retention-log.a", 3 * 3600, 5_000_000)
    assert found["log-a"] == ("logs", 3600, 5_000_000)


def test_errors_name_the_fix(cli: Cli) -> None:
    for line in ("queues list", "queues create jobs"):
        error = cli(f"{line} --vhost nope", 1)
        assert "'nope'" in error and "`isthmus vhosts list`" in error


@pytest.mark.single_node("expects the error for a broker without a cluster")
def test_cluster_status_names_the_missing_section(cli: Cli) -> None:
    assert "is not in a cluster; see [cluster]" in cli("cluster status", 1)


def test_a_terminal_is_asked_before_messages_are_deleted(cli: Cli) -> None:
    cli("queues create orders")
    cli("queues publish orders hello")
    assert cli.on_terminal("queues purge orders", "")[0] == 1
    code, screen = cli.on_terminal("queues delete orders", "n")
    assert code == 1 and f"'orders' with 1 message at {cli.url}?" in screen
    assert cli("queues delete orders") == "queue orders deleted with 1 message\n"
    for option, answer in (("", "y"), ("--yes", "n")):
        cli("queues create orders")
        assert cli.on_terminal(f"queues delete orders {option}", answer)[0] == 0
        cli("queues show orders", 1)


def test_https_uses_the_system_cas(cli: Cli, certificates: Path) -> None:
    line = f"--url {cli.https} users list"
    assert "--ca" in cli(line, 1)
    assert "guest" in cli(line, SSL_CERT_FILE=str(certificates / "ca.pem"))
    assert "guest" in cli(line, ISTHMUS_CA=str(certificates / "ca.pem"))


def test_credentials_stay_with_the_url_of_their_context(cli: Cli, certificates: Path) -> None:
    def caller(options: str = "", **env: str) -> str:
        return json.loads(cli(f"{options} access-keys create --json", 0, **env))["user"]

    cli("users create ops --tags administrator")
    del cli.env["ISTHMUS_URL"]
    (cli.home / "secret").write_text("hush-hush")
    (cli.home / "secret").chmod(0o440)
    assert "hush" not in cli("contexts create live --url http://ops:hush@127.0.0.1:1", 1)
    login = f"--user ops --password-file secret --ca {certificates}/ca.pem"
    cli(f"contexts create live --url {cli.https} {login}")
    file = cli.home / ".config/isthmus/contexts.toml"
    assert file.stat().st_mode & 0o777 == 0o600 and "hush" not in file.read_text()

    assert "listeners.http is off" in cli("queues", 1)
    assert caller(ISTHMUS_CONTEXT="live") == "ops"
    assert caller("--context live", ISTHMUS_URL="unused", ISTHMUS_USER="guest") == "ops"
    assert "either" in cli(f"--context live queues list --url {cli.url}", 1)
    assert "both set" in cli("queues", 1, ISTHMUS_CONTEXT="live", ISTHMUS_URL=cli.url)

    cli("contexts use live")
    assert caller() == "ops"
    assert caller("--user guest") == caller(ISTHMUS_URL=cli.url) == "guest"
    assert caller(f"--url {cli.url}", ISTHMUS_CONTEXT="live") == "guest"
    assert "no password" in cli(f"queues list --user ops --url {cli.url}", 1)
    assert "listeners.http is off" in cli("--data-dir data queues list", 1)
    assert "--context live" in cli("cluster status", 1)
    assert "role" in cli("health --context live --timeout 1m")
    cli(f"contexts update live --url {cli.url}")
    assert caller() == "guest"

    file.chmod(0o666)
    assert "chmod 600" in cli("queues", 1)
    file.chmod(0o600)
    cli("contexts delete live")
    assert "listeners.http is off" in cli("queues", 1)
