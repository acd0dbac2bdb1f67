"""Lists the crates in the programs as a CycloneDX software bill of materials."""

import json
import os
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

from notices import SQL_WORKSPACE

TREE_LINE = re.compile(r"^(\d+)\|(\S+) v([^\s|]+)(.*)\|(.*)\|", re.MULTILINE)


def crates(workspace: Path, programs: list[str], target: str) -> Iterator[tuple[int, Any]]:
    """The dependency tree in depth-first order, as depths and components."""
    if not programs:
        return
    # `cargo metadata` would add the crates of features that only tests enable.
    command = [os.environ.get("CARGO", "cargo"), "tree", "--locked", "--color=never",
               f"--target={target}", "--edges=normal,no-proc-macro", "--prefix=depth",
               "--format=|{p}|{l}|", *(f"--package={name}" for name in programs)]  # fmt: skip
    tree = subprocess.check_output(command, cwd=workspace, text=True)
    for depth, name, version, path, licence in TREE_LINE.findall(tree):
        component = {
            "type": "application" if name in programs else "library",
            "bom-ref": f"{name}@{version}",
            "name": name,
            "version": version,
        }
        if licence:
            # Older crates write "MIT/Apache-2.0", which is not valid SPDX.
            component["licenses"] = [{"expression": re.sub(" */ *", " OR ", licence)}]
        # A package URL refers to the registry, which does not have our own crates.
        if not path:
            component["purl"] = f"pkg:cargo/{name}@{quote(version)}"
        yield int(depth), component


def bill_of_materials(root: Path, programs: list[str], version: str, target: str) -> str:
    tree = [
        *crates(root, [name for name in programs if name != "isthmus-sql"], target),
        *crates(root / SQL_WORKSPACE, [name for name in programs if name == "isthmus-sql"], target),
    ]
    components = {component["bom-ref"]: component for _, component in tree}
    edges = defaultdict(set)
    parents = ["release"]
    for depth, component in tree:
        edges[parents[depth]].add(component["bom-ref"])
        parents[depth + 1 :] = [component["bom-ref"]]
    release = {"type": "application", "bom-ref": "release", "name": "Isthmus", "version": version}
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": release},
        "components": [components[key] for key in sorted(components)],
        "dependencies": [
            {"ref": key, "dependsOn": sorted(edges[key])} for key in ["release", *sorted(components)]
        ],
    }
    return json.dumps(document, indent=2) + "\n"
