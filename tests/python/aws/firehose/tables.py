"""Delivery streams into a real PostgreSQL, each with its own database."""

import json
import uuid

from wire import connect

from .objects import ERROR_QUEUE, ROLE
from .streams import DESTINATION_ID, DeliveryStream, client, to_bucket
from .suite_operators import Operator


def to_table(url, options, columns="", **s3):
    command = {"DataTableName": "t", "DataTableColumns": columns, "CopyOptions": options}
    return {
        "RedshiftDestinationConfiguration": {
            "ClusterJDBCURL": url,
            "Username": "loader",
            "Password": "s3cret",
            "CopyCommand": command,
            "RoleARN": ROLE,
            "S3Configuration": to_bucket("unused", **ERROR_QUEUE, **s3),
        }
    }


def describe(stream):
    """Unchecked, because botocore's model allows only Redshift's URLs."""
    firehose = connect(stream.firehose.meta.endpoint_url, service="firehose")
    response = firehose.describe_delivery_stream(DeliveryStreamName=stream.name)
    return response["DeliveryStreamDescription"]


def update(stream, **changes):
    stream.update_destination(
        CurrentDeliveryStreamVersionId=describe(stream)["VersionId"],
        DestinationId=DESTINATION_ID,
        RedshiftDestinationUpdate=changes,
    )


def set_options(stream, options):
    update(stream, CopyCommand={"DataTableName": "t", "CopyOptions": options})


def import_legacy(broker, stream):
    """Replaces the delivery stream by its export from a release that had the legacy mapping."""
    operator = Operator(broker)
    exported = json.loads(json.dumps(operator.get("definitions")).replace("********", "s3cret"))
    [entry] = [it for it in exported["delivery_streams"] if it["name"] == stream.name]
    del entry["destination"]["PostgreSqlMapping"]
    stream.delete_delivery_stream()
    document = {"product_name": "Isthmus", "product_version": "0.4.0", "delivery_streams": [entry]}
    operator.api("POST", "definitions", document)
    return document


def encoded(*records):
    return [it if isinstance(it, bytes) else json.dumps(it).encode() for it in records]


class Table:
    """The table `t`, in a database whose time zone is not UTC."""

    def __init__(self, server, columns):
        self.server, self.name = server, f"d{uuid.uuid4().hex[:12]}"
        self.url = f"jdbc:postgresql://127.0.0.1:{server.port}/{self.name}?sslmode=disable"
        server.run(f"CREATE DATABASE {self.name} OWNER loader")
        server.run(f"ALTER DATABASE {self.name} SET timezone = 'Europe/Berlin'")
        self.run(f"CREATE TABLE t ({columns})")

    def run(self, statement):
        return self.server.run(f"SET ROLE loader; SET timezone = 'UTC'; {statement}", self.name)

    def rows(self, columns="*", order="1"):
        query = f"SELECT {columns} FROM t ORDER BY {order}"
        output = self.run(f"SELECT coalesce(json_agg(q), '[]') FROM ({query}) q")
        return [tuple(row.values()) for row in json.loads(output[output.index("[") :])]

    def stream(self, broker, options="JSON 'auto'", columns="", **more):
        return DeliveryStream(client(broker), **to_table(self.url, options, columns), **more)

    def back_up(self):
        self.server.run(f"CREATE DATABASE {self.name}_copy TEMPLATE {self.name} OWNER loader")

    def restore(self):
        """Loses all commits since `back_up`."""
        self.server.run(f"DROP DATABASE {self.name} (FORCE)")
        self.server.run(f"ALTER DATABASE {self.name}_copy RENAME TO {self.name}")
