"""Date options and --time-zone. Dates are converted after parsing, because the zone may follow them."""

import argparse
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

from node.commands.options import CommandParser, SingleValue
from node.exits import ErrorId, UsageError
from node.text import value_parsers
from node.text.csv_files import DateRange


@dataclass(frozen=True, slots=True)
class DateArgument:
    """A valid date whose time zone is not known yet. Two spellings of one date are equal."""

    text: str = field(compare=False)
    in_utc: tuple[int, int]
    bound: int | None
    """The index of the end of its range that the option takes, or None for both."""

    def resolve(self, now: datetime, zone: str, *, strict: bool = True) -> int | tuple[int, int]:
        """Return the option's value in Unix milliseconds. Raise ArgumentTypeError."""
        bounds = value_parsers.period(self.text, now, zone, strict=strict)
        return bounds if self.bound is None else bounds[self.bound]


def span(text: str) -> DateArgument:
    """Parse a date that stands for its whole range."""
    return DateArgument(text, value_parsers.span(text), None)


def since(text: str) -> DateArgument:
    """Parse a date that stands for its first millisecond."""
    return DateArgument(text, value_parsers.span(text), 0)


def until(text: str) -> DateArgument:
    """Parse a date that stands for the first millisecond after it."""
    return DateArgument(text, value_parsers.span(text), 1)


def add_range(parser: CommandParser, what: str) -> None:
    """Add --since and --until for the rows of a table, and --time-zone. `date_range` returns their values."""
    parser.add_argument(
        "--since", metavar="DATE", type=since, help=f'only {what} from this date on: 2026-12-31, 2026-12, "90 days"'
    )
    parser.add_argument("--until", metavar="DATE", type=until, help=f"only {what} up to the end of this day or month")
    add_time_zone(parser)


def date_range(args: argparse.Namespace) -> DateRange:
    """Return the dates that `add_range` has parsed. Raises UsageError."""
    if args.until is not None and (args.since or 0) >= args.until:
        raise UsageError("--since is later than --until: swap the dates", ErrorId.DATES_REVERSED)
    return DateRange(args.since or 0, args.until, value_parsers.zone_rules(args.time_zone or "UTC"))


def add_time_zone(parser: CommandParser) -> None:
    """Add --time-zone. Every command that has a date option must call this."""
    parser.add_argument(
        "--time-zone",
        metavar="ZONE",
        action=SingleValue,
        type=value_parsers.time_zone,
        help="the time zone of the dates that you give: local, Australia/Sydney, UTC+10 (default: UTC)",
    )
    parser.keep_abbreviations("--to")
    parser.finish_arguments = _resolve_dates


def _resolve_dates(args: argparse.Namespace) -> None:
    """Replace each date by its value. If no zone is named, `local_dates` has the values in this computer's zone."""
    now = datetime.now(UTC)
    args.local_dates = {}
    for name, value in [*vars(args).items()]:
        if isinstance(value, DateArgument):
            setattr(args, name, value.resolve(now, args.time_zone or "UTC"))
            if args.time_zone is None:
                with suppress(argparse.ArgumentTypeError):  # the first and last days of the calendar have no local time
                    args.local_dates[name] = value.resolve(now, value_parsers.LOCAL_ZONE, strict=False)
