"""The management API, as tools of RabbitMQ and operators speak to it."""

import base64
import http.client
import json
import shutil
import subprocess
from typing import NamedTuple

import pytest


class Answer(NamedTuple):
    """What a request comes to."""

    status: int
    headers: http.client.HTTPMessage
    json: object


def ask(broker, method, path, body=None, user="guest:guest", **headers):
    """Asks the API; a body that is not bytes goes as JSON. Without a user nobody logs in."""
    if body is not None and not isinstance(body, bytes):
        body = json.dumps(body).encode()
        headers.setdefault("content_type", "application/json")
    if user:
        headers["authorization"] = f"Basic {base64.b64encode(user.encode()).decode()}"
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    connection = http.client.HTTPConnection("127.0.0.1", broker.ports["http"], timeout=20)
    try:
        connection.request(method, f"/api/{path}", body, headers)
        response = connection.getresponse()
        text = response.read()
        return Answer(response.status, response.headers, json.loads(text) if text else None)
    finally:
        connection.close()


def test_guest_stays_on_this_machine_unless_it_is_said_otherwise(own_isthmus):
    broker = own_isthmus

    def is_bound(user="guest"):
        return ask(broker, "GET", f"users/{user}").json["loopback_only"]

    # As RabbitMQ exports its first user.
    guest = ask(broker, "GET", "users/guest").json
    exported = {key: guest[key] for key in ("name", "password_hash", "hashing_algorithm", "tags")}
    assert ask(broker, "POST", "definitions", {"users": [exported]}).status == 204
    assert is_bound()
    changed = {"password": "guest", "tags": "administrator"}
    assert ask(broker, "PUT", "users/guest", changed).status == 204
    assert is_bound()
    assert ask(broker, "PUT", "users/guest", changed | {"loopback_only": False}).status == 204
    assert ask(broker, "PUT", "users/guest", changed).status == 204
    assert not is_bound()

    admin = {"password": "secret", "tags": "administrator"}
    assert ask(broker, "PUT", "users/root", admin).status == 201
    assert not is_bound("root")
    assert ask(broker, "DELETE", "users/guest", user="root:secret").status == 204
    assert ask(broker, "PUT", "users/guest", changed, user="root:secret").status == 201
    assert is_bound()


def test_pages_of_other_sites_change_nothing(isthmus):
    users = b'{"users": [{"name": "mallory", "password": "x", "tags": "administrator"}]}'
    # What a form sends whose enctype is text/plain: the browser adds the login.
    form = {"content_type": "text/plain", "origin": "http://evil.example"}
    for page in form, form | {"sec_fetch_site": "cross-site"}, form | {"origin": "null"}:
        answer = ask(isthmus, "POST", "definitions", users, **page)
        assert answer.status == 403
        assert f"another site (Origin: {page['origin']})" in answer.json["reason"]
    assert ask(isthmus, "GET", "users/mallory").status == 404
    # Those of this node may, and all may ask for what they cannot read.
    own = {"origin": f"http://127.0.0.1:{isthmus.ports['http']}"}
    assert ask(isthmus, "POST", "definitions", b"{}", **own).status == 204
    assert ask(isthmus, "GET", "whoami", origin="http://localhost:8080").status == 200
    assert ask(isthmus, "GET", "whoami", **form).status == 401, "guest must be local"


def test_a_body_is_json_whatever_it_is_called(isthmus, name):
    # What curl says of the body that it sends.
    form = {"content_type": "application/x-www-form-urlencoded"}
    user = json.dumps({"password": "x", "tags": ""}).encode()
    assert ask(isthmus, "PUT", f"users/{name}", user, **form).status == 201
    broken = ask(isthmus, "PUT", f"users/{name}", b"password=x", **form)
    assert (broken.status, broken.json["error"]) == (400, "bad_request")
    assert ask(isthmus, "DELETE", f"users/{name}").status == 204
    # None says what an empty object does.
    assert ask(isthmus, "PUT", f"queues/%2F/{name}").status == 201
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


@pytest.mark.skipif(not shutil.which("rabbitmqadmin"),
                    reason="rabbitmq-server is not installed: make test-peers installs it")
def test_rabbitmqadmin_declares_and_deletes(isthmus, name):
    def admin(*words):
        port = str(isthmus.ports["http"])
        ran = subprocess.run(["rabbitmqadmin", "--port", port, *words], check=False, timeout=20,
                             text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert ran.returncode == 0, ran.stdout
        return ran.stdout

    admin("declare", "exchange", f"name={name}", "type=topic", "internal=true")
    admin("declare", "queue", f"name={name}", "auto_delete=true", 'arguments={"x-max-length": 5}')
    admin("declare", "binding", f"source={name}", f"destination={name}", "routing_key=a.#")
    exchange = ask(isthmus, "GET", f"exchanges/%2F/{name}").json
    assert (exchange["durable"], exchange["internal"]) == (True, True)
    queue = ask(isthmus, "GET", f"queues/%2F/{name}").json
    assert (queue["durable"], queue["auto_delete"]) == (True, True)
    assert name in admin("list", "queues", "name", "messages")
    admin("purge", "queue", f"name={name}")
    admin("delete", "queue", f"name={name}")
    admin("delete", "exchange", f"name={name}")


def test_true_and_false_may_stand_in_quotes(isthmus, name):
    queue = {"durable": "true", "auto_delete": "false", "arguments": {}}
    assert ask(isthmus, "PUT", f"queues/%2F/{name}", queue).status == 201
    refused = ask(isthmus, "PUT", f"queues/%2F/{name}", queue | {"durable": "yes"})
    assert refused.status == 400
    assert 'durable: "yes" is neither true nor false' in refused.json["reason"]
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


def test_definitions_may_be_large(isthmus):
    def definitions(mebibytes):
        return json.dumps({"remark": "x" * (mebibytes << 20)}).encode()

    assert ask(isthmus, "POST", "definitions", definitions(31)).status == 204
    assert ask(isthmus, "POST", "definitions/%2F", definitions(3)).status == 204
