"""A pytest plugin that puts each test file in one suite, and gives its tests the suite's marker.

The suite is the one in the file's `pytestmark`, else that of its folder, else `clients`. It is read
from the source, because importing the other suites and their SDKs would cost each worker seconds.
"""

import ast
import functools
import re
from pathlib import Path

import pytest

import namespace

ROOT = Path(__file__).resolve().parents[1]
DEFAULT_SUITES = {
    "clients": "the tests that are in no other suite",
    "aws": "AWS APIs, with the SDKs for Python and Node.js",
    "bridges": "bridges to a second Isthmus and to mocks",
    "senders": "the delivery contract of all senders; needs a single pytest process",
    "upgrade": "the archived data of earlier releases",
}
# These need a setup, so they run only if `-m` names the suite or an argument names the file.
OPT_IN_SUITES = {
    "bridge_peers": "bridges with Debian's RabbitMQ, Mosquitto and tinyproxy",
    "migration_peers": "migrations from Debian's RabbitMQ and ActiveMQ",
    "postgresql": "Firehose with Debian's PostgreSQL",
    "devices": "Debian's HAProxy and embedded TLS libraries",
    "sdk_program": "the compiled SQS client that ISTHMUS_TEST_PROGRAM names",
    "flink": "comparisons with Apache Flink",
    "soak_only": "run by `make soak`, and not by CI",
}
SUITES = DEFAULT_SUITES | OPT_IN_SUITES
FOLDERS = {
    "aws": "aws",
    "bridges": "bridges",
    "senders": "senders",
    "upgrade": "upgrade",
    "whole": "soak_only",
}
# The Flink tests download it, and then isolate it themselves.
WITHOUT_NAMESPACE = {"clients", "flink"}
PYTESTMARK = re.compile(r"^pytestmark = .*(?:\n .*)*", re.MULTILINE)


@functools.cache
def suite_of(file: Path) -> str:
    for name in re.findall(r"\bmark\.(\w+)", "\n".join(PYTESTMARK.findall(file.read_text()))):
        if name in SUITES:
            return name
    folders = (suite for name, suite in FOLDERS.items() if ROOT / name in file.resolve().parents)
    return next(folders, "clients")


def can_run_here(suite: str) -> bool:
    return suite in WITHOUT_NAMESPACE or namespace.is_entered()


def uses_account(item: pytest.Item) -> bool:
    return item.config.option.aws_account and "cloud_account" in item.fixturenames


def can_be(value: bool, expression: ast.expr, suite: str) -> bool:
    """Whether a marker expression can have this value for a test of the suite."""
    match expression:
        case ast.Name(name) if name in SUITES:
            return (name == suite) == value
        case ast.UnaryOp(ast.Not(), operand):
            return can_be(not value, operand, suite)
        case ast.BoolOp(operator, operands):
            combine = all if isinstance(operator, ast.And) == value else any
            return combine(can_be(value, each, suite) for each in operands)
    return True


@functools.cache
def selected_suites(markers: str) -> set[str]:
    try:
        expression = ast.parse(markers.strip() or "True", mode="eval").body
    except SyntaxError as error:
        raise pytest.UsageError(f"invalid expression for -m: {markers}") from error
    named = SUITES.keys() & re.findall(r"\w+", markers)
    candidates = named.union(filter(can_run_here, DEFAULT_SUITES))
    return {suite for suite in candidates if can_be(True, expression, suite)}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--aws-account",
        action="store_true",
        help="run only the tests that can use the AWS account in ISTHMUS_TEST_AWS_*, and use it",
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.aws_account:
        # Long tracebacks show arguments, and with them the secret key.
        config.option.tbstyle, config.option.showlocals = "short", False
    for suite, description in SUITES.items():
        config.addinivalue_line("markers", f"{suite}: (suite) {description}")


def pytest_report_header(config: pytest.Config) -> str:
    hint = "" if namespace.is_entered() else " (no network namespace; tools/pytest creates one)"
    return f"suites: {', '.join(sorted(selected_suites(config.option.markexpr)))}{hint}"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    files = collection_path.rglob("*.py") if collection_path.is_dir() else [collection_path]
    tests = (file for file in files if any(map(file.match, config.getini("python_files"))))
    return selected_suites(config.option.markexpr).isdisjoint(map(suite_of, tests)) or None


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(suite_of(item.path))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """A run with an AWS account has no namespace, so it leaves out every other test."""
    if config.option.aws_account:
        config.hook.pytest_deselected(items=[it for it in items if not uses_account(it)])
        items[:] = filter(uses_account, items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    suite = suite_of(item.path)
    if any(marker.name in SUITES.keys() - {suite} for marker in item.iter_markers()):
        pytest.fail("a file has one suite: set its marker in `pytestmark`", pytrace=False)
    if not (can_run_here(suite) or uses_account(item)):
        pytest.fail(f"the {suite} suite needs a network namespace: use tools/pytest", pytrace=False)
