"""Prints docs/reference/commands.md. Usage: python3 -m reference.commands BROKER"""

import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass

from .page import code, print_page, prose, sentence, table

SHARED = ("Connection options", "Configuration options")
HEADING = re.compile(r"^([A-Z][\w ,-]*):\n(?= )", re.MULTILINE)
# A description follows its name on the same line, or on lines with a deeper indent.
ENTRY = re.compile(r"^ {2,6}(\S.*?)(?: {2,}(.*))?$((?:\n+ {7,}.*)*)", re.MULTILINE)
NOTE = re.compile(r" *\[(alias|default|env|possible values): (.*?)=?\](?= \[|$)")
NOTES = {"alias": "Alias", "default": "Default", "env": "Environment", "possible values": "Values"}
INTRODUCTION = """\
This page has the text of `isthmus COMMAND --help` for every command. [Command line](cli.md) \
explains the grammar, and how to connect to a broker."""

Entry = tuple[str, str]


@dataclass
class Help:
    about: str
    usage: list[str]
    sections: dict[str, list[Entry]]
    notes: list[str]
    examples: list[str]

    def options(self) -> list[Entry]:
        sections = (entries for title, entries in self.sections.items() if title != "Commands")
        return [entry for entries in sections for entry in entries]


def read_help(broker: str, path: list[str]) -> Help:
    # The help shows the values of environment variables, and the name of the program.
    text = subprocess.check_output(
        ["isthmus", *path, "--help"], executable=broker, env={}, encoding="utf-8"
    )
    about, _, text = text.partition("Usage: ")
    usage, *parts = HEADING.split(text)
    found = Help(about.strip(), [line.strip() for line in usage.strip().splitlines()], {}, [], [])
    for title, body in zip(parts[::2], parts[1::2], strict=True):
        found.notes += re.findall(r"(?:^\S.*\n)+", body, re.MULTILINE)
        if title == "Examples":
            found.examples = re.findall(r"^  (.*)", body, re.MULTILINE)
        else:
            found.sections[title] = [
                (name, " ".join((first + rest).split()))
                for name, first, rest in ENTRY.findall(body)
                if name not in ("help", "-h, --help")
            ]
    return found


def description(text: str) -> str:
    about, _, choices = NOTE.sub("", text).partition(" Possible values:")
    sentences = [sentence(about)]
    for kind, values in NOTE.findall(text):
        sentences.append(f"{NOTES[kind]}: {', '.join(map(code, values.split(', ')))}.")
    return " ".join(sentences) + re.sub(r"(?:^| )- ([\w-]+)", r"<br>`\1`", prose(choices))


def options_table(title: str, entries: list[Entry]) -> str:
    return table([title, "Description"], [(code(name), description(it)) for name, it in entries])


def fenced(language: str, lines: list[str]) -> str:
    return "\n".join([f"```{language}", *lines, "```"]) if lines else ""


def command(broker: str, path: list[str], own: Help, inherited: list[Entry]) -> Iterator[str]:
    verbs = {name: read_help(broker, [*path, name]) for name, _ in own.sections.get("Commands", [])}
    common = [
        entry
        for entry in own.options()
        if verbs and entry not in inherited and all(entry in it.options() for it in verbs.values())
    ]
    yield f"{'###' if len(path) == 1 else '####'} isthmus {' '.join(path)}"
    yield from map(sentence, own.about.split("\n\n"))
    yield fenced("text", own.usage)
    yield options_table("Options of all subcommands", common)
    for title, entries in own.sections.items():
        if title != "Commands":
            yield options_table(title, [it for it in entries if it not in inherited + common])
    yield from map(prose, own.notes)
    shown_later = {line for verb in verbs.values() for line in verb.examples}
    if examples := [line for line in own.examples if line not in shown_later]:
        yield "Example:" if len(examples) == 1 else "Examples:"
        yield fenced("sh", examples)
    for name, verb in verbs.items():
        yield from command(broker, [*path, name], verb, inherited + common)


def blocks(broker: str) -> Iterator[str]:
    groups = read_help(broker, []).sections
    client = read_help(broker, ["status"]).sections
    shared = [entry for title in SHARED for entry in client[title]]
    serve = read_help(broker, ["serve"]).options()
    yield INTRODUCTION
    yield "## Common options"
    yield "The connection options apply to the commands that use a running broker."
    yield from (options_table(title, client[title]) for title in SHARED)
    yield options_table(
        "Without a command", [it for it in groups.pop("Options") if it not in serve]
    )
    for title, entries in groups.items():
        yield f"## {title}"
        rows = [(f"[`{name}`](#isthmus-{name})", sentence(about)) for name, about in entries]
        yield table(["Command", "Description"], rows)
        for name, _ in entries:
            yield from command(broker, [name], read_help(broker, [name]), shared)


if __name__ == "__main__":
    print_page("Commands", "the help of the CLI", blocks(sys.argv[1]))
