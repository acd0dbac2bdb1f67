"""Writes the archives of one data format with the release that has this format.

    ISTHMUS_SQL_BIN=WORKER tools/python tests/python/upgrade/write_archives.py FORMAT BINARY [NAME…]

Formats 2 to 6 were written by the commits 6153206, dfe51ce2, b81cc1e0, 9bf23afd and 5525dd2f, all
with the SQL worker of 5525dd2f. The release then reads a copy, and what it shows to clients becomes
the expected result. It needs user namespaces.
"""

import ctypes
import os
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "queries"))

import namespace
import state_converted
import state_format_2
import state_format_3
import state_format_4
from archive import FOLDER, Deployment, Manifest
from backlog import force_checkpoint
from state import State, for_each
from versions import disable_flags, enabled_flags

# Far ahead, so that nothing expires even if an archive is opened with the real clock.
WRITTEN_AT = datetime(2070, 1, 1, tzinfo=UTC).timestamp()
CLONE_NEWUTS = 0x04000000
UNUSED_FILES = re.compile(r"spare-|reserve-|admin\.secret|LOCK|isthmus\.lock|.*\.tmp$")


@dataclass
class Recipe:
    manifest: Manifest
    has_flags_enabled: bool = False


RECIPES = {
    "format-2": Recipe(Manifest(2, 21000)),
    "format-2-cluster": Recipe(Manifest(2, 21010, is_cluster=True)),
    "format-3": Recipe(Manifest(3, 21020)),
    "format-4-flags-off": Recipe(Manifest(4, 21030)),
    "format-4-flags-on": Recipe(Manifest(4, 21040), has_flags_enabled=True),
    "format-5-flags-off": Recipe(Manifest(5, 21050)),
    "format-5-flags-on": Recipe(Manifest(5, 21060, is_encrypted=True), has_flags_enabled=True),
    "format-5-backup": Recipe(Manifest(5, 21070, is_backup=True)),
    "format-5-cluster": Recipe(Manifest(5, 21080, is_cluster=True)),
    "format-6-flags-off": Recipe(Manifest(6, 21090)),
    "format-6-flags-on": Recipe(Manifest(6, 21100), has_flags_enabled=True),
}


def kinds_of(data_format: int) -> tuple[list[type[State]], list[type[State]]]:
    """Those that are stored before the checkpoint and after it, and those stored only before."""
    twice, once = [*state_format_2.KINDS, state_converted.MixedPolicy], []
    if data_format >= 3:
        twice += [*state_format_3.KINDS, state_converted.HeldByShovel]
    if data_format >= 4:
        twice += state_format_4.KINDS
        once += [
            state_format_4.Query,
            state_converted.BufferLookalike,
            state_converted.LambdaConsumer,
            state_converted.PostgresqlDeliveryStream,
        ]
    return twice, once


def store(deployment: Deployment, kinds: list[type[State]], place: str) -> None:
    site, manifest = deployment.site, deployment.manifest
    flags = enabled_flags(site)
    states = [
        kind(site, "-".join([*re.findall("[A-Z][^A-Z]*", kind.__name__), place]).lower())
        for kind in kinds
        if kind.applies(flags)
    ]
    manifest.notes |= for_each(states, lambda state: state.store())
    manifest.kinds |= {state.name: type(state).__name__ for state in states}


def store_backlog(deployment: Deployment) -> None:
    manifest, state = deployment.manifest, state_format_2.Backlog(deployment.site, "backlog")
    # Encrypted data cannot be compressed.
    manifest.notes["backlog"] = state.store(150) if manifest.is_encrypted else state.store()
    manifest.kinds["backlog"] = "Backlog"


def command(deployment: Deployment, *words: object) -> None:
    url = f"http://127.0.0.1:{deployment.site.ports['http']}"
    login = {"ISTHMUS_PASSWORD": "guest"}
    words = (deployment.program, *words, "--url", url, "--user", "guest")
    subprocess.run(words, check=True, env=os.environ | login)


def back_up(deployment: Deployment) -> None:
    """Replaces the data directory with its backup."""
    data, backup = deployment.directory / "data", deployment.directory / "backup"
    command(deployment, "backup", backup)
    deployment.kill()
    shutil.copy(data / "keys.secret", backup)
    shutil.rmtree(data)
    backup.rename(data)


def fill(deployment: Deployment, recipe: Recipe) -> None:
    manifest, site = recipe.manifest, deployment.start().site
    if deployment.cluster:
        deployment.cluster.wait_for_format()
    if not recipe.has_flags_enabled:
        disable_flags(site)
    twice, once = kinds_of(manifest.format)
    store(deployment, once, "checkpoint")
    store_backlog(deployment)
    store(deployment, twice, "checkpoint")
    if manifest.format >= 3:
        site.api("POST", "keys/rotate", {})
    if manifest.is_encrypted:
        # That also writes a checkpoint, and needs no filler, which could not be compressed.
        command(deployment, "encryption", "rotate-data-key", "--wait")
    else:
        force_checkpoint(site, [node.data_dir for node in deployment.nodes])
    store(deployment, twice, "log")
    manifest.export = site.api("GET", "definitions")
    if manifest.is_backup:
        back_up(deployment)
    elif deployment.cluster:
        deployment.cluster.wait_whole()
        deployment.stop()
    else:
        deployment.kill()
    manifest.clock = round(deployment.now()) + 5


def pack(directory: Path, target: Path) -> None:
    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if UNUSED_FILES.match(Path(entry.name).name):
            return None
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)

    with tarfile.open(target, "w:xz", preset=9) as packed:
        for each in sorted(directory.iterdir()):
            packed.add(each, each.name, filter=anonymous)


def write(name: str, program: Path, scratch: Path) -> None:
    manifest, directory = RECIPES[name].manifest, scratch / name
    manifest.clock = WRITTEN_AT
    directory.mkdir()
    if manifest.is_encrypted:
        (directory / "master.key").write_text("0123456789abcdef" * 4 + "\n")
        (directory / "master.key").chmod(0o600)
    with Deployment(directory, manifest, program) as deployment:
        fill(deployment, RECIPES[name])
    for node in deployment.nodes:
        assert any(node.data_dir.glob("*.pag")) and any(node.data_dir.glob("*.ckp"))
    with Deployment(
        shutil.copytree(directory, scratch / f"{name}-copy"), manifest, program
    ) as copy:
        copy.start()
        if manifest.is_backup:
            copy.site.api("POST", "restore/resume", {})
        manifest.views = copy.read()
        copy.kill()
        copy.read_later()
    manifest.save(directory)
    pack(directory, FOLDER / f"{name}.tar.xz")


def hide_host_name() -> None:
    if ctypes.CDLL(None).unshare(CLONE_NEWUTS):
        sys.exit("cannot create a namespace for the host name")
    socket.sethostname("archive")


def main(data_format: str, program: str, *names: str) -> None:
    namespace.enter()
    hide_host_name()
    FOLDER.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="isthmus-", dir="/tmp") as scratch:
        for name, recipe in RECIPES.items():
            if recipe.manifest.format == int(data_format) and (name in names or not names):
                write(name, Path(program).resolve(), Path(scratch))
                print(name, (FOLDER / f"{name}.tar.xz").stat().st_size, "bytes", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
