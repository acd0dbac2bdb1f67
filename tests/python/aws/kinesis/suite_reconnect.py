"""Producers leave a connection whose session has ended, as after a failover."""

from urllib.parse import quote

import pytest
from botocore.exceptions import ClientError

from broker import Broker
from helpers import eventually
from test_mqtt import api

from .objects import Stream
from .suite_restore import client_of, restart


def test_an_ended_connection_is_not_reported_as_throttled(tmp_path):
    with Broker(tmp_path / "data") as broker:
        stream = Stream(client_of(broker))
        broker.settings["alarms.disk_free"] = "1000 TiB"
        restart(broker, stream)

        def put():
            response = stream.put_records(Records=[{"Data": b"x", "PartitionKey": "a"}])
            return response["FailedRecordCount"]

        eventually(put, 30)
        [connection] = api(broker, "GET", "connections")[1]
        assert api(broker, "DELETE", f"connections/{quote(connection['name'])}")[0] == 204
        with pytest.raises(ClientError, match="ServiceUnavailable"):
            eventually(lambda: not put(), 10)
        assert put() == 1
