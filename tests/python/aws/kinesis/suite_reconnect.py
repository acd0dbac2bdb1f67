"""Producers leave a connection whose session has ended, as after a failover."""

from urllib.parse import quote

from broker import Broker
from helpers import eventually
from test_mqtt import api

from .objects import Stream
from .suite_restore import client_of, restart


def test_a_throttled_batch_closes_an_ended_connection(tmp_path):
    with Broker(tmp_path / "data") as broker:
        stream = Stream(client_of(broker))
        broker.settings["alarms.disk_free"] = "1000 TiB"
        restart(broker, stream)

        def put():
            response = stream.put_records(Records=[{"Data": b"x", "PartitionKey": "a"}])
            closes = response["ResponseMetadata"]["HTTPHeaders"].get("connection") == "close"
            return response["FailedRecordCount"], closes

        eventually(lambda: put() == (1, False), 30)
        [connection] = api(broker, "GET", "connections")[1]
        assert api(broker, "DELETE", f"connections/{quote(connection['name'])}")[0] == 204
        eventually(lambda: put() == (1, True), 10)
