"""The options with which a command also writes a table to a CSV file."""

import argparse
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from node.commands.options import CommandParser
from node.commands.storage.keys import write_new_file
from node.text.csv_files import Cell, encode_csv, spreadsheet_dialect


def add_csv(parser: CommandParser, what: str) -> None:
    """Add --csv and --locale."""
    parser.add_argument("--csv", metavar="FILE", help=f"also write {what} to a new CSV file")
    add_locale(parser)


def add_locale(parser: CommandParser) -> None:
    """Add --locale to a command that writes a CSV file."""
    parser.add_argument(
        "--locale",
        metavar="LOCALE",
        type=_locale,
        help="write that file for a spreadsheet in this language, such as en or de (default: for a script)",
    )


def _locale(text: str) -> str:
    try:
        spreadsheet_dialect(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a locale: write one such as en, de or fr_CH") from None
    return text


def write_csv(args: argparse.Namespace, columns: Sequence[str], rows: Iterable[Mapping[str, Cell]]) -> None:
    """Write a table to the new file that --csv names. Raises UsageError or UnavailableError."""
    write_new_file(Path(args.csv), encode_csv(columns, rows, args.locale))
