"""The same clients are allowed and refused by Mosquitto, and by Isthmus started from its plan."""

import contextlib
import getpass
import random
import subprocess

import pika
import pytest

from broker import binary
from helpers import eventually
from migrate.from_plan import Plan
from mqttclient import Client, Refused, tls_context
from peers import Mosquitto
from rawmqtt import Mqtt
from rawstomp import Stomp
from with_rabbitmq import free_ports

pytestmark = pytest.mark.soak_only

PASSWORD = "open-sesame"


class Configured(Mosquitto):
    """Mosquitto on a folder of the test's."""

    def __init__(self, directory, config, ports=1, **files):
        super().__init__(directory)
        self.folder = directory / "conf"
        self.folder.mkdir(parents=True)
        self.ports = dict(enumerate(free_ports(ports)))
        config = f"user {getpass.getuser()}\n" + config.format(*self.ports.values(), d=self.folder)
        for name, text in (files | {"mosquitto.conf": config}).items():
            (self.folder / name).write_text(text)
            if name.startswith("passwd"):
                subprocess.run(["mosquitto_passwd", "-U", self.folder / name], check=True)

    def command(self):
        return [self._path(), "-c", str(self.folder / "mosquitto.conf")]

    @contextlib.contextmanager
    def running(self):
        self.start()
        try:
            yield self
        finally:
            self.stop()

    def plan(self):
        plan = Plan(self.folder, self.directory / "plan")
        assert PASSWORD not in plan.printed + (plan.out / "definitions.json").read_text()
        return plan

    def observed(self, observe):
        """What `observe` returns with Mosquitto, and with Isthmus on the same ports."""
        with self.running():
            before = observe(*self.ports.values())
        with self.plan().broker():
            return before, observe(*self.ports.values())


def passwords(*users):
    return "".join(f"{user}:{PASSWORD}\n" for user in users)


def connect(port, user, client_id="", **options):
    options.setdefault("password", user and PASSWORD)
    return Mqtt(port, client_id=client_id, user=user, **options)


def admits(port, user, **options):
    try:
        with connect(port, user, **options) as client:
            return client.reason == 0
    except (OSError, AssertionError):
        return False


def received(client, quiet_s):
    topics = set()
    while not client.receives_nothing(quiet_s):
        topics.add(client.receive().topic)
    return topics


def rights(port, clients, topics):
    """The topics that each (user, client id) may write and read. `root` may use all."""
    with contextlib.ExitStack() as stack:
        connected = {each: stack.enter_context(connect(port, *each)) for each in clients}
        written = {each: {topic for topic in topics if client.publish(topic, b"") < 128}
                   for each, client in connected.items()}
        for client in connected.values():
            assert client.subscribe("#", qos=0) == 0
            assert client.subscribe("$SYS/broker/version", qos=0) == 0
        with connect(port, "root") as root:
            assert root.subscribe("#", qos=0) == 0
            assert all(root.publish(topic, b"") < 128 for topic in topics)
            assert received(root, 1.5) == set(topics)
        return {each: (written[each], received(client, 0.05)) for each, client in connected.items()}


ACL = """\
topic read public/#
topic deny public/staff/#

user root
topic #
topic read $SYS/#

user plant
topic readwrite plant/+/temp
topic write v1.0/*/%u
topic read with space/#

user auditor
topic read #
topic deny admin/#
topic deny +/secret

user a.b
topic write shared/closed

user odd+name
topic read plant/1/temp

user muted
topic deny #

pattern readwrite users/%u/#
pattern write devices/%c/state
pattern readwrite shared/#
pattern deny shared/closed
"""
TOPICS = [
    "public", "public/news", "public/staff", "public/staff/pay", "publicity", "plant/1/temp",
    "plant//temp", "plant/1/2/temp", "plant/1.5/temp", "plant.1.temp", "v1.0/*/%u", "v1.0/x/%u",
    "v1/0/*/%u", "v1.0/*/plant", "with space/x", "admin", "admin/x", "administrator", "x/secret",
    "x/y/secret", "users/plant", "users/plant/x", "users/a.b/x", "users/a/b/x", "users//x",
    "users/anonymous-mqtt/x", "devices/d1/state", "devices/d2/state", "shared/open",
    "shared/closed", "/public",
]
WITH_ACL = """\
listener {0} 127.0.0.1
allow_anonymous true
sys_interval 1
password_file {d}/passwd
acl_file {d}/acl
"""


def test_logins_and_topics_are_the_same(tmp_path):
    users = ["plant", "auditor", "a.b", "odd+name", "muted", "unlisted"]
    old = Configured(tmp_path, WITH_ACL, acl=ACL, passwd=passwords("root", *users))
    clients = [(user, f"d{number}") for number, user in enumerate([*users, None, "root"], 1)]

    def observe(port):
        logins = [admits(port, "plant"), admits(port, None), admits(port, "plant", password="x"),
                  admits(port, "nobody"), admits(port, "guest", password="guest"),
                  admits(port, "anonymous-mqtt", password="")]
        return logins, rights(port, clients, TOPICS)

    before, after = old.observed(observe)
    assert after == before
    logins, topics = after
    assert logins == [True, True, False, False, False, False]
    assert topics[None, "d7"][1] == {"public", "public/news", "shared/open"}
    assert "$SYS/broker/version" in topics["root", "d8"][1]


def test_dollar_topics_need_a_rule_that_names_them(tmp_path):
    acl = "user root\ntopic #\ntopic +/other\npattern write $aws/%u\n"
    old = Configured(tmp_path, WITH_ACL, acl=acl, passwd=passwords("root"))

    def observe(port):
        with connect(port, "root") as root:
            return [root.publish(topic, b"") < 128 for topic in ("$aws/root", "$aws/other", "a")]

    before, after = old.observed(observe)
    assert after == before == [True, False, True]


def test_client_ids_with_separators_and_wildcards(tmp_path):
    acl = "user root\ntopic #\npattern readwrite own/%c/#\npattern deny own/%c/key\n"
    old = Configured(tmp_path, WITH_ACL, acl=acl, passwd=passwords("root"))
    names = ["a", "a.b", "a/b", "a*b", "*", "a.*", "%u"]
    clients = [(None, name) for name in [*names, "a+b", "+", "#"]]
    topics = [f"own/{name}/{leaf}" for name in names for leaf in ("state", "key")]
    before, after = old.observed(lambda port: rights(port, clients, topics))
    assert after == before
    assert after[None, "a.b"] == ({"own/a.b/state"}, {"own/a.b/state"})


def test_a_repeated_user_has_the_same_password(tmp_path):
    old = Configured(tmp_path, WITH_ACL, acl=ACL, passwd="plant:first\nplant:second\n")
    before, after = old.observed(
        lambda port: [admits(port, "plant", password=each) for each in ("first", "second")])
    assert after == before
    assert after.count(True) == 1


@pytest.mark.parametrize("seed", range(3))
def test_random_acls_allow_the_same(tmp_path, seed):
    chance = random.Random(seed)
    users = [f"u{number}" for number in range(12)]
    words = ["a", "b", "a.b", "*", "", "u1", "d2"]

    def rule(kind, more):
        levels = chance.choices([*words, "+", "+", "+", *more], k=chance.randint(0, 2))
        text = "/".join(levels + chance.choice([[], ["#"]])) or "#"
        return f"{kind} {chance.choice(['read', 'write', 'readwrite', 'deny'])} {text}\n"

    acl = "".join(rule("topic", []) for _ in range(4)) + "user root\ntopic #\n"
    for user in users:
        acl += f"user {user}\n" + "".join(rule("topic", []) for _ in range(chance.randint(0, 6)))
    acl += "".join(rule("pattern", ["%u", "%c"] * 2) for _ in range(6))
    topics = {"/".join(chance.choices(words, k=chance.randint(1, 3))) for _ in range(90)} - {""}
    clients = [(user, f"d{number}") for number, user in enumerate([*users, None])]
    old = Configured(tmp_path, WITH_ACL, acl=acl, passwd=passwords("root", *users))
    before, after = old.observed(lambda port: rights(port, clients, topics))
    assert after == before
    assert len({frozenset(read) for _, read in after.values()}) > 3


def test_other_protocols_get_no_more_than_mqtt(tmp_path):
    config = WITH_ACL + "listener {1} 127.0.0.1\nprotocol websockets\n"
    old = Configured(tmp_path, config, ports=2, acl=ACL, passwd=passwords("plant", "auditor"))
    port = old.ports[1]

    def subscribes(user, destination):
        with Stomp(port, login=user, passcode=PASSWORD) as client:
            client.send("SUBSCRIBE", destination=destination, id="s", receipt="r")
            return client.read().command == "RECEIPT"

    with old.plan().broker():
        with Client(port, user="plant", password=PASSWORD, transport="websockets") as client:
            assert client.publish("plant/1/temp") in ("Success", "No matching subscribers")
        assert subscribes("plant", "/topic/plant.1.temp")
        assert subscribes("auditor", "/topic/news")
        for user, destination in [("plant", "/topic/plant.#.temp"), ("plant", "/topic/shared.*"),
                                  ("auditor", "/topic/#"), ("auditor", "/topic/>"),
                                  ("auditor", "/topic/x.*"), ("auditor", "/topic/a,/topic/admin"),
                                  ("auditor", "/queue/q"), ("auditor", "/exchange/amq.fanout/")]:
            assert not subscribes(user, destination), destination
        login = pika.PlainCredentials("plant", PASSWORD)
        with pika.BlockingConnection(pika.ConnectionParameters(port=port, credentials=login)) as amqp:
            for attempt in (lambda channel: channel.queue_declare(""),
                            lambda channel: channel.exchange_declare("x"),
                            lambda channel: channel.basic_publish("", "q", b"")):
                channel = amqp.channel()
                channel.confirm_delivery()
                with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                    attempt(channel)


def test_settings_per_listener_never_add_rights(tmp_path):
    config = ("per_listener_settings true\n"
              "listener {0} 127.0.0.1\nallow_anonymous true\npassword_file {d}/passwd\n"
              "listener {1} 127.0.0.1\npassword_file {d}/passwd\nacl_file {d}/acl\n")
    old = Configured(tmp_path, config, ports=2, acl=ACL, passwd=passwords("root", "plant"))

    def observe(inner, outer):
        return (admits(inner, None), admits(outer, None), rights(outer, [("plant", "d1")], TOPICS))

    before, after = old.observed(observe)
    assert after == before
    assert after[:2] == (True, False)


@pytest.mark.parametrize("has_identity", [True, False])
def test_client_certificates_are_required_and_replace_passwords_only_as_before(tmp_path, has_identity):
    certificates = tmp_path / "certificates"
    subprocess.run([binary(), "certs", "dev", "--out", certificates], check=True)
    subject = subprocess.check_output(
        ["openssl", "x509", "-in", certificates / "client.pem", "-noout", "-subject", "-nameopt",
         "multiline"], text=True)
    name = subject.split("commonName")[1].split("=")[1].strip()
    config = (f"listener {{0}} 127.0.0.1\ncafile {certificates}/ca.pem\nrequire_certificate true\n"
              f"certfile {certificates}/server.pem\nkeyfile {certificates}/server.key\n"
              f"use_identity_as_username {str(has_identity).lower()}\npassword_file {{d}}/passwd\n")
    old = Configured(tmp_path, config, passwd=passwords(name))

    def observe(port):
        known, unknown = tls_context(certificates, is_known=True), tls_context(certificates)
        return (admits(port, None, context=known), admits(port, name, context=unknown),
                has_identity or admits(port, name, context=known))

    before, after = old.observed(observe)
    assert after == before == (has_identity, False, True)


def test_dynamic_security_clients_keep_their_passwords_and_get_no_permissions(tmp_path):
    config = ("listener {0} 127.0.0.1\nplugin mosquitto_dynamic_security.so\n"
              "plugin_opt_config_file {d}/dynamic-security.json\n")
    old = Configured(tmp_path, config)
    subprocess.run(["mosquitto_ctrl", "dynsec", "init", old.folder / "dynamic-security.json",
                    "operator", PASSWORD], check=True)
    plan = old.plan()
    assert plan.item("client operator")["outcome"] == "manual"
    with plan.broker() as broker:
        with pytest.raises(Refused):
            Client(old.ports[0], user="operator", password=PASSWORD).connect()
        plan.command(broker, "permissions", "create", "operator", "--read", "amq.topic")
        assert admits(old.ports[0], "operator")


def test_bridges_are_paused_and_then_map_topics_as_before(tmp_path):
    hub = Configured(tmp_path / "hub", "listener {0} 127.0.0.1\npassword_file {d}/passwd\n",
                     passwd=passwords("root", "edge"))
    config = ("listener {0} 127.0.0.1\nallow_anonymous true\nconnection up.link\n"
              f"address 127.0.0.1:{hub.ports[0]}\nremote_username edge\nremote_password {PASSWORD}\n"
              "notifications false\nbridge_protocol_version mqttv50\nkeepalive_interval 30\n"
              'topic up/# out 1 local/ site/v1.0/\ntopic down/+ in 1 "" site/v1.0/\n'
              "topic sync/# both 1\n")
    old = Configured(tmp_path / "edge", config)

    def observe():
        with connect(old.ports[0], None) as near, connect(hub.ports[0], "root") as far:
            assert near.subscribe("#", qos=0) == far.subscribe("#", qos=0) == 0
            for topic in ("local/up/a.b", "up/x", "sync/near"):
                near.publish(topic, b"")
            for topic in ("site/v1.0/down/c", "site/v1.0/down/c/d", "sync/far"):
                far.publish(topic, b"")
            return received(near, 1), received(far, 0.3)

    with hub.running():
        with old.running():
            eventually(lambda: "down/c" in observe()[0])
            before = observe()
        assert "site/v1.0/up/a.b" in before[1]
        plan = old.plan()
        with plan.broker() as broker:
            near, far = observe()
            assert not near & far
            for name in ("1-out", "2-in", "3-in", "3-out"):
                plan.command(broker, "bridges", "resume", f"up-link-{name}")
            eventually(lambda: observe() == before)
