"""For `make soak`: the error queue with a real PostgreSQL and MinIO, and through failovers."""

import contextlib
import json
import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from anywhere import SHARED_SECRET
from broker import Broker
from cluster import Cluster
from wire import connect

from .destinations import processing, processor
from .objects import ERROR_QUEUE, ROLE, Bucket, settings
from .programs import KEY, Minio, PostgreSql, running_minio, running_postgresql
from .streams import DeliveryStream, client, to_bucket
from .suite_operators import Operator

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]

ROUNDS = 4
ROWS = 80
# A busy machine must not cause an election.
CLUSTER = SHARED_SECRET | {"cluster.election_timeout": "3s"}


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgreSql]:
    with running_postgresql(tmp_path_factory.mktemp("postgresql")) as server:
        yield server


@pytest.fixture
def minio(tmp_path: Path) -> Iterator[Minio]:
    with running_minio(tmp_path) as server:
        yield server


@pytest.mark.parametrize("nodes", [1, 3])
def test_redriven_rows_are_loaded_once_without_s3(
    nodes: int, database: PostgreSql, tmp_path: Path
) -> None:
    table = f"app.redriven_{nodes}"
    database.run(f"CREATE TABLE {table} (n int CONSTRAINT allowed CHECK (n % {ROUNDS} < 1))")
    database.run(f"GRANT INSERT ON {table} TO loader")
    destination = {
        "ClusterJDBCURL": f"jdbc:postgresql://127.0.0.1:{database.port}/postgres?sslmode=disable",
        "Username": "loader",
        "Password": "s3cret",
        "CopyCommand": {"DataTableName": table, "CopyOptions": "JSON 'auto'"},
        "RoleARN": ROLE,
        "S3Configuration": to_bucket("unused", **ERROR_QUEUE),
    }
    with contextlib.ExitStack() as stack:
        cluster = (
            stack.enter_context(Cluster(tmp_path, settings("") | CLUSTER)) if nodes > 1 else None
        )
        broker = (
            cluster.leader()
            if cluster
            else stack.enter_context(Broker(tmp_path / "data", settings("")))
        )
        stream = DeliveryStream(client(broker), RedshiftDestinationConfiguration=destination)
        stream.put(*(json.dumps({"n": n, "padding": "x" * 40_000}).encode() for n in range(ROWS)))
        for allowed in range(1, ROUNDS + 1):
            time.sleep(random.uniform(0, 0.5))
            broker.kill()
            broker.start()
            broker = cluster.leader() if cluster else broker
            expected = [(n,) for n in range(ROWS) if n % ROUNDS < allowed]
            queue = {"records": ROWS - len(expected), "redriving": 0}.items()
            stream.wait_until(
                broker,
                lambda now, queue=queue: (
                    now["retention_seconds"]
                    and now["lag"] == 0
                    and queue <= now["error_queue"].items()
                ),
            )
            assert database.rows(f"SELECT n FROM {table} ORDER BY n") == expected
            check = f"CONSTRAINT allowed CHECK (n % {ROUNDS} <= {allowed})"
            database.run(f"ALTER TABLE {table} DROP CONSTRAINT allowed, ADD {check}")
            Operator(broker).cli("delivery-streams", "redrive", stream.name)


def test_keys_that_minio_refuses_stop_nothing(minio: Minio, tmp_path: Path) -> None:
    bucket = Bucket(connect(minio.url, KEY, KEY, "s3"))
    destination = bucket.destination(
        Prefix="group=!{partitionKeyFromQuery:g}/",
        ErrorOutputPrefix="errors//",
        DynamicPartitioningConfiguration={"Enabled": True},
        **processing(processor("MetadataExtraction", MetadataExtractionQuery="{g}")),
    )
    with Broker(tmp_path / "data", settings(minio.url)) as broker:
        stream = DeliveryStream(client(broker), destination)
        stream.put(b'{"g": "/aws/lambda/checkout"}', b'{"g": "a//b"}')
        status = stream.wait_for(broker, delivered=1, error_records=1, failed_attempts=0)
        assert status["error_queue"]["records"] == 1
        assert len(bucket.objects("group=/aws/lambda/checkout/")) == 1
