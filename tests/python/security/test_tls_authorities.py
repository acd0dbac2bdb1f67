"""Revoked, removed and expired CAs, and client certificates that expire while their clients are connected."""

import http.client
import ssl
import time
from pathlib import Path
from typing import Any

import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import run
from fleet import Device, add_users, api, is_accepted, refusal
from fleet_pki import DAY_S, IS_CA, TLS12, TLS13, Identity, Pki
from helpers import eventually

EXPIRED = (-2 * DAY_S, -DAY_S)
TICKETS = {"listeners.tls13_tickets": "mqtts=true"}


class Factories(Pki):
    def factory(self, name: str = "factory", **options: Any) -> Identity:
        return self.issue(name, [IS_CA], **options)

    def trusting(self, *cas: Identity) -> dict[str, object]:
        trusted = self.directory / "trusted.pem"
        trusted.write_text("".join(ca.pem.read_text() for ca in cas))
        return self.settings() | {"tls.client_ca": trusted}

    def device(
        self, issuer: Identity, *chain: Identity, tls: ssl.TLSVersion = TLS13, **options: Any
    ) -> ssl.SSLContext:
        """A client that sends `chain` after its own certificate."""
        own = self.issue("device", issuer=issuer, **options)
        own.pem.write_text("".join(each.pem.read_text() for each in (own, *chain)))
        return self.context(own, tls)

    def trust_only(self, broker: Broker, *cas: Identity) -> None:
        reloads = broker.log().count("certificates reloaded")
        self.trusting(*cas)
        eventually(lambda: broker.log().count("certificates reloaded") > reloads)

    def withdraw(self, broker: Broker, *identities: Identity) -> None:
        reloads = broker.log().count("certificates reloaded")
        self.revoke(*identities)
        eventually(lambda: broker.log().count("certificates reloaded") > reloads)


@pytest.fixture
def pki(tmp_path: Path) -> Factories:
    return Factories(tmp_path)


def connect(broker: Broker, context: ssl.SSLContext, **options: Any) -> Device:
    device = Device(broker.ports["mqtts"], context, **options)
    assert device.is_accepted
    return device


def admits(broker: Broker, context: ssl.SSLContext, **options: Any) -> bool:
    return is_accepted(broker.ports["mqtts"], context, **options)


def cli(broker: Broker, *words: str) -> str:
    code, printed = run(*words, "--url", f"http://127.0.0.1:{broker.ports['http']}")
    assert code == 0, printed
    return str(printed)


def findings(broker: Broker, kind: str) -> str:
    found = [one for one in api(broker, "findings")["findings"] if one["kind"] == kind]
    return "\n".join(f"{one['title']}. {one['reason']}" for one in found)


@pytest.mark.parametrize("place", ["configured", "sent", "legacy", "above", "without root"])
def test_a_revoked_ca_admits_nobody(pki: Factories, place: str) -> None:
    factory, other = pki.factory(), pki.factory("other")
    line = pki.factory("line", issuer=factory)
    trusted, context = {
        "configured": ([pki.ca, factory], pki.device(factory)),
        "sent": ([pki.ca], pki.device(line, line, factory)),
        "legacy": ([pki.ca, factory], pki.device(factory, version=1)),
        "above": ([pki.ca, factory, line], pki.device(line)),
        "without root": ([factory], pki.device(line, line)),
    }[place]
    settings = pki.trusting(other, *trusted) | TICKETS
    settings["tls.legacy_client_certificates"] = str(place == "legacy").lower()
    with Broker(pki.directory / "data", settings) as broker:
        add_users(broker, "device")
        with connect(broker, context) as lost, connect(broker, pki.device(other)) as kept:
            session = lost.socket.session
            pki.withdraw(broker, factory)
            assert lost.read() is None
            assert kept.ping()

        def is_explained() -> bool:
            """In a cluster, the leader refuses the client until its standby has reloaded too."""
            assert not admits(broker, context, session=session)
            return "issued under a revoked CA" in str(api(broker, "refused-clients"))

        eventually(is_explained)
        assert admits(broker, pki.device(other))


@pytest.mark.parametrize("place", ["issuer", "root", "beside another", "legacy"])
def test_removing_a_ca_disconnects_its_clients(pki: Factories, place: str) -> None:
    removed, other = pki.factory("removed", is_self_signed=True), pki.factory("other")
    line = pki.factory("line", issuer=removed)
    context = {
        "issuer": pki.device(removed, tls=TLS12),
        "root": pki.device(line, line),
        "beside another": pki.device(line, line, other),
        "legacy": pki.device(removed, version=1),
    }[place]
    settings = pki.trusting(pki.ca, other, removed) | TICKETS
    settings["tls.legacy_client_certificates"] = str(place == "legacy").lower()
    with Broker(pki.directory / "data", settings) as broker:
        add_users(broker, "device")
        with connect(broker, context) as lost, connect(broker, pki.device(other)) as kept:
            session = lost.socket.session
            # A CA that is listed itself does not need its root.
            pki.trust_only(broker, other)
            assert lost.read() is None
            assert kept.ping()
        eventually(lambda: not admits(broker, context, session=session))
        assert admits(broker, pki.device(other))


@pytest.mark.parametrize("listener", ["https", "awss"])
def test_removing_a_ca_closes_its_http_connections(pki: Factories, listener: str) -> None:
    removed = pki.factory("removed", is_self_signed=True)
    settings = pki.trusting(pki.ca, removed) | {f"listeners.{listener}": "127.0.0.1:0"}

    def request(connection: http.client.HTTPSConnection) -> None:
        connection.request("GET", "/health/live")
        connection.getresponse().read()

    def is_closed(connection: http.client.HTTPSConnection) -> bool:
        try:
            request(connection)
        except OSError:
            return True
        return False

    with Broker(pki.directory / "data", settings) as broker:
        lost, kept = (
            http.client.HTTPSConnection("localhost", broker.ports[listener], context=pki.device(ca))
            for ca in (removed, pki.ca)
        )
        request(lost)
        assert lost.sock, "the connection is kept alive"
        pki.trust_only(broker, pki.ca)
        eventually(lambda: is_closed(lost))
        request(kept)


@pytest.mark.parametrize("second", ["renewed", "cross-signed"])
def test_one_valid_path_is_enough(pki: Factories, second: str) -> None:
    other_root = pki.factory("other root", is_self_signed=True)
    old = pki.factory()
    new = pki.factory(key=old.key, issuer=pki.ca if second == "renewed" else other_root)
    expired = pki.factory(key=old.key, valid_s=EXPIRED)
    settings = pki.trusting(pki.ca, other_root, expired, old, new)
    with Broker(pki.directory / "data", settings) as broker:
        add_users(broker, "device")
        with connect(broker, pki.device(old, old)) as device:
            pki.withdraw(broker, old)
            assert device.ping()
        assert admits(broker, pki.device(old))
        assert admits(broker, pki.device(old, old))
        assert findings(broker, "certificate") == ""


def test_a_ca_with_the_same_name_and_another_key_is_not_revoked(pki: Factories) -> None:
    old, new = pki.factory(), pki.factory()
    with Broker(pki.directory / "data", pki.trusting(pki.ca, old, new)) as broker:
        add_users(broker, "device")
        with connect(broker, pki.device(old)) as lost, connect(broker, pki.device(new)) as kept:
            pki.withdraw(broker, old)
            assert lost.read() is None
            assert kept.ping()
        assert not admits(broker, pki.device(old, new))


@pytest.mark.parametrize("place", ["issuer", "root", "legacy"])
def test_an_expired_ca_admits_nobody(pki: Factories, place: str) -> None:
    valid_s = 15
    expires_at = time.time() + valid_s
    expiring = pki.factory("expired", valid_s=(-DAY_S, valid_s), is_self_signed=place == "root")
    issuer = pki.factory(issuer=expiring) if place == "root" else expiring
    settings = pki.trusting(pki.ca, expiring, issuer) | TICKETS
    settings["tls.legacy_client_certificates"] = str(place == "legacy").lower()
    version = 1 if place == "legacy" else 3
    with Broker(pki.directory / "data", settings) as broker:
        add_users(broker, "device")
        sessions = {}
        for tls in TLS12, TLS13:
            context = pki.device(issuer, tls=tls, version=version)
            with connect(broker, context) as first:
                session = first.socket.session
            with connect(broker, context, session=session) as second:
                assert second.socket.session_reused
                sessions[context] = second.socket.session
        time.sleep(max(0, expires_at + 2 - time.time()))
        for context, session in sessions.items():
            assert not admits(broker, context, session=session)
            assert not admits(broker, context)
        assert "tls.client_ca" in refusal(broker, "issued under an expired CA")["remedy"]
        assert admits(broker, pki.device(pki.ca))
        eventually(lambda: "are refused" in findings(broker, "certificate"))


def test_expiring_client_certificates_are_reported(pki: Factories) -> None:
    with Broker(pki.directory / "data", pki.settings()) as broker:
        add_users(broker, "device")
        soon = pki.device(pki.ca, valid_s=(-300 * DAY_S, 3.5 * DAY_S))
        short_lived = pki.device(pki.ca, valid_s=(-60, DAY_S))
        with connect(broker, soon), connect(broker, soon), connect(broker, short_lived):
            eventually(lambda: findings(broker, "client_certificates"))
            found = findings(broker, "client_certificates")
            assert found.startswith("1 client certificate will expire soon.")
            assert "CN=device (in 3 days)" in found
            expires_at = max(one["peer_cert_expires_at"] for one in api(broker, "connections"))
            assert expires_at / 1000 == pytest.approx(time.time() + 3.5 * DAY_S, abs=600)
            assert "in 3 d 1" in cli(broker, "connections", "list")
        with connect(broker, pki.device(pki.ca, valid_s=(-DAY_S, 5))) as device:
            title = "1 client certificate expired while connected."
            eventually(lambda: title in findings(broker, "client_certificates"), 30)
            assert device.ping()


def test_expiring_cas_that_clients_send_and_lockouts_are_reported(pki: Factories) -> None:
    with Broker(pki.directory / "data", pki.settings()) as broker:
        add_users(broker, "device")
        soon = pki.factory("soon", valid_s=(-300 * DAY_S, 3.5 * DAY_S))
        expired = pki.factory("expired", valid_s=EXPIRED)
        lasting = (-300 * DAY_S, 300 * DAY_S)
        assert not admits(broker, pki.device(pki.factory("foreign", is_self_signed=True), valid_s=EXPIRED))
        unrelated = pki.device(pki.ca, soon, expired, valid_s=lasting)
        with connect(broker, unrelated), connect(broker, pki.device(soon, soon, valid_s=lasting)):
            eventually(lambda: findings(broker, "client_certificates"))
            found = findings(broker, "client_certificates")
            assert found.startswith("1 client certificate will expire soon.")
            assert "CN=device with its CA CN=soon (in 3 days)" in found
            assert "refused" not in found
        assert not admits(broker, pki.device(expired, expired, valid_s=lasting))
        assert refusal(broker, "issued under an expired CA")
        assert not admits(broker, pki.device(pki.ca, valid_s=EXPIRED))
        named = "are refused. The latest expired certificates: CN=device; CN=expired."
        eventually(lambda: named in findings(broker, "client_certificates"))


@pytest.mark.heavy
def test_trust_is_withdrawn_through_standbys(pki: Factories) -> None:
    factory, expired = pki.factory(), pki.factory("expired", valid_s=EXPIRED)
    settings = STABLE_LEADER | pki.trusting(pki.ca, factory, expired)
    lists = {number: pki.directory / f"crl-{number}.pem" for number in (1, 2, 3)}
    for path in lists.values():
        path.write_text(pki.crl.read_text())
    own = {number: {"tls.crls": path} for number, path in lists.items()}
    with Cluster(pki.directory, settings, own_settings=own) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        add_users(leader, "device")
        eventually(lambda: not admits(standby, pki.device(expired)))
        soon = pki.device(pki.ca, valid_s=(-300 * DAY_S, 3.5 * DAY_S))
        with connect(standby, pki.device(factory)) as lost, connect(standby, soon) as kept:
            eventually(lambda: "(in 3 days)" in findings(leader, "client_certificates"))
            # The standby keeps its old list.
            pki.crl = lists[leader.number]
            pki.withdraw(leader, factory)
            assert lost.read() is None
            assert kept.ping()
        assert not admits(standby, pki.device(factory))
        assert not admits(standby, pki.device(pki.ca, valid_s=EXPIRED))
        eventually(lambda: "are refused on node" in findings(leader, "client_certificates"), 60)
        assert refusal(leader, "revoked or not pinned on the leader")
        assert admits(standby, pki.device(pki.ca))
