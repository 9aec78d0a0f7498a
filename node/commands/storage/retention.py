"""`store retention`: set how long closed sessions are kept."""

import argparse

from node.commands.options import CommandParser, logged
from node.exits import DONE
from node.health.status import pending_settings_notice
from node.home.data_directory import Home
from node.text.console import Console

_UNLIMITED = "none"


def retention(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Set `store.retention`, and say what follows from it."""
    home.check()
    period = " ".join(args.period)
    home.write_settings({"retention": "" if period == _UNLIMITED else period})
    if period == _UNLIMITED:
        console.say("Sessions are kept until you delete them.")
    else:
        console.say(f"Sessions older than {period} are deleted, also existing ones, a day after a notice in `status`.")
        console.say("`lucid-node hold SESSION` keeps one.")
    if notice := pending_settings_notice(home):
        console.warn(notice)
    console.result({"retention": home.config().retention})
    return DONE


def define_retention(parser: CommandParser) -> None:
    """Define `lucid-node store retention`."""
    parser.describe(
        logged(retention),
        "Sets store.retention. Each deletion is announced a day in advance, and sessions on legal hold are kept.",
        examples=["lucid-node store retention 90 days"],
    )
    parser.add_argument("period", metavar="TIME", nargs="+", help=f"such as 90 days or 7 years, or {_UNLIMITED}")
