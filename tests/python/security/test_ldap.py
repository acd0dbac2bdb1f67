"""LDAP users while OpenLDAP's servers fail, and while their entries change."""

import contextlib
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPConnectionError

from broker import Broker
from helpers import channel_closes, connection_closes, eventually
from test_backend_outages import backend_finding
from test_http_backend import connect

PATH = "/usr/sbin:/usr/bin"
pytestmark = [
    pytest.mark.tools,
    pytest.mark.skipif(not shutil.which("slapd", path=PATH), reason="make test-peers installs slapd"),
]

BASE = "dc=example,dc=org"
ADMIN, USER, GROUP = f"cn=admin,{BASE}", f"uid=app,{BASE}", f"cn=mq,{BASE}"
ENTRIES = f"""dn: {BASE}\nobjectClass: domain\ndc: example\n
dn: {USER}\nobjectClass: inetOrgPerson\nuid: app\ncn: app\nsn: app\nuserPassword: secret\n
dn: {GROUP}\nobjectClass: groupOfNames\ncn: mq\nmember: {ADMIN}\nmember: {USER}\n"""
DELETE = f"dn: {USER}\nchangetype: delete\n"
LEAVE_GROUP = f"dn: {GROUP}\nchangetype: modify\ndelete: member\nmember: {USER}\n"
NEW_PASSWORD = f"dn: {USER}\nchangetype: modify\nreplace: userPassword\nuserPassword: new\n"
ACCOUNT = {"other_bind": "account", "account_dn": ADMIN, "account_password": "admin"}
CACHE_S = 1


class Slapd:
    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.config = directory / "slapd.conf"
        schemas = ("core", "cosine", "inetorgperson")
        self.config.write_text(
            "".join(f"include /etc/ldap/schema/{name}.schema\n" for name in schemas)
            + f"modulepath /usr/lib/ldap\nmoduleload back_mdb\ndatabase mdb\nsuffix {BASE}\n"
            + f"rootdn {ADMIN}\nrootpw admin\ndirectory {directory}\ndbnosync\n"
        )
        self.run("slapadd", "-f", self.config, ldif=ENTRIES)
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = free.getsockname()
        self.url = f"ldap://127.0.0.1:{self.address[1]}"
        self.start()

    def run(self, *command: Any, ldif: str) -> None:
        subprocess.run(command, input=ldif, text=True, check=True, env={"PATH": PATH})

    def modify(self, ldif: str) -> None:
        self.run("ldapmodify", "-x", "-H", self.url, "-D", ADMIN, "-w", "admin", ldif=ldif)

    def start(self) -> None:
        command = ["slapd", "-d", "0", "-f", self.config, "-h", self.url]
        self.process = subprocess.Popen(command, env={"PATH": PATH})
        eventually(self.listens)

    def listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(self.address) == 0

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


@pytest.fixture
def slapd(tmp_path: Path) -> Iterator[Slapd]:
    with contextlib.closing(Slapd(tmp_path / "slapd")) as slapd:
        yield slapd


def settings(*servers: Slapd, **more: str) -> dict[str, str]:
    own = {
        "servers": ",".join(server.url for server in servers),
        "user_dn_pattern": f"uid=${{username}},{BASE}",
        "vhost_access_query": f'{{in_group="{GROUP}"}}',
        "resource_access_query": f'{{in_group="{GROUP}"}}',
        "cache": f"{CACHE_S}s",
    } | more
    return {"auth.backends": "ldap,internal"} | {f"auth.ldap.{key}": own[key] for key in own}


def log_in(broker: Broker, user: str = "app", password: str = "secret") -> BlockingChannel:
    channel = connect(broker.ports["amqp"], user, password).channel()
    channel.confirm_delivery()
    channel.queue_declare("q", durable=True)
    return channel


def publish_past_the_cache(channel: BlockingChannel) -> None:
    for _ in range(2):
        channel.basic_publish("", "q", b"m")
        time.sleep(CACHE_S * 1.1)
    channel.basic_publish("", "q", b"m")


def test_logins_stay_with_the_server_that_responds(tmp_path: Path, slapd: Slapd) -> None:
    with (
        contextlib.closing(Slapd(tmp_path / "second")) as second,
        Broker(tmp_path / "data", settings(slapd, second, timeout="2s")) as broker,
    ):
        slapd.process.send_signal(signal.SIGSTOP)
        for _ in range(3):
            log_in(broker)
        assert broker.active.log().count("LDAP server timed out") == 1
        second.close()
        slapd.process.send_signal(signal.SIGCONT)
        log_in(broker)


def test_a_hung_server_is_reported_and_spares_internal_users(tmp_path: Path, slapd: Slapd) -> None:
    with Broker(tmp_path / "data", settings(slapd, timeout="1m")) as broker:
        slapd.process.send_signal(signal.SIGSTOP)
        log_in(broker, "guest", "guest")
        with pytest.raises(AMQPConnectionError, match="320"):
            log_in(broker)
        assert "ldap cannot verify logins" in backend_finding(broker)["reason"]


def test_a_publisher_survives_an_outage_but_not_a_revocation(tmp_path: Path, slapd: Slapd) -> None:
    with Broker(tmp_path / "data", settings(slapd)) as broker:
        channel = log_in(broker)
        channel.basic_publish("", "q", b"m")
        slapd.close()
        publish_past_the_cache(channel)
        slapd.start()
        slapd.modify(LEAVE_GROUP)
        with channel_closes(403):
            publish_past_the_cache(channel)


def test_only_a_service_account_outlives_a_password(tmp_path: Path, slapd: Slapd) -> None:
    with (
        Broker(tmp_path / "user", settings(slapd)) as as_user,
        Broker(tmp_path / "account", settings(slapd, **ACCOUNT)) as as_account,
    ):
        assert ["changing it disconnects" in it.log() for it in (as_user, as_account)] == [True, False]
        closed, kept = log_in(as_user), log_in(as_account)
        slapd.modify(NEW_PASSWORD)
        publish_past_the_cache(kept)
        with pytest.raises(AMQPConnectionError, match="320.*password has changed"):
            publish_past_the_cache(closed)


@pytest.mark.parametrize("bind", [{}, ACCOUNT], ids=["as_user", "account"])
def test_a_deleted_user_is_disconnected(tmp_path: Path, slapd: Slapd, bind: dict) -> None:
    with Broker(tmp_path / "data", settings(slapd, **bind)) as broker:
        guest, publisher, consumer = log_in(broker, "guest", "guest"), log_in(broker), log_in(broker)
        consumer.basic_consume("q", lambda *_: None, auto_ack=True)
        # The group still lists the user.
        slapd.modify(DELETE)
        with connection_closes(320):
            publish_past_the_cache(publisher)
        with connection_closes(320):
            eventually(lambda: guest.basic_publish("", "q", b"m") or consumer.connection.sleep(0.1))
