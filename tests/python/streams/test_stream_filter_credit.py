"""Filters of the stream protocol select chunks, so they cost no further credits."""

from collections.abc import Iterator

import pytest

from broker import Broker
from rawstream import Chunk, Code, RawStream, sized, string

# The stretch without a match is larger than a connection's outbox.
VALUES = ["north", "south", "east", "west"] * 2000 + ["north"] * 11_999 + ["west"]
WANTED = [offset for offset, value in enumerate(VALUES) if value == "west"]


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    directory = tmp_path_factory.mktemp("filters") / "data"
    with Broker(directory, {"listeners.stream": "127.0.0.1:0"}) as broker:
        with RawStream(broker.ports["stream"]).login() as writer:
            assert writer.create("s") == writer.declare_publisher("s") == Code.OK
            for first in range(0, len(VALUES), 200):
                values = enumerate(VALUES[first : first + 200], first)
                writer.send_entries({n: string(v) + sized(b"%500d" % n) for n, v in values}, 2)
                assert set(writer.outcomes(200).values()) == {Code.OK}
        yield broker


def replay(broker: Broker, properties: dict[str, str], until: int) -> list[Chunk]:
    with RawStream(broker.ports["stream"]).login() as reader:
        assert reader.subscribe("s", properties=properties, credit=10) == Code.OK
        chunks = [reader.chunk()]
        while int(chunks[-1].messages[-1]) < until:
            reader.credit(1)
            chunks.append(reader.chunk())
    return chunks


def test_a_filter_costs_no_further_credits(filled: Broker) -> None:
    chunks = replay(filled, {"filter.0": "west"}, WANTED[-1])
    assert len(chunks) <= 1.2 * len(replay(filled, {}, WANTED[-1]))
    got = [(at, int(body)) for c in chunks for at, body in enumerate(c.messages, c.offset)]
    assert [pair for pair in got if VALUES[pair[0]] == "west"] == [(at, at) for at in WANTED]
    assert {VALUES[int(chunk.messages[end])] for chunk in chunks for end in (0, -1)} == {"west"}
