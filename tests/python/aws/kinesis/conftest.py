"""Clients and streams for the tests of Kinesis."""

import pytest

from .objects import Stream, client


@pytest.fixture(scope="module")
def kinesis(url):
    return client(url)


@pytest.fixture
def stream(kinesis):
    """A new stream with two shards."""
    return Stream(kinesis, shards=2)
