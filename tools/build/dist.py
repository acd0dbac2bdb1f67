"""Packages existing binaries as a tarball, a Debian package and a wheel, with SBOM and checksums."""

import argparse
import gzip
import hashlib
import os
import platform
import re
import shutil
import subprocess
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path
from string import Template

from notices import SQL_WORKSPACE, third_party_notices
from python_wheel import wheel
from sbom import bill_of_materials

ROOT = Path(__file__).resolve().parents[2]
# They keep their paths, so that relative links between them work.
DOCUMENTS = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE-APACHE",
             "LICENSE-MIT", "docs", "examples", "config", "deploy",
             "packaging/isthmus.service", "packaging/isthmus-sql.service",
             "packaging/privileged-ports.conf", "packaging/LICENSE-LUCIDE"]  # fmt: skip
COMPLETIONS = {
    "bash": "bash-completion/completions/isthmus",
    "fish": "fish/vendor_completions.d/isthmus.fish",
    "zsh": "zsh/site-functions/_isthmus",
}
RELATIVE_LINK = re.compile(r"\[((?:[^\[\]]|\[[^\]]*\])*)\]\((?![a-z]+:)([^)#\s]+)[^)]*\)")


@dataclass(frozen=True)
class Target:
    """The platform of the binaries. The defaults describe this machine."""

    machine: str = platform.machine()
    rust: str = "host-tuple"
    debian: str | None = None
    sysroot: str | None = None


ARM64 = Target(
    machine="aarch64",
    rust="aarch64-unknown-linux-gnu",
    debian="arm64",
    sysroot="/usr/aarch64-linux-gnu",
)


def output(*command: str | Path, cwd: Path = ROOT) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, cwd=cwd).stdout


def document_files() -> list[Path]:
    """In a clone only tracked files, because running the examples leaves keys and data there."""
    if (ROOT / ".git").exists():
        return [Path(name) for name in output("git", "ls-files", "-z", *DOCUMENTS).split("\0")[:-1]]
    paths = (path for name in DOCUMENTS for path in [ROOT / name, *(ROOT / name).rglob("*")])
    return [path.relative_to(ROOT) for path in paths if path.is_file()]


def install(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, target)
    target.chmod(0o755 if os.access(source, os.X_OK) else 0o644)


def remove_source_links(page: Path, top: Path) -> None:
    """Replaces links to files that are not packaged, such as sources, with their text."""

    def target(link: re.Match[str]) -> str:
        path = os.path.normpath(page.parent.relative_to(top) / link[2])
        is_left_out = (ROOT / path).exists() and not (top / path).exists()
        return link[1] if is_left_out else link[0]

    page.write_text(RELATIVE_LINK.sub(target, page.read_text("utf-8")), "utf-8")


def install_documents(top: Path) -> None:
    for path in document_files():
        install(ROOT / path, top / path)
    for page in top.rglob("*.md"):
        remove_source_links(page, top)


def install_help(broker: list[str], share: Path) -> None:
    """Generates the man pages and shell completions."""
    output(*broker, "generate", "man-pages", share / "man/man1")
    for page in list(share.glob("man/man1/*.1")):
        page.with_suffix(".1.gz").write_bytes(gzip.compress(page.read_bytes(), mtime=0))
        page.unlink()
    for shell, path in COMPLETIONS.items():
        (share / path).parent.mkdir(parents=True)
        (share / path).write_text(output(*broker, "completions", shell), "utf-8")


def tarball(documents: Path, programs: dict[str, Path], name: str, out: Path) -> Path:
    def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        return entry.replace(uid=0, gid=0, uname="root", gname="root", deep=False)

    path = out / f"{name}.tar.gz"
    with tarfile.open(path, "w:gz", compresslevel=6, dereference=True) as archive:
        archive.add(documents, name, filter=owned_by_root)
        for program, source in programs.items():
            archive.add(source, f"{name}/bin/{program}", filter=owned_by_root)
    return path


def shared_libraries(programs: dict[str, Path], target: Target, scratch: Path) -> str:
    """The Debian packages that the programs link to."""
    # dpkg-shlibdeps insists on a source package.
    (scratch / "debian").mkdir()
    (scratch / "debian/control").write_text("Source: isthmus\n")
    command = ["dpkg-shlibdeps", "-O", "--warnings=0"]
    if target.sysroot:
        command = ["env", f"DEB_HOST_ARCH={target.debian}", *command, f"-l{target.sysroot}/lib"]
    found = output(*command, *programs.values(), cwd=scratch)
    # The cross compiler's copies of the libraries have other package names.
    found = re.sub(f":{target.debian}|-{target.debian}-cross", "", found)
    return found.strip().removeprefix("shlibs:Depends=")


def debian_package(
    documents: Path, programs: dict[str, Path], version: str, build: str, target: Target, out: Path
) -> Path:
    top = documents.with_name("package")
    share = shutil.copytree(documents / "share", top / "usr/share")
    # Debian's zsh searches site-functions only below /usr/local.
    (share / "zsh/site-functions").rename(share / "zsh/vendor-completions")
    manual = shutil.copytree(documents, share / "doc/isthmus")
    shutil.rmtree(manual / "share")
    for program, source in programs.items():
        install(source, top / "usr/bin" / program)
    # Not on the PATH: RabbitMQ's package may be installed too during a migration.
    (top / "usr/lib/isthmus/bin").mkdir(parents=True)
    for tool in ("rabbitmqctl", "rabbitmq-diagnostics", "rabbitmq-plugins"):
        (top / "usr/lib/isthmus/bin" / tool).symlink_to("../../../bin/isthmus")
    install(ROOT / "packaging/deb/copyright", manual / "copyright")
    install(ROOT / "config/production.toml", top / "etc/isthmus/isthmus.toml")
    for unit in (f"{name}.service" for name in ("isthmus", "isthmus-sql") if name in programs):
        install(ROOT / "packaging" / unit, top / "usr/lib/systemd/system" / unit)
    architecture = target.debian or output("dpkg", "--print-architecture").strip()
    # Debian sorts a version with a tilde before the release.
    version = version.replace("-", "~") + "-1"
    control = Template((ROOT / "packaging/deb/control").read_text()).substitute(
        version=version,
        architecture=architecture,
        size_kib=sum(path.lstat().st_size for path in top.rglob("*")) // 1024,
        libraries=shared_libraries(programs, target, documents.parent),
        maintainer=os.environ.get("DEB_MAINTAINER") or "The Isthmus developers",
        build=build,
    )
    for script in ("postinst", "prerm", "postrm"):
        install(ROOT / "packaging/deb" / script, top / "DEBIAN" / script)
    (top / "DEBIAN/control").write_text(control)
    (top / "DEBIAN/conffiles").write_text("/etc/isthmus/isthmus.toml\n")
    path = out / f"isthmus_{version}_{architecture}.deb"
    output("dpkg-deb", "--root-owner-group", "--build", top, path)
    return path


def checksum_line(path: Path) -> str:
    with path.open("rb") as file:
        return f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", type=Path, required=True, help="the isthmus binary")
    parser.add_argument("--bench", type=Path, help="the isthmus-bench binary")
    parser.add_argument("--sql", type=Path, help="the isthmus-sql binary")
    parser.add_argument("--build", required=True, help="the kind of build, such as 'release'")
    parser.add_argument("--out", type=Path, required=True, help="the directory for the packages")
    parser.add_argument("--arm64", action="store_true", help="the binaries are cross-compiled")
    args = parser.parse_args()
    os.umask(0o022)
    given = {"isthmus": args.broker, "isthmus-bench": args.bench, "isthmus-sql": args.sql}
    programs = {name: path.resolve() for name, path in given.items() if path}
    target = ARM64 if args.arm64 else Target()
    emulator = [f"qemu-{target.machine}", "-L", target.sysroot] if target.sysroot else []
    broker = [*emulator, str(programs["isthmus"])]
    version = output(*broker, "--version").split()[1]
    name = f"isthmus-{version}-{platform.system().lower()}-{target.machine}"
    out = args.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=out) as scratch:
        documents = Path(scratch, "documents")
        install_documents(documents)
        install_help(broker, documents / "share")
        workspaces = [ROOT, ROOT / SQL_WORKSPACE] if args.sql else [ROOT]
        notices = third_party_notices(ROOT, workspaces, target.rust)
        (documents / "THIRD-PARTY-NOTICES").write_text(notices, "utf-8")
        sbom = out / f"{name}.cdx.json"
        sbom.write_text(bill_of_materials(ROOT, list(programs), version, target.rust))
        files = [sbom, tarball(documents, programs, name, out)]
        if shutil.which("dpkg-shlibdeps"):
            files.append(debian_package(documents, programs, version, args.build, target, out))
        else:
            print("no Debian package was built: that needs dpkg-dev")
        if platform.system() == "Linux":
            files.append(wheel(documents, programs["isthmus"], version, target.machine, out))
        else:
            print("no wheel was built: that needs Linux")
    (out / "SHA256SUMS").write_text("".join(map(checksum_line, files)))
    print(f"Packaged the {args.build} build:", *files, out / "SHA256SUMS", sep="\n  ")


if __name__ == "__main__":
    main()
