"""Master keys in AWS KMS, with moto."""

import json
import socket
import threading

import boto3
import pytest
from moto.server import create_backend_app
from werkzeug.serving import make_server

from broker import Broker
from cluster import Cluster
from encrypted import files_of, files_with, key_file, peek, publish, refused_start, run
from helpers import eventually
from key_service import health, master_keys, stored_keys, url_of, wait_for_log
from ports import Ports

pytestmark = pytest.mark.aws

REGION = "eu-west-1"
BODY = b"a confidential body"


class Kms:
    """moto's KMS, with outages."""

    def __init__(self):
        self.moto = create_backend_app("kms")
        self.is_down = False
        self.calls = 0
        self.server = make_server("127.0.0.1", 0, self.serve, threaded=True)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self.client = self.client_in(REGION)

    def serve(self, request, respond):
        self.calls += 1
        if not self.is_down:
            return self.moto(request, respond)
        request["wsgi.input"].read(int(request["CONTENT_LENGTH"]))
        respond("400 Bad Request", [])
        return [json.dumps({"__type": "ThrottlingException", "message": "Rate exceeded"}).encode()]

    def client_in(self, region):
        return boto3.client("kms", region, endpoint_url=self.url, aws_access_key_id="test",
                            aws_secret_access_key="test")

    def new_key(self, **options):
        return self.client.create_key(**options)["KeyMetadata"]["Arn"]

    def settings(self, key=None):
        return {"encryption.kms_key_id": key or self.new_key(), "encryption.kms_endpoint": self.url,
                "encryption.kms_credentials": "environment", "encryption.timeout": "60s"}


@pytest.fixture(scope="module")
def running_kms():
    kms = Kms()
    threading.Thread(target=kms.server.serve_forever, daemon=True).start()
    yield kms
    kms.server.shutdown()


@pytest.fixture
def kms(running_kms, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    running_kms.is_down = False
    return running_kms


@pytest.fixture
def broker(kms, tmp_path):
    """A stopped broker with one message, and a fixed HTTP port."""
    with Ports() as ports:
        http = {"listeners.http": f"127.0.0.1:{ports.take(1)[0]}"}
        with Broker(tmp_path / "data", kms.settings() | http) as broker:
            publish(broker, "q", BODY)
            assert broker.stop() == 0
            yield broker


def test_a_wrong_or_disabled_key_changes_nothing(kms, broker, tmp_path):
    right = dict(broker.settings)
    arn = right["encryption.kms_key_id"]
    assert not files_with(broker.data_dir, BODY)
    broker.settings["encryption.kms_key_id"] = arn[:-12] + "0" * 12
    assert "NotFoundException" in refused_start(broker)
    broker.settings |= dict.fromkeys(kms.settings(arn))
    broker.settings["encryption.key_file"] = key_file(tmp_path / "master.key")
    assert f"the data needs kms:{arn}, but encryption.kms_key_id is not set" in refused_start(broker)
    broker.settings = right
    kms.client.disable_key(KeyId=arn)
    error = refused_start(broker)
    assert f"kms:{arn}" in error and "DisabledException" in error
    kms.client.enable_key(KeyId=arn)
    options = [f"--set={name}={value}" for name, value in kms.settings(arn).items()]
    code, printed = run("storage", "verify", broker.data_dir, *options)
    assert code == 0 and "NOT checked" not in printed, printed


def test_aliases_and_sources_change(kms, broker, tmp_path):
    first, second, third = broker.settings["encryption.kms_key_id"], kms.new_key(), kms.new_key()
    kms.client.create_alias(AliasName="alias/isthmus", TargetKeyId=second)
    broker.settings |= {"encryption.kms_key_id": "alias/isthmus", "encryption.kms_region": REGION}
    assert master_keys(broker.start()) == {f"kms:{second} (alias/isthmus)"}
    kms.client.disable_key(KeyId=first)
    kms.client.update_alias(AliasName="alias/isthmus", TargetKeyId=third)
    assert run("encryption", "rotate-master-key", url_of(broker.restart()))[0] == 0
    assert master_keys(broker) == {f"kms:{third} (alias/isthmus)"}

    broker.settings |= {"encryption.key_file": key_file(tmp_path / "k"), "encryption.source": "file"}
    assert master_keys(broker.restart()).pop().startswith("file:")
    kms.client.disable_key(KeyId=third)
    broker.settings |= {"encryption.kms_key_id": second, "encryption.source": "kms"}
    assert master_keys(broker.restart()) == {f"kms:{second}"}
    assert peek(broker, "q") == [BODY]


@pytest.mark.single_node("controls the key service during one node's start")
def test_a_start_waits_for_the_service(kms, broker, tmp_path, monkeypatch):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "n"))
        systemd.settimeout(60)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "n"))
        before, calls, kms.is_down = files_of(broker.data_dir), kms.calls, True
        broker.begin_start()
        assert systemd.recv(100) == b"READY=1\nSTATUS=waiting for the key service"
    assert "ThrottlingException" in wait_for_log(broker, "waiting for the key service")
    assert health(broker, "live")[0] == 200
    status, report = health(broker, "ready")
    assert (status, report["reason"]) == (503, "waiting for the key service")
    code, printed = run("encryption", "--url", "http://" + broker.settings["listeners.http"])
    assert code == 1 and "waiting for the key service" in printed, printed
    eventually(lambda: kms.calls >= calls + 3, 60)
    assert broker.log().count("waiting for the key service") < 3
    assert files_of(broker.data_dir) == before
    kms.is_down = False
    assert peek(broker.end_start(), "q") == [BODY]
    assert health(broker, "ready")[0] == 200


@pytest.mark.single_node("controls the key service during one node's start")
def test_a_call_that_hangs_does_not_delay_a_stop(kms, broker, tmp_path):
    """The call's timeout is longer than the time that `stop` allows."""
    before = files_of(broker.data_dir)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        broker.settings["encryption.kms_endpoint"] = f"http://127.0.0.1:{silent.getsockname()[1]}"
        broker.begin_start()
        with silent.accept()[0]:
            assert health(broker, "ready")[1]["reason"] == "waiting for the key service"
            assert broker.stop() == 0
        assert files_of(broker.data_dir) == before
        broker.settings["encryption.timeout"] = "100ms"
        broker.begin_start()
        assert "no response within 100ms" in wait_for_log(broker, "waiting for the key service")
        assert broker.stop() == 0


def test_rotation_by_age_resumes_after_an_outage(kms, broker):
    broker.settings["encryption.rotate_data_key_after"] = "1s"
    broker.start()
    kms.is_down = True
    assert "ThrottlingException" in wait_for_log(broker, "cannot rotate the data key")
    active = stored_keys(broker)[-1]["id"]
    publish(broker, "q", BODY)
    kms.is_down = False
    eventually(lambda: stored_keys(broker)[-1]["id"] != active, 60)
    assert peek(broker, "q") == [BODY, BODY]


@pytest.mark.timeout(240)
def test_a_cluster_fails_over_and_sends_a_snapshot_during_an_outage(kms, tmp_path):
    small = ["storage.segment_bytes", "storage.checkpoint_after_bytes", "cluster.log_kept_bytes"]
    settings = kms.settings() | dict.fromkeys(small, "1 MiB") | {"cluster.election_timeout": "3s"}
    with Cluster(tmp_path, settings, is_proxied=True) as cluster:
        kms.is_down, calls = True, kms.calls
        behind, sent = cluster.leader(), []
        others = [node for node in cluster.running if node is not behind]
        cluster.divide([behind.number], [node.number for node in others])
        leader = cluster.leader(60, among=others)
        for _ in range(2):
            segments = [path for node in others for path in node.data_dir.glob("log-*")]
            while any(path.exists() for path in segments):
                bodies = [b"%8d" % (len(sent) + index) * 25_000 for index in range(5)]
                publish(leader, "q", *bodies)
                sent += bodies
        cluster.heal()
        eventually(lambda: any("sending a snapshot" in node.log() for node in others), 60)
        eventually(lambda: cluster.leader().cli("transfer", behind.number)[0] == 0, 60)
        assert peek(cluster.leader(among=[behind]), "q") == sent
        assert not files_with(behind.data_dir, sent[0][:80])
        assert kms.calls == calls


def test_the_master_key_is_tested_periodically(kms, broker, tmp_path):
    broker.settings["encryption.key_check_interval"] = "1s"
    url = url_of(broker.start())
    kms.is_down = True
    eventually(lambda: "master_key_available 0\n" in broker.get("/metrics")[1], 60)
    code, printed = run("status", "--check", "--json", url)
    assert code == 1 and "key_service_unavailable" in printed, printed
    assert run("backup", url, tmp_path / "backup")[0] == 1
    assert run("backup", url, "--skip-key-check", tmp_path / "backup")[0] == 0
    kms.is_down = False
    eventually(lambda: "master_key_available 1\n" in broker.get("/metrics")[1], 60)


def test_each_check_tests_the_keys_of_all_nodes(kms, tmp_path):
    with Cluster(tmp_path, own_settings={n: kms.settings() for n in (1, 2, 3)}) as cluster:
        url, standby = url_of(cluster.leader()), cluster.standby()
        key = standby.settings["encryption.kms_key_id"]
        for check in ("encryption", "status", "--check"), ("status", "--check=urgent"):
            kms.client.disable_key(KeyId=key)
            code, printed = run(*check, url)
            assert code == 1 and "DisabledException" in printed, printed
            assert "DisabledException" in run("backup", url_of(standby), tmp_path / "backup")[1]
            kms.client.enable_key(KeyId=key)
            code, printed = run(*check, url)
            assert code == 0, printed
