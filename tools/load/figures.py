"""Runs measurements in alternating order, and prints their medians as Markdown tables."""

import math
import statistics
from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

T = TypeVar("T")
Figures = dict[str, float]


def alternate(measures: Mapping[str, Callable[[], T]], pairs: int) -> dict[str, list[T]]:
    runs: dict[str, list[T]] = {name: [] for name in measures}
    for pair in range(pairs):
        for name in reversed(runs) if pair % 2 else runs:
            runs[name].append(measures[name]())
    return runs


def ratio(value: float, base: float) -> float:
    return value / base if base else math.nan


def medians(runs: list[Figures]) -> Figures:
    return {row: statistics.median(run[row] for run in runs) for row in runs[0]}


def rounded(value: float, digits: int = 3) -> str:
    return f"{float(f'{value:.{digits}g}'):,.12g}"


def ratio_range(runs: list[Figures], base: list[Figures], row: str, digits: int = 2) -> str:
    """The median of the pairs' ratios, with the lowest and the highest."""
    ratios = [ratio(run[row], other[row]) for run, other in zip(runs, base, strict=True)]
    median, low, high = (rounded(each, digits)
                         for each in (statistics.median(ratios), min(ratios), max(ratios)))
    return f"{median} ({low} to {high})"


def print_row(*cells: str | float) -> None:
    texts = (cell if isinstance(cell, str) else rounded(cell) for cell in cells)
    print("|", " | ".join(texts), "|", flush=True)


def print_header(*titles: str) -> None:
    print()
    print_row(*titles)
    print("|---" * len(titles) + "|", flush=True)


def print_table(title: str, columns: dict[str, Figures]) -> None:
    print_header(title, *columns)
    for row in dict.fromkeys(row for figures in columns.values() for row in figures):
        print_row(row, *(figures.get(row, "") for figures in columns.values()))


def print_rows(title: str, rows: Iterable[tuple[str, Figures]]) -> None:
    """Prints each row as soon as it is measured."""
    for index, (name, figures) in enumerate(rows):
        if not index:
            print_header(title, *figures)
        print_row(name, *figures.values())


def print_comparison(title: str, runs: dict[str, list[Figures]], digits: int = 2) -> None:
    """The medians of two candidates, and the ratio of the first to the second."""
    first, second = runs.values()
    print_header(title, *runs, "Ratio")
    for row, value in medians(first).items():
        print_row(row, value, medians(second)[row], ratio_range(first, second, row, digits))
