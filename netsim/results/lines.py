"""Summaries as data: sentences and tables, which a terminal shows as lines and netsim.results.page as HTML."""

from collections.abc import Sequence
from typing import NamedTuple, TypeAlias


class SummaryTable(NamedTuple):
    """A table whose rows all have the same number of cells."""

    rows: Sequence[Sequence[str]]
    """The rows, starting with the header."""
    words: frozenset[int] = frozenset({0})
    """The indexes of the text columns. All others are numeric."""


SummaryItem: TypeAlias = str | SummaryTable


def format_table(table: SummaryTable) -> list[str]:
    """Format a table as lines, with text aligned left and numbers aligned right."""
    widths = [max(map(len, column)) for column in zip(*table.rows, strict=True)]
    return [
        "  ".join(
            f"{cell:<{width}}" if column in table.words else f"{cell:>{width}}"
            for column, (cell, width) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in table.rows
    ]


def format_with_table(sentences: Sequence[str], table: SummaryTable) -> list[str]:
    """Format sentences followed by an indented table."""
    return [*sentences, *(f"  {line}" for line in format_table(table))]


def lines_of(summary: Sequence[SummaryItem]) -> list[str]:
    """Format a summary for the terminal: its first line, then the rest indented."""
    first, *rest = [
        line for item in summary for line in (format_table(item) if isinstance(item, SummaryTable) else [item])
    ]
    return [first, *(f"  {line}" for line in rest)]
