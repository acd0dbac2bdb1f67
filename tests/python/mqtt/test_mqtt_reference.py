"""The same clients, password file and access rules against Isthmus and Debian's Mosquitto."""

import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker, binary
from helpers import eventually
from peers import Mosquitto
from rawmqtt import CONNACK, CONNECT, Mqtt, packet, text
from test_mqtt import api

pytestmark = [
    pytest.mark.mosquitto,
    pytest.mark.skipif(
        not (Mosquitto.is_installed() and shutil.which("mosquitto_passwd")),
        reason="mosquitto is not installed: make test-peers installs it",
    ),
]

HASHES = {"writer": "sha512-pbkdf2", "reader": "sha512", "changing": "sha512-pbkdf2"}
# The first levels of the topics that each user may read. None is the anonymous user.
READABLE: dict[str | None, str] = {None: "public", "reader": "open", "changing": "open"}


def password_file(directory: Path) -> Path:
    path = directory / "passwd"
    path.touch(0o600)
    for user, algorithm in HASHES.items():
        subprocess.run(
            ["mosquitto_passwd", "-H", algorithm, "-b", path, user, "sécret"], check=True
        )
    return path


class MosquittoWithAcl(Mosquitto):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.readable = dict(READABLE)

    def command(self) -> list[str]:
        command: list[str] = super().command()
        self.write_acl()
        with (self.directory / "mosquitto.conf").open("a") as config:
            # As root it would switch to a user that cannot read the files.
            config.write(f"user root\nacl_file {self.directory / 'acl'}\nlog_type information\n")
            config.write(f"password_file {password_file(self.directory)}\n")
        return command

    def write_acl(self) -> None:
        rules = [
            (f"user {user}\n" if user else "") + f"topic read {level}/#\n"
            for user, level in self.readable.items()
        ]
        rules += ["user writer\ntopic readwrite #\n", "pattern read own/%c/#\n"]
        (self.directory / "acl").write_text("".join(rules))

    def allow(self, user: str, level: str) -> None:
        def reloads() -> int:
            return int((self.directory / "output").read_text().count("Reloading config"))

        self.readable[user], before = level, reloads()
        self.write_acl()
        self.process.send_signal(signal.SIGHUP)
        eventually(lambda: reloads() > before)


class IsthmusWithAcl(Broker):
    def __init__(self, directory: Path) -> None:
        settings = {"mqtt.authorize_deliveries": "true", "listeners.anonymous_users": "mqtt=nobody"}
        super().__init__(directory / "data", settings)

    def start(self) -> "IsthmusWithAcl":
        super().start()
        users = [binary(), "users", "--url", f"http://127.0.0.1:{self.ports['http']}"]
        for words in (
            ["import", password_file(self.data_dir.parent)],
            ["create", "nobody", "--no-password"],
        ):
            subprocess.run([*users, *words, "--full-access", "/"], check=True)
        for user, level in READABLE.items():
            self.allow(user or "nobody", level)
        return self

    def allow(self, user: str, level: str) -> None:
        read = rf"^({level}|own\.{{client_id}})(\.|$)"
        body = {"exchange": "amq.topic", "write": "", "read": read}
        api(self, "PUT", f"topic-permissions/%2F/{user}", body)


Server = IsthmusWithAcl | MosquittoWithAcl


@pytest.fixture(scope="module", params=[IsthmusWithAcl, MosquittoWithAcl])
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Server]:
    started = request.param(tmp_path_factory.mktemp("acl")).start()
    yield started
    started.stop()


def connect(
    server: Server, user: str | None, client_id: str = "", version: int = 5, lasts_s: int = 0
) -> Mqtt:
    password = user and "sécret"
    client = Mqtt(
        server.ports["mqtt"], version, client_id, user=user, password=password, lasts_s=lasts_s
    )
    assert client.reason == 0
    return client


def publish(server: Server, *topics: str, qos: int = 1, retain: bool = False) -> None:
    with connect(server, "writer") as writer:
        for topic in topics:
            assert writer.publish(topic, b"x", qos, retain) in (0, 0x10)
        assert writer.ping()


def topics(client: Mqtt, count: int) -> list[str]:
    """The topics of the next `count` messages, which must be all that come."""
    received = [client.receive() for _ in range(count)]
    for message in received:
        if message.qos:
            client.settle(message)
    assert client.receives_nothing(0.1)
    return [message.topic for message in received]


@pytest.mark.parametrize("user", HASHES)
def test_the_password_file_decides_who_logs_in(server: Server, user: str) -> None:
    for _ in range(2):
        with Mqtt(server.ports["mqtt"], user=user, password="secret") as wrong:
            assert wrong.reason in (0x86, 0x87)
        connect(server, user).disconnect()


@pytest.mark.parametrize(("version", "qos"), [(4, 0), (4, 1), (5, 0), (5, 2)])
def test_a_wide_subscription_gets_what_its_user_may_read(
    server: Server, name: str, version: int, qos: int
) -> None:
    with (
        connect(server, "reader", name, version) as reader,
        connect(server, None, "", version) as anonymous,
    ):
        assert [client.subscribe("#", qos) for client in (reader, anonymous)] == [qos, qos]
        sent = ["secret/a", "open/a", "opened", "public/a", "own/other/a", f"own/{name}/a", "open"]
        publish(server, *sent, qos=qos)
        assert topics(reader, 3) == ["open/a", f"own/{name}/a", "open"]
        assert topics(anonymous, 1) == ["public/a"]


@pytest.mark.parametrize("qos", [0, 1])
def test_forbidden_messages_in_a_burst_use_up_no_credit(server: Server, qos: int) -> None:
    port, sent = server.ports["mqtt"], ["secret/a", "secret/a", "open/a", "open/a", "open/b"] * 20
    with Mqtt(port, user="reader", password="sécret", receive_maximum=2) as reader:
        reader.subscribe("#", qos)
        with connect(server, "writer", version=4) as writer:
            heads = [text(topic) + (writer.next_id() if qos else b"") for topic in sent]
            writer.write(
                b"".join(packet(3, qos << 1, head + bytes([n])) for n, head in enumerate(heads))
            )
            for number, topic in enumerate(sent):
                if topic != "secret/a":
                    message = reader.receive()
                    assert (message.topic, message.payload) == (topic, bytes([number]))
                    if qos:
                        reader.settle(message)
        assert reader.receives_nothing(0.1)


def test_retained_messages_are_filtered(server: Server) -> None:
    kept = ["secret/kept", "open/kept", "public/kept"]
    publish(server, *kept, retain=True)
    with connect(server, "reader") as reader, connect(server, "writer") as writer:
        assert [reader.subscribe(each) for each in ("secret/#", "+/kept")] == [1, 1]
        assert topics(reader, 1) == ["open/kept"]
        for topic in kept:
            writer.publish(topic, b"", retain=True)


def test_a_shared_subscription_is_filtered(server: Server, name: str) -> None:
    with connect(server, "reader") as reader:
        assert reader.subscribe(f"$share/{name}/#") == 1
        publish(server, "secret/a", "open/a", "secret/b", "open/b")
        assert topics(reader, 2) == ["open/a", "open/b"]


def test_changed_permissions_apply_to_live_and_queued_messages(server: Server, name: str) -> None:
    with connect(server, "changing", name, lasts_s=60) as client:
        client.subscribe("#")
        server.allow("changing", "other")
        publish(server, "open/live", "other/live")
        assert topics(client, 1) == ["other/live"]
        assert client.ping()
    publish(server, "secret/queued", "other/queued", f"own/{name}/queued")
    server.allow("changing", "open")
    with connect(server, "changing", name, lasts_s=60) as client:
        assert topics(client, 1) == [f"own/{name}/queued"]
        publish(server, "other/again", "open/again")
        assert topics(client, 1) == ["open/again"]


@pytest.mark.parametrize(("version", "length"), [(4, 226), (4, 65_535), (5, 65_535)])
def test_long_client_ids_have_sessions_of_their_own(
    server: Server, version: int, length: int
) -> None:
    one, other = (f"{version}{end:x>{length - 1}}" for end in "12")
    with connect(server, "reader", one, version, 60) as client:
        client.subscribe("open/long")
    publish(server, "open/long")
    with connect(server, "reader", other, version, 60) as stranger:
        assert (stranger.connack[0], topics(stranger, 0)) == (0, [])
        with connect(server, "reader", one, version, 60) as client:
            assert (client.connack[0], topics(client, 1)) == (1, ["open/long"])
        assert stranger.ping()


@pytest.mark.parametrize(
    ("protocol", "level", "answer"),
    [("MQTX", 4, None), ("mqtt", 4, None), ("MQTX", 5, None), ("MQIsdp", 4, (CONNACK, 0, b"\0\1"))],
)
def test_a_foreign_protocol_name_gets_no_connack(
    server: Server, protocol: str, level: int, answer: object
) -> None:
    with Mqtt(server.ports["mqtt"], connect=False) as client:
        client.write(packet(CONNECT, 0, text(protocol) + bytes([level, 2, 0, 60]) + text("id")))
        assert client.read() == answer
