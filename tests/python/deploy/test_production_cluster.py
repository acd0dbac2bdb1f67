"""Runs the commands and configuration blocks of docs/guides/production-cluster.md.

A comment before each block names its machines: `on mq1 mq2`, `file NAME on mq1`, or `repeat on mq1`
to run it until its output matches. The lines of a `text` block must occur in the output before it;
numbers, spacing and a node's role may differ, and `…` is any text. `mail TEXT` awaits an email.

No block is rewritten. The broker, HAProxy, OpenSSL and mosquitto_pub are real. Substituted are:

    machines    network, mount, UTS and PID namespaces on one bridge, each with its own root
                directory and the host's programs. The data disk is a directory with lost+found.
                There is no shared storage and no firewall
    DNS         /etc/hosts
    apt         the .deb is an empty file. Installing it copies the binary under test, the unit and
                production.toml, links rabbitmq-diagnostics, and runs the real postinst. HAProxy is
                the host's
    systemctl   runs the unit's ExecStart with its EnvironmentFile, User, UMask and LimitNOFILE (up
                to the host's hard limit), waits for READY=1, and stops with SIGTERM. No sandbox,
                watchdog or automatic restart. HAProxy gets a minimal unit
    users       `isthmus` exists already, and runuser is setpriv. In a user namespace, as in CI,
                that user has ID 0, so file permissions are not tested. To test them, run pytest as
                root under `ISTHMUS_ALONE=1 unshare --net python3 support/loopback.py`
    scp         cp between the machines' root directories
    mail relay  a mock with STARTTLS, whose CA is the nodes' only system CA. The test opens the
                confirmation link with curl

The page's `isthmus check --strict` needs a hard limit of at least 13,072 open files.
"""

import re
import ssl
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

import namespace
from aws.sns.servers import Relay
from broker import binary
from helpers import eventually
from machines import GATEWAY, ROOT, Machine, start_network
from manual import ITEM

pytestmark = pytest.mark.devices

PAGE = (ROOT / "docs/guides/production-cluster.md").read_text()
ADDRESSES = {
    "mq1.example.com": "10.0.0.1",
    "mq2.example.com": "10.0.0.2",
    "mq3.example.com": "10.0.0.3",
    "mq.example.com": "10.0.0.10",
    "workstation.example.com": "10.0.0.20",
}


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[dict[str, Machine]]:
    if not namespace.has_namespaces():
        pytest.skip("the machines need network namespaces")
    names = ADDRESSES | {"mail.example.com": GATEWAY}
    hosts = "".join(f"{address} {host}\n" for host, address in names.items())
    created = [Machine(tmp_path / "machines", *each, hosts) for each in ADDRESSES.items()]
    with ExitStack() as cleanup:
        start_network(cleanup)
        for machine in created:
            machine.boot(cleanup)
        yield {machine.name: machine for machine in created}
    for log in sorted(tmp_path.glob("machines/*/var/log/*.log")):
        print(f"{log}:\n{log.read_text()}")


@pytest.fixture
def relay(machines: dict[str, Machine], tmp_path: Path) -> Iterator[Relay]:
    certs = tmp_path / "mail"
    command = [binary(), "certs", "dev", "--out", certs, "--host=mail.example.com"]
    subprocess.run(command, check=True, capture_output=True)
    for machine in machines.values():
        machine.write("etc/ssl/certs/ca-certificates.crt", (certs / "ca.pem").read_text())
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certs / "server.pem", certs / "server.key")
    with Relay(context, (GATEWAY, 587)).running() as server:
        yield server


def wait_for_mail(relay: Relay, pattern: str) -> str:
    while True:
        mail = relay.next()
        print(mail)
        if found := re.search(pattern, f"{mail['Subject']}\n{mail.get_content()}"):
            return found[0]


def shows(output: str, text: str) -> bool:
    def normalize(lines: str) -> list[str]:
        lines = re.sub(r"\d+|leader|voter|standby", "*", lines)
        return [" ".join(line.split()) for line in lines.splitlines()]

    patterns = (re.escape(line).replace("…", ".*") for line in normalize(text))
    return all(any(re.fullmatch(each, line) for line in normalize(output)) for each in patterns)


def run_block(machine: Machine, block: str, text: str, repeat: bool) -> None:
    if repeat:
        eventually(lambda: shows(machine.shell(block), text), 30)
    else:
        assert shows(machine.shell(block), text), f"{machine.name} did not print:\n{text}"


def follow_page(machines: dict[str, Machine], relay: Relay) -> None:
    items = ITEM.findall(PAGE)
    note = ""
    for (comment, language, block), following in pairwise([*items, ("", "", "")]):
        if comment == "confirm the subscription":
            link = wait_for_mail(relay, r"https://\S+ConfirmSubscription\S+")
            machines["workstation"].shell(f"curl -sS --fail --cacert ca/ca.pem '{link}'\n")
        elif comment.startswith("mail "):
            wait_for_mail(relay, re.escape(comment.removeprefix("mail ")))
        elif comment:
            note = comment
        elif language != "text":
            place = re.fullmatch(r"(?:file (?P<file>\S+) |(?P<repeat>repeat) )?on (?P<on>.+)", note)
            assert place, f"no comment names the machines for:\n{block}"
            note = ""
            text = following[2] if following[1] == "text" else ""
            for name in place["on"].split():
                if place["file"]:
                    machines[name].write(f"root/{place['file']}", block)
                else:
                    run_block(machines[name], block, text, bool(place["repeat"]))


def page_settings() -> dict:
    (block,) = (block for _, language, block in ITEM.findall(PAGE) if language == "toml")
    return tomllib.loads(block)


def test_the_page_sets_up_a_cluster(machines: dict[str, Machine], relay: Relay) -> None:
    workstation = machines["workstation"]
    workstation.install("curl", "mosquitto_pub", "openssl")
    (workstation.root / "usr/bin/isthmus").symlink_to("/host/isthmus")
    workstation.write("root/isthmus_0_amd64.deb", "")
    nodes = [machines[name] for name in ("mq1", "mq2", "mq3")]
    for node in nodes:
        (node.root / "var/lib/isthmus/lost+found").mkdir(0o700, parents=True)

    follow_page(machines, relay)

    # The page itself uses only three of the ports.
    listeners = page_settings()["listeners"]
    del listeners["proxy_protocol_from"]
    for address in listeners.values():
        target = address.replace("0.0.0.0", "mq.example.com")
        verify = "-CAfile ca/ca.pem -verify_hostname mq.example.com -verify_return_error"
        workstation.shell(f"openssl s_client -brief -connect {target} {verify}\n")
    # Prometheus scrapes the nodes directly, without a PROXY header.
    for node in nodes:
        scrape = f"curl -sS --fail --cacert ca/ca.pem https://{node.host}:15671/metrics -o metrics"
        workstation.shell(f"{scrape}\n")
        assert "\nisthmus_ready " in (workstation.root / "root/metrics").read_text()
    # With the PROXY protocol, the broker sees the client's address.
    assert workstation.address in workstation.shell("isthmus audit-log\n")
    assert "guest" not in workstation.shell("isthmus users list\n")

    # The health checks take a stopped node out of the rotation.
    log = machines["mq"].root / "var/log/haproxy.log"
    before = len(log.read_text())
    machines["mq2"].shell("systemctl stop isthmus\n")
    eventually(lambda: "isthmus/mq2 is DOWN" in log.read_text()[before:], 30)
    workstation.shell("for n in 1 2 3; do isthmus publish readings $n; done\n")


def test_cluster_toml_has_the_settings_of_the_page() -> None:
    example = (ROOT / "config/cluster.toml").read_text()
    assert tomllib.loads(example.replace("# require_data", "require_data")) == page_settings()
