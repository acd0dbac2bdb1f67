"""Logins and access keys outlive restarts, restores and failovers, as the key ring lets them."""

import shutil

import pytest

from broker import Broker
from cluster import Cluster
from helpers import eventually
from test_management import ask

GUEST = b"username=guest&password=guest"


def log_in(broker):
    """The cookie of a login at the console."""
    answer = ask(broker, "POST", "login", GUEST)
    assert answer.status == 200
    return answer.headers["set-cookie"].split(";")[0]


def is_logged_in(broker, cookie):
    """Whether the broker accepts a request with nothing but the cookie."""
    return ask(broker, "GET", "whoami", user=None, cookie=cookie).status == 200


def usable(broker):
    """Whether each access key can be used."""
    return {key["id"]: key["usable"] for key in ask(broker, "GET", "access-keys").json}


def test_a_login_outlives_a_restart(own_isthmus):
    eventually(lambda: ask(own_isthmus, "GET", "keys").json["state"] == "open")
    cookie = log_in(own_isthmus)
    own_isthmus.restart()
    assert is_logged_in(own_isthmus, cookie)
    # The ring has two keys.
    for expected in True, False:
        assert ask(own_isthmus, "POST", "keys/rotate").status == 204
        assert is_logged_in(own_isthmus, cookie) == expected


@pytest.mark.single_node("needs keys.secret, and a cluster uses its token instead")
def test_access_keys_need_the_secret_after_a_restore(own_isthmus, tmp_path):
    made = ask(own_isthmus, "POST", "access-keys", {}).json
    backup = tmp_path / "backup"
    assert ask(own_isthmus, "POST", "backup", {"directory": str(backup)}).status == 200
    own_isthmus.stop()
    with Broker(backup) as restored:
        assert usable(restored) == {made["id"]: False, "test": True}
        eventually(lambda: "access keys do not work" in restored.log())
        refused = ask(restored, "POST", "access-keys", {})
        assert (refused.status, "auth.secret_file" in refused.json["reason"]) == (412, True)
        findings = ask(restored, "GET", "findings").json["findings"]
        assert "key_ring_locked" in [finding["kind"] for finding in findings]
        restored.stop()
        shutil.copy(own_isthmus.data_dir / "keys.secret", backup)
        restored.start()
        assert usable(restored) == {made["id"]: True, "test": True}


@pytest.mark.heavy
@pytest.mark.timeout(60)
def test_a_failover_ends_neither_logins_nor_keys(tmp_path):
    with Cluster(tmp_path, {"cluster.token": "the secret of this cluster"}) as cluster:
        leader = cluster.leader()
        # A new cluster needs a moment for it.
        eventually(lambda: ask(leader, "GET", "keys").json["state"] == "open")
        made = ask(leader, "POST", "access-keys", {}).json["id"]
        cookie = log_in(leader)

        leader.kill()
        eventually(lambda: is_logged_in(cluster.leader(), cookie))
        assert usable(cluster.leader())[made]
