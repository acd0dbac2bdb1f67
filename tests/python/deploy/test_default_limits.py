"""Default limits follow the volume and the cgroup."""

import re
from pathlib import Path

import pika
import pytest

from broker import DEFAULT_SEGMENTS, Broker
from deploy_clients import amqp
from helpers import eventually
from test_full_disk import can_mount

CONFIG = Path(__file__).resolve().parents[3] / "config"
MIB = 1 << 20

pytestmark = pytest.mark.single_node("mounts a small volume for one process")


class Confined(Broker):
    """A broker on a volume of its own, whose cgroup files (v1 and v2) show a limit of 512 MiB."""

    def __init__(self, directory, volume_mib, config):
        if not can_mount(directory):
            pytest.skip("needs a mount namespace")
        super().__init__(directory, DEFAULT_SEGMENTS | {"log.format": "text", "auth.guest": "true"})
        self.volume_mib, self.config = volume_mib, config

    def command(self):
        script = f"""
            mount -t tmpfs -o size={self.volume_mib}m,mode=0700 tmpfs '{self.data_dir}'
            mount -t tmpfs tmpfs /sys/fs/cgroup
            cd /sys/fs/cgroup && mkdir memory
            echo {512 * MIB} | tee memory.max > memory/memory.limit_in_bytes
            exec "$@" --config '{CONFIG / self.config}'"""
        return [
            "unshare",
            "--map-root-user",
            "--mount",
            "sh",
            "-ec",
            script,
            "-",
            *super().command(),
        ]

    def metric(self, name):
        line = re.search(
            rf"^isthmus_{re.escape(name)} (\S+)", self.get("/metrics")[1], re.MULTILINE
        )
        return float(line[1])


@pytest.mark.parametrize(("volume_mib", "config"), [(1024, "container"), (8192, "production")])
def test_an_empty_volume_does_not_block_publishers(tmp_path, volume_mib, config):
    with Confined(tmp_path, volume_mib, f"{config}.toml") as broker:
        assert broker.metric("disk_free_limit_bytes") == volume_mib // 10 * MIB
        assert broker.metric("memory_limit_bytes") == int(512 * MIB * 0.6)
        with amqp(broker.amqp, ("guest", "guest"), blocked_connection_timeout=5) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.basic_publish("", "nowhere", b"")
        assert broker.metric('alarm{kind="disk"}') == 0


@pytest.mark.heavy
def test_a_small_volume_fills_up_and_recovers(tmp_path):
    with Confined(tmp_path, 256, "container.toml") as broker:
        channel = amqp(broker.amqp, ("guest", "guest"), blocked_connection_timeout=1).channel()
        channel.confirm_delivery()
        channel.queue_declare("q", durable=True)
        confirmed = 0
        with pytest.raises(pika.exceptions.ConnectionBlockedTimeout):
            while confirmed < 1024:
                channel.basic_publish(
                    "", "q", bytes(MIB // 4), pika.BasicProperties(delivery_mode=2)
                )
                confirmed += 1
        assert confirmed > 400, "the log must leave most of the volume to messages"
        with amqp(broker.amqp, ("guest", "guest")) as connection:
            assert connection.channel().queue_purge("q").method.message_count >= confirmed
        eventually(lambda: broker.metric('alarm{kind="disk"}') == 0, 20)
