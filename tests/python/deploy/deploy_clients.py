"""Clients for the deployment tests."""

import base64
import json
import subprocess
import threading
import urllib.error
import urllib.request
from contextlib import suppress

import boto3
import pika

from broker import binary
from helpers import eventually

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def isthmus(*words, **options):
    command = [binary(), *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


def http(address, path, login=None, method="GET", body=None):
    """The status and the JSON of a response; status 0 if there is none."""
    headers = {"content-type": "application/json"}
    if login:
        headers["authorization"] = "Basic " + base64.b64encode(":".join(login).encode()).decode()
    url = f"http://{address[0]}:{address[1]}{path}"
    request = urllib.request.Request(
        url, body and json.dumps(body).encode(), headers, method=method
    )
    try:
        with HTTP.open(request, timeout=10) as response:
            return response.status, json.loads(response.read() or "null")
    except urllib.error.HTTPError as error:
        return error.code, None
    except OSError:
        return 0, None


def amqp(address, login, vhost="/", **parameters):
    credentials = pika.PlainCredentials(*login)
    return pika.BlockingConnection(
        pika.ConnectionParameters(*address, vhost, credentials, heartbeat=0, **parameters)
    )


def sqs(address, key):
    return boto3.client(
        "sqs",
        endpoint_url=f"http://{address[0]}:{address[1]}",
        region_name="eu-west-1",
        aws_access_key_id=key[0],
        aws_secret_access_key=key[1],
    )


class Publisher(threading.Thread):
    """Publishes numbered messages with confirms, and moves on to the next host after a failure."""

    def __init__(self, hosts, login):
        super().__init__(daemon=True)
        self.hosts, self.login = hosts, login
        self.confirmed, self.sent = set(), 0
        self.stopping = threading.Event()

    def run(self):
        attempt = 0
        while not self.stopping.wait(0.05):
            attempt += 1
            try:
                self.publish(self.hosts[attempt % len(self.hosts)])
            except (pika.exceptions.AMQPError, OSError):
                continue

    def publish(self, host):
        with amqp((host, 5672), self.login, socket_timeout=1) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("rolled", durable=True)
            while not self.stopping.wait(0.01):
                self.sent += 1
                body = b"%d" % self.sent
                channel.basic_publish("", "rolled", body, pika.BasicProperties(delivery_mode=2))
                self.confirmed.add(body)

    def wait_for_progress(self):
        wanted = len(self.confirmed) + 20
        eventually(lambda: len(self.confirmed) >= wanted, 30)

    def assert_nothing_is_lost(self):
        self.stopping.set()
        self.join()
        eventually(lambda: self.confirmed <= self.stored(), 60)

    def stored(self):
        """Nothing is acknowledged, so this can be repeated if the leader changes."""
        bodies = set()
        with suppress(pika.exceptions.AMQPError), amqp((self.hosts[0], 5672), self.login) as client:
            for *_, body in client.channel().consume("rolled", inactivity_timeout=1):
                if body is None:
                    break
                bodies.add(body)
        return bodies
