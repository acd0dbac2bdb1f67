"""Packages existing binaries, with the manual and the examples, as a tarball and a Debian package."""

import argparse
import os
import platform
import re
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from string import Template

from notices import third_party_notices

ROOT = Path(__file__).resolve().parents[2]
# They keep their paths, so that relative links between them work.
DOCUMENTS = ["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT", "docs", "examples",
             "config", "deploy", "packaging/isthmus.service", "packaging/isthmus-sql.service",
             "packaging/LICENSE-LUCIDE"]  # fmt: skip
RELATIVE_LINK = re.compile(r"\[((?:[^\[\]]|\[[^\]]*\])*)\]\((?![a-z]+:)([^)#\s]+)[^)]*\)")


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


def tarball(documents: Path, programs: dict[str, Path], version: str, out: Path) -> Path:
    name = f"isthmus-{version}-{platform.system().lower()}-{platform.machine()}"

    def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        return entry.replace(uid=0, gid=0, uname="root", gname="root", deep=False)

    path = out / f"{name}.tar.gz"
    with tarfile.open(path, "w:gz", compresslevel=6, dereference=True) as archive:
        archive.add(documents, name, filter=owned_by_root)
        for program, source in programs.items():
            archive.add(source, f"{name}/bin/{program}", filter=owned_by_root)
    return path


def shared_libraries(programs: dict[str, Path], scratch: Path) -> str:
    """The Debian packages that the programs link to."""
    # dpkg-shlibdeps insists on a source package.
    (scratch / "debian").mkdir()
    (scratch / "debian/control").write_text("Source: isthmus\n")
    found = output("dpkg-shlibdeps", "-O", "--warnings=0", *programs.values(), cwd=scratch)
    return found.strip().removeprefix("shlibs:Depends=")


def debian_package(
    documents: Path, programs: dict[str, Path], version: str, build: str, out: Path
) -> Path:
    top = documents.with_name("package")
    manual = shutil.copytree(documents, top / "usr/share/doc/isthmus")
    for program, source in programs.items():
        install(source, top / "usr/bin" / program)
    # Not on the PATH: RabbitMQ's package may be installed too during a migration.
    (top / "usr/lib/isthmus/bin").mkdir(parents=True)
    for tool in ("rabbitmqctl", "rabbitmq-diagnostics"):
        (top / "usr/lib/isthmus/bin" / tool).symlink_to("../../../bin/isthmus")
    install(ROOT / "packaging/deb/copyright", manual / "copyright")
    install(ROOT / "config/production.toml", top / "etc/isthmus/isthmus.toml")
    for unit in (f"{name}.service" for name in ("isthmus", "isthmus-sql") if name in programs):
        install(ROOT / "packaging" / unit, top / "usr/lib/systemd/system" / unit)
    architecture = output("dpkg", "--print-architecture").strip()
    # Debian sorts a version with a tilde before the release.
    version = version.replace("-", "~") + "-1"
    control = Template((ROOT / "packaging/deb/control").read_text()).substitute(
        version=version,
        architecture=architecture,
        size_kib=sum(path.lstat().st_size for path in top.rglob("*")) // 1024,
        libraries=shared_libraries(programs, documents.parent),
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", type=Path, required=True, help="the isthmus binary")
    parser.add_argument("--bench", type=Path, help="the isthmus-bench binary")
    parser.add_argument("--sql", type=Path, help="the isthmus-sql binary")
    parser.add_argument("--build", required=True, help="the kind of build, such as 'release'")
    parser.add_argument("--out", type=Path, required=True, help="the directory for the packages")
    args = parser.parse_args()
    os.umask(0o022)
    given = {"isthmus": args.broker, "isthmus-bench": args.bench, "isthmus-sql": args.sql}
    programs = {name: path.resolve() for name, path in given.items() if path}
    version = output(programs["isthmus"], "--version").split()[1]
    out = args.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=out) as scratch:
        documents = Path(scratch, "documents")
        install_documents(documents)
        notices = third_party_notices(ROOT, [ROOT, ROOT / "src/services/queries/worker"] if args.sql else [ROOT])
        (documents / "THIRD-PARTY-NOTICES").write_text(notices, "utf-8")
        print(f"{tarball(documents, programs, version, out)}: the {args.build} build")
        if shutil.which("dpkg-shlibdeps"):
            package = debian_package(documents, programs, version, args.build, out)
            print(f"{package}: the {args.build} build")
        else:
            print("no Debian package was built: that needs dpkg-dev")


if __name__ == "__main__":
    main()
