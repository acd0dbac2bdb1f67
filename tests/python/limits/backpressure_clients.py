"""A client for each protocol that reads and writes only when it is told to.

Client libraries read in the background, which would hide backpressure. Each client here uses one
queue, which is bound to `amq.topic` by its name. `send` does not wait for a confirm.
"""

import http.client
import json
import struct
import time

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from proton import Message

import rawamqp
import rawamqp10
import rawmqtt
import rawopenwire
import rawstomp
import rawstream
import rawws
from helpers import PATIENCE_S

AMQP10_DATA = 0x75


class Client:
    queue_type = "classic"
    # The broker's response to `send_last`.
    last_response = b""

    def __init__(self, ports, queue):
        self.queue = queue
        self.raw = self.connect(ports)
        self.socket = self.raw.socket

    def send_last(self, body):
        """Precedes a half-close. Only HTTP is certain to respond after that."""
        self.send(body)

    def close(self):
        self.raw.__exit__()


class Amqp091(Client):
    def connect(self, ports):
        return rawamqp.Connection(("127.0.0.1", ports["amqp"])).login().open_channel()

    def subscribe(self, _count):
        self.raw.send(rawamqp.consume(1, self.queue, no_ack=True))
        self.raw.expect(rawamqp.BASIC_CONSUME_OK)

    def receive(self):
        self.raw.expect(rawamqp.BASIC_DELIVER)
        _header, body = self.raw.receive(), self.raw.receive()
        assert body, "the broker has closed the connection"
        return [body.payload]

    def send(self, body):
        self.raw.send(rawamqp.publish(1, "", self.queue, body))


class Amqp10(Client):
    def connect(self, ports):
        raw = rawamqp10.connect(ports["amqp"])
        self.sender = raw.sender(f"/queues/{self.queue}")
        return raw

    def subscribe(self, count):
        self.receiver = self.raw.receiver(f"/queues/{self.queue}", count, {"snd_settle_mode": 1})

    def receive(self):
        return [self.raw.receive(self.receiver).body]

    def send(self, body):
        self.raw.transfer(self.sender, rawamqp10.section(AMQP10_DATA, body), settled=True)


class Mqtt(Client):
    def connect(self, ports):
        return rawmqtt.Mqtt(ports["mqtt"], receive_maximum=1000)

    def subscribe(self, _count):
        # The broker may drop messages with QoS 0 for a slow subscriber.
        assert self.raw.subscribe("all", qos=1) == 1

    def receive(self):
        delivery = self.raw.receive()
        self.raw.settle(delivery)
        return [delivery.payload]

    def send(self, body):
        self.raw.publish(self.queue, body, qos=0)


class Stomp(Client):
    def connect(self, ports):
        return rawstomp.Stomp(ports["stomp"])

    def subscribe(self, _count):
        self.raw.subscribe(f"/amq/queue/{self.queue}")

    def receive(self):
        return [self.raw.read("MESSAGE").body]

    def send(self, body):
        self.raw.send("SEND", body, destination=f"/amq/queue/{self.queue}")


class Frames:
    """A socket whose data travels in WebSocket frames."""

    def __init__(self, socket):
        self.socket = socket
        self.settimeout, self.close = socket.settimeout, socket.close

    def sendall(self, data):
        # A mask of zeros leaves the data unchanged, which is much faster in Python.
        large = struct.pack(">BBHI", 0x80 | rawws.BINARY, 0xFE, len(data), 0) + data
        self.socket.sendall(large if len(data) > 125 else rawws.frame(data))

    def recv(self, _size):
        return rawws.message(self.socket)[1]


class WebSocket(Stomp):
    def __init__(self, ports, queue):
        self.queue = queue
        self.raw = rawstomp.Stomp(ports["http"], connect=False)
        self.socket = self.raw.socket
        self.raw.write(f"{rawws.UPGRADE}Sec-WebSocket-Protocol: v12.stomp\r\n\r\n".encode())
        with http.client.HTTPResponse(self.socket) as response:
            response.begin()
            assert response.status == 101
        self.raw.socket = Frames(self.socket)
        self.raw.send("CONNECT", accept_version="1.2", host="/", login="guest", passcode="guest")
        self.raw.read("CONNECTED")


class OpenWire(Client):
    def connect(self, ports):
        return rawopenwire.OpenWire(ports["any"]).login()

    def subscribe(self, count):
        self.raw.consume(self.queue, prefetch=count)

    def receive(self):
        return [self.raw.receive().content]

    def send(self, body):
        fields = self.raw.message_fields(self.queue, rawopenwire.Message(body, persistent=False))
        self.socket.sendall(rawopenwire.command(rawopenwire.BYTES, fields, waits=False))


class Stream(Client):
    queue_type = "stream"
    sent = 0

    def connect(self, ports):
        raw = rawstream.RawStream(ports["stream"]).login()
        assert raw.declare_publisher(self.queue) == rawstream.Code.OK
        return raw

    def subscribe(self, count):
        assert self.raw.subscribe(self.queue, credit=count) == rawstream.Code.OK

    def receive(self):
        message = Message()
        for encoded in self.raw.chunk().messages:
            message.decode(encoded)
            yield bytes(message.body)

    def send(self, body):
        self.sent += 1
        self.raw.send_entries({self.sent: rawstream.sized(rawamqp10.section(AMQP10_DATA, body))})


class Sqs(Client):
    """All AWS APIs share one HTTP server. Unlike an SDK, this client never reconnects."""

    last_response = b"MD5OfMessageBody"

    def __init__(self, ports, queue):
        self.queue = queue
        self.host = f"127.0.0.1:{ports['aws']}"
        self.raw = http.client.HTTPConnection(self.host, timeout=PATIENCE_S)
        self.raw.connect()
        self.socket = self.raw.sock
        self.input = self.socket.makefile("rb")
        # The broker soon closes a connection that has not authenticated.
        self.request("GetQueueAttributes")
        assert self.response()[0] == 200

    def request(self, operation, **fields):
        body = json.dumps({"QueueUrl": f"http://{self.host}/000000000000/{self.queue}"} | fields)
        headers = {
            "Host": self.host,
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Target": f"AmazonSQS.{operation}",
        }
        request = AWSRequest("POST", f"http://{self.host}/", headers, body)
        SigV4Auth(Credentials("test", "test"), "sqs", "eu-west-1").add_auth(request)
        head = "".join(f"{name}: {value}\r\n" for name, value in request.prepare().headers.items())
        self.socket.sendall(f"POST / HTTP/1.1\r\n{head}\r\n{body}".encode())

    def response(self):
        line = self.input.readline()
        assert line, "the broker has closed the connection"
        length = int(http.client.parse_headers(self.input)["content-length"])
        return int(line.split()[1]), json.loads(self.input.read(length))

    def subscribe(self, count):
        for _ in range(count):
            self.request("ReceiveMessage", WaitTimeSeconds=20, VisibilityTimeout=600)

    def receive(self):
        status, response = self.response()
        assert status == 200, response
        return [message["Body"].encode() for message in response["Messages"]]

    def send(self, body):
        """Retries as an SDK does, because an alarm throttles requests instead of blocking them."""
        while True:
            self.send_last(body)
            status, response = self.response()
            if status == 200:
                return
            assert "Throttl" in response["__type"], response
            time.sleep(0.5)

    def send_last(self, body):
        self.request("SendMessage", MessageBody=body.decode())

    def close(self):
        self.input.close()
        self.raw.close()


CLIENTS = [Amqp091, Amqp10, Mqtt, Stomp, WebSocket, OpenWire, Stream, Sqs]
