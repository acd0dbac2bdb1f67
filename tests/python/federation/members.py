"""Brokers for tests of federation and the mesh, and a client for Isthmus or RabbitMQ."""

import http.client
import json
import time
from base64 import b64encode
from contextlib import closing, contextmanager, suppress
from typing import Any, NamedTuple
from urllib.parse import quote

import pika

from broker import LISTENERS, Broker, http_port
from helpers import PATIENCE_S, Consumer, message_count
from ports import Ports
from relay import Relay

DUPLICATE = "x-isthmus-possible-duplicate"


def until(look, is_done=bool, within_s=PATIENCE_S):
    """What `look` returns once `is_done` accepts it."""
    started = time.monotonic()
    while not is_done(seen := look()):
        waited_s = time.monotonic() - started
        assert waited_s < within_s, f"after {within_s} s: {seen}"
        # Looking costs CPU that the brokers need.
        time.sleep(min(0.01 + waited_s / 4, 0.25))
    return seen


def numbers(count, start=0):
    return [b"%d" % n for n in range(start, start + count)]


def hyphenated(keys):
    """Keyword arguments as the keys of a parameter, a policy or a table."""
    return {key.replace("_", "-"): value for key, value in keys.items()}


class Got(NamedTuple):
    method: Any
    properties: pika.BasicProperties
    body: bytes

    @property
    def headers(self):
        return self.properties.headers or {}


class Client:
    """AMQP 0-9-1 and the management API of one virtual host, as guest."""

    def __init__(self, ports, vhost="/"):
        self.ports = ports
        self.vhost = vhost

    def uri(self, port=None):
        """With the port of a relay, the URI that leads through it."""
        path = "" if self.vhost == "/" else "/" + quote(self.vhost, safe="")
        return f"amqp://guest:guest@127.0.0.1:{port or self.ports['amqp']}{path}"

    def connect(self):
        address = ("127.0.0.1", self.ports["amqp"], self.vhost)
        return pika.BlockingConnection(pika.ConnectionParameters(*address, heartbeat=0))

    @contextmanager
    def channel(self):
        connection = self.connect()
        try:
            yield connection.channel()
        finally:
            with suppress(pika.exceptions.AMQPError):
                connection.close()

    def declare(self, queue, **arguments):
        with self.channel() as channel:
            channel.queue_declare(queue, durable=True, arguments=hyphenated(arguments))

    def bind(self, queue, exchange, key="", arguments=None):
        with self.channel() as channel:
            channel.queue_bind(queue, exchange, key, arguments)

    def unbind(self, queue, exchange, key="", arguments=None):
        with self.channel() as channel:
            channel.queue_unbind(queue, exchange, key, arguments)

    def publish(self, key, bodies, exchange="", **properties):
        """Persistent messages; returns once they are stored."""
        properties = pika.BasicProperties(**{"delivery_mode": 2} | properties)
        with self.channel() as channel:
            channel.tx_select()
            for body in bodies:
                channel.basic_publish(exchange, key, body, properties)
            channel.tx_commit()

    def count(self, queue):
        """Ready messages; None if the queue does not exist."""
        with self.channel() as channel:
            try:
                return message_count(channel, queue)
            except pika.exceptions.ChannelClosedByBroker:
                return None

    def wait_count(self, queue, count):
        until(lambda: self.count(queue), lambda seen: seen == count)

    def take(self, queue, count, within_s=PATIENCE_S):
        """Consumes and acknowledges the next `count` messages."""
        with self.channel() as channel:
            channel.basic_qos(prefetch_count=min(count, 65535))
            got = Consumer(channel, queue).wait_for(count, within_s)
            # Without the cancel, the acknowledgement would bring more deliveries.
            channel.basic_cancel(channel.consumer_tags[0])
            channel.basic_ack(got[-1][0].delivery_tag, multiple=True)
        return [Got(*delivery) for delivery in got]

    def bodies(self, queue, count, within_s=PATIENCE_S):
        return [message.body for message in self.take(queue, count, within_s)]

    def ask(self, method, path, body=None, user="guest"):
        """Status and answer. `path` is below /api/ unless it starts with a slash, and has `{vhost}`
        for this virtual host. A user's password is their name."""
        headers = {
            "Authorization": "Basic " + b64encode(f"{user}:{user}".encode()).decode(),
            "Content-Type": "application/json",
        }
        path = path.replace("{vhost}", quote(self.vhost, safe=""))
        path = path if path.startswith("/") else f"/api/{path}"
        port = http_port(self.ports, path)
        with closing(http.client.HTTPConnection("127.0.0.1", port, 60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        return response.status, json.loads(text) if text[:1] in ("{", "[") else text

    def api(self, method, path, body=None):
        status, answer = self.ask(method, path, body)
        assert status < 300, (method, path, status, answer)
        return answer

    def add_upstream(self, name, uri, **keys):
        value = {"uri": uri} | hyphenated(keys)
        self.api("PUT", f"parameters/federation-upstream/{{vhost}}/{name}", {"value": value})

    def add_policy(self, name, pattern, apply_to="all", priority=0, **definition):
        body = {"pattern": pattern, "apply-to": apply_to, "priority": priority}
        self.api("PUT", f"policies/{{vhost}}/{name}", body | {"definition": hyphenated(definition)})

    def links(self, **fields):
        """The links of this virtual host that have these values."""
        links = self.api("GET", "federation-links/{vhost}")
        return [link for link in links if fields.items() <= link.items()]

    def wait_links(self, count, status="running", within_s=PATIENCE_S, **fields):
        """The links with these values, once there are exactly `count` and all have `status`."""
        return until(
            lambda: self.links(**fields),
            lambda links: [link["status"] for link in links] == [status] * count,
            within_s,
        )

    def bound_keys(self, exchange):
        """The routing keys of the bindings from `exchange`, sorted."""
        path = f"exchanges/{{vhost}}/{quote(exchange, safe='')}/bindings/source"
        status, bindings = self.ask("GET", path)
        return sorted(binding["routing_key"] for binding in bindings) if status == 200 else []

    def wait_bound(self, exchange, *keys):
        """Waits until `exchange` has exactly these bindings, those of links included."""
        until(lambda: self.bound_keys(exchange), lambda seen: seen == sorted(keys))


class Member(Broker, Client):
    """An Isthmus that has its ports before it starts, and keeps them across restarts."""

    def __init__(self, directory, settings=None):
        self._reserved = Ports()
        self.fixed_ports = dict(zip(LISTENERS, self._reserved.take(len(LISTENERS)), strict=True))
        own = {f"listeners.{name}": f"127.0.0.1:{port}" for name, port in self.fixed_ports.items()}
        super().__init__(directory, own | {"shutdown.drain_s": 1} | (settings or {}))
        self.vhost = "/"

    def uri(self, port=None):
        return super().uri(port or self.fixed_ports["amqp"])

    def __exit__(self, kind=None, *_):
        if kind is not None:
            print(f"--- {self.data_dir.name}\n" + "".join(self.output[-30:]))
        super().__exit__()
        self._reserved.release()


class Mesh:
    """Members of one `[mesh]`: `mesh["east"]`, or `east, west = mesh`.

    `shared` has the keys of the section, such as `queues`. With `is_relayed`, member A dials member B
    through `relays[A, B]`, so B's messages travel to A through that relay.
    """

    def __init__(self, directory, names, settings=None, is_relayed=False, delay_s=0.0, **shared):
        self.members = {name: Member(directory / name, settings) for name in names}
        self.relays = {
            (name, other): Relay(member.fixed_ports["amqp"], delay_s)
            for name in names
            for other, member in self.members.items()
            if is_relayed and other != name
        }
        for name, member in self.members.items():
            uris = ", ".join(f'{other} = ["{self._uri(name, other)}"]' for other in names)
            member.settings |= {"mesh.name": name, "mesh.members": f"{{ {uris} }}"}
            for key, value in shared.items():
                # `--set` takes a string as it is, quotes included.
                member.settings[f"mesh.{key}"] = value if isinstance(value, str) else json.dumps(value)

    def _uri(self, name, other):
        relay = self.relays.get((name, other))
        return self.members[other].uri(relay and relay.port)

    def __getitem__(self, name):
        return self.members[name]

    def __iter__(self):
        return iter(self.members.values())

    def start(self):
        for member in self:
            member.begin_start()
        for member in self:
            member.end_start()
        return self

    def wait_links(self, **fields):
        """Waits until each member has a running link with these values, such as
        `exchange="amq.topic"` or `queue="orders"`, to each other member."""
        for member in self:
            member.wait_links(len(self.members) - 1, **fields)

    def relays_of(self, name):
        """The relays to and from a member."""
        return [relay for pair, relay in self.relays.items() if name in pair]

    def __enter__(self):
        try:
            return self.start()
        except BaseException as error:
            self.__exit__(type(error))
            raise

    def __exit__(self, kind=None, *_):
        for member in self:
            member.__exit__(kind)
        for relay in self.relays.values():
            relay.close()
