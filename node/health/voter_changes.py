"""The risks of admitting or dismissing voters, which a voter should know before endorsing the change."""

from collections.abc import Sequence

from consensus.params import RULES_1
from node.console import format_count, format_time
from node.exits import CheckFailedError
from node.health.finality import describe_tolerance, tolerance
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import MemberList, MemberRow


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
