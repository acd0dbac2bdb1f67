"""`isthmus-bench stream`."""

import json

import pytest

from test_bench import bench


@pytest.fixture
def stream(stream_peer, name):
    """Runs a command on the test's own streams; returns its exit code, result and errors."""
    def run(verb, *flags, password="guest"):
        url = f"rabbitmq-stream://guest:{password}@127.0.0.1:{stream_peer.ports['stream']}"
        done = bench("stream", verb, url, "--name", name + "-{n}", "--quiet", "--json", "-", *flags)
        return done.returncode, json.loads(done.stdout or "null"), done.stderr
    return run


@pytest.mark.parametrize(("streams", "flags"), [
    (1, ["--size", "16-600", "--bytes", "2m", "--connections", 2, "--window", 250]),
    (1, ["--size", "100k-300k", "--messages", 12]),
    (3, ["--size", "100", "--rate", 1000, "--messages", 200]),
])
def test_what_was_written_is_replayed(stream, streams, flags):
    code, written, errors = stream("write", "--streams", streams, *flags)
    assert code == 0, errors
    measured = written["measured"]
    assert written["confirm_latency_us"]["count"] == measured["messages"] > 0

    code, replayed, errors = stream("replay", "--streams", streams, "--connections", 2 * streams,
                                    "--messages", 2 * measured["messages"], "--drain", "20s")
    assert code == 0, errors
    assert replayed["measured"]["body_bytes"] == 2 * measured["body_bytes"]

    assert stream("delete", "--streams", streams)[0] == 0
    code, _, errors = stream("replay", "--drain", "20s")
    assert code == 1 and "stream does not exist" in errors


def test_missing_and_foreign_messages_fail_a_replay(stream, stream_peer, name):
    assert stream("write", "--messages", 10)[0] == 0
    code, _, errors = stream("replay", "--messages", 11, "--drain", "300ms")
    assert code == 1 and "messages missing" in errors

    with stream_peer.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("", f"{name}-0", b"not written by isthmus-bench")
    code, result, _ = stream("replay", "--messages", 11, "--drain", "20s")
    assert (code, result["check"]["corrupt"]) == (1, 1)


def test_errors_say_what_is_wrong(stream):
    code, _, errors = stream("write", "--streams", 300, "--connections", 1)
    assert code == 2 and "--connections must be 2 or more" in errors
    code, _, errors = stream("write", password="wrong")
    assert code == 3 and "authentication failure" in errors
