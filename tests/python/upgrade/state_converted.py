"""Definitions that would lose messages under today's rules unless the upgrade converts them."""

import pika

from destinations import POISON
from helpers import get_all
from sites import KEY, REGION, numbers, until
from state import State
from state_format_4 import BUCKET, ROLE

PERSISTENT = pika.BasicProperties(delivery_mode=2)


class MixedPolicy(State):
    """It has a key that classic queues lack, so today's rules would skip them."""

    @staticmethod
    def applies(enabled_flags):
        return "policy-queue-types" not in enabled_flags

    @property
    def queues(self):
        return {kind: f"{self.name}-{kind}" for kind in ("classic", "quorum")}

    def store(self):
        definition = {
            "delivery-limit": 5,
            "dead-letter-exchange": "",
            "dead-letter-routing-key": f"{self.name}-dead",
        }
        pattern = f"^{self.name}-(classic|quorum)$"
        policy = {"pattern": pattern, "apply-to": "queues", "definition": definition}
        self.site.api("PUT", f"policies/%2F/{self.name}", policy)
        self.site.declare(f"{self.name}-dead")
        for kind, queue in self.queues.items():
            self.site.declare(queue, x_queue_type=kind)
        self.fill()

    def fill(self):
        for queue in self.queues.values():
            self.site.publish(queue, numbers(10))

    def read(self):
        for queue in self.queues.values():
            with self.site.channel() as channel:
                for _ in range(10):
                    channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=False)
            assert self.site.bodies(f"{self.name}-dead", 10) == numbers(10)


class HeldByShovel(State):
    """The messages wait for a binding."""

    @staticmethod
    def applies(enabled_flags):
        return "client-defaults" not in enabled_flags

    def store(self):
        with self.site.channel() as channel:
            channel.exchange_declare(self.name, "fanout", durable=True)
        self.site.fill(self.name, numbers(20))
        ends = {"src_queue": self.name, "dest_exchange": self.name}
        self.site.bridge(self.name, src_uri="amqp://", dest_uri="amqp://", **ends)
        self.wait_until_held()

    def wait_until_held(self):
        self.site.wait(self.name, "unroutable")

    def read(self):
        self.wait_until_held()
        self.site.bind(f"{self.name}-out", self.name, "")
        assert self.site.bodies(f"{self.name}-out", 20) == numbers(20)


class BufferLookalike(State):
    """A catch-all policy skipped this queue, because it resembles a bridge's buffer."""

    QUEUE = "bridge.orders"

    @staticmethod
    def applies(enabled_flags):
        return (
            "link-buffer-policies" in enabled_flags and "bridge-buffer-marks" not in enabled_flags
        )

    def publish(self, channel, bodies):
        channel.confirm_delivery()
        for body in bodies:
            channel.basic_publish("", self.QUEUE, body, PERSISTENT)

    def store(self):
        self.site.api("PUT", f"vhosts/{self.name}", {})
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        self.site.api("PUT", f"permissions/{self.name}/guest", everything)
        policy = {"pattern": ".*", "definition": {"max-length": 5}}
        self.site.api("PUT", f"policies/{self.name}/short", policy)
        with self.site.connect(vhost=self.name) as connection:
            channel = connection.channel()
            arguments = {"x-max-length-bytes": 1_000_000, "x-overflow": "drop-head"}
            channel.queue_declare(self.QUEUE, durable=True, arguments=arguments)
            self.publish(channel, numbers(20))

    def read(self):
        with self.site.connect(vhost=self.name) as connection:
            channel = connection.channel()
            self.publish(channel, [b"20"])
            assert get_all(channel, self.QUEUE) == numbers(21)


class LambdaConsumer(State):
    """Without `dest-max-receive-count`, it gave up on a message after ten attempts."""

    @staticmethod
    def applies(enabled_flags):
        return "aws-semantics" not in enabled_flags

    def store(self):
        self.site.declare(self.name)
        self.site.bridge(
            self.name,
            src_queue=self.name,
            dest_protocol="lambda",
            dest_uri=f"arn:aws:lambda:{REGION}:000000000000:function:{self.name}",
            dest_batch_size=1,
            dest_retry_delay=0,
            aws_endpoint=self.site.destinations.url,
            **KEY,
        )
        self.site.wait_open(self.name)
        self.site.act(self.name, "pause")
        self.site.wait(self.name, "paused")
        self.site.publish(self.name, [b"good", POISON.encode()])

    def read(self):
        self.site.act(self.name, "resume")
        assert self.site.bodies(f"bridge.{self.name}.dead-letters", 1) == [POISON.encode()]
        events = self.site.destinations.documents(self.name)
        bodies = [record["body"] for event in events for record in event["Records"]]
        assert sorted(bodies) == ["good"] + [POISON] * 10


class PostgresqlDeliveryStream(State):
    """Before release 0.5, it has the legacy mapping. Its server is down, so the records wait."""

    def store(self):
        firehose, port = self.site.aws("firehose"), self.site.destinations.server_port + 1
        destination = {
            "ClusterJDBCURL": f"jdbc:postgresql://127.0.0.1:{port}/shop?sslmode=disable",
            "Username": "loader",
            "Password": "a test password",
            "CopyCommand": {"DataTableName": "orders", "CopyOptions": "JSON 'auto'"},
            "RoleARN": ROLE,
            "S3Configuration": BUCKET,
        }
        firehose.create_delivery_stream(
            DeliveryStreamName=self.name, RedshiftDestinationConfiguration=destination
        )
        records = [{"Data": b'{"id": %d}' % n} for n in range(5)]
        firehose.put_record_batch(DeliveryStreamName=self.name, Records=records)

    def read(self):
        path = f"delivery-streams/%2F/{self.name}"
        until(lambda: self.site.api("GET", path), lambda status: status["lag"] == 5)
