"""What the files of a single node and its backups reveal, and that they can be read again."""

import os
import random
import shutil
import time
import urllib.error
import urllib.request

import pika
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from at_rest import (
    KINDS,
    SMALL,
    assert_readable,
    markers_in,
    rotate,
    store_markers,
    wait_for_states,
    write_keys,
)
from broker import Broker
from encrypted import new_key
from helpers import eventually, get_all
from streamload import channel_of
from test_management import ask

DURABLE = pika.BasicProperties(delivery_mode=2)
SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
KILLED_CYCLES = 25 if SOAK else 1

pytestmark = [
    pytest.mark.heavy, pytest.mark.timeout(3600 if SOAK else 240, func_only=True),
    pytest.mark.single_node("changes one node's keys and inspects its files"),
]


@pytest.fixture
def key(tmp_path):
    return write_keys(tmp_path / "master.key")


def back_up(broker, directory):
    answer = ask(broker, "POST", "backup", {"directory": str(directory)})
    assert answer.status == 200, answer.json
    return directory


def sqs_status(broker, access_key):
    """The HTTP status of a request that is signed with an access key."""
    url = f"http://127.0.0.1:{broker.ports['aws']}/"
    headers = {"content-type": "application/x-amz-json-1.0", "x-amz-target": "AmazonSQS.ListQueues"}
    request = AWSRequest("POST", url, headers, b"{}")
    credentials = Credentials(access_key["id"], access_key["secret"])
    SigV4Auth(credentials, "sqs", "eu-west-1").add_auth(request)
    signed = urllib.request.Request(url, request.data, dict(request.headers))
    try:
        with urllib.request.urlopen(signed, timeout=20) as response:
            return response.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def test_existing_data_is_encrypted_and_decrypted_again(tmp_path, key):
    with Broker(tmp_path / "data", SMALL) as broker:
        store_markers(broker)
        plain_backup = back_up(broker, tmp_path / "plain-backup")
        broker.kill()
        # The control: without a key, the search finds every marker, in every kind of file.
        found = markers_in(broker.data_dir)
        assert set(found) == set(markers_in(plain_backup)) == set(KINDS)
        assert found["body"] >= {".pag", ".seg"} and ".pag" in found["record"]
        assert ".ckp" in found["user"] & found["login"]

        broker.settings |= key
        [node] = wait_for_states(broker.start(), "encrypted")
        assert node["plain_bytes"] == 0
        backup = back_up(broker, tmp_path / "backup")
        broker.kill()
        assert markers_in(broker.data_dir) == markers_in(backup) == {}
        assert_readable(broker.start())

        broker.settings["encryption.decrypt"] = "true"
        wait_for_states(broker.restart(), "plain")
        broker.settings |= {"encryption.decrypt": None, "encryption.key_file": None}
        assert_readable(broker.restart())
        broker.kill()
        assert set(markers_in(broker.data_dir)) == set(KINDS)


def test_a_backup_is_restored_with_the_master_key_and_the_secret(tmp_path, key):
    with Broker(tmp_path / "data", SMALL | key) as broker:
        eventually(lambda: ask(broker, "GET", "keys").json["state"] == "open")
        access_key = ask(broker, "POST", "access-keys", {}).json
        store_markers(broker)
        backup = back_up(broker, tmp_path / "backup")
        broker.kill()
    assert markers_in(broker.data_dir) == markers_in(backup) == {}

    copied_key = write_keys(tmp_path / "copied.key", key["encryption.key_file"].read_text().strip())
    with Broker(shutil.copytree(backup, tmp_path / "restored"), SMALL | copied_key) as restored:
        assert_readable(restored)
        assert sqs_status(restored, access_key) >= 400, "the master key opens the key ring"
        assert restored.stop() == 0
        shutil.copy(broker.data_dir / "keys.secret", restored.data_dir)
        restored.start()
        eventually(lambda: sqs_status(restored, access_key) == 200)
        restored.kill()
    assert markers_in(restored.data_dir) == {}


@pytest.mark.soak
def test_kills_during_conversions_and_rotations_lose_nothing(tmp_path):
    seed = random.SystemRandom().randrange(1 << 32)
    print(f"seed {seed}")
    rng, sent = random.Random(seed), []
    key_file, master_key = tmp_path / "master.key", new_key()

    def kill_at_random():
        # Conversions take up to a second, and their first steps a few milliseconds.
        time.sleep(rng.uniform(0, rng.choice((0.02, 0.2, 1))))
        broker.kill()

    def recover(state):
        broker.start()
        with channel_of(broker) as channel:
            channel.queue_declare("meanwhile", durable=True)
            channel.confirm_delivery()
            sent.append(b"%d" % len(sent))
            channel.basic_publish("", "meanwhile", sent[-1], DURABLE)
        wait_for_states(broker, state)
        assert_readable(broker)
        broker.kill()
        assert bool(markers_in(broker.data_dir)) == (state == "plain")

    with Broker(tmp_path / "data", SMALL) as broker:
        store_markers(broker)
        broker.kill()
        for _ in range(KILLED_CYCLES):
            broker.settings |= write_keys(key_file, master_key) | {"encryption.decrypt": None}
            broker.begin_start()
            kill_at_random()
            recover("encrypted")

            rotate(broker.start(), "data")
            kill_at_random()
            # A start wraps the data keys with a new master key.
            previous, master_key = master_key, new_key()
            write_keys(key_file, master_key, previous)
            broker.begin_start()
            kill_at_random()
            recover("encrypted")

            write_keys(key_file, master_key)
            broker.settings["encryption.decrypt"] = "true"
            broker.begin_start()
            kill_at_random()
            recover("plain")
        with channel_of(broker.start()) as channel:
            assert get_all(channel, "meanwhile") == sent
