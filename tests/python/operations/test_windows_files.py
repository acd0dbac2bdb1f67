"""Files as Windows tools save them give the same result as clean ones."""

import base64
import json
import os
import subprocess
import urllib.request

import pika
import pytest

from broker import Broker, binary
from node_cli import must, on_node

PASSWORD = "Blue hârbour 7"
FORMS = {
    "clean": lambda text: text.encode(),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "utf-8-sig": lambda text: ("\ufeff" + text).replace("\n", "\r\n").encode(),
    "utf-16-le": lambda text: ("\ufeff" + text).replace("\n", "\r\n").encode("utf-16-le"),
    "utf-16-be": lambda text: ("\ufeff" + text).replace("\n", "\r\n").encode("utf-16-be"),
}


@pytest.fixture(params=FORMS)
def save(request, tmp_path):
    def save(name, text):
        path = tmp_path / name
        path.write_bytes(FORMS[request.param](text))
        path.chmod(0o600)
        return path
    return save


def url(broker):
    return f"http://127.0.0.1:{broker.ports['http']}"


def get(broker, path, user):
    login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
    request = urllib.request.Request(f"{url(broker)}/api/{path}", headers={"Authorization": f"Basic {login}"})
    with urllib.request.urlopen(request, timeout=20) as response:
        return json.load(response)


def definitions(queue):
    return json.dumps({"queues": [{"vhost": "/", "name": queue, "durable": True}]}, indent=2, ensure_ascii=False)


@pytest.fixture(scope="module")
def remote(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("remote") / "data") as broker:
        must(broker, "users", "create", "shop", "--tags", "administrator", "--full-access", "/",
             "--url", url(broker), ISTHMUS_NEW_PASSWORD=PASSWORD)
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            connection.channel().queue_declare("in", durable=True)
        yield broker


def test_the_files_of_a_broker(save, remote, certificates, tmp_path):
    password = save("password", PASSWORD + "\n")
    pem = {name: save(name, (certificates / name).read_text()) for name in ("ca.pem", "server.pem", "server.key")}
    host = f"127.0.0.1:{remote.ports['amqp']}"
    config = save("isthmus.toml", f"""# café
[definitions]
file = "{save("definitions.json", definitions("café"))}"
[secrets]
shop = {{ file = "{password}", hosts = ["amqp://{host}"], vhosts = ["/"] }}
""")
    broker = Broker(tmp_path / "data", {"tls.certificate": pem["server.pem"], "tls.key": pem["server.key"]})
    broker.extra_env = {"ISTHMUS_CONFIG": str(config), "RABBITMQ_DEFAULT_USER": "app",
                        "RABBITMQ_DEFAULT_PASS_FILE": str(password)}
    with broker:
        assert [queue["name"] for queue in get(broker, "queues", "app")] == ["café"]
        target = ["--url", f"https://localhost:{broker.ports['https']}", "--ca", pem["ca.pem"],
                  "--user", "app", "--password-file", password]
        bridge = {"src-queue": "café", "dest-uri": f"amqp://shop:${{secret.shop}}@{host}", "dest-queue": "in"}
        must(broker, "bridges", "create", "shop", json.dumps(bridge), *target)
        must(broker, "bridges", "test", "shop", *target)


def test_the_files_of_commands(save, remote, tmp_path):
    name, password = tmp_path.name, save("password", PASSWORD + "\n")
    target = ["--url", url(remote)]
    must(remote, "users", "create", "--names", save("names", f"{name}\n"), "--tags", "management",
         "--new-password-file", password, *target)
    assert get(remote, "whoami", name)["name"] == name

    must(remote, "definitions", "import", save("definitions.json", definitions(f"{name}é")), *target)
    assert f"{name}é" in [queue["name"] for queue in get(remote, "queues", "shop")]

    escaped = PASSWORD.replace("â", "\\u00e2")
    must(remote, "users", "import", save("users.properties", f"{name}-java={escaped}\n"), *target)
    must(remote, "users", "update", f"{name}-java", "--tags", "management", *target)
    assert get(remote, "whoami", f"{name}-java")["name"] == f"{name}-java"

    with password.open("rb") as stdin:
        environment = {"PATH": os.environ["PATH"], "ISTHMUS_URL": url(remote), "HOME": str(tmp_path)}
        subprocess.run(["rabbitmqctl", "authenticate_user", "shop"], executable=binary(), stdin=stdin,
                       env=environment, check=True, timeout=60)


def test_malformed_text_is_refused_with_its_line(remote, tmp_path):
    file = tmp_path / "latin-1"
    file.write_bytes(f"# first\n{PASSWORD}\n".encode("latin-1"))
    file.chmod(0o600)
    login = ["--url", url(remote), "--user", "shop", "--password-file", file]
    import_it = ["definitions", "import", file, "--url", url(remote)]
    for words in (["check", file], ["vhosts", "list", *login], import_it):
        code, output = on_node(remote, *words)
        assert code != 0 and str(file) in output and "rbour" not in output, output
        assert "line 2 contains bytes that are not UTF-8; save the file as UTF-8" in output
