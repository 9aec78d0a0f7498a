"""The `report` command: a summary of the node's recent activity."""

import argparse
from functools import partial

from node.alerts.weekly_report import report_lines
from node.commands.options import CommandParser, not_logged
from node.exits import DONE
from node.health.report_data import collect_report_data
from node.home.data_directory import Home
from node.text import value_parsers
from node.text.console import Console, format_count
from pipeline.clock import wall_ms


def report(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the report for the requested number of days."""
    home.check()
    lines = report_lines(collect_report_data(home, wall_ms(), args.days))
    console.say(*lines or [f"Nothing to report for the last {format_count(args.days, 'day')}."])
    console.result({"report": "\n".join(lines)})
    return DONE


def define_report(parser: CommandParser) -> None:
    """Define `lucid-node report`."""
    parser.describe(
        not_logged(report),
        "The report also lists anything that needs your attention.",
        examples=["lucid-node report --days 30"],
    )
    parser.add_argument(
        "--days",
        metavar="N",
        type=partial(value_parsers.integer, low=1, high=366, what="a number of days"),
        default=7,
        help="the number of days to cover, 1 to 366 (default: 7)",
    )
