"""Stand-ins for the Dockerfile's base images, made from this machine's programs. Nothing is pulled."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from broker import binary
from querying import sql_binary

# Real Cargo resolves both workspaces in the build context. Only compiling is replaced.
CARGO = """#!/bin/sh -e
case "$*" in
  metadata*) PATH=/host/rust/bin CARGO_HOME=/host/cargo exec /host/rust/bin/cargo --offline "$@" ;;
  *--manifest-path*) name=isthmus-sql ;;
  *) name=isthmus ;;
esac
install -D /host/$name "$CARGO_TARGET_DIR/release/$name"
"""


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True).strip()


def copy(path: str, root: Path) -> None:
    target = root / path[1:]
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(path, target)


def copy_libraries(program: str | Path, root: Path) -> None:
    for library in re.findall(r"\s(/(?:usr/)?lib\S+) \(0x", output("ldd", program)):
        copy(library, root)


def copy_programs(root: Path, *names: str) -> None:
    for name in names:
        copy(f"/usr/bin/{name}", root)
        copy_libraries(f"/usr/bin/{name}", root)


def fill_runtime(root: Path) -> None:
    copy_programs(root, "sh", "ln", "install", "cat")
    (root / "bin").symlink_to("usr/bin")
    for program in (binary(), sql_binary()):
        copy_libraries(program, root)


def fill_builder(root: Path) -> None:
    fill_runtime(root)
    copy_programs(root, "rm", "find", "touch", "python3")
    copy("/etc/ssl/certs/ca-certificates.crt", root)
    library = output("/usr/bin/python3", "-c", "import os; print(os.path.dirname(os.__file__))")
    shutil.copytree(library, root / library[1:], ignore=shutil.ignore_patterns("config-*", "test"))
    for name in ("cargo", "rustc"):
        copy_libraries(build_mounts()["/host/rust"] / "bin" / name, root)
    for name, script in {"cargo": CARGO, "apt-get": "#!/bin/sh\n"}.items():
        (root / "usr/bin" / name).write_text(script)
        (root / "usr/bin" / name).chmod(0o755)


def build_mounts() -> dict[str, Path]:
    """What the builder's `cargo` needs."""
    return {
        "/host/rust": Path(output("rustc", "--print=sysroot")),
        "/host/cargo": Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")),
        "/host/isthmus": binary(),
        "/host/isthmus-sql": sql_binary(),
    }
