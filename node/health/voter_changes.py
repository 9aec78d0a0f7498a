"""Admitting and dismissing voters, and the risks that a voter should know before endorsing the change."""

import time
from collections.abc import Sequence
from typing import Final

from consensus.params import RULES_1
from node.console import format_count, format_time
from node.control.client import ask
from node.exits import CheckFailedError, UnavailableError
from node.health.finality import describe_tolerance, tolerance
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import ENDORSE, EndorseArguments, EndorseResult, MemberList, MemberRow
from node.network_spec.membership import joined_network
from node.network_spec.timeline import calendar_of

POLL_INTERVAL_S: Final = 0.5
WAIT_SLOTS: Final = 10
WAIT_S_MIN: Final = 120
"""An endorsement that is in no block after WAIT_SLOTS slots, and at least this long, is reported as pending."""


def endorse(home: Home, rows: Sequence[MemberRow], *, admit: bool) -> list[EndorseResult]:
    """Endorse the admission or dismissal of nodes. Repeating it only returns their state. Raises CommandError."""
    return [ask(home.path, ENDORSE, EndorseArguments(node=row["node"], admit=admit)) for row in rows]


def wait_for_endorsements(home: Home, rows: Sequence[MemberRow], *, admit: bool) -> list[EndorseResult]:
    """Repeat the endorsements until all are in blocks. Raise UnavailableError if that takes too long."""
    terms = joined_network(home)
    slot_s = 0 if terms is None else calendar_of(terms).slot_ms / 1000
    deadline = time.monotonic() + max(WAIT_S_MIN, WAIT_SLOTS * slot_s)
    while time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
        results = endorse(home, rows, admit=admit)
        if all(result["state"] != "sent" for result in results):
            return results
    raise UnavailableError(
        "the endorsement was sent, but no block has included it yet: "
        "check the peers and the clock with `lucid-node status`, then run this command again"
    )


def endorsement_warnings(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> tuple[list[str], bool]:
    """Return the warnings about an endorsement, and whether they are grave enough to need a confirmation.

    Raises CheckFailedError if no voter would be left.
    """
    weakening = _weakening(known, rows, admit=admit)
    absent = [row for row in _undecided(known, rows, admit=admit) if admit and not row["connected"]]
    warnings = [*map(_describe_absence, absent), *([weakening] if weakening else [])]
    return warnings, weakening is not None or any(row["admitted"] is False for row in absent)


def describe_last_seen(row: MemberRow) -> str:
    """Return the time of a node's last trace."""
    return "unknown" if row["last_seen"] is None else format_time(row["last_seen"])


def _undecided(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> list[MemberRow]:
    """Return the nodes for which an endorsement would be new. There are none if the daemon will refuse it."""
    if known["finality"]["rules"] == RULES_1 or not known["finality"]["is_voter"]:
        return []
    return [
        row for row in rows if row["admitted"] != admit and known["node"] not in row["admit" if admit else "dismiss"]
    ]


def _describe_absence(row: MemberRow) -> str:
    dismissed = "was dismissed and " if row["admitted"] is False else ""
    return (
        f"{row['node'][:ID_DIGITS]} {dismissed}is not connected to this node (last seen: {describe_last_seen(row)}): "
        "if admitted, whoever has its keys becomes a voter as soon as it is online"
    )


def _weakening(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> str | None:
    """Describe how a request would weaken the network, or return None. Raise CheckFailedError if no voter is left."""
    new = {row["node"] for row in _undecided(known, rows, admit=admit)}
    if not new:
        return None
    before = {
        row["node"] for row in known["members"] if row["role"] in {"voter", "admitted"} and row["admitted"] is not False
    }
    after = len(before | new if admit else before - new)
    if not after:
        raise CheckFailedError("a network cannot lose its last voter: admit another node first")
    if admit:
        is_weaker = len(before) < after == 2
    else:
        is_weaker = after < len(before) and (
            after <= 2 or any(now < was for now, was in zip(tolerance(after), tolerance(len(before)), strict=True))
        )
    if not is_weaker:
        return None
    advice = ". Admit two nodes at once to avoid this" if admit else ""
    return f"with {format_count(after, 'voter')}, {describe_tolerance(after)}{advice}"
