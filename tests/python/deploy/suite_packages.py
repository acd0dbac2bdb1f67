"""The tarball and the Debian package, built from the binary under test. Part of `make soak`."""

import configparser
import os
import re
import subprocess
import sys
import tarfile

import pytest

from broker import binary
from containers import ROOT, volume

pytest_plugins = ["containers"]

MAINTAINER = "Packager <packager@example.com>"


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    out = tmp_path_factory.mktemp("dist")
    command = [sys.executable, ROOT / "tools/build/dist.py", "--broker", binary(), "--build=test"]
    environment = os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none", "DEB_MAINTAINER": MAINTAINER}
    subprocess.run([*command, "--out", out], check=True, env=environment)
    return out


def test_the_tarball_has_the_manual_without_broken_links(packages, tmp_path):
    with tarfile.open(next(packages.glob("*.tar.gz"))) as archive:
        archive.extractall(tmp_path, filter="data")
    (top,) = tmp_path.iterdir()
    subprocess.run([top / "bin/isthmus", "check", top / "config/production.toml"], check=True)
    assert "Lucide" in (top / "THIRD-PARTY-NOTICES").read_text()
    broken = [
        (page.relative_to(top), link)
        for page in top.rglob("*.md")
        for link in re.findall(r"\]\((?![a-z]+:)([^)#\s]+)", page.read_text())
        if not (page.parent / link).exists()
    ]
    assert broken == []


def test_the_debian_package_has_the_version_and_the_given_maintainer(packages):
    (package,) = packages.glob("*.deb")
    control = subprocess.check_output(["dpkg-deb", "--field", package], text=True)
    version = subprocess.check_output([binary(), "--version"], text=True).split()[1]
    release, _, prerelease = version.partition("-")
    packaged = package.name.split("_")[1]
    assert f"Version: {packaged}\n" in control and f"Maintainer: {MAINTAINER}\n" in control
    order = "lt" if prerelease else "eq"
    subprocess.run(["dpkg", "--compare-versions", packaged, order, f"{release}-1"], check=True)


def test_backups_work_with_the_mounts_of_the_unit(packages, network, tmp_path):
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read(ROOT / "packaging/isthmus.service")
    service = unit["Service"]
    assert service["ProtectSystem"] == "strict"
    writable = [f"/var/lib/{service['StateDirectory']}", service["ReadWritePaths"].lstrip("-")]
    mounts = {path: (volume(tmp_path / path[1:]), False) for path in writable}

    def unpack(root):
        subprocess.run(["dpkg-deb", "--extract", next(packages.glob("*.deb")), root], check=True)
        for tool in ("rabbitmqctl", "rabbitmq-diagnostics"):
            assert not (root / "usr/bin" / tool).exists(), "RabbitMQ's package has this name"
            usage = subprocess.check_output([root / "usr/lib/isthmus/bin" / tool, "help"])
            assert b"await_startup" in usage

    host = network.add(["host"], {}, mounts, service["ExecStart"].split(), unpack)
    host.start().wait_until_healthy()
    backup = host.exec("isthmus", "backup", "/var/backups/isthmus/today")
    assert backup.returncode == 0, backup.stderr
    assert host.exec("isthmus", "storage", "verify", "/var/backups/isthmus/today").returncode == 0
    assert host.exec("isthmus", "backup", "/var/backups/today").returncode == 1
