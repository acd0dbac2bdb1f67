"""Bridges to HTTP APIs."""

import json
import threading
from base64 import b64encode
from email.utils import formatdate
from time import monotonic, time

import pytest
from pika import BasicProperties

from cluster import STABLE_LEADER, Cluster
from fleet import api
from fleet_pki import Pki
from guides import ConfiguredSite, examples, shell
from partner import CLIENT_ID, CLIENT_SECRET, Partner
from restarts.test_rolling_restarts import restart
from sites import aws_client, numbers, spelt, until

ERROR = "x-isthmus-error"


def to(partner, path="/orders", **keys):
    return {"dest_protocol": "http", "dest_uri": partner.url + path} | keys


def login(partner, **keys):
    client = {"dest_oauth_client_id": CLIENT_ID, "dest_oauth_client_secret": CLIENT_SECRET}
    return {"dest_oauth_token_uri": f"{partner.url}/token"} | client | keys


def error(site, name):
    return json.dumps(site.status(name).get("last_error"))


def bodies(requests):
    return [request.body for request in requests]


def test_values_are_escaped_and_a_missing_one_is_dead_lettered(near, name):
    near.declare(name)
    for customer in "a/b ü\r\n", "..", None:
        headers = {"customer": customer} if customer else {}
        near.publish(name, [b"<order/>"], headers=headers, content_type="text/xml")
    with Partner() as partner:
        headers = {"X-Customer": "${header.customer}"}
        keys = to(partner, "/c/${header.customer}", dest_method="PUT", dest_headers=headers)
        near.bridge(name, src_queue=name, **keys)
        dead = near.take(f"bridge.{name}.dead-letters", 2)
        near.wait(name, forwarded=1)
    [request] = partner.requests
    assert (request.method, request.path) == ("PUT", "/c/a%2Fb%20%C3%BC%0D%0A")
    assert request.headers["X-Customer"] == "a/b %C3%BC%0D%0A"
    assert (request.headers["Content-Type"], request.body) == ("text/xml", b"<order/>")
    assert sorted(message.headers[ERROR] for message in dead) == [
        "a value would put the segment '.' or '..' into the URL's path",
        "it has no value for ${header.customer}",
    ]


def test_the_url_can_use_a_field_that_is_removed_from_the_body(near, name):
    near.fill(name, [b'{"id":7,"total":1.10}'])
    with Partner() as partner:
        near.bridge(name, src_queue=name, remove_fields=["id"], **to(partner, "/o/${body.id}"))
        near.wait(name, forwarded=1)
    assert [(it.path, it.body) for it in partner.requests] == [("/o/7", b'{"total":1.10}')]


def test_a_refusal_is_dead_lettered_and_a_server_error_is_retried(near, name):
    near.fill(name, [b"422", b"500", b"409"])
    with Partner(lambda request: (int(request.body), {}, b"no such item")) as partner:
        retries = {"dest_retry_delay": 0, "dest_max_receive_count": 2}
        near.bridge(name, src_queue=name, **to(partner, dest_dead_letter_statuses=[409], **retries))
        dead = {it.body: it.headers[ERROR] for it in near.take(f"bridge.{name}.dead-letters", 3)}
    assert dead[b"422"] == "HTTP 422 Unprocessable Entity: no such item"
    assert dead[b"500"] == "it failed on attempt 2: HTTP 500 Internal Server Error: no such item"
    assert sorted(bodies(partner.requests)) == [b"409", b"422", b"500", b"500"]
    assert len({request.headers["Idempotency-Key"] for request in partner.requests}) == 3


@pytest.mark.parametrize("status", [302, 404, 503])
def test_messages_wait_while_every_request_fails(near, name, status):
    near.fill(name, numbers(6), groups=2)
    with Partner(lambda _: (status, {"Location": "/elsewhere"}, b"")) as partner:
        keys = to(partner, dest_group="${header.group}", dest_max_receive_count=1)
        near.bridge(name, src_queue=name, **keys)
        until(lambda: bodies(partner.requests).count(b"0") >= 6)
        assert f"HTTP {status}" in error(near, name)
        partner.handle = lambda _: 200
        near.wait(name, forwarded=6, rejected=0)
    assert {request.path for request in partner.requests} == {"/orders"}
    assert [body for body in bodies(partner.accepted()) if int(body) % 2] == [b"1", b"3", b"5"]


def test_an_api_that_fails_every_request_is_not_shown_as_running(near, name):
    near.fill(name, numbers(6))
    with Partner(lambda _: 500) as partner:
        near.bridge(name, src_queue=name, **to(partner))
        assert "HTTP 500" in near.wait(name, "retrying")["reason"]
        partner.handle = lambda _: 200
        near.wait(name, "idle", forwarded=6, rejected=0)


def test_404_for_all_after_a_success_dead_letters_nothing(near, name):
    near.fill(name, numbers(3))
    with Partner(lambda request: 200 if request.body == b"0" else 404) as partner:
        near.bridge(name, src_queue=name, **to(partner, order="strict"))
        until(lambda: bodies(partner.requests).count(b"1") >= 6)
        partner.handle = lambda _: 200
        near.wait(name, forwarded=3, rejected=0)
    assert bodies(partner.accepted()) == numbers(3)


def test_the_retry_delay_also_applies_to_attempts_that_do_not_count(near, name):
    near.fill(name, numbers(1))
    times = []
    with Partner(lambda _: times.append(monotonic()) or (503 if len(times) < 2 else 200)) as partner:
        near.bridge(name, src_queue=name, dest_retry_delay=2, **to(partner))
        near.wait(name, forwarded=1)
    assert times[1] - times[0] >= 2


def test_a_slow_and_a_failing_key_delay_no_other(near, name):
    near.fill(name, numbers(30), groups=3)
    released = threading.Event()

    def handle(request):
        if request.path == "/0":
            released.wait()
        return 500 if request.path == "/1" and not released.is_set() else 200

    with Partner(handle) as partner:
        keys = to(partner, "/${header.group}", dest_group="${header.group}", dest_timeout=900)
        near.bridge(name, src_queue=name, dest_retry_delay=1, **keys)
        try:
            near.wait(name, forwarded=10)
        finally:
            released.set()
        near.wait(name, forwarded=30)
    for group in range(3):
        sent = [int(it.body) for it in partner.accepted() if it.path == f"/{group}"]
        assert sent == list(range(group, 30, 3))


def test_the_groups_of_a_fifo_queue_keep_their_order_through_retries(near, name):
    sqs, queue = aws_client("sqs", near.aws_url), f"{name}.fifo"
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    url = sqs.create_queue(QueueName=queue, Attributes=attributes)["QueueUrl"]
    for number in range(12):
        sqs.send_message(QueueUrl=url, MessageBody=str(number), MessageGroupId=f"g{number % 2}")

    def handle(request):
        return 503 if bodies(partner.requests).count(request.body) == 1 else 200

    with Partner(handle) as partner:
        near.bridge(name, src_queue=queue, **to(partner, "/${group}"))
        near.wait(name, forwarded=12)
    for group in range(2):
        sent = [int(it.body) for it in partner.requests if it.path == f"/g{group}"]
        assert sent == sorted([*range(group, 12, 2)] * 2)


@pytest.mark.parametrize("is_date", [False, True])
def test_retry_after_is_honoured(near, name, is_date):
    near.fill(name, numbers(1))

    def handle(_):
        wait = formatdate(time() + 3, usegmt=True) if is_date else "2"
        return 200 if len(partner.requests) > 1 else (429, {"Retry-After": wait}, b"")

    with Partner(handle) as partner:
        near.bridge(name, src_queue=name, **to(partner))
        near.wait(name, forwarded=1)
    first, second = partner.requests
    assert second.at - first.at >= 2


def test_a_token_is_shared_and_renewed_and_messages_wait_for_the_login(near, name):
    near.fill(name, numbers(20))
    with Partner(needs_token=True) as partner:
        oauth = login(partner, dest_oauth_client_auth="body", dest_oauth_scope="a b")
        keys = to(partner, dest_oauth_audience="api", dest_max_receive_count=1, **oauth)
        near.bridge(name, src_queue=name, **keys)
        near.wait(name, forwarded=20)
        [form] = partner.logins
        assert (form["scope"], form["audience"]) == (["a b"], ["api"])
        partner.tokens.clear()
        near.publish(name, numbers(20))
        near.wait(name, forwarded=40)
        assert len(partner.logins) == 2
        partner.allows_login = False
        partner.tokens.clear()
        near.publish(name, numbers(20))
        until(lambda: "invalid_client" in error(near, name))
        partner.allows_login = True
        near.wait(name, forwarded=60, rejected=0)


def test_the_path_of_a_webhook_is_never_shown(near, name):
    near.fill(name, numbers(1))
    with Partner(lambda it: (400, {}, it.path.encode())) as partner:
        keys = to(partner, "/hooks/marmalade", src_queue=name)
        tested = near.api("POST", f"bridges/%2F/{name}/test", {"value": spelt(keys)})
        near.bridge(name, **keys)
        [dead] = near.take(f"bridge.{name}.dead-letters", 1)
    assert [request.path for request in partner.requests] == ["/hooks/marmalade"]
    paths = ["bridges", "shovels", "parameters", "definitions", "activity", "findings"]
    assert "marmalade" not in str([tested, dead.headers, near.log(), *(near.api("GET", path) for path in paths)])


def test_secrets_are_sent_but_never_shown(near, name):
    near.fill(name, numbers(1))
    secrets = ["url-password", "query-key", "header-key", "T0A1B2C3D"]
    basic = b64encode(b"shop:url-password").decode()
    with Partner(lambda it: (400, {}, f"{it.path} {it.headers.values()}".encode())) as partner:
        url = partner.url.replace("//", "//shop:url-password@") + "/in/T0A1B2C3D?appid=query-key"
        keys = to(partner, dest_uri=url, dest_headers={"X-Key": "header-key"}, src_queue=name)
        tested = near.api("POST", f"bridges/%2F/{name}/test", {"value": spelt(keys)})
        assert tested["ok"] and tested["message"]["method"] == "POST" and not partner.requests
        near.bridge(name, **keys)
        [dead] = near.take(f"bridge.{name}.dead-letters", 1)
        near.wait(name, rejected=1)
    [request] = partner.requests
    assert (request.path, request.headers["X-Key"]) == ("/in/T0A1B2C3D?appid=query-key", "header-key")
    assert request.headers["Authorization"] == f"Basic {basic}"
    paths = ["bridges", "shovels", "parameters", "definitions", "activity", "findings"]
    shown = str([tested, dead.headers, near.log(), *(near.api("GET", path) for path in paths)])
    assert not [secret for secret in [*secrets, basic] if secret in shown]
    stored = next(it["value"] for it in near.api("GET", "parameters") if it["name"] == name)
    near.bridge(name, **stored | {"dest-timeout": 5})
    moved = stored | {"dest-uri": "http://127.0.0.1:1/"}
    assert near.try_bridge(name, **moved)[0] == 400


def test_a_policymaker_reaches_no_loopback_address_and_no_file(near, name):
    near.api("PUT", f"users/{name}", {"password": name, "tags": "policymaker"})
    near.api("PUT", f"permissions/%2F/{name}", {"configure": ".*", "write": ".*", "read": ".*"})
    near.fill(name, numbers(1))
    with Partner() as partner:
        for keys in to(partner), to(partner, **login(partner)):
            assert near.try_bridge(name, name, src_queue=name, **keys)[0] < 300
            expected = "token endpoint" if "dest_oauth_token_uri" in keys else "loopback"
            until(lambda expected=expected: expected in error(near, name))
        assert not partner.requests and not partner.logins
    keys = to(partner, dest_uri="https://localhost:1/", dest_ca_file="ca.pem")
    assert "only administrators" in str(near.try_bridge(name, name, src_queue=name, **keys))


def test_a_bridge_of_the_file_with_secrets_and_a_client_certificate(tmp_path):
    pki = Pki(tmp_path)
    client = pki.issue("shop")
    with Partner(needs_token=True, identity=pki.server, client_ca=pki.ca) as partner:
        site = ConfiguredSite(tmp_path / "data")
        site.config = tmp_path / "isthmus.toml"
        site.config.write_text(f"""
            [secrets]
            client = {{ value = "{CLIENT_SECRET}", hosts = ["{partner.url}"], vhosts = ["/"] }}
            [[bridges]]
            name = "partner"
            from = {{ queue = "orders" }}
            [bridges.to]
            http = "{partner.url}/orders"
            headers = {{ X_Key = "key ${{secret.client}}" }}
            ca_file = "{pki.ca.pem}"
            cert_file = "{client.pem}"
            key_file = "{client.key_file}"
            [bridges.to.oauth]
            token_uri = "{partner.url}/token"
            client_id = "{CLIENT_ID}"
            client_secret = "${{secret.client}}"
        """)
        with site:
            site.fill("orders", [b"{}"])
            site.wait("partner", forwarded=1)
            oauth = login(partner, dest_oauth_client_secret="${secret.client}")
            keys = to(partner, dest_uri="https://127.0.0.1:1/", src_queue="other", **oauth)
            assert "there is no secret 'client'" in str(site.try_bridge("other", **keys))
    [request] = partner.requests
    assert request.headers["X_Key"] == f"key {CLIENT_SECRET}"
    assert request.headers["Content-Type"] == "application/json"


@pytest.mark.heavy
def test_the_guide_on_three_nodes_across_a_rolling_restart(tmp_path):
    pki, customers, per_round = Pki(tmp_path), ["c1", "c2", "c3"], 5
    is_down, is_strict = threading.Event(), threading.Event()

    def handle(request):
        return 503 if is_down.is_set() else 422 if is_strict.is_set() else 201

    def follow(heading):
        variables = {"API": partner.url, "LOGIN": partner.url, "ISTHMUS_URL": cluster.leader().url}
        script = examples("rest-api.md", heading, "sh")[-1]
        shell(script, tmp_path, CLIENT_ID=CLIENT_ID, CLIENT_SECRET=CLIENT_SECRET, **variables)

    def publish(orders):
        with cluster.leader().connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for order in orders:
                for customer in customers:
                    properties = BasicProperties(delivery_mode=2, headers={"customer": customer})
                    channel.basic_publish("", "orders", b"%d" % order, properties)

    def orders(customer):
        """As a partner sees them that recognizes repeats by their idempotency keys."""
        own = [it for it in partner.accepted() if it.path == f"/customers/{customer}/orders"]
        return list({it.headers["Idempotency-Key"]: it.body for it in own}.values())

    settings = STABLE_LEADER | {"outgoing.ca_file": pki.ca.pem}
    with (
        Partner(handle, needs_token=True, identity=pki.server) as partner,
        Cluster(tmp_path, settings) as cluster,
    ):
        follow("Create the bridge")
        assert not partner.requests
        is_strict.set()
        follow("Send an order")
        until(lambda: api(cluster.leader(), "bridges")[0]["counts"]["rejected"])
        is_strict.clear()
        follow("When something fails")
        until(lambda: orders("c7") == [b'{"order": 1}'])
        for at, node in enumerate(sorted(cluster.nodes.values(), key=cluster.leads)):
            # The bridge holds this round's messages when the node stops.
            is_down.set()
            seen = len(partner.requests)
            publish(range(at * per_round, (at + 1) * per_round))
            until(lambda seen=seen: len(partner.requests) > seen)
            restart(cluster, node)
            is_down.clear()
            until(lambda at=at: all(len(orders(it)) >= (at + 1) * per_round for it in customers))
    assert [orders(customer) for customer in customers] == [numbers(3 * per_round)] * 3
