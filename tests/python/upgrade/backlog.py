"""A backlog that is too large for the broker's memory settings, so that it is in page files."""

import random

from helpers import Consumer
from sites import PATIENCE_S, until

SETTINGS = {
    "storage.segment_bytes": "1 MiB",
    "storage.checkpoint_after_bytes": "4 MiB",
    "storage.body_cache_bytes": "8 MiB",
}


def bodies(count):
    chance = random.Random(count)
    return [b"%d " % n + chance.randbytes(chance.randint(0, 2000)) for n in range(count)]


def fill(client, messages, data_dirs):
    for at in range(0, len(messages), 500):
        client.fill("backlog", messages[at : at + 500])
    until(lambda: all(any(each.glob("*.pag")) and any(each.glob("*.ckp")) for each in data_dirs))


def take(client, count, queue="backlog"):
    """Consumes the first `count` messages."""
    with client.channel() as channel:
        channel.basic_qos(prefetch_count=count)
        consumer = Consumer(channel, queue)
        got = consumer.wait_for(count, PATIENCE_S)
        channel.basic_cancel(consumer.tag)
        channel.tx_select()
        channel.basic_ack(count, multiple=True)
        channel.tx_commit()
    return [body for _, _, body in got]


def force_checkpoint(client, data_dirs):
    """Returns when the log no longer holds what was stored so far. Segments must have 1 MiB."""
    segments = [max(each.glob("log-*.seg")) for each in data_dirs]

    def is_purged():
        client.fill("filler", [bytes(1_200_000)])
        take(client, 1, "filler")
        return not any(each.exists() for each in segments)

    until(is_purged)
