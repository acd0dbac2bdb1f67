"""Data that the real earlier releases wrote opens whole. No old binary is needed."""

import itertools
import json
import re
import signal

import pytest

from archive import NEWEST_FORMAT, names, unpacked
from backlog import force_checkpoint
from broker import DidNotStart
from encrypted import run
from rules import RULES
from sites import until
from state_converted import MixedPolicy
from test_mqtt_backlogs import exceed_old_limit
from versions import assert_kept

# A test may have to wait for the other tests of its archive.
pytestmark = pytest.mark.timeout(300)

DIRECTORIES = [name for name in names() if not name.endswith(("cluster", "backup"))]
# It has all flags of all releases enabled.
UNCONVERTED = "format-6-flags-on"
CONVERTED_KINDS = ("mixed-policy", "buffer-lookalike", "query", "postgresql")
IDENTITY = ("vhost", "component", "name", "user", "source", "destination", "routing_key", "topic")


def export(deployment):
    return deployment.site.api("GET", "definitions?secrets=true&sessions=true")


def objects(document):
    """The definitions by section and identity, without the flags."""
    return {
        section: {
            " ".join(str(each[key]) for key in IDENTITY if key in each): each for each in rows
        }
        for section, rows in document.items()
        if isinstance(rows, list) and section != "behaviours"
    }


def with_names_of_sqs(queue):
    """A queue of an earlier export, with the attributes and tags as exports name them now."""
    attributes = dict(queue.get("attributes", {}))
    tags = {name.removeprefix("Tag."): attributes.pop(name) for name in list(attributes) if name.startswith("Tag.")}
    if "retention_ms" in attributes:
        attributes["MessageRetentionPeriod"] = str(attributes.pop("retention_ms") // 1000)
    if attributes.get("groups") == "strict" and queue["name"].endswith(".fifo"):
        del attributes["groups"]
        attributes["FifoQueue"] = "true"
    if attributes.pop("deduplicates_by_group", False):
        attributes["DeduplicationScope"] = "messageGroup"
    if "dead_letter_queue" in attributes:
        target = f"arn:aws:sqs:us-east-1:000000000000:{attributes.pop('dead_letter_queue')}"
        policy = {"deadLetterTargetArn": target, "maxReceiveCount": attributes.pop("delivery_limit") + 1}
        attributes["RedrivePolicy"] = json.dumps(policy, separators=(",", ":"))
    return queue | {field: value for field, value in (("attributes", attributes), ("tags", tags)) if value}


def assert_definitions_kept(deployment):
    """A conversion may add fields and objects. The readers check those that it may change."""
    old = {
        section: {
            identity: with_names_of_sqs(each) if section == "queues" else each
            for identity, each in rows.items()
            if section == "queues" or not any(kind in identity for kind in CONVERTED_KINDS)
        }
        for section, rows in objects(deployment.manifest.export).items()
        if rows
    }
    assert_kept(old, objects(export(deployment)))


def wait_for_newest_format(deployment):
    def formats():
        if deployment.cluster:
            return {node.status()["format"] for node in deployment.nodes}
        return {int(re.search(r"\d+", (deployment.nodes[0].data_dir / "FORMAT").read_text())[0])}

    until(formats, lambda seen: seen == {NEWEST_FORMAT})


def assert_whole(deployment):
    assert_definitions_kept(deployment)
    assert_kept(deployment.manifest.views, deployment.read())


def assert_restart_changes_nothing(deployment):
    before = export(deployment)
    deployment.stop()
    assert export(deployment.start()) == before
    assert "upgrade:" not in deployment.log()


@pytest.mark.parametrize("name", DIRECTORIES)
def test_a_data_directory_opens_whole(tmp_path, name):
    with unpacked(name, tmp_path) as deployment:
        key = ["--key-file", tmp_path / "master.key"] * deployment.manifest.is_encrypted
        code, printed = run("storage", "verify", tmp_path / "data", *key)
        assert code == 0, printed
        wait_for_newest_format(deployment.start())
        if name == UNCONVERTED:
            assert objects(export(deployment)).keys() >= objects(deployment.manifest.export).keys()
            assert export(deployment)["parameters"] == deployment.manifest.export["parameters"]
            assert export(deployment)["policies"] == deployment.manifest.export["policies"]
        else:
            assert "upgrade:" in deployment.log()
        assert_whole(deployment)
        assert_restart_changes_nothing(deployment)
        deployment.kill()
        deployment.read_later()


def test_mqtt_queues_lose_their_default_limit(tmp_path):
    with unpacked(UNCONVERTED, tmp_path) as deployment:
        deployment.start()
        deployment.kill()
        site, name = deployment.start().site, "mqtt-offline-sessions-log"
        exceed_old_limit(site.ports["mqtt"], f"{name}/t")

        def lengths():
            queues = site.api("GET", "queues")
            return [each["messages"] for each in queues if name in each["name"]]

        until(lengths, lambda seen: seen == [101_001] * 3)


def start_and_die(deployment, sync):
    """Whether the broker was killed at its sync with this number, before it was ready."""
    [node], [shim] = deployment.nodes, deployment.shims
    shim.kill_at_sync(sync)
    try:
        node.start()
    except DidNotStart as error:
        assert error.exit_code == -signal.SIGKILL, error
        return True
    finally:
        shim.kill_at_sync(None)
    node.kill()
    return False


def converted_objects(name, directory):
    with unpacked(name, directory) as deployment:
        return objects(export(deployment.start()))


@pytest.mark.parametrize("name", DIRECTORIES)
def test_it_opens_whole_after_kills_during_the_first_starts(tmp_path, name):
    """Each start gets one sync further. The result must also survive a new checkpoint."""
    expected = converted_objects(name, tmp_path / "undisturbed")
    with unpacked(name, tmp_path / "killed") as deployment:
        kills = next(sync for sync in itertools.count(1) if not start_and_die(deployment, sync)) - 1
        assert kills > 0
        wait_for_newest_format(deployment.start())
        assert objects(export(deployment)) == expected
        force_checkpoint(deployment.site, [tmp_path / "killed" / "data"])
        deployment.kill()
        assert_whole(deployment.start())


def test_a_kill_at_any_sync_of_the_first_start_leaves_no_partial_conversion(tmp_path):
    name = "format-5-flags-off"
    expected = converted_objects(name, tmp_path / "undisturbed")
    for sync in itertools.count(1):
        with unpacked(name, tmp_path / str(sync)) as deployment:
            was_killed = start_and_die(deployment, sync)
            assert objects(export(deployment.start())) == expected, sync
            # The shovel drops these if it ever runs unconverted.
            [shovel] = (each for each in deployment.states() if each.name == "held-by-shovel-log")
            shovel.read()
        if not was_killed:
            break
    assert sync > 1


@pytest.mark.parametrize("name", ["format-2-cluster", "format-5-cluster"])
def test_a_stopped_cluster_is_upgraded_at_once(tmp_path, name):
    with unpacked(name, tmp_path) as deployment:
        wait_for_newest_format(deployment.start())
        assert "upgrade:" in deployment.log()
        # The conversion must have reached the other nodes.
        assert_whole(deployment.connect(deployment.cluster.transfer()))
        assert_restart_changes_nothing(deployment)


def test_a_backup_is_restored(tmp_path):
    with unpacked("format-5-backup", tmp_path) as deployment:
        wait_for_newest_format(deployment.start())
        assert "upgrade:" in deployment.log()
        assert deployment.site.api("GET", "overview")["paused_after_restore"]
        deployment.site.api("POST", "restore/resume", {})
        assert_whole(deployment)
        assert_restart_changes_nothing(deployment)


def assert_current_rules(site, subtests):
    for rule in RULES:
        with subtests.test(rule.__name__):
            rule(site)


@pytest.mark.parametrize("name", ["format-3", "format-6-flags-off"])
def test_upgraded_data_has_the_rules_of_new_data(tmp_path, subtests, name):
    with unpacked(name, tmp_path) as deployment:
        assert_current_rules(deployment.start().site, subtests)


@pytest.mark.parametrize("name", ["format-3", "format-4-flags-on", "format-6-flags-off"])
def test_an_export_is_converted_and_weakens_nothing(tmp_path, subtests, name):
    with unpacked(name, tmp_path) as deployment:
        deployment.nodes[0].data_dir = tmp_path / "new"
        site, document = deployment.start().site, deployment.manifest.export
        site.api("POST", "definitions", document)
        assert_current_rules(site, subtests)
        imported = export(deployment)
        assert "behaviours" not in imported
        for section in ("vhosts", "users", "permissions", "queues", "exchanges", "parameters"):
            assert objects(imported)[section].keys() >= objects(document)[section].keys()
        policy = MixedPolicy(site, "mixed-policy-log")
        policy.fill()
        policy.read()
        if deployment.manifest.format >= 4:
            consumer = site.api("GET", "parameters/shovel/%2F/lambda-consumer-checkpoint")
            assert consumer["value"]["dest-max-receive-count"] == 10
