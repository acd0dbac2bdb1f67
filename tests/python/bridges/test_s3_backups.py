"""What counts as a backup in S3, with moto behind a proxy that breaks its replies."""

import os
import time

import pytest

from s3_backups import (
    CUT,
    CUT_WITHOUT_LENGTH,
    FALSE_SUCCESS,
    LOST,
    Backups,
    FaultyS3,
    backup_site,
    name_of,
)

KEY = "test"


@pytest.fixture(scope="module")
def site_and_proxy(moto, tmp_path_factory):
    with (
        FaultyS3(moto) as proxy,
        backup_site(tmp_path_factory.mktemp("s3"), proxy.url, KEY) as site,
    ):
        # Large enough for a multipart upload.
        site.fill("orders", [os.urandom(17 << 20)])
        yield site, proxy


@pytest.fixture
def proxy(site_and_proxy):
    yield site_and_proxy[1]
    site_and_proxy[1].fault = lambda *_: None


@pytest.fixture
def backups(site_and_proxy, moto, name):
    return Backups(site_and_proxy[0], moto, KEY, name)


def test_temporary_errors_and_broken_replies_are_retried(backups, proxy):
    faults = {
        "list": [CUT_WITHOUT_LENGTH],
        "create": [CUT_WITHOUT_LENGTH],
        "part": ["400 RequestTimeout", "429"],
        "complete": ["200 without a result", "200 InternalError", LOST],
        "put": [LOST, "200 InternalError"],
    }
    proxy.fault = lambda operation, _: faults[operation].pop(0) if faults.get(operation) else None
    status = backups.make()
    assert status["error"] is None and not any(faults.values())
    assert backups.complete() == {name_of(status)}


def test_an_upload_outlasts_an_outage(backups, proxy):
    began = []

    def fault(operation, _):
        if operation == "part" and not began:
            began.append(time.monotonic())
        return "503 SlowDown" if began and time.monotonic() < began[0] + 4 else None

    proxy.fault = fault
    status = backups.make()
    assert status["error"] is None and backups.complete() == {name_of(status)}


def test_a_backup_that_is_not_whole_replaces_nothing_and_is_removed(backups, proxy):
    good = name_of(backups.make())
    for fault, error in [
        (lambda operation, _: FALSE_SUCCESS if operation == "complete" else None, "is missing"),
        (lambda _, key: FALSE_SUCCESS if key.endswith(".sha256") else None, ".sha256 is missing"),
        (
            lambda operation, _: "403 AccessDenied" if operation == "part" else None,
            "403 AccessDenied",
        ),
    ]:
        proxy.fault = fault
        status = backups.make()
        assert status["last"] is None and error in status["error"]
        assert backups.complete() == {good}
        assert len(backups.incomplete()) == 1, "the files of earlier attempts are deleted"
    # The refused upload was aborted. The one with the false success remains.
    assert len(backups.s3.list_multipart_uploads(Bucket=backups.bucket)["Uploads"]) == 1


def test_a_backup_that_cannot_be_listed_is_not_begun(backups, proxy):
    proxy.fault = lambda operation, _: CUT if operation == "list" else None
    assert "cannot list" in backups.make()["error"]
    assert not backups.objects()
