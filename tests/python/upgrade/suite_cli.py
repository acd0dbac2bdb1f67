"""Scripts that use the command line of the earlier releases keep working."""

import json
import os
import re
import subprocess

import pytest

from broker import binary
from releases import RELEASES, release_binary
from versions import assert_kept, old_site, shape

OPTION = re.compile(
    r"^ +(?:(-\w), )?(--[\w-]+)( <)?(.*?)(?=^ +(?:-\w, )?--[\w-]+(?: <|\.\.\.|  |$)|\Z)",
    re.MULTILINE | re.DOTALL,
)


def commands(program, *words):
    """The options and required arguments of a command and its subcommands, from their help."""
    text = subprocess.check_output([program, *words, "-h"], text=True)
    options = {}
    for short, name, has_value, description in OPTION.findall(text):
        notes = dict(re.findall(r"\[(default|env|possible values): ([^]=]*)=?]", description))
        if name in ("--url", "--user"):
            # These depend on the environment now; the script below relies on the default user.
            notes.pop("default", None)
        if (*words, name) == ("users", "add", "--tags"):
            # Its empty default removed the tags of an existing user.
            notes.pop("default", None)
        values = dict.fromkeys(re.findall(r"[\w-]+", notes.pop("possible values", "")), True)
        options[name] = {"has value": bool(has_value), "values": values, **notes} | (
            {"short": short} if short else {}
        )
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)[1]
    found = {" ".join(words): {"options": options, "required": len(re.findall(r"<\w+>", usage))}}
    listed = re.search(r"^Commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL)
    for name in re.findall(r"^  (\S+)", listed[1], re.MULTILINE) if listed else []:
        if name != "help":
            found |= commands(program, *words, name)
    return found


@pytest.mark.parametrize("commit", RELEASES)
def test_commands_and_options_remain(commit):
    old, new = commands(release_binary(commit)), commands(binary())
    assert "--data-dir" in old["serve"]["options"] and "storage verify" in old
    print(f"{len(old)} commands, {sum(len(each['options']) for each in old.values())} options")
    for name in old.keys() & new.keys():
        new[name]["required"] = max(old[name]["required"], new[name]["required"])
    assert_kept(old, new)


SCRIPT = """
status
queues declare jobs --type quorum --argument x-delivery-limit=10
policies set short ^jobs max-length=10000 message-ttl=60000
users add anna --tags monitoring
permissions set anna --read ^orders$
access-keys add anna
access-keys revoke test
access-keys enable test
publish jobs hello --property content_type=text/plain
get jobs --json
get jobs --take
bridges set b {"src-queue":"in","dest-queue":"out"}
bridges test b
bridges pause b
bridges resume b
bridges restart b
keys rotate
queues --json
users --json
permissions --json
policies --json
access-keys --json
bridges --json
connections --json
consumers --json
transactions --json
topics --json
keys --json
status --json
definitions export
queues purge missing
queues purge jobs
bridges delete b
policies delete short
permissions clear anna
users delete anna
queues delete jobs
"""


def run_script(program, site):
    environment = os.environ | {
        "ISTHMUS_URL": f"http://127.0.0.1:{site.ports['http']}",
        "ISTHMUS_NEW_PASSWORD": "a password",
    }
    results = {}
    for line in SCRIPT.strip().splitlines():
        done = subprocess.run(
            [program, *line.split()],
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == ("missing" in line), (line, done)
        if line.endswith(("--json", "export")):
            results[line] = shape(json.loads(done.stdout))
    return results


@pytest.mark.parametrize("upgraded", ["cli", "broker", "both"])
def test_a_script_gets_the_same_exit_codes_and_fields(tmp_path, upgraded):
    old = release_binary("dfe51ce2")
    with old_site("dfe51ce2", tmp_path / "old") as site:
        before = run_script(old, site)
    with old_site("dfe51ce2", tmp_path / "new") as site:
        site.program = old if upgraded == "cli" else None
        after = run_script(old if upgraded == "broker" else binary(), site.restart())
    assert_kept(before, after)
