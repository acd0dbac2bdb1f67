"""Packages the broker and packaging/python as a wheel."""

import base64
import hashlib
import os
import re
import stat
import subprocess
import zipfile
from pathlib import Path
from string import Template

SOURCE = Path(__file__).resolve().parents[2] / "packaging/python"
# A subset of the libraries that manylinux allows.
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|pthread|gcc_s)|ld-linux-[\w-]+)\.so\.\d+")


def platform_tag(broker: Path, machine: str) -> str:
    """The oldest manylinux that can load the binary, or a tag that promises no portability."""
    command = ["readelf", "--dynamic", "--version-info", str(broker)]
    elf = subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C"})
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", elf)
    # This symbol version has no number in its name.
    elf = elf.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36")
    glibc = [int(minor) for minor in re.findall(r"GLIBC_2\.(\d+)", elf)]
    if glibc and all(map(SYSTEM_LIBRARY.fullmatch, libraries)):
        return f"manylinux_2_{max(glibc)}_{machine}"
    return f"linux_{machine}"


def python_version(version: str) -> str:
    """Converts Cargo's 0.5.0-dev to 0.5.0.dev0, and 0.5.0-rc.1 to 0.5.0rc1."""
    match = re.fullmatch(r"([\d.]+)(?:-(dev|rc)\.?(\d*))?", version)
    if not match:
        raise SystemExit(f"a wheel cannot have the version {version}: use -dev or -rc.N")
    release, kind, number = match.groups()
    return f"{release}{'.' if kind == 'dev' else ''}{kind}{number or 0}" if kind else release


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
    return f"{name},sha256={digest},{len(content)}\n"


def wheel(documents: Path, broker: Path, version: str, machine: str, out: Path) -> Path:
    version = python_version(version)
    tag = f"py3-none-{platform_tag(broker, machine)}"
    info = f"isthmus-{version}.dist-info"
    script = f"isthmus-{version}.data/scripts/isthmus"
    modules = [*sorted(SOURCE.glob("isthmus/*.py")), SOURCE / "isthmus/py.typed"]
    files = {f"isthmus/{path.name}": path.read_bytes() for path in modules}
    files[script] = broker.read_bytes()
    metadata = Template((SOURCE / "METADATA").read_text()).substitute(version=version)
    for name in re.findall(r"License-File: (.+)", metadata):
        files[f"{info}/licenses/{name}"] = (documents / name).read_bytes()
    files[f"{info}/METADATA"] = metadata.encode()
    files[f"{info}/WHEEL"] = (
        f"Wheel-Version: 1.0\nGenerator: isthmus\nRoot-Is-Purelib: false\nTag: {tag}\n".encode()
    )
    files[f"{info}/entry_points.txt"] = b"[pytest11]\nisthmus = isthmus.pytest_plugin\n"
    record = "".join(record_line(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    path = out / f"isthmus-{version}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name == script else 0o644)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return path
