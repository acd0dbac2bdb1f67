"""`isthmus users` does not lock the operator out."""

import os
import pty
import subprocess

import pytest

from broker import binary
from test_management import ask
from test_mqtt import api

WARNING = "last administrator"


def users(broker, *words, password="next", stdin=subprocess.DEVNULL):
    url = f"http://127.0.0.1:{broker.ports['http']}"
    return subprocess.run(
        [binary(), "users", *words, "--url", url],
        stdin=stdin,
        text=True,
        timeout=30,
        env=os.environ | {"ISTHMUS_NEW_PASSWORD": password},
        capture_output=True,
        check=False,
    )


def on_terminal(broker, answer, *words):
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, answer)
        return users(broker, *words, stdin=terminal)
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.parametrize("how", ["update --new-password", "api"])
def test_a_new_password_keeps_the_rest(isthmus, name, how):
    kept = {"tags": ["monitoring", "team"], "loopback_only": True, "limits": {"max-connections": 3}}
    api(isthmus, "PUT", f"users/{name}", {"password": "old"} | kept)
    if how == "api":
        api(isthmus, "PUT", f"users/{name}", {"password": "next"})
    else:
        assert users(isthmus, *how.split(), name).returncode == 0
    assert kept.items() <= api(isthmus, "GET", f"users/{name}")[1].items()
    assert [
        ask(isthmus, "GET", "whoami", user=f"{name}:{each}").status for each in ("next", "old")
    ] == [200, 401]


def test_create_changes_no_existing_user(isthmus, name):
    api(isthmus, "PUT", f"users/{name}", {"password": "old", "tags": "management"})
    for option in "--tags=", "--certificate", "--generate-password":
        result = users(isthmus, "create", name, option)
        assert (result.returncode, result.stdout) == (1, "") and "already exists" in result.stderr
    result = users(isthmus, "create", name, f"{name}-2", "--tags=monitoring")
    assert result.stdout == f"user {name}-2 added; 1 existing user not changed\n"
    assert ask(isthmus, "GET", "whoami", user=f"{name}:old").json["tags"] == ["management"]


def test_a_new_password_needs_a_user_and_a_password(isthmus, name):
    assert "there is no user" in users(isthmus, "update", name, "--new-password").stderr
    assert users(isthmus, "create", name).stdout == f"user {name} added\n"
    assert "is empty" in users(isthmus, "update", name, "--new-password", password="").stderr
    assert users(isthmus, "update", name, "--tags", "management, team").returncode == 0
    assert ask(isthmus, "GET", "whoami", user=f"{name}:next").json["tags"] == ["management", "team"]


def test_a_terminal_asks_before_the_last_administrator_is_removed(own_isthmus):
    broker = own_isthmus
    api(broker, "PUT", "users/no-login", {"password_hash": "", "tags": "administrator"})
    for words in ("delete guest", "update guest --tags monitoring"):
        result = on_terminal(broker, b"\n", *words.split())
        assert (result.returncode, WARNING in result.stderr) == (1, True), words
    users(broker, "create", "second", "--tags=administrator")
    result = on_terminal(broker, b"", "delete", "second")
    assert (result.returncode, result.stderr) == (0, "")
    assert on_terminal(broker, b"y\n", "delete", "guest").returncode == 0
    assert ask(broker, "GET", "users").status == 401


def test_a_script_is_warned_and_continues(own_isthmus):
    result = users(own_isthmus, "delete", "guest")
    assert (result.returncode, WARNING in result.stderr) == (0, True)


def test_unknown_tags_get_a_warning(isthmus, name):
    assert (
        users(isthmus, "create", name, "--tags=monitoring,sql-worker,certificate:devices").stderr
        == ""
    )
    for words in (
        ["update", name, "--tags"],
        ["create", f"{name}-2", "--tags"],
        ["update", name, "--new-password", "--tags"],
    ):
        result = users(isthmus, *words, "management,monitor", password=words[0])
        assert (result.returncode, "the tag 'monitor' grants no access" in result.stderr) == (
            0,
            True,
        )
    assert ask(isthmus, "GET", "whoami", user=f"{name}:update").json["tags"] == [
        "management",
        "monitor",
    ]
