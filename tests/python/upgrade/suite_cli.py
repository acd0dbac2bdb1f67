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
    r"^ +(?:(-\w), )?(--[\w-]+)( <)?(.*?)(?=^ +(?:-\w, )?--[\w-]+(?: <| ?\[|\.\.\.|  |$)|\Z)",
    re.MULTILINE | re.DOTALL,
)


# The old names are hidden aliases.
RENAMED = {
    "--days": "--validity",
    "--max-age": "--retention",
    "--remove-tag": "--untag",
    "--seconds": "--duration",
}


def command(program, *words):
    """The options, required arguments and subcommands of a command, from its help."""
    text = subprocess.check_output([program, *words, "-h"], text=True)
    options = {}
    for short, name, has_value, description in OPTION.findall(text):
        notes = dict(re.findall(r"\[(default|env|possible values): ([^]=]*)=?]", description))
        if name in ("--url", "--user"):
            # These depend on the environment now; the script below relies on the default user.
            notes.pop("default", None)
        if words[:1] == ("permissions",) and name == "--vhost":
            # Lists default to all virtual hosts; the script below relies on "/" for changes.
            notes.pop("default", None)
        if description.startswith(("DAYS>", "SECONDS>")) and "default" in notes:
            notes["default"] += description[0].lower()
        if (*words, name) == ("users", "add", "--tags"):
            # Its empty default removed the tags of an existing user.
            notes.pop("default", None)
        values = dict.fromkeys(re.findall(r"[\w-]+", notes.pop("possible values", "")), True)
        options[name] = {"has value": bool(has_value), "values": values, **notes} | (
            {"short": short} if short else {}
        )
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)[1]
    # A group of alternatives is one argument.
    usage = re.sub(r"<(\w+)\|.*>", r"<\1>", usage)
    # From 0.4 on, the top level lists its commands under several headings.
    heading = "Commands" if words else r"(?!Examples)[A-Z][^:\n]*"
    listed = "\n".join(re.findall(rf"^{heading}:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL))
    names = re.findall(r"^  ([a-z][\w-]*)(?:  |$)", listed, re.MULTILINE)
    names += re.findall(r"\[alias(?:es)?: (\w[\w-]*)]", listed)
    return {"options": options, "required": len(re.findall(r"<\w+>", usage))}, names


def commands(program, *words):
    own, names = command(program, *words)
    found = {" ".join(words): own}
    for name in names:
        if name != "help":
            found |= commands(program, *words, name)
    return found


@pytest.mark.parametrize("commit", RELEASES)
def test_commands_and_options_remain(commit):
    old = commands(release_binary(commit))
    new = {name: command(binary(), *name.split())[0] for name in old}
    assert "--data-dir" in old["serve"]["options"] and "storage verify" in old
    print(f"{len(old)} commands, {sum(len(each['options']) for each in old.values())} options")
    for name in old:
        for option in old[name]["options"].keys() & RENAMED.keys():
            value = "7D" if option == "--max-age" else "7"
            subprocess.check_output([binary(), *name.split(), f"{option}={value}", "-h"])
            new[name]["options"][option] = new[name]["options"][RENAMED[option]]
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


def test_filters_that_an_old_broker_would_ignore_change_no_permissions(tmp_path):
    with old_site("9bf23afd", tmp_path) as site:
        before = site.ask("GET", "permissions/%2F/guest")
        url = f"http://127.0.0.1:{site.ports['http']}"
        done = subprocess.run(
            [binary(), "permissions", "--url", url, "create", "guest", "--publish", "a/#"],
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 1, done
        assert site.ask("GET", "permissions/%2F/guest") == before
        assert "upgrade all nodes first" in done.stderr
