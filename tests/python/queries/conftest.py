"""Brokers that run SQL queries, with the worker that ISTHMUS_SQL_BIN names."""

from pathlib import Path

import pytest

from broker import Broker
from querying import Client, sql_settings


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        if item.path.parent == Path(__file__).parent:
            item.add_marker(pytest.mark.sql)


@pytest.fixture(scope="session")
def sql_broker(tmp_path_factory):
    """One broker with a local worker, for all tests of this process that do not stop it."""
    with Broker(tmp_path_factory.mktemp("queries") / "data", sql_settings()) as broker:
        yield broker
        assert broker.stop() == 0, broker.log()


@pytest.fixture
def sql(sql_broker):
    """A client of `sql_broker`. Queries are deleted after the test, which frees the worker."""
    client = Client(sql_broker)
    logged = len(sql_broker.output)
    yield client
    print("".join(sql_broker.output[logged:][-40:]))
    for query in client.api("GET", "queries/%2F"):
        client.delete(query["name"])


@pytest.fixture
def workerless(tmp_path):
    """A client of the test's own broker, whose only workers are those that the test starts."""
    with Broker(tmp_path / "data", sql_settings(local_worker=False)) as broker:
        yield Client(broker)
        print("".join(broker.output[-40:]))
