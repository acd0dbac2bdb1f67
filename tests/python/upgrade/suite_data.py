"""Data directories and backups of the earlier releases open whole.

The old binary stores every kind of state. Then it and the release under test each open a copy, and
clients must see the same in both.
"""

import os
import shutil
import subprocess

import pytest

import backlog
import state_format_2
import state_format_3
from broker import binary
from releases import RELEASES
from versions import assert_kept, enabled_flags, has_format_3, old_site
from webhook import Webhook

BACKLOG = backlog.bodies(20_000)
CONSUMED = 3000


def store(site):
    """Returns the readers. Each kind is stored before the backlog's checkpoints, and after."""
    kinds = state_format_2.KINDS + state_format_3.KINDS * has_format_3(site.commit)

    def store_all(place):
        names = {f"{kind.__name__}-{place}".replace("_", "-"): kind for kind in kinds}
        return {name: kind(site, name) for name, kind in names.items()}

    def read_backlog():
        assert site.bodies("backlog", len(BACKLOG) - CONSUMED) == BACKLOG[CONSUMED:]

    if "typed-selectors" in enabled_flags(site):
        # The readers expect the selectors of format 3. A disabled flag must stay so, too.
        site.api("PUT", "behaviours/typed-selectors", {"enabled": False})
    readers = store_all("checkpoint")
    backlog.fill(site, BACKLOG, [site.data_dir])
    backlog.take(site, CONSUMED)
    # The definitions come first, because other readers add some.
    return {
        "definitions": lambda: definitions(site),
        **readers,
        **store_all("log"),
        "backlog": read_backlog,
    }


def definitions(site):
    exported = site.api("GET", "definitions")
    return {
        section: {
            repr(
                [each.get(key) for key in ("vhost", "name", "user", "source", "destination")]
            ): each
            for each in objects
        }
        for section, objects in exported.items()
        if isinstance(objects, list)
    }


def end(site, ending):
    """Stops the broker, and returns the directory to open."""
    if ending == "backup":
        target = site.data_dir.with_name("backup")
        command = [
            site.program,
            "backup",
            "--url",
            f"http://127.0.0.1:{site.ports['http']}",
            "--user",
            "guest",
            target,
        ]
        subprocess.run(command, check=True, env=os.environ | {"ISTHMUS_PASSWORD": "guest"})
        if has_format_3(site.commit):
            shutil.copy(site.data_dir / "keys.secret", target)
    if ending == "stop":
        assert site.stop() == 0, site.log()
    else:
        site.kill()
    for connection in site.kept_open:
        connection.close()
    return target if ending == "backup" else site.data_dir


def open_copy(site, directory, name):
    site.data_dir = shutil.copytree(directory, directory.with_name(name))
    subprocess.run([site.program or binary(), "storage", "verify", site.data_dir], check=True)
    site.webhook.open()


def read_all(site, readers):
    """What each reader saw, or its error: one failure must not hide the others."""
    if RELEASES[site.commit].data_format >= 4:
        # From that format on, a restored broker is paused.
        url = f"http://127.0.0.1:{site.ports['http']}"
        subprocess.run([binary(), "resume-outgoing", "--url", url], check=True)
    views = {}
    for name, read in readers.items():
        try:
            views[name] = read()
        except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001
            views[name] = error
    return views


@pytest.mark.parametrize("ending", ["kill", "stop", "backup"])
@pytest.mark.parametrize("commit", RELEASES)
def test_clients_see_what_the_old_release_shows_them(tmp_path, subtests, commit, ending):
    sns = {"aws.sns.targets": '["127.0.0.1"]'} if has_format_3(commit) else {}
    site = old_site(commit, tmp_path / "data", backlog.SETTINGS | sns)
    with Webhook() as site.webhook, site:
        site.kept_open = []
        readers, flags = store(site), enabled_flags(site)
        directory = end(site, ending)
        open_copy(site, directory, "old")
        site.start()
        views = {"old": read_all(site, readers)}
        site.kill()
        site.program = None
        open_copy(site, directory, "new")
        site.start()
        assert enabled_flags(site) == flags
        views["new"] = read_all(site, readers)
        site.kill()
        # The state must also survive a checkpoint in the new format.
        site.webhook.is_open = False
        site.data_dir = shutil.copytree(directory, tmp_path / "rewritten")
        site.start()
        backlog.force_checkpoint(site)
        site.kill()
        site.webhook.open()
        site.start()
        views["rewritten"] = read_all(site, readers)
    for name in readers:
        for copy, view in views.items():
            with subtests.test(f"{name} in {copy}"):
                if isinstance(view[name], BaseException):
                    raise view[name]
                assert_kept(views["old"][name], view[name])
