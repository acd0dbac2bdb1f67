"""Starting from another broker's configuration, with `--from` and in the image."""

import base64
import contextlib
import hashlib
import json
import os
import shutil
import signal
import socket
import urllib.error
import urllib.request
from pathlib import Path

import pika
import pytest

from broker import LISTENERS, Broker, DidNotStart, binary
from cluster import Cluster
from helpers import eventually, get_all
from node_cli import must, on_node
from ports import Ports

ROOT = Path(__file__).resolve().parents[3]
FREE_HTTP = {"listeners.http": "127.0.0.1:0"}

pytestmark = pytest.mark.single_node("takes its listeners and data directory from the source")


class Planned(Broker):
    """Has no settings but the given ones."""

    def __init__(self, data_dir, source, settings=None):
        super().__init__(data_dir)
        self.source, self.settings = source, FREE_HTTP | (settings or {})

    def command(self):
        return super().command() + (["--from", str(self.source)] if self.source else [])


@pytest.fixture
def ports():
    with Ports() as ports:
        yield ports.take(3)


def write(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return folder


def channel(port, user, password, vhost="/"):
    parameters = pika.ConnectionParameters("127.0.0.1", port, vhost, pika.PlainCredentials(user, password))
    return pika.BlockingConnection(parameters).channel()


def mqtt_accepts(port, user, password):
    def field(text):
        return len(text).to_bytes(2, "big") + text.encode()
    body = field("MQTT") + b"\x04\xc0\x00\x3c" + field(user) + field(user) + field(password)
    with socket.create_connection(("127.0.0.1", port), 20) as client:
        client.sendall(bytes([0x10, len(body)]) + body)
        return client.recv(4) in (b"\x20\x02\x00\x00", b"\x20\x02\x01\x00")


def proxied_login(broker, user, password):
    """A proxy's header makes a request count as remote."""
    url = json.loads((broker.data_dir / "admin.secret").read_text())["url"]
    login = base64.b64encode(f"{user}:{password}".encode()).decode()
    headers = {"authorization": f"Basic {login}", "x-forwarded-for": "127.0.0.1"}
    try:
        return urllib.request.urlopen(urllib.request.Request(f"{url}/api/whoami", headers=headers)).status
    except urllib.error.HTTPError as error:
        return error.code


def users(broker):
    return {user["name"] for user in json.loads(must(broker, "users", "list", "--json"))}


def test_rabbitmq_is_planned_at_every_start_but_its_default_user_is_created_once(tmp_path, ports, monkeypatch):
    monkeypatch.setenv("APP_PASSWORD", "from the environment")
    conf = "listeners.tcp.default = 127.0.0.1:{}\ndefault_user = app\ndefault_pass = $(APP_PASSWORD)\n"
    source = write(tmp_path / "etc", {"rabbitmq.conf": conf.format(ports[0]) + "channel_max_per_node = 60"})
    with Planned(tmp_path / "data", source) as broker:
        assert broker.ports.keys() == {"amqp", "http"}
        assert "channel_max_per_node: " in broker.log()
        channel(ports[0], "app", "from the environment").connection.close()
        assert users(broker) == {"app"}
        must(broker, "users", "delete", "app", "--yes")

        write(source, {"rabbitmq.conf": conf.format(ports[1]) + "cluster_name = edited"})
        broker.restart()
        assert broker.ports["amqp"] == ports[1] and users(broker) == set()


def test_the_data_directory_and_its_backups_need_their_source(tmp_path, ports):
    source = write(tmp_path / "etc", {"rabbitmq.conf": f"listeners.tcp.default = 127.0.0.1:{ports[0]}"})
    with Planned(tmp_path / "data", source) as broker:
        must(broker, "backup", tmp_path / "backup")
    for data in ("data", "backup"):
        with pytest.raises(DidNotStart, match=f"last started from {source}.*--from none"):
            Broker(tmp_path / data).start()
    with Broker(tmp_path / "data", {"source.path": "none"}), pytest.raises(DidNotStart, match="No such file"):
        Planned(tmp_path / "other", tmp_path / "missing").start()
    with Broker(tmp_path / "data") as broker:
        assert users(broker) == {"guest"}


@pytest.mark.parametrize(("line", "reason", "setting"), [
    ("cluster_formation.classic_config.nodes.1 = rabbit@one", "may affect messages", "accept_manual_items"),
    ("loopback_users.created-later = true", "may affect messages", "accept_manual_items"),
    ("ssl_options.depth = 1", "Access would be wider", "accept_wider_access"),
])
def test_a_start_is_refused_with_the_report(tmp_path, ports, certificates, line, reason, setting):
    tls = {"certfile": "server.pem", "keyfile": "server.key", "cacertfile": "ca.pem"}
    lines = [f"listeners.tcp.1 = 127.0.0.1:{ports[0]}", f"listeners.ssl.1 = 127.0.0.1:{ports[1]}", line,
             "ssl_options.verify = verify_peer", *(f"ssl_options.{key} = {certificates / name}" for key, name in tls.items())]
    source = write(tmp_path / "etc", {"rabbitmq.conf": "\n".join(lines)})
    with pytest.raises(DidNotStart, match=f"(?s)Items: .*{reason}.*{setting.upper()}"):
        Planned(tmp_path / "data", source).start()
    assert not (tmp_path / "data").exists()
    with Planned(tmp_path / "data", source, {f"source.{setting}": "true"}) as broker:
        assert broker.ports["amqps"] == ports[1]


def mosquitto_passwords(*names):
    """Each password is "secret"."""
    salt = b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", b"secret", salt, 101)
    return "".join(f"{name}:$7$101${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}\n"
                   for name in names)


def test_mosquittos_users_follow_its_password_file(tmp_path, ports):
    conf = f"listener {ports[0]} 127.0.0.1\nallow_anonymous false # devices log in\npassword_file {tmp_path}/secrets/passwd\n"
    source = write(tmp_path, {"etc/mosquitto.conf": conf, "secrets/passwd": mosquitto_passwords("kept", "lost")})
    with Planned(tmp_path / "data", source / "etc") as broker:
        assert mqtt_accepts(ports[0], "lost", "secret") and not mqtt_accepts(ports[0], "kept", "wrong")
        must(broker, "add_user", "operator", "secret", program="rabbitmqctl")

        write(source, {"secrets/passwd": mosquitto_passwords("kept")})
        assert users(broker.restart()) == {"kept", "operator"}
        assert mqtt_accepts(ports[0], "kept", "secret") and not mqtt_accepts(ports[0], "lost", "secret")

        # Its persistent session must not reserve the name.
        write(source, {"secrets/passwd": mosquitto_passwords("kept", "lost")})
        broker.restart()
        assert mqtt_accepts(ports[0], "lost", "secret")


def test_sighup_revokes_users_unless_settings_have_changed(tmp_path, ports):
    def reload(expected):
        before = broker.log().count(expected)
        broker.process.send_signal(signal.SIGHUP)
        eventually(lambda: broker.log().count(expected) > before, 30)

    conf = "listener {} 127.0.0.1\npassword_file passwd\n"
    source = write(tmp_path / "etc", {"mosquitto.conf": conf.format(ports[0]), "passwd": mosquitto_passwords("kept", "lost")})
    with Planned(tmp_path / "data", source) as broker:
        assert mqtt_accepts(ports[0], "lost", "secret")
        write(source, {"passwd": mosquitto_passwords("kept", "new")})
        reload("reloaded the source")
        assert [mqtt_accepts(ports[0], name, "secret") for name in ("kept", "lost", "new")] == [True, False, True]

        write(source, {"mosquitto.conf": conf.format(ports[1]), "passwd": mosquitto_passwords("later")})
        reload("needs a restart")
        write(source, {"mosquitto.conf": conf.format(ports[0])})
        (source / "passwd").unlink()
        reload("cannot reload the source")
        assert users(broker) == {"kept", "new"}
        eventually(lambda: reload_failures(broker), 30)


def test_edits_of_a_mosquitto_bridge_keep_its_backlog_and_end_its_old_filters(tmp_path, ports):
    def configure(*topics):
        lines = [f"listener {ports[0]} 127.0.0.1", "allow_anonymous true", "connection cloud", f"address 127.0.0.1:{ports[1]}",
                 "remote_username guest", "remote_password guest", *(f"topic {topic}" for topic in topics)]
        return write(tmp_path / "etc", {"mosquitto.conf": "\n".join(lines)})

    def is_routed(key):
        return on_node(edge, "publish", "--exchange", "amq.topic", key, key)[0] == 0

    source = configure('temp/# out 1 "" site/', 'alarm/# out 1 "" urgent/')
    with Broker(tmp_path / "cloud", {"listeners.mqtt": f"127.0.0.1:{ports[1]}"}) as cloud:
        inbox = channel(cloud.ports["amqp"], "guest", "guest")
        inbox.queue_declare("all", durable=True)
        inbox.queue_bind("all", "amq.topic", "#")
        cloud.stop()
        with Planned(tmp_path / "edge", source, {"definitions.start_bridges": "true"}) as edge:
            eventually(lambda: is_routed("temp.a"))
            eventually(lambda: is_routed("alarm.a"))
            configure('door/# out 1 "" doors/', 'temp/# out 1 "" site/')
            edge.restart()
            inbox, keys = channel(cloud.start().ports["amqp"], "guest", "guest"), set()

            def has_arrived():
                method = inbox.basic_get("all", auto_ack=True)[0]
                keys.update([method.routing_key] if method else [])
                return len(keys) == 2
            eventually(has_arrived, 60)
            assert keys == {"site.temp.a", "urgent.alarm.a"}
            eventually(lambda: "alarm" not in must(edge, "bindings", "list"), 30)
            assert len(json.loads(must(edge, "bridges", "list", "--json"))) == 2


ACTIVEMQ = """<beans xmlns="http://www.springframework.org/schema/beans">
<broker xmlns="http://activemq.apache.org/schema/core" brokerName="main">
  <destinations><queue physicalName="orders"/></destinations>
  <plugins><simpleAuthenticationPlugin><users>
    <authenticationUser username="app" password="secret" groups="users"/>
  </users></simpleAuthenticationPlugin></plugins>
  <transportConnectors><transportConnector name="openwire" uri="tcp://127.0.0.1:PORT"/></transportConnectors>
</broker></beans>"""
ARTEMIS = """<configuration xmlns="urn:activemq"><core xmlns="urn:activemq:core">
  <security-enabled>false</security-enabled>
  <acceptors><acceptor name="amqp">tcp://127.0.0.1:PORT?protocols=AMQP</acceptor></acceptors>
  <addresses><address name="orders"><anycast><queue name="orders"/></anycast></address></addresses>
</core></configuration>"""
ELASTICMQ = 'rest-sqs { bind-port = PORT, bind-hostname = "127.0.0.1" }\nqueues { orders {} }'


@pytest.mark.parametrize(("name", "text"), [
    ("activemq.xml", ACTIVEMQ), ("broker.xml", ARTEMIS), ("elasticmq.conf", ELASTICMQ),
], ids=["activemq", "artemis", "elasticmq"])
def test_other_kinds_start_and_declare_only_their_queues_again(tmp_path, ports, name, text):
    source = write(tmp_path / "etc", {name: text.replace("PORT", str(ports[0]))})
    with Planned(tmp_path / "data", source / name) as broker:
        assert ports[0] in broker.ports.values()
        must(broker, "queues", "delete", "orders", "--yes")
        assert "definitions imported" not in broker.restart().log()
        eventually(lambda: "orders" in must(broker, "queues", "list"))


AUTHORIZED = ACTIVEMQ.replace("</plugins>", """<authorizationPlugin><map><authorizationMap><authorizationEntries>
    <authorizationEntry queue="orders" read="users" write="users" admin="users"/>
  </authorizationEntries></authorizationMap></map></authorizationPlugin></plugins>""")
SECURED_ARTEMIS = ARTEMIS.replace("<security-enabled>false</security-enabled>", """<security-settings>
  <security-setting match="orders"><permission type="send" roles="users"/></security-setting></security-settings>""")
RABBITMQ = {
    "rabbitmq.conf": "listeners.tcp.default = 127.0.0.1:PORT\nload_definitions = shop.json\n",
    "shop.json": json.dumps({
        "vhosts": [{"name": "/"}], "users": [{"name": "app", "password": "secret", "tags": ""}],
        "permissions": [{"user": "app", "vhost": "/", "configure": "^a", "write": "^a", "read": "^a"}],
    }),
}
MOSQUITTO = {
    "mosquitto.conf": "listener PORT 127.0.0.1\npassword_file passwd\nacl_file acl\n",
    "passwd": mosquitto_passwords("app"), "acl": "user app\ntopic readwrite a/#\n",
}
ACCEPT = {"source.accept_manual_items": "true"}


def access(broker):
    exported = json.loads(must(broker, "definitions", "export"))
    return [exported.get(section) for section in ("users", "permissions", "topic_permissions")]


def reload_failures(broker):
    findings = json.loads(on_node(broker, "status", "--json")[1])["findings"]
    return [finding["reason"] for finding in findings if finding["kind"] == "reload_failed"]


def sighup(broker):
    before = broker.log().count(" the source configuration")
    broker.process.send_signal(signal.SIGHUP)
    eventually(lambda: broker.log().count(" the source configuration") > before, 30)


@pytest.mark.parametrize(("files", "right", "wrong", "settings"), [
    ({"activemq.xml": AUTHORIZED}, "authorizationPlugin", "authorisationPlugin", ACCEPT),
    ({"activemq.xml": AUTHORIZED}, 'read="', 'raed="', ACCEPT),
    ({"activemq.xml": AUTHORIZED}, "<authenticationUser ", "<authenticationUsr ", ACCEPT),
    ({"broker.xml": SECURED_ARTEMIS, "artemis-users.properties": "app=secret", "artemis-roles.properties": "users=app"},
     "<permission ", "<permision ", ACCEPT),
    (MOSQUITTO, "app:$7$", "app $7$", ACCEPT),
    (MOSQUITTO, "topic readwrite a/#", "topic deny ${UNSET}", ACCEPT),
    (RABBITMQ, '"password"', '"pasword"', {}),
], ids=["activemq-plugin", "activemq-entry", "activemq-user", "artemis", "mosquitto-user", "mosquitto-acl", "rabbitmq"])
def test_a_typing_error_changes_no_access_and_is_reported(tmp_path, ports, files, right, wrong, settings):
    def configure(text):
        return write(tmp_path / "etc", {name: it.replace("PORT", str(ports[0])).replace(right, text) for name, it in files.items()})

    with Planned(tmp_path / "data", configure(right), settings) as broker:
        before = access(broker)
        assert before[1]
        configure(wrong)
        for apply in sighup, Planned.restart:
            apply(broker)
            assert access(broker) == before
            eventually(lambda: "new manual or unsupported items" in str(reload_failures(broker)), 30)
        configure(right)
        sighup(broker)
        eventually(lambda: not reload_failures(broker), 30)


def test_known_manual_items_stay_accepted_and_new_ones_can_be(tmp_path, ports):
    def configure(lines, *names):
        conf = f"{lines}\nlistener {ports[0]} 127.0.0.1\npassword_file passwd\nacl_file acl\n"
        write(tmp_path / "etc", {"mosquitto.conf": conf, "passwd": mosquitto_passwords(*names), "acl": "pattern a/%u"})

    configure("unheard_of 1", "kept", "lost")
    with Planned(tmp_path / "data", tmp_path / "etc", ACCEPT) as broker:
        configure("\nunheard_of 1", "kept")
        sighup(broker)
        assert users(broker) == {"kept"}
        configure("unheard_of 1\nnever_seen 1", "kept", "new")
        sighup(broker)
        assert users(broker) == {"kept"}
        (broker.data_dir / "SOURCE_ITEMS").unlink()
        sighup(broker)
        assert users(broker) == {"kept", "new"}

        # The previous users may rely on the previous settings.
        broker.stop()
        conf = tmp_path / "etc/mosquitto.conf"
        conf.write_text(conf.read_text().replace("acl_file", "acl_flie"))
        with pytest.raises(DidNotStart, match="new manual or unsupported items.*SOURCE_ITEMS"):
            broker.start()
        conf.write_text(conf.read_text().replace("acl_flie", "acl_file"))
        broker.start()


def test_a_restored_backup_accepts_no_new_items(tmp_path, ports):
    def configure(text):
        return write(tmp_path / "etc", {"activemq.xml": text.replace("PORT", str(ports[0]))})

    with Planned(tmp_path / "data", configure(AUTHORIZED), ACCEPT) as broker:
        before = access(broker)
        must(broker, "backup", tmp_path / "backup")
    with Planned(tmp_path / "backup", configure(AUTHORIZED.replace('read="', 'raed="')), ACCEPT) as restored:
        assert access(restored) == before
        eventually(lambda: "new manual or unsupported items" in str(reload_failures(restored)), 30)


@pytest.mark.heavy
def test_a_new_node_accepts_no_new_items(tmp_path):
    def configure(number, text):
        xml = text.replace("PORT", str(listeners[number - 1]))
        return write(tmp_path / f"etc-{number}", {"activemq.xml": xml})

    cluster = Cluster(tmp_path, ACCEPT)
    listeners = cluster.ports.take(3)
    cluster.own_settings = {number: {"source.path": configure(number, AUTHORIZED)} for number in (1, 2, 3)}
    cluster.lay_out()
    with contextlib.closing(cluster):
        cluster.start_nodes(1, 2, 3)
        leader, new = cluster.leader(), cluster.standby()
        eventually(lambda: "definitions imported" in "".join(node.log() for node in cluster.running), 30)
        eventually(lambda: on_node(leader, "users", "list")[0] == 0, 30)
        before = access(leader)
        assert before[1]
        new.kill()
        new.wipe()
        configure(new.number, AUTHORIZED.replace('read="', 'raed="'))
        new.start()
        eventually(lambda: "new manual or unsupported items" in str(reload_failures(leader)), 60)
        sighup(new)
        assert access(leader) == before

        (new.data_dir / "SOURCE_ITEMS").unlink()
        sighup(new)
        assert access(leader) != before
        eventually(lambda: not reload_failures(leader), 30)


class Image(Broker):
    """The image's files below `root`, with its volumes as Docker mounts them."""

    def __init__(self, root, ports):
        super().__init__(root / "var/lib/isthmus")
        self.root, self.settings = root, {}
        defaults = f'data_dir = "{self.data_dir}"\nstorage.segment_bytes = "4 MiB"'
        listeners = "[listeners]\n" + "".join(f'{name} = "127.0.0.1:0"\n' for name in LISTENERS)
        write(root, {"usr/share/isthmus/defaults.toml": defaults, "etc/isthmus/isthmus.toml": defaults,
                     "usr/share/isthmus/listeners.toml": listeners,
                     "etc/rabbitmq/conf.d/10-defaults.conf": (ROOT / "packaging/container/10-defaults.conf").read_text()})
        self.conf = f"listeners.tcp.default = 127.0.0.1:{ports[0]}\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {ports[1]}\n"
        self.extra_env = {"ISTHMUS_IMAGE_ROOT": str(root), "ISTHMUS_CONFIG": f"{root}/etc/isthmus/isthmus.toml",
                          "ISTHMUS_CONFIG_DEFAULTS": f"{root}/usr/share/isthmus/defaults.toml"}
        self.mount()

    def mount(self, *volumes):
        lines = [f"1 0 8:1 /volumes/{'a1' * 32}/_data {self.root}/var/lib/isthmus rw - ext4 disk rw"]
        for volume in volumes:
            (self.root / volume).mkdir(parents=True, exist_ok=True)
            lines.append(f"2 0 8:1 /volumes/shop_broker/_data {self.root / volume} rw - ext4 disk rw")
        write(self.root, {"proc/self/mountinfo": "\n".join(lines)})

    def configure(self, conf="", **files):
        write(self.root / "etc/rabbitmq", {"rabbitmq.conf": self.conf + conf, "enabled_plugins": "[rabbitmq_management]."} | files)

    def command(self):
        return [str(binary()), "serve"]

    def run(self, *words, **options):
        return must(self, *words, **options, **self.extra_env)


@pytest.fixture
def image(tmp_path, ports):
    image = Image(tmp_path, ports)
    yield image
    if image.process and image.process.poll() is None:
        image.kill()


def test_the_image_provisions_from_mounted_files(image, ports):
    shovel = {"src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out"}
    definitions = {
        "vhosts": [{"name": "/"}], "users": [{"name": "app", "password": "secret", "tags": ""}],
        "permissions": [{"user": "app", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
        "queues": [{"vhost": "/", "name": name, "durable": True, "arguments": {}} for name in ("in", "out")],
        "parameters": [{"vhost": "/", "component": "shovel", "name": "move", "value": shovel}],
    }
    image.configure(**{"shop.json": definitions})
    image.extra_env |= {"RABBITMQ_DEFAULT_USER": "unused", "RABBITMQ_DEFAULT_PASS": "unused",
                        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": '+S 2 -rabbit load_definitions "shop.json"'}
    image.start()
    assert image.ports == {"amqp": ports[0], "http": ports[1]}
    assert "has no effect" not in image.log()
    image.run("health")
    assert image.run("-s", "list_users", program="rabbitmqctl").split() == ["app", "[]"]
    app = channel(ports[0], "app", "secret")
    app.basic_publish("", "in", b"order")
    eventually(lambda: get_all(app, "out"))

    image.stop()
    del image.extra_env["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"]
    # Docker mounts a directory in place of a missing host file.
    (image.root / "etc/rabbitmq/rabbitmq.conf").unlink()
    (image.root / "etc/rabbitmq/rabbitmq.conf").mkdir()
    with pytest.raises(DidNotStart, match=r"rabbitmq\.conf: not a regular file"):
        image.start()
    shutil.rmtree(image.root / "etc/rabbitmq")
    with pytest.raises(DidNotStart, match="ISTHMUS__SOURCE__PATH=none"):
        image.start()


@pytest.mark.parametrize("is_configured", [False, True])
def test_remote_guest_needs_the_variable_that_the_log_names(image, is_configured):
    if is_configured:
        image.configure("loopback_users.guest = false")
    image.start()
    assert proxied_login(image, "guest", "guest") == 401
    eventually(lambda: any("login refused" in line and "ISTHMUS__AUTH__REMOTE_GUEST=true" in line for line in image.output))
    image.extra_env["ISTHMUS__AUTH__REMOTE_GUEST"] = "true"
    assert proxied_login(image.restart(), "guest", "guest") == 200
    del image.extra_env["ISTHMUS__AUTH__REMOTE_GUEST"]
    assert proxied_login(image.restart(), "guest", "guest") == 401


@pytest.mark.parametrize("is_configured", [False, True])
def test_a_password_alone_is_guests(image, is_configured):
    if is_configured:
        image.configure("default_pass = overridden", **{"definitions.json": {"users": [{"name": "unread", "password": "x"}]}})
    image.extra_env["RABBITMQ_DEFAULT_PASS"] = "${not a placeholder}"
    image.start()
    assert proxied_login(image, "guest", "${not a placeholder}") == 200
    assert "unread" not in image.run("users", "list")
    assert ("no setting names it" in image.log()) == is_configured


def test_plugins_that_a_script_enables_open_their_listeners(image, ports):
    def plugins(*words):
        return on_node(image, *words, program="rabbitmq-plugins", **image.extra_env)[0]

    image.configure(f"stomp.listeners.tcp.1 = 127.0.0.1:{ports[2]}")
    assert plugins("is_enabled", "--offline", "rabbitmq_stomp") == 69
    assert plugins("enable", "rabbitmq_stomp", "rabbitmq_web_stomp_examples") == 0
    assert plugins("enable", "rabbitmq_stump") == 70
    assert image.start().ports["stomp"] == ports[2]
    assert plugins("enable", "rabbitmq_stomp") == 0
    assert plugins("disable", "rabbitmq_stomp") == 69
    assert "stomp" not in image.restart().ports


def test_mounted_files_do_not_change_a_broker_with_data_or_its_own_configuration(image):
    image.start()
    image.configure()
    assert "mqtt" in image.restart().ports and "this configuration is not used" in image.log()
    image.stop()
    shutil.rmtree(image.data_dir)
    write(image.root, {"etc/isthmus/isthmus.toml": 'log.format = "text"'})
    assert "mqtt" in image.start().ports and "this configuration is not used" in image.log()


def test_the_data_goes_to_the_old_brokers_volume(image):
    image.mount("var/lib/rabbitmq")
    write(image.root, {"var/lib/rabbitmq/mnesia/rabbit@shop/cluster_nodes.config": ""})
    image.start()
    assert "its messages need a move" in image.log()
    assert (image.root / "var/lib/rabbitmq/isthmus/FORMAT").exists() and not image.data_dir.exists()


def test_a_volume_that_cannot_be_written_prevents_the_first_start(image, monkeypatch):
    image.mount("mosquitto/data")
    (image.root / "mosquitto/data").chmod(0o555)
    if os.geteuid() == 0:
        # Root could write to it anyway.
        command = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override", *image.command()]
        monkeypatch.setattr(image, "command", lambda: command)
    with pytest.raises(DidNotStart, match=r"cannot write to the volume at .*mosquitto/data.*chown.*ISTHMUS__DATA_DIR"):
        image.start()
    assert not image.data_dir.exists()
    image.extra_env["ISTHMUS__DATA_DIR"] = str(image.data_dir)
    image.start()
    assert (image.data_dir / "FORMAT").exists()


def test_a_volume_that_holds_no_data_is_reported(image):
    image.start()
    image.mount("mosquitto/data")
    image.restart()
    assert "lost when the container is removed" in image.log()
    eventually(lambda: "lost when the container is removed" in image.run("status"), 30)
