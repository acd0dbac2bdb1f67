"""Real destinations: Debian's PostgreSQL, and servers from conda-forge for `make soak`."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import boto3
from botocore.client import BaseClient

from broker import binary
from helpers import eventually
from ports import Ports
from wire import REGION

from .objects import PATIENCE_S

# MinIO's user and password.
KEY = "firehose-test"
INSTALL = Path(__file__).resolve().parents[4] / "tools/build/conda-install"


def installed(package: str, variable: str) -> Path:
    """The prefix that the environment variable names, or else that of the package."""
    prefix = os.environ.get(variable) or subprocess.check_output([INSTALL, package], text=True)
    return Path(prefix.strip())


def unprivileged() -> list[str]:
    """What precedes a program that refuses to run as root, as the tests do in their namespace."""
    return ["unshare", "--user", "--map-user=1000", "--map-group=1000"] if os.getuid() == 0 else []


class OpenSearch:
    def __init__(self, port):
        self.port, self.url = port, f"http://127.0.0.1:{port}"

    def request(self, method, path, body=None):
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(
            self.url + path, data, {"content-type": "application/json"}, method=method
        )
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
            return json.load(response)

    def is_ready(self):
        with contextlib.suppress(OSError):
            return self.request("GET", "/_cluster/health")["status"] != "red"
        return False

    def hits(self, index):
        self.request("POST", f"/{index}/_refresh")
        return self.request("GET", f"/{index}/_search?size=1000&sort=n")["hits"]["hits"]

    def numbers(self, index):
        return [hit["_source"]["n"] for hit in self.hits(index)]


@contextlib.contextmanager
def running_opensearch(directory: Path) -> Iterator[OpenSearch]:
    prefix = installed("opensearch=3.5.0", "ISTHMUS_TEST_OPENSEARCH")
    home = prefix / "libexec/opensearch"
    (home / "plugins").mkdir(exist_ok=True)
    shutil.copytree(home / "config", directory / "config")
    environment = os.environ | {
        "OPENSEARCH_JAVA_HOME": str(prefix / "lib/jvm"),
        "OPENSEARCH_PATH_CONF": str(directory / "config"),
        "OPENSEARCH_JAVA_OPTS": "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1 -Xlog:disable",
    }
    with Ports() as ports:
        http, transport = ports.take(2)
        options = {
            "network.host": "127.0.0.1",
            "http.port": http,
            "transport.port": transport,
            "discovery.type": "single-node",
            "path.data": directory / "data",
            "path.logs": directory / "logs",
            "cluster.routing.allocation.disk.threshold_enabled": "false",
        }
        command = [
            *unprivileged(),
            home / "bin/opensearch",
            *(f"-E{key}={value}" for key, value in options.items()),
        ]
        with subprocess.Popen(command, env=environment) as process:
            try:
                server = OpenSearch(http)
                eventually(lambda: process.poll() is not None or server.is_ready(), 600)
                assert process.poll() is None
                yield server
            finally:
                process.kill()


class PostgreSql:
    def __init__(self, programs, directory, port):
        self.programs, self.directory, self.port = programs, directory, port

    def run(self, statement, database="postgres"):
        command = [
            self.programs / "psql",
            "-XAt",
            "-h",
            "127.0.0.1",
            "-p",
            str(self.port),
            "-U",
            "admin",
            "-c",
            statement,
            database,
        ]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def rows(self, query):
        rows = json.loads(self.run(f"SELECT coalesce(json_agg(q), '[]') FROM ({query}) q"))
        return [tuple(row.values()) for row in rows]

    def is_ready(self):
        with contextlib.suppress(subprocess.CalledProcessError):
            return self.rows("SELECT 1")
        return False


def postgresql_programs() -> Path:
    """The folder with `postgres` and its tools. Debian keeps it off the PATH."""
    if prefix := os.environ.get("ISTHMUS_TEST_POSTGRESQL"):
        return Path(prefix) / "bin"
    servers = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    assert servers, "PostgreSQL is not installed: run `make peers-postgresql`"
    return max(servers, key=lambda path: float(path.parents[1].name)).parent


@contextlib.contextmanager
def running_postgresql(directory: Path) -> Iterator[PostgreSql]:
    programs = postgresql_programs()
    data, certificates = directory / "data", directory / "certificates"
    subprocess.run(
        [binary(), "certs", "dev", "--out", certificates], check=True, capture_output=True
    )
    subprocess.run(
        [
            *unprivileged(),
            programs / "initdb",
            "--no-sync",
            "-E",
            "UTF8",
            "--no-locale",
            "-U",
            "admin",
            data,
        ],
        check=True,
    )
    (data / "pg_hba.conf").write_text(
        "host all admin 127.0.0.1/32 trust\nhost all loader 127.0.0.1/32 scram-sha-256\n"
    )
    with Ports() as ports:
        [port] = ports.take(1)
        options = {
            "listen_addresses": "127.0.0.1",
            "port": port,
            "unix_socket_directories": "",
            # No test cuts its power, and its syncs would delay those of the brokers.
            "fsync": "off",
            "ssl": "on",
            "ssl_cert_file": certificates / "server.pem",
            "ssl_key_file": certificates / "server.key",
        }
        command = [
            *unprivileged(),
            programs / "postgres",
            "-D",
            data,
            *(f"--{key}={value}" for key, value in options.items()),
        ]
        with subprocess.Popen(command) as process:
            try:
                server = PostgreSql(programs, directory, port)
                eventually(server.is_ready, PATIENCE_S)
                server.run(
                    "CREATE USER loader PASSWORD 's3cret'; CREATE SCHEMA app AUTHORIZATION loader"
                )
                yield server
            finally:
                process.send_signal(signal.SIGQUIT)


class Minio:
    def __init__(self, directory, port):
        self.directory, self.port, self.url = directory, port, f"http://127.0.0.1:{port}"
        self.program = os.environ.get("ISTHMUS_TEST_MINIO") or shutil.which("minio")
        if not self.program:
            prefix = subprocess.check_output([INSTALL, "minio-server"], text=True)
            self.program = f"{prefix.strip()}/bin/minio"

    def start(self):
        environment = {
            "MINIO_ROOT_USER": KEY,
            "MINIO_ROOT_PASSWORD": KEY,
            "MINIO_REGION": REGION,
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "MINIO_CI_CD": "on",
            "HOME": str(self.directory),
        }
        address = f"127.0.0.1:{self.port}"
        command = [
            self.program,
            "server",
            "--quiet",
            "--address",
            address,
            self.directory / "objects",
        ]
        self.process = subprocess.Popen(command, env=environment)
        eventually(self.is_ready, PATIENCE_S)

    def is_ready(self):
        with (
            contextlib.suppress(OSError),
            urllib.request.urlopen(f"{self.url}/minio/health/cluster"),
        ):
            return True
        return False

    def client(self) -> BaseClient:
        return boto3.Session(KEY, KEY, region_name=REGION).client("s3", endpoint_url=self.url)

    def kill(self):
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def running_minio(directory: Path) -> Iterator[Minio]:
    with Ports() as ports:
        server = Minio(directory, ports.take(1)[0])
        server.start()
        try:
            yield server
        finally:
            server.kill()
