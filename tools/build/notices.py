"""Collects the licences of what the binaries contain. As a program: notices.py OUTPUT_FILE"""

import json
import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

PROGRAMS = ("isthmus", "isthmus-bench", "isthmus-sql")
SQL_WORKSPACE = "src/services/queries/worker"
LICENCE_FILES = ("LICENSE", "LICENCE", "COPYING", "NOTICE")


def dependencies(root: Path, target: str) -> list[dict[str, Any]]:
    """The crates of others that the programs depend on, without those for tests and build scripts."""
    command = [os.environ.get("CARGO", "cargo"), "metadata", "--locked", "--format-version=1",
               f"--filter-platform={target}"]  # fmt: skip
    metadata = json.loads(subprocess.check_output(command, cwd=root))
    packages = {package["id"]: package for package in metadata["packages"]}
    edges = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    used = [key for key, package in packages.items() if package["name"] in PROGRAMS]
    for key in used:
        for edge in edges[key]:
            if edge["pkg"] not in used and any(not kind["kind"] for kind in edge["dep_kinds"]):
                used.append(edge["pkg"])
    return [packages[key] for key in sorted(used) if packages[key]["source"]]


def third_party_notices(root: Path, workspaces: list[Path], target: str = "host-tuple") -> str:
    """Each licence text once, below the names of those that use it."""
    users = defaultdict(list)
    users[(root / "packaging/LICENSE-LUCIDE").read_text("utf-8")].append("Lucide (the icons)")
    crates = {crate["id"]: crate for each in workspaces for crate in dependencies(each, target)}
    for _, crate in sorted(crates.items()):
        # Crates that bundle C code have its licence in a subdirectory.
        files = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
        files = [f for f in files if f.name.upper().startswith(LICENCE_FILES) and f.is_file()]
        texts = [file.read_text("utf-8", "replace") for file in files]
        for text in dict.fromkeys(texts or [f"Licence: {crate['license']}"]):
            users[text].append(f"{crate['name']} {crate['version']}")
    rule = "=" * 79
    return "".join(
        f"{rule}\n{', '.join(names)}\n{rule}\n\n{text.strip()}\n\n" for text, names in users.items()
    )


if __name__ == "__main__":
    top = Path(__file__).resolve().parents[2]
    Path(sys.argv[1]).write_text(third_party_notices(top, [top, top / SQL_WORKSPACE]), "utf-8")
