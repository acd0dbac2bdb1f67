"""Generated passwords, kept hashes, and the share of logins that failing devices get."""

import json
import socket
import subprocess
import urllib.error
from pathlib import Path

import pika
import pytest

from broker import Broker, binary
from fleet import api, refusal
from fleet_scenario import full_access
from helpers import eventually
from rawmqtt import connect_packet
from test_imported_passwords import HASHES, logs_in

# Verifying it takes long enough to keep a queue of logins waiting.
SLOW_HASHES = {"auth.argon2_memory_bytes": "32 MiB", "auth.argon2_iterations": 4}


def users(broker: Broker, *words: object) -> subprocess.CompletedProcess[str]:
    command = [binary(), "users", *words, "--url", f"http://127.0.0.1:{broker.ports['http']}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def printed(ran: subprocess.CompletedProcess[str]) -> dict[str, str]:
    return dict(line.split("\t") for line in ran.stdout.splitlines())


def begin_login(broker: Broker, user: str, password: str) -> socket.socket:
    device = socket.create_connection(("127.0.0.1", broker.ports["mqtt"]))
    device.sendall(connect_packet(4, user, user=user, password=password))
    return device


def is_answered(device: socket.socket) -> bool:
    try:
        return bool(device.recv(1, socket.MSG_DONTWAIT | socket.MSG_PEEK))
    except BlockingIOError:
        return False


def test_generated_passwords_work_and_are_never_upgraded(own_isthmus: Broker, tmp_path: Path) -> None:
    broker, names = own_isthmus, [f"meter-{number}" for number in range(300)]
    api(broker, "users/meter-0", {"password": "secret", "tags": "device"}, "PUT")
    api(broker, "permissions/%2F/meter-0", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
    installed = api(broker, "users/meter-0")["password_hash"]
    (tmp_path / "names").write_text("\n".join([*names, "meter-1"]))
    ran = users(broker, "create", "--names", tmp_path / "names", "--generate-password", "--full-access", "/")
    passwords = printed(ran)
    assert list(passwords) == names[1:] and len(set(passwords.values())) == 299, ran.stderr
    assert "299 users added; 1 existing user not changed" in ran.stderr
    before = api(broker, "users")
    assert all(logs_in(broker, name, passwords[name]) for name in names[1:3])
    assert not logs_in(broker, "meter-1") and not logs_in(broker, "meter-1", passwords["meter-2"])
    assert api(broker, "users/meter-0")["password_hash"] == installed
    assert api(broker.restart(), "users") == before
    rotated = json.loads(users(broker, "update", "meter-0", "--generate-password", "--json").stdout)
    assert logs_in(broker, "meter-0", rotated["meter-0"])
    assert not logs_in(broker, "meter-0")
    assert api(broker, "users/meter-0")["tags"] == ["device"]
    audit_log = json.dumps(api(broker, "activity"))
    assert "meter-0" in audit_log and rotated["meter-0"] not in audit_log + broker.log()


def test_only_stored_passwords_are_printed(isthmus: Broker, name: str) -> None:
    one = users(isthmus, "create", name, "--generate-password", "--full-access", "/")
    assert logs_in(isthmus, name, printed(one)[name])
    ran = users(isthmus, "create", f"{name}-2", "x" * 5000, "--generate-password")
    stored = {user["name"] for user in api(isthmus, "users")} & {f"{name}-2", "x" * 5000}
    assert ran.returncode and printed(ran).keys() == stored and "4096 bytes" in ran.stderr, ran.stderr
    ran = users(isthmus, "create", f"{name}-3", "--generate-password", "--full-access", "nowhere")
    assert ran.returncode and not ran.stdout
    for count in (0, 10_001):
        with pytest.raises(urllib.error.HTTPError, match="400"):
            api(isthmus, "generated-passwords", {"count": count}, "POST")
    api(isthmus, f"users/{name}", {"password": "secret", "tags": "monitoring"}, "PUT")
    with pytest.raises(urllib.error.HTTPError, match=r"401|403"):
        api(isthmus, "generated-passwords", {}, "POST", login=f"{name}:secret")


def test_a_refused_password_works_once_it_is_set(isthmus: Broker, name: str) -> None:
    assert not any(logs_in(isthmus, name) for _ in range(2))
    api(isthmus, "definitions", {"users": [{"name": name, "password": "secret"}],
                                 "permissions": [full_access(name)]}, "POST")
    assert logs_in(isthmus, name)


def test_applications_and_kept_hashes_do_not_wait_behind_old_passwords(tmp_path: Path) -> None:
    settings = SLOW_HASHES | {"auth.keep_imported_hashes": "true", "limits.handshake_timeout": "120s"}
    with Broker(tmp_path / "data", settings) as broker:
        kept = [{"name": name, "password_hash": text} for name, text in HASHES.items()]
        api(broker, "definitions", {
            "users": [*kept, {"name": "billing", "password": "secret"}],
            "permissions": [full_access(name) for name in (*HASHES, "billing")]}, "POST")
        failing = [begin_login(broker, f"old-{number}", "expired") for number in range(500)]
        try:
            eventually(lambda: any(map(is_answered, failing)))
            assert all(logs_in(broker, name) for name in HASHES)
            credentials = pika.PlainCredentials("billing", "secret")
            pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, credentials=credentials)).close()
            assert sum(map(is_answered, failing)) < 400
        finally:
            for device in failing:
                device.close()
        # A client cannot hide its guesses by disconnecting before they are refused.
        eventually(lambda: "before its login was verified" in str(api(broker, "refused-clients")))
        broker.restart()
        assert {name: api(broker, f"users/{name}")["password_hash"] for name in HASHES} == HASHES


def test_a_client_in_a_loop_leaves_room_in_the_log_and_the_list(own_isthmus: Broker) -> None:
    broker = own_isthmus

    def flood(first: int) -> None:
        devices = []
        for number in range(first, first + 60):
            devices.append(socket.create_connection(("127.0.0.1", broker.ports["mqtt"]), timeout=30))
            devices[-1].sendall(connect_packet(4, f"id-{number}", user="looper", password="expired"))
        for device in devices:
            with device:
                assert device.recv(4)[3] == 4

    flood(0)
    assert not logs_in(broker, "billing")
    flood(60)
    assert refusal(broker, "billing")["count"] == 1
    eventually(lambda: "billing" in broker.log())
    assert sum("looper" in line for line in broker.output) == 10
