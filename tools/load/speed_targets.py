"""Reports missed speed targets. They do not fail a run, because a busy host can cause them."""

from collections.abc import Sequence


def report_missed(missed: Sequence[str]) -> None:
    print(f"MISSED: {'; '.join(missed)}" if missed else "all targets are met", flush=True)
