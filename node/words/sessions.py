"""Listing sessions, and what an owner says of them."""

import argparse
from typing import Final

from node import value_parsers
from node.words import Add

STATES: Final = ("open", "sealed", "incomplete", "replicated", "deleted", "elsewhere")


def sessions(add: Add) -> None:
    """`sessions`, `label`, `note`, `hold`."""
    made = add("sessions", "list the sessions of this home, and how far each is on the chain", "sessions:list_sessions")
    made.add_argument(
        "--chain", action="store_true", help="list what anybody opened on the chain, and what was abandoned"
    )
    made.add_argument("--hours", type=int, default=720, metavar="N", help="with --chain: of the last N HOURs (720)")
    _choosing(made)
    made = add("label", "call a session something; the owner's other devices see it", "label:label")
    made.add_argument("session", metavar="SESSION", help="a session id, its first digits, or `last`")
    made.add_argument("text", metavar="TEXT", help="what it is called; an empty text takes the label away")
    made = add("note", "add a note to a session", "label:note")
    made.add_argument("session", metavar="SESSION", help="a session id, its first digits, or `last`")
    made.add_argument("text", metavar="TEXT", help="the note")
    made = add("hold", "put a legal hold on a session: nothing that frees space deletes it", "label:hold")
    made.add_argument("session", metavar="SESSION", help="a session id, its first digits, or `last`")
    made.add_argument("--reason", metavar="TEXT", default="", help="why, as for which case")
    made.add_argument("--release", action="store_true", help="take away the holds that this device knows of")


def _choosing(made: argparse.ArgumentParser) -> None:
    """Which sessions are listed; all that is given has to be so."""
    only = made.add_argument_group("which sessions (on a terminal the youngest 20, else all)")
    only.add_argument("--last", type=value_parsers.count, metavar="N", help="the youngest N")
    only.add_argument("--all", action="store_true", help="all of them, on a terminal too")
    only.add_argument(
        "--on",
        type=value_parsers.span,
        metavar="DATE",
        help="begun on a day or in a month: 2026-12-31, 2026-12, yesterday, FROM..TO",
    )
    only.add_argument(
        "--since",
        type=value_parsers.since,
        metavar="DATE",
        help="begun then or later: 2026-12-31, 2026-12-31 14:30, 7 days",
    )
    only.add_argument("--until", type=value_parsers.until, metavar="DATE", help="begun then or before")
    only.add_argument("--longer-than", type=value_parsers.duration, metavar="TIME", help="90s, 5 min, 1h30m")
    only.add_argument("--shorter-than", type=value_parsers.duration, metavar="TIME", help="likewise")
    only.add_argument(
        "--state",
        type=value_parsers.words_of(*STATES),
        action="extend",
        metavar="STATE",
        help=f"any of {', '.join(STATES)}; several are parted by commas",
    )
    only.add_argument("--held", action="store_true", help="on legal hold")
    only.add_argument("--label", metavar="TEXT", help="whose label has this in it; case and accents do not matter")
    only.add_argument(
        "--search", metavar="TEXT", help="the same in labels, notes, reasons of holds, and the beginning of ids"
    )
