"""Clients of SQS for the tests: botocore, with the checks that SDKs of other languages make."""

import hashlib
import http.client
import struct

import boto3
from botocore.auth import SigV4Auth, SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

REGION = "eu-west-1"


def md5_of_attributes(attributes):
    """The checksum that clients compute over attributes; None for none."""
    if not attributes:
        return None
    digest = hashlib.md5()

    def add(value):
        digest.update(struct.pack(">I", len(value)) + value)
    for name in sorted(attributes):
        value = attributes[name]
        add(name.encode())
        add(value["DataType"].encode())
        is_binary = value["DataType"].startswith("Binary")
        digest.update(b"\x02" if is_binary else b"\x01")
        add(value["BinaryValue"] if is_binary else value["StringValue"].encode())
    return digest.hexdigest()


def md5_of(body):
    return hashlib.md5(body.encode()).hexdigest()


def _check_sent(asked, told):
    assert told["MD5OfMessageBody"] == md5_of(asked["MessageBody"])
    expected = md5_of_attributes(asked.get("MessageAttributes"))
    assert told.get("MD5OfMessageAttributes") == expected
    expected = md5_of_attributes(asked.get("MessageSystemAttributes"))
    assert told.get("MD5OfMessageSystemAttributes") == expected


def _check(parsed, model, context, **_):
    """What the SDKs for Java, PHP, Ruby and .NET check between them."""
    if "Error" in parsed:
        return
    asked = context["asked"]
    if model.name == "SendMessage":
        _check_sent(asked, parsed)
    elif model.name == "SendMessageBatch":
        entries = {entry["Id"]: entry for entry in asked["Entries"]}
        for told in parsed.get("Successful", []):
            _check_sent(entries[told["Id"]], told)
    elif model.name == "ReceiveMessage":
        for message in parsed.get("Messages", []):
            assert message["MD5OfBody"] == md5_of(message["Body"])
            attributes = message.get("MessageAttributes")
            assert attributes != {}, "an SDK throws on attributes without a checksum"
            assert message.get("MD5OfMessageAttributes") == md5_of_attributes(attributes)


def _note(params, context, **_):
    context["asked"] = params


def connect(url, key="test", secret="test", service="sqs", token=None, **config):
    """A client that checks every answer, and repeats no request."""
    config = {"retries": {"total_max_attempts": 1}, "read_timeout": 40} | config
    client = boto3.client(service, endpoint_url=url, region_name=REGION, aws_access_key_id=key,
                          aws_secret_access_key=secret, aws_session_token=token,
                          config=Config(**config))
    client.meta.events.register(f"provide-client-params.{service}", _note)
    client.meta.events.register(f"after-call.{service}", _check)
    return client


def refused(call, *arguments, **parameters):
    """The code and the message of a request that is refused."""
    try:
        answer = call(*arguments, **parameters)
    except ClientError as error:
        told = error.response["Error"]
        return told["Code"], told["Message"]
    raise AssertionError(f"it was answered: {answer}")


def bodies(answer):
    """The bodies of received messages."""
    return [message["Body"] for message in answer.get("Messages", [])]


def signed(port, method, path, body=b"", headers=None, host=None, in_url=False, key="test",
           service="sqs"):
    """Sends a request of the test's own, signed, and returns status, headers and body."""
    request = AWSRequest(method, f"http://{host or f'127.0.0.1:{port}'}{path}", data=body,
                         headers=headers or {})
    signer = SigV4QueryAuth if in_url else SigV4Auth
    signer(Credentials(key, "test"), service, REGION).add_auth(request)
    prepared = request.prepare()
    return send(port, method, prepared.url.split("/", 3)[3], body, dict(prepared.headers), host)


def send(port, method, path, body=b"", headers=None, host=None):
    """Sends a request as it is."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    headers = {name: value.decode() if isinstance(value, bytes) else value
               for name, value in (headers or {}).items()}
    try:
        connection.request(method, f"/{path.removeprefix('/')}", body or None,
                           headers | {"Host": host or f"127.0.0.1:{port}"})
        response = connection.getresponse()
        return response.status, dict(response.getheaders()), response.read().decode()
    finally:
        connection.close()
