"""Isthmus or RabbitMQ at each end of a federation link.

Tests run between two Isthmus brokers. If RABBITMQ_PREFIX names a conda environment with RabbitMQ 4,
they also run with that and with Debian's 3.10 at either end, and from RabbitMQ to RabbitMQ as the
reference: see `make soak-federation`.
"""

import uuid
from contextlib import ExitStack, suppress
from urllib.parse import quote

import pytest

from members import Client, Member, until
from relay import Relay
from with_rabbitmq import PREFIX, RabbitMq

ISTHMUS = "isthmus"
RABBITS = {"rabbit3": None, "rabbit4": PREFIX} if PREFIX else {}
PLUGINS = ("rabbitmq_management", "rabbitmq_federation", "rabbitmq_federation_management")
RABBIT_CONFIG = """
management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
tcp_listen_options.nodelay = true
"""

# The kinds of the upstream and the downstream.
PAIRS = [(ISTHMUS, ISTHMUS)] + [
    pair for kind in RABBITS for pair in ((kind, kind), (kind, ISTHMUS), (ISTHMUS, kind))
]


def pair_id(pair):
    return "-to-".join(pair)


# For what Isthmus's links do better than RabbitMQ's.
isthmus_downstream = pytest.mark.parametrize(
    "sites", [pair for pair in PAIRS if pair[1] == ISTHMUS], ids=pair_id, indirect=True
)
any_pair = pytest.mark.parametrize("sites", PAIRS, ids=pair_id, indirect=True)


class Rabbit(Client):
    """A RabbitMQ with federation. Without `prefix` it is Debian's."""

    def __init__(self, directory, prefix):
        directory.mkdir(exist_ok=True)
        name = f"isthmus-{uuid.uuid4().hex[:8]}@localhost"
        self.server = RabbitMq(
            directory, name, config=RABBIT_CONFIG, plugins=PLUGINS, more_ports=1, prefix=prefix
        )
        super().__init__({"amqp": self.server.amqp_port, "http": self.server.more_ports[0]})

    @property
    def pid(self):
        return self.server.pid()

    def _serves_links(self):
        with suppress(OSError):
            return self.ask("GET", "federation-links")[0] == 200

    def __enter__(self):
        self.server.start()
        try:
            until(self._serves_links, within_s=90)
        except BaseException:
            self.server.stop()
            raise
        return self

    def __exit__(self, *_):
        self.server.stop()


class Servers(ExitStack):
    """The brokers that tests share, each started when it is first needed."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.running = {}

    def get(self, kind, role):
        # RabbitMQ is slow to start, so one serves both ends.
        name = f"{kind}-{role}" if kind == ISTHMUS else kind
        if name not in self.running:
            path = self.directory / name
            server = Member(path) if kind == ISTHMUS else Rabbit(path, RABBITS[kind])
            self.running[name] = self.enter_context(server)
        return name, self.running[name]


class Site(Client):
    """A new virtual host at a broker, which gets the name `cluster`."""

    def __init__(self, cluster, server, vhost):
        super().__init__(server.ports, vhost)
        self.cluster = cluster
        self.is_isthmus = isinstance(server, Member)
        if self.api("GET", "cluster-name")["name"] != cluster:
            self.api("PUT", "cluster-name", {"name": cluster})
        self.api("PUT", "vhosts/{vhost}", {})
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        self.api("PUT", "permissions/{vhost}/guest", everything)

    def ask(self, method, path, body=None, user="guest"):
        def send():
            return Client.ask(self, method, path, body, user)

        if self.is_isthmus or not path.startswith("federation-links"):
            return send()
        # RabbitMQ 3.10 can answer 500 while a link restarts.
        return until(send, lambda reply: reply[0] != 500)

    def add_upstream(self, name, uri, **keys):
        quick = {} if self.is_isthmus else {"reconnect_delay": 1}
        super().add_upstream(name, uri, **quick | keys)

    def federate(self, *uris, **keys):
        """Gives the exchanges and queues whose names begin with `fed` a link to each URI."""
        for number, uri in enumerate(uris):
            self.add_upstream(f"up{number}", uri, **keys)
        self.add_policy("fed", "^fed", federation_upstream_set="all")

    def declare_exchange(self, name, kind="topic"):
        with self.channel() as channel:
            channel.exchange_declare(name, kind, durable=True)

    def subscribe(self, key, queue="inbox", exchange="fed", **arguments):
        """Binds a new queue to a topic exchange."""
        self.declare_exchange(exchange)
        self.declare(queue, **arguments)
        self.bind(queue, exchange, key)

    def consumers(self, queue):
        with self.channel() as channel:
            return channel.queue_declare(queue, passive=True).method.consumer_count

    def wait_consumers(self, queue, count):
        until(lambda: self.consumers(queue), lambda seen: seen == count)

    def has_exchange(self, name):
        return self.ask("GET", f"exchanges/{{vhost}}/{quote(name, safe='')}")[0] == 200

    def queue_of(self, down, exchange="fed", local_exchange="fed"):
        """The name of the queue here that the link of `down` consumes from."""
        name = f"federation: {exchange} -> {down.cluster}"
        if down.vhost != self.vhost:
            return f"{name}:{down.vhost}:{local_exchange}"
        return name if exchange == local_exchange else f"{name}:{local_exchange}"


class Sites(ExitStack):
    """The virtual hosts of one test. `up, down = sites` are an upstream and a downstream."""

    def __init__(self, servers, kinds):
        super().__init__()
        self.servers = servers
        self.kinds = dict(zip(("up", "down"), kinds, strict=True))
        self.all = []
        self.name = uuid.uuid4().hex[:8]
        self.up, self.down = self.add("up"), self.add("down")

    def add(self, role):
        """One more virtual host at the broker "up" or "down"."""
        cluster, server = self.servers.get(self.kinds[role], role)
        earlier = sum(site.cluster == cluster for site in self.all)
        self.all.append(Site(cluster, server, f"{self.name}-{earlier}"))
        return self.all[-1]

    def relay(self, delay_s=0.0):
        """A relay to the upstream, and the URI that leads through it."""
        relay = self.enter_context(Relay(self.up.ports["amqp"], delay_s))
        return relay, self.up.uri(relay.port)

    def __iter__(self):
        return iter((self.up, self.down))

    def __exit__(self, *details):
        # Links clean up upstream, so they go before the virtual hosts and the relays.
        for site in self.all:
            for policy in site.api("GET", "policies/{vhost}"):
                site.api("DELETE", f"policies/{{vhost}}/{policy['name']}")
        for site in reversed(self.all):
            site.api("DELETE", "vhosts/{vhost}")
        return super().__exit__(*details)
