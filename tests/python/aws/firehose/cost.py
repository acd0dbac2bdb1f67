"""The broker's CPU time per bad record."""

import time
from collections.abc import Callable

import pytest

from broker import Broker

from .streams import DESTINATION_ID, DeliveryStream

UNTIL_FLUSHED = {"BufferingHints": {"SizeInMBs": 64, "IntervalInSeconds": 900}}
RECORDS, BAD_RECORDS = 5000, 200
GROWTH_MAX = 1.3

# Ten times the bad records, among as many records or among ten times as many.
SHAPES = pytest.mark.parametrize("growth", [1, 10], ids=["denser", "larger"])

# Gives the parameters of UpdateDestination for buffering hints.
Update = Callable[[dict], dict]


def cpu_s(broker: Broker) -> float:
    """Reads the process's CPU clock. The ticks in /proc are too coarse."""
    return time.clock_gettime(~broker.pid << 3 | 2)


def put_at_once(
    broker: Broker, stream: DeliveryStream, records: list[bytes], update: Update
) -> float:
    """Makes one delivery of `records`, and returns its CPU time."""
    for at in range(0, len(records), 500):
        stream.put(*records[at : at + 500])
    before = cpu_s(broker)
    hints = {"BufferingHints": {"SizeInMBs": 64, "IntervalInSeconds": 0}}
    stream.update_destination(
        CurrentDeliveryStreamVersionId="1", DestinationId=DESTINATION_ID, **update(hints)
    )
    deadline = time.monotonic() + 600
    while (now := stream.status(broker))["delivered"] + now["error_records"] < len(records):
        assert time.monotonic() < deadline, now
        time.sleep(0.5)
    return cpu_s(broker) - before


def assert_linear(
    broker: Broker, create: Callable[[], DeliveryStream], update: Update, bad: bytes, growth: int
) -> None:
    def cost_us(count: int, bad_count: int) -> float:
        stream = create()
        records = [bad if n * bad_count % count < bad_count else b'{"n": 1}' for n in range(count)]
        used = put_at_once(broker, stream, records, update)
        stream.wait_for(broker, delivered=count - bad_count, error_records=bad_count)
        stream.delete_delivery_stream()
        return used / bad_count * 1e6

    few = min(cost_us(RECORDS, BAD_RECORDS) for _ in range(2))
    many = min(cost_us(growth * RECORDS, 10 * BAD_RECORDS) for _ in range(2))
    print(f"CPU per bad record: {few:.0f} µs, then {many:.0f} µs ({many / few:.2f} times)")
    assert many <= GROWTH_MAX * few
