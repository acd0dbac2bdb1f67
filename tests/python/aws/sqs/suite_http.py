"""HTTP and signatures, as no SDK sends them: by hand, against the broker of these tests."""

import http.client
import json
import re
import socket

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from broker import Broker, DidNotStart
from helpers import eventually
from test_management import ask
from wire import REGION, bodies, refused, send, signed
from wire import connect as connect_client

JSON = {"Content-Type": "application/x-amz-json-1.0"}


def call(port, operation, fields=None, path="/", **more):
    headers = JSON | {"X-Amz-Target": f"AmazonSQS.{operation}"} | more.pop("headers", {})
    return signed(port, "POST", path, json.dumps(fields or {}).encode(), headers, **more)


def test_answers_have_an_id_and_a_type(broker):
    status, headers, body = call(broker.ports["aws"], "ListQueues")
    headers = {name.lower(): value for name, value in headers.items()}
    assert (status, headers["content-type"]) == (200, "application/x-amz-json-1.0")
    assert re.fullmatch(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", headers["x-amzn-requestid"])
    assert "date" in headers
    assert isinstance(json.loads(body), dict)


def test_errors_have_the_older_protocols_code(broker):
    status, headers, body = call(broker.ports["aws"], "GetQueueUrl", {"QueueName": "missing"})
    headers = {name.lower(): value for name, value in headers.items()}
    assert status == 400
    assert headers["x-amzn-query-error"] == "AWS.SimpleQueueService.NonExistentQueue;Sender"
    assert json.loads(body)["__type"] == "com.amazonaws.sqs#QueueDoesNotExist"


def test_json_goes_to_the_url_of_a_queue(broker, sqs, queue, name):
    port = broker.ports["aws"]
    path = f"/000000000000/{name}"
    status, _, body = call(port, "SendMessage", {"MessageBody": "a", "QueueUrl": queue}, path)
    assert status == 200, body
    assert bodies(sqs.receive_message(QueueUrl=queue)) == ["a"]


def test_urls_of_queues_are_signed_and_read(broker, sqs, queue, name):
    port = broker.ports["aws"]
    path = f"/000000000000/{name}?Action=SendMessage&MessageBody=a%20b%2Bc"
    status, _, body = signed(port, "GET", path, in_url=True)
    assert (status, "<SendMessageResult>" in body) == (200, True), body
    assert bodies(sqs.receive_message(QueueUrl=queue)) == ["a b+c"]
    for action in ("ListQueues", "CreateQueue"):
        status, _, body = signed(port, "GET", f"/000000000000/{name}?Action={action}", in_url=True)
        assert (status, "<Code>InvalidAction</Code>" in body) == (400, True), body
    status, _, body = signed(port, "GET", f"/000000000000/{name}", in_url=True)
    assert (status, body.startswith("<UnknownOperationException>")) == (404, True), body


def test_forms_are_answered_in_json_if_that_is_asked_for(broker, sqs, queue, name):
    def get(action):
        return signed(broker.ports["aws"], "GET", f"/000000000000/{name}?Action={action}", in_url=True,
                      headers={"Accept": "application/json"})
    status, _, body = get("GetQueueAttributes&AttributeName.1=DelaySeconds")
    result = json.loads(body)["GetQueueAttributesResponse"]["GetQueueAttributesResult"]
    assert (status, result) == (200, {"Attributes": [{"Name": "DelaySeconds", "Value": "0"}]})
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    result = json.loads(get("ReceiveMessage")[2])["ReceiveMessageResponse"]["ReceiveMessageResult"]
    assert [message["Body"] for message in result["messages"]] == ["a"]
    status, _, body = get("ListQueues")
    assert (status, json.loads(body)["Error"]["Code"]) == (400, "InvalidAction")


def test_unsigned_and_wrongly_signed_requests_are_refused(broker, url):
    port = broker.ports["aws"]
    status, _, body = send(port, "POST", "/", b"Action=ListQueues&Version=2012-11-05")
    assert (status, "MissingAuthenticationToken" in body) == (403, True)
    assert refused(connect_client(url, secret="other").list_queues)[0] == "SignatureDoesNotMatch"
    assert refused(connect_client(url, key="AKIANOBODY").list_queues)[0] == "InvalidClientTokenId"
    status, _, body = call(port, "ListQueues", service="s3")
    assert (status, json.loads(body)["__type"].split("#")[1]) == (403, "InvalidSignatureException")
    assert call(port, "ListQueues", service="sts")[0] == 403
    status, _, body = call(port, "ListQueues", host="queues.localhost")
    assert status == 200, "the host is what was signed"


def test_a_proxy_may_change_the_host(tmp_path):
    """Everybody behind it has its address, so the key that everybody knows does not work there."""
    def create(port, key, secret):
        body, headers = b'{"QueueName": "a"}', JSON | {"X-Amz-Target": "AmazonSQS.CreateQueue"}
        request = AWSRequest("POST", "https://queues.example/", data=body, headers=headers)
        SigV4Auth(Credentials(key, secret), "sqs", REGION).add_auth(request)
        return send(port, "POST", "/", body, dict(request.prepare().headers))
    with Broker(tmp_path / "data", {"aws.url": "https://queues.example"}) as behind:
        assert create(behind.ports["aws"], "test", "test")[0] == 403
        assert ask(behind, "PUT", "users/app", {"password": "app", "tags": ""}).status == 201
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        assert ask(behind, "PUT", "permissions/%2F/app", everything).status == 201
        key = {"user": "app", "id": "APP", "secret": "hush"}
        assert ask(behind, "POST", "access-keys", key).status == 201
        status, _, answer = create(behind.ports["aws"], "APP", "hush")
    assert (status, json.loads(answer)) == (
        200, {"QueueUrl": "https://queues.example/000000000000/a"})


def test_large_requests_hear_why_they_are_refused(broker, url):
    status, _, body = send(broker.ports["aws"], "POST", "/", b"a" * 5_000_000)
    assert (status, "MissingAuthenticationToken" in body) == (403, True)
    nobody = connect_client(url, key="AKIANOBODY")
    code, _ = refused(nobody.send_message, QueueUrl="a", MessageBody="a" * 200_000)
    assert code == "InvalidClientTokenId"
    status, _, body = call(broker.ports["aws"], "SendMessage", {"MessageBody": "a" * 8_000_000})
    assert (status, "RequestEntityTooLarge" in body) == (413, True)


def test_pages_of_other_sites_and_rebound_names_are_refused(broker):
    """Everybody knows test/test, so any page could sign with it."""
    port = broker.ports["aws"]

    def status(headers, host=None, **more):
        return call(port, "ListQueues", headers=headers, host=host, **more)[0]
    assert status({"Origin": "http://evil.example"}) == 403
    assert status({"Sec-Fetch-Site": "cross-site"}) == 403
    rebound = {"Origin": f"http://evil.example:{port}", "Accept-Language": "en"}
    assert status(rebound, host=f"evil.example:{port}") == 403
    assert status({"Accept-Language": "en"}, host=f"evil.example:{port}") == 403
    own = {"Origin": f"http://127.0.0.1:{port}", "Accept-Language": "en"}
    assert status(own) == 200
    # An image of a page: no origin, and a browser that says nothing of the site.
    image = signed(port, "GET", "/?Action=ListQueues", headers={"Accept-Language": "en"}, in_url=True)
    assert image[0] == 403
    # A proxy on this machine passes on whoever comes.
    assert status({"X-Forwarded-For": "192.0.2.1"}) == 403
    # Nor do scripts say where they come from with this method.
    assert signed(port, "HEAD", "/?Action=ListQueues", in_url=True)[0] == 400


def test_other_services_are_not_served(broker):
    headers = JSON | {"X-Amz-Target": "DynamoDB_20120810.ListTables"}
    status, _, body = signed(broker.ports["aws"], "POST", "/", b"{}", headers)
    assert status == 400
    assert "does not serve DynamoDB" in json.loads(body)["message"]


def test_malformed_requests_end_with_an_answer(broker):
    port = broker.ports["aws"]
    headers = JSON | {"X-Amz-Target": "AmazonSQS.ListQueues"}
    for body in (b"{", b"[" * 100_000, b"\xff"):
        status, _, text = signed(port, "POST", "/", body, headers)
        assert (status, "SerializationException" in text) == (400, True), text
    for raw in (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
                b"GET / HTTP/9.9\r\n\r\n", b"\x16\x03\x01\x00\x05hello"):
        with socket.create_connection(("127.0.0.1", port), timeout=5) as client:
            client.sendall(raw)
            answer = client.recv(1000)
            assert answer == b"" or answer.startswith(b"HTTP/1.1 400"), answer
    # The connection of a refused request can be used again.
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    for _ in range(2):
        connection.request("POST", "/", b"Action=ListQueues")
        response = connection.getresponse()
        assert response.status == 403
        response.read()
    connection.close()


def test_the_broker_starts_beside_a_stand_in_for_aws(tmp_path):
    """Which has port 4566; this listener is newer than many configurations."""
    data = tmp_path / "data"
    with socket.create_server(("127.0.0.1", 4566)), Broker(data, {"listeners.aws": None}) as broker:
        assert "aws" not in broker.ports
        assert "starting without this listener" in broker.log()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(DidNotStart, match="cannot listen on"):
            Broker(data, {"listeners.aws": address}).start()


def test_chunked_bodies_are_read(broker):
    port = broker.ports["aws"]
    headers = JSON | {"X-Amz-Target": "AmazonSQS.ListQueues"}
    request = AWSRequest("POST", f"http://127.0.0.1:{port}/", data=b"{}", headers=headers)
    SigV4Auth(Credentials("test", "test"), "sqs", REGION).add_auth(request)
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    prepared = dict(request.prepare().headers)
    prepared.pop("Content-Length", None)
    connection.request("POST", "/", iter([b"{", b"}"]), prepared, encode_chunked=True)
    assert connection.getresponse().status == 200
    connection.close()


def raw(port, operation, fields, more="", version="1.1"):
    """The head and the body of a signed request."""
    body, headers = json.dumps(fields), JSON | {"X-Amz-Target": f"AmazonSQS.{operation}"}
    request = AWSRequest("POST", f"http://127.0.0.1:{port}/", data=body, headers=headers)
    SigV4Auth(Credentials("test", "test"), "sqs", REGION).add_auth(request)
    lines = "".join(f"{name}: {value}\r\n" for name, value in request.prepare().headers.items())
    head = f"POST / HTTP/{version}\r\nHost: 127.0.0.1:{port}\r\n{lines}{more}\r\n"
    return head.encode(), body.encode()


def exchange(port, *parts, half_closes=False):
    """All that the broker sends until it closes the connection."""
    with socket.create_connection(("127.0.0.1", port), timeout=5) as client:
        client.sendall(b"".join(parts))
        if half_closes:
            client.shutdown(socket.SHUT_WR)
        return client.makefile("rb").read()


def statuses(answers):
    return [int(status) for status in re.findall(rb"HTTP/1\.1 (\d+) ", answers)]


def test_pipelined_requests_wait_for_a_long_poll(broker, queue):
    port = broker.ports["aws"]
    answers = exchange(
        port, *raw(port, "ReceiveMessage", {"QueueUrl": queue, "WaitTimeSeconds": 1}),
        *raw(port, "SendMessage", {"QueueUrl": queue, "MessageBody": "later"}),
        *raw(port, "ReceiveMessage", {"QueueUrl": queue}, "Connection: close\r\n"))
    assert statuses(answers) == [200] * 3
    assert [b'"later"' in each for each in answers.split(b"HTTP/1.1")[1:]] == [False, False, True]


def test_clients_of_http_1_0_and_those_that_half_close_are_answered(broker, sqs, queue):
    port, fields = broker.ports["aws"], {"QueueUrl": queue, "MessageBody": "a"}
    assert statuses(exchange(port, *raw(port, "SendMessage", fields, version="1.0"))) == [200]
    assert statuses(exchange(port, *raw(port, "SendMessage", fields), half_closes=True)) == [200]
    assert bodies(sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)) == ["a", "a"]


def test_a_client_that_expects_100_is_told_to_continue(broker):
    port = broker.ports["aws"]
    head, body = raw(port, "ListQueues", {}, "Expect: 100-continue\r\nConnection: close\r\n")
    with socket.create_connection(("127.0.0.1", port), timeout=5) as client:
        client.sendall(head)
        assert client.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
        client.sendall(body)
        assert statuses(client.makefile("rb").read()) == [200]


def test_no_request_is_found_in_the_body_of_another(broker, sqs, queue):
    port = broker.ports["aws"]
    hidden = b"".join(raw(port, "SendMessage", {"QueueUrl": queue, "MessageBody": "a"}))
    length, chunked = b"Content-Length: %d\r\n" % len(hidden), b"Transfer-Encoding: chunked\r\n"
    for start, fields, body, status in (
        (b"POST /", length, hidden, 403),
        (b"PUT /", length, hidden, 400),
        (b"GET /?Action=Unsubscribe&Token=a", length, hidden, 400),
        (b"POST /", length + chunked, b"0\r\n\r\n" + hidden, 400),
        (b"POST /", b"Content-Length: 0\r\n" + length, hidden, 400),
        (b"POST /", b"A: b\n" + length, hidden, 400),
        (b"POST /", chunked, b"0\n\n" + hidden, 403),
    ):
        answers = exchange(port, start, b" HTTP/1.1\r\n", fields, b"\r\n", body, half_closes=True)
        assert statuses(answers) == [status], answers
    assert bodies(sqs.receive_message(QueueUrl=queue)) == []


def test_a_client_that_is_still_sending_reads_why_it_was_refused(broker):
    head = b"POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n"
    answer = exchange(broker.ports["aws"], head, bytes(16 << 20), half_closes=True)
    assert statuses(answer) == [400]
    assert answer.endswith(b"one Transfer-Encoding.")


def test_counts_are_metrics(broker, sqs, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="a")
    status, text = broker.get("/metrics")
    assert status == 200
    assert re.search(r"^isthmus_sqs_messages_sent_total [1-9]", text, re.MULTILINE)


def test_the_counts_for_autoscaling_are_metrics(broker, sqs, queue, name):
    for delay in (0, 0, 0, 600, 600, 600):
        sqs.send_message(QueueUrl=queue, MessageBody="a", DelaySeconds=delay)
    sqs.receive_message(QueueUrl=queue, VisibilityTimeout=600)
    guest = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="}

    def counts():
        _, _, page = send(broker.active.ports["http"], "GET", "/metrics/per-object", headers=guest)
        return dict(re.findall(rf'messages_(ready|unacked|delayed){{.*"{name}".*}} (\d+)', page))
    eventually(lambda: counts() == {"ready": "2", "unacked": "1", "delayed": "3"})
