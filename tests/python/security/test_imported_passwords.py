"""Password hashes of Mosquitto and Artemis. test_mqtt_reference.py uses `mosquitto_passwd`."""

import base64
import hashlib
import subprocess
import urllib.error
from pathlib import Path

import pytest

from broker import Broker, binary
from helpers import eventually
from rawmqtt import Mqtt
from test_mqtt import api

SALT = bytes(range(12))


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


HASHES = {
    "mosquitto_pbkdf2_sha512": f"$7$101${b64(SALT)}${b64(hashlib.pbkdf2_hmac('sha512', b'secret', SALT, 101))}",
    "mosquitto_sha512": f"$6${b64(SALT)}${b64(hashlib.sha512(b'secret' + SALT).digest())}",
    "artemis_pbkdf2_sha1": f"ENC(1024:{SALT.hex()}:{hashlib.pbkdf2_hmac('sha1', b'secret', SALT, 1024, 64).hex()})",
}


def logs_in(broker: Broker, user: str, password: str = "secret") -> bool:
    with Mqtt(broker.ports["mqtt"], user=user, password=password) as client:
        return bool(client.reason == 0)


def run_import(broker: Broker, path: Path, *options: str) -> tuple[int, str]:
    url = f"http://127.0.0.1:{broker.ports['http']}"
    command = [binary(), "users", "import", path, "--url", url, *options]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    return ran.returncode, ran.stdout + ran.stderr


def test_hashes_are_exported_until_the_first_login_replaces_them(own_isthmus: Broker) -> None:
    broker = own_isthmus

    def exported() -> dict[str, tuple[str, str, list[str]]]:
        users = api(broker, "GET", "definitions")[1]["users"]
        return {
            user["name"]: (user["hashing_algorithm"], user["password_hash"], user["tags"])
            for user in users
            if user["name"] != "guest"
        }

    for name, text in HASHES.items():
        api(broker, "PUT", f"users/{name}", {"password_hash": text, "tags": "device"})
        api(broker, "PUT", f"permissions/%2F/{name}", {"configure": "", "write": "", "read": ""})
        assert not logs_in(broker, name, "wrong")
    assert api(broker, "POST", "definitions", api(broker, "GET", "definitions")[1])[0] < 300
    broker.restart()
    assert exported() == {name: (name, text, ["device"]) for name, text in HASHES.items()}
    assert all(logs_in(broker, name) for name in HASHES)
    eventually(
        lambda: (
            [(user[0], user[2]) for user in exported().values()] == [("argon2id", ["device"])] * 3
        )
    )
    broker.restart()
    assert all(logs_in(broker, name) and not logs_in(broker, name, "wrong") for name in HASHES)


def test_too_many_rounds_are_refused(isthmus: Broker, name: str) -> None:
    text = HASHES["mosquitto_pbkdf2_sha512"].replace("$101$", "$4000000000$")
    with pytest.raises(urllib.error.HTTPError, match="400") as refused:
        api(isthmus, "PUT", f"users/{name}", {"password_hash": text, "tags": ""})
    assert b"rounds" in refused.value.read()


def test_the_cli_imports_a_file_as_windows_saves_it(
    isthmus: Broker, name: str, tmp_path: Path
) -> None:
    path = tmp_path / "artemis-users.properties"
    lines = [
        "## Users",
        "",
        f"{name}a = {HASHES['artemis_pbkdf2_sha1']}",
        f"{name}b=secret",
        f"{name}c: new",
    ]
    path.write_bytes("\r\n".join(lines).encode("utf-8-sig"))
    api(isthmus, "PUT", f"users/{name}c", {"password": "secret", "tags": "monitoring"})
    api(isthmus, "PUT", f"permissions/%2F/{name}c", {"configure": "", "write": "", "read": ""})
    code, said = run_import(isthmus, path, "--full-access", "/")
    assert code == 0 and f"skipped {name}c" in said and "imported 2 of 3" in said, said
    assert all(logs_in(isthmus, name + end) for end in "abc")
    assert run_import(isthmus, path, "--overwrite", "--full-access", "/")[0] == 0
    assert logs_in(isthmus, f"{name}c", "new")
    assert api(isthmus, "GET", f"users/{name}c")[1]["tags"] == ["monitoring"]
    assert api(isthmus, "GET", f"permissions/%2F/{name}c")[1]["read"] == ""


def test_a_bad_line_imports_nothing(isthmus: Broker, name: str, tmp_path: Path) -> None:
    path = tmp_path / "passwd"
    path.write_text(f"{name}:{HASHES['mosquitto_sha512']}\nplain:hush\n")
    code, said = run_import(isthmus, path)
    assert code == 1 and "line 2: the password is not hashed" in said and "hush" not in said, said
    assert name not in [user["name"] for user in api(isthmus, "GET", "users")[1]]
