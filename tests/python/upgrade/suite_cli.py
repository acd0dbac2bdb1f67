"""Scripts that use the command line of the previous release keep working."""

import json
import os
import re
import subprocess

import pytest

from broker import binary
from releases import release_binary
from sites import Site
from versions import assert_kept, shape

pytestmark = pytest.mark.soak_only

OPTION = re.compile(
    r"^ +(?:(-\w), )?(--[\w-]+)( <)?(.*?)(?=^ +(?:-\w, )?--[\w-]+(?: <| ?\[|\.\.\.|  |$)|\Z)",
    re.MULTILINE | re.DOTALL,
)


# The changelog lists these.
REMOVED_COMMANDS = ("behaviours",)
REMOVED_OPTIONS = ("--semantics",)


def command(program, *words):
    """The options, required arguments and subcommands of a command, from its help."""
    text = subprocess.check_output([program, *words, "-h"], text=True)
    options = {}
    for short, name, has_value, description in OPTION.findall(text):
        notes = dict(re.findall(r"\[(default|env|possible values): ([^]=]*)=?]", description))
        if name in REMOVED_OPTIONS:
            continue
        values = dict.fromkeys(re.findall(r"[\w-]+", notes.pop("possible values", "")), True)
        options[name] = {"has value": bool(has_value), "values": values, **notes} | (
            {"short": short} if short else {}
        )
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)[1]
    # A group of alternatives is one argument.
    usage = re.sub(r"<(\w+)\|.*>", r"<\1>", usage)
    # The top level lists its commands under several headings.
    heading = "Commands" if words else r"(?!Examples)[A-Z][^:\n]*"
    listed = "\n".join(re.findall(rf"^{heading}:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL))
    names = re.findall(r"^  ([a-z][\w-]*)(?:  |$)", listed, re.MULTILINE)
    names += re.findall(r"\[alias(?:es)?: (\w[\w-]*)]", listed)
    return {"options": options, "required": len(re.findall(r"<\w+>", usage))}, names


def commands(program, *words):
    own, names = command(program, *words)
    found = {" ".join(words): own}
    for name in names:
        if name not in ("help", *REMOVED_COMMANDS):
            found |= commands(program, *words, name)
    return found


def test_commands_and_options_remain():
    old = commands(release_binary())
    # The changelog lists these too.
    del old["users create"]["options"]["--yes"]
    del old["migrate follow"], old["migrate start"]["options"]["--hold"]
    new = {name: command(binary(), *name.split())[0] for name in old}
    assert "--data-dir" in old["serve"]["options"] and "storage verify" in old
    print(f"{len(old)} commands, {sum(len(each['options']) for each in old.values())} options")
    for name in old:
        new[name]["required"] = max(old[name]["required"], new[name]["required"])
    assert_kept(old, new)


SCRIPT = """
status
queues create jobs --type quorum --argument x-delivery-limit=10
policies create short ^jobs max-length=10000 message-ttl=60000
users create anna --tags monitoring
permissions create anna --read ^orders$
access-keys create anna
access-keys delete test
access-keys enable test
publish jobs hello --property content_type=text/plain
get jobs --json
get jobs --take
queues create in
bridges create b {"src-queue":"in","dest-queue":"out"}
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
permissions delete anna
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
    def results(name, cli, broker):
        site = Site(tmp_path / name)
        site.program = broker
        with site:
            return run_script(cli, site)

    old, new = release_binary(), binary()
    cli, broker = {"cli": (new, old), "broker": (old, new), "both": (new, new)}[upgraded]
    assert_kept(results("old", old, old), results("new", cli, broker))
