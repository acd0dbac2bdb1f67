"""A broker that starts from a plan admits no more than its source."""

import json

import pytest

from rawmqtt import Mqtt
from test_plan import isthmus, manage, planned

ANONYMOUS = "listener 1883 127.0.0.1\nallow_anonymous true\n"


def plan(tmp_path, files, status=2):
    """Plans a folder with these files into `out`, and returns the report with single spaces."""
    source = tmp_path / "source"
    source.mkdir(exist_ok=True)
    for name, text in files.items():
        (source / name).write_text(text)
    return " ".join(isthmus("migrate", "plan", source, "--out", tmp_path / "out", status=status).split())


def test_a_client_id_stands_for_itself_in_an_acl(tmp_path):
    plan(tmp_path, {"mosquitto.conf": ANONYMOUS + "acl_file acl", "acl": "pattern write %c/up"}, 0)
    ids = ["10.0.0.7", "10/0/0/7", "*"]
    with planned(tmp_path / "out", tmp_path / "data") as broker:
        for own in ids:
            with Mqtt(broker.ports["mqtt"], client_id=own, user=None, password=None) as client:
                assert [each for each in ids if client.publish(f"{each}/up", b"") < 128] == [own]


@pytest.mark.parametrize("is_secured", [True, False])
def test_guest_is_reported_and_only_for_open_brokers(tmp_path, is_secured):
    xml = f"<core><security-enabled>{str(is_secured).lower()}</security-enabled></core>"
    assert "ISTHMUS_DEFAULT_USER" in plan(tmp_path, {"broker.xml": xml}, 2 if is_secured else 0)
    with planned(tmp_path / "out", tmp_path / "data") as broker:
        manage(broker, "users", status=int(is_secured))


def test_a_copy_does_not_include_this_machines_files(tmp_path):
    (tmp_path / "fragments").mkdir()
    report = plan(tmp_path, {"mosquitto.conf": f"include_dir {tmp_path}/fragments"})
    assert "was not found" in report
    assert "permissions" not in json.loads((tmp_path / "out/definitions.json").read_text())


@pytest.mark.parametrize(("files", "link"), [
    ({"mosquitto.conf": "include_dir conf.d"}, "conf.d/auth.conf"),
    ({"rabbitmq.conf": "heartbeat = 5"}, "conf.d/auth.conf"),
    ({"rabbitmq.conf": "heartbeat = 5"}, "advanced.config"),
])
def test_a_broken_link_is_not_skipped(tmp_path, files, link):
    (tmp_path / "source/conf.d").mkdir(parents=True)
    (tmp_path / "source" / link).symlink_to("not-copied")
    assert link in plan(tmp_path, files, status=1)


def test_apply_reports_the_access_that_the_broker_keeps(tmp_path, own_isthmus):
    conf = "default_user = app\ndefault_pass = secret\nloopback_users.app = true"
    plan(tmp_path, {"rabbitmq.conf": conf}, status=0)
    manage(own_isthmus, "users", "create", "app", "--no-password", "--tags", "administrator")
    output = manage(own_isthmus, "migrate", "apply", tmp_path / "out", status=2)
    assert "users name 'app': it differs" in output
    assert "keeps its user guest" in output


def test_wider_access_needs_the_option(tmp_path, own_isthmus):
    def subscribes(broker):
        with Mqtt(broker.ports["mqtt"], client_id="c", user="app", password="secret") as client:
            return client.subscribe("news") < 128

    conf = "default_user = app\ndefault_pass = secret\ndefault_permissions.configure = ^$"
    assert "WIDER ACCESS (withheld) access of app in /" in plan(tmp_path, {"rabbitmq.conf": conf})
    source, out, accept = tmp_path / "source", tmp_path / "out", "--accept-wider-access"
    with planned(out, tmp_path / "withheld") as broker:
        assert not subscribes(broker)
    manage(own_isthmus, "migrate", "apply", out)
    assert "written plan" in manage(own_isthmus, "migrate", "apply", out, accept, status=1)
    apply = ("migrate", "apply", source, "--overwrite")
    item, = json.loads(manage(own_isthmus, *apply, "--json", status=2))["wider_access"]
    assert (item["wider_access"], item["outcome"]) == ("exchange_subscriptions", "manual")
    assert not subscribes(own_isthmus)

    assert "WIDER ACCESS (accepted)" in manage(own_isthmus, *apply, accept)
    assert subscribes(own_isthmus)
    isthmus("migrate", "plan", source, "--out", out, "--force", accept)
    with planned(out, tmp_path / "accepted") as broker:
        # The plan's configuration checks the subscription's queue, as RabbitMQ does.
        assert not subscribes(broker)


def test_no_default_listener_replaces_withheld_ones(tmp_path):
    options = ["certfile = c", "cacertfile = a", "verify = verify_peer", "depth = 0"]
    conf = ["listeners.tcp = none", "listeners.ssl.1 = 5671", *(f"ssl_options.{o}" for o in options)]
    assert "does not start" in plan(tmp_path, {"rabbitmq.conf": "\n".join(conf)})
    assert 'amqp = "off"' in (tmp_path / "out/isthmus.toml").read_text()


def test_one_file_is_not_both_acl_and_passwords(tmp_path):
    conf = ANONYMOUS + "acl_file /acl/default\npassword_file /passwd/default"
    report = plan(tmp_path, {"mosquitto.conf": conf, "default": "topic readwrite #"})
    assert "two files have one name" in report
    assert "NAME:HASH" not in report
