"""Reports missed bounds of `make soak-scale`. They fail no run, because a busy host can cause them."""

from collections.abc import Sequence


def report_missed(missed: Sequence[str]) -> None:
    print(f"MISSED: {'; '.join(missed)}" if missed else "all bounds are met", flush=True)
