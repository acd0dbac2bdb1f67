"""The unit's drop-in for port 443, with its restrictions applied by hand. Part of `make soak`."""

import configparser
import shutil
import subprocess
from pathlib import Path

import pytest

from broker import binary
from containers import ROOT
from deploy_clients import http
from helpers import eventually

pytestmark = pytest.mark.soak_only

UNIT, DROP_IN = ROOT / "packaging/isthmus.service", ROOT / "packaging/privileged-ports.conf"


def command(data: Path, *files: Path, **overrides: str) -> list[str | Path]:
    """A broker on port 443, with the user namespace and capabilities that the files give it."""
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read(files)
    service = unit["Service"]
    service.update(overrides)

    def capabilities(key: str) -> str:
        return ",+".join(["-all", *service[key].lower().replace("cap_", "").split()])

    ambient, bounding = capabilities("AmbientCapabilities"), capabilities("CapabilityBoundingSet")
    words = ["unshare", "--map-root-user"] if service.getboolean("PrivateUsers") else []
    # With noroot, user 0 gets no more capabilities than any other.
    words += ["setpriv", "--securebits=+noroot", "--no-new-privs", f"--bounding-set={bounding}"]
    words += [f"--inh-caps={ambient}", f"--ambient-caps={ambient}"]
    return [*words, binary(), "serve", "--data-dir", data, "--set=listeners.http=127.0.0.1:443"]


def test_the_drop_in_allows_port_443(tmp_path: Path) -> None:
    with subprocess.Popen(command(tmp_path, UNIT, DROP_IN)) as broker:
        try:
            eventually(lambda: http(("127.0.0.1", 443), "/health/ready")[0] == 200, 60)
        finally:
            broker.terminate()


def test_without_it_the_error_has_advice(tmp_path: Path) -> None:
    for words in (command(tmp_path, UNIT), command(tmp_path, UNIT, DROP_IN, PrivateUsers="yes")):
        result = subprocess.run(words, capture_output=True, text=True, check=False, timeout=60)
        assert result.returncode == 1 and "PrivateUsers=no" in result.stderr, result.stderr


def test_systemd_accepts_the_unit_with_the_drop_in(tmp_path: Path) -> None:
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/usr/bin/isthmus", str(binary())))
    (tmp_path / "isthmus.service.d").mkdir()
    shutil.copy(DROP_IN, tmp_path / "isthmus.service.d")
    words = ["systemd-analyze", "verify", unit]
    assert "isthmus" not in subprocess.check_output(words, stderr=subprocess.STDOUT, text=True)
