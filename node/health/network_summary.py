"""A node's network in a few plain phrases, which `status` and the web UI's Network page share."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from consensus.time_units import HOUR_MS
from node.control.client import ask
from node.exits import CommandError
from node.health.calls import DaemonStatus
from node.health.credit import CreditCause, has_lapsed, main_cause
from node.health.finality import is_waiting, name_members
from node.health.language import ENGLISH, Language
from node.health.status import NodeStatus, RunningStatus
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec.calls import EXPLAIN, MEMBERS, CreditBreakdown, FinalityStatus, MemberRow
from node.network_spec.membership import joined_network
from node.network_spec.timeline import calendar_of
from node.sessions.storage.replica_disk import DISK_FAILURE
from pipeline.clock import wall_ms

_CHECKED_FROM_BYTES: Final = 1_000_000
"""Witnesses count whole megabytes."""
_REPORT_DELAY_EPOCHS: Final = 4
"""The chain shows the checks of an epoch two epochs later, or three if the node's report is late."""


@dataclass(frozen=True, slots=True)
class MemberPresence:
    """A member, as this node sees it."""

    node: str
    name: str
    is_connected: bool
    state: str
    """Whether it votes and is connected, in words."""


@dataclass(frozen=True, slots=True)
class NetworkSummary:
    """What a volunteer wants to know first. A phrase is empty if it does not apply."""

    members: list[MemberPresence]
    """The other members, those with a name first."""
    attendance: str
    voters: str
    storage: str
    checks: str
    work: CreditBreakdown | None


def summarise_network(home: Home, status: RunningStatus, words: Language = ENGLISH) -> NetworkSummary:
    """Ask the daemon for its members and its work, and describe them. Blocks."""
    rows, work = None, None
    with suppress(CommandError):  # the network has no chain
        rows = ask(home.path, MEMBERS)["members"]
        work = ask(home.path, EXPLAIN)
    members = _other_members(status, rows, PeerNames(home.names).all(), words)
    finality = None if status["chain"] is None else status["chain"].get("finality")
    attendance = _describe_attendance(members, words)
    if any(row["node"] == status["node"] and _has_no_vote(row) for row in rows or ()):
        attendance += "; " + words.gettext("this node is admitted without a vote")
    return NetworkSummary(
        members,
        attendance,
        "" if finality is None else describe_voters(finality, words),
        describe_storage(status, words),
        "" if work is None or status["network_damage"] else _describe_checks(home, status, work, words),
        work,
    )


def _other_members(
    status: DaemonStatus, rows: list[MemberRow] | None, names: dict[str, str], words: Language
) -> list[MemberPresence]:
    if rows is None:
        members = [
            MemberPresence(node, names.get(node, ""), True, words.gettext("connected")) for node in status["peers"]
        ]
    else:
        members = [
            MemberPresence(row["node"], names.get(row["node"], ""), row["connected"], _describe_member(row, words))
            for row in rows
            if row["node"] != status["node"] and not _is_former(row)
        ]
    return sorted(members, key=lambda member: (not member.name, member.name.casefold(), member.node))


def _is_former(row: MemberRow) -> bool:
    """Return whether a member has gone. The chain lists it for ever, so the club would never look complete again."""
    is_dismissed = row["admitted"] is False and not row.get("no_vote") and row["role"] != "voter"
    return not row["connected"] and (is_dismissed or row["role"] == "expelled")


def _has_no_vote(row: MemberRow) -> bool:
    return row.get("no_vote", False) and row["role"] != "voter"


def describe_last_seen(row: MemberRow, words: Language = ENGLISH) -> str:
    """Say when a member was last seen. The node knows only the start of that hour or epoch."""
    if row["last_seen"] is None:
        return words.gettext("unknown")
    if (age := wall_ms() - row["last_seen"]) <= HOUR_MS:
        return words.gettext("within the last hour")
    if age <= 2 * HOUR_MS:
        return words.gettext("within the last two hours")
    return words.gettext("about {age} ago", age=words.length(age))


def _describe_member(row: MemberRow, words: Language) -> str:
    if row["connected"]:
        state = words.gettext("connected")
    elif row["last_seen"] is None:
        state = words.gettext("not connected")
    else:
        state = words.gettext("not connected, last seen {when}", when=describe_last_seen(row, words))
    if row.get("leaving"):
        state += ", " + words.gettext("leaving the network, so it keeps no more copies")
    elif row.get("offers_space") is False:
        state += ", " + words.gettext("offers no space")
    if _has_no_vote(row):
        return words.gettext("admitted without a vote") + f", {state}"
    return words.gettext("voter") + f", {state}" if row["role"] == "voter" else state


def _describe_attendance(members: list[MemberPresence], words: Language) -> str:
    if not members:
        return words.gettext("only this node so far")
    if absent := sum(not member.is_connected for member in members):
        return words.ngettext(
            "{total} including this node; {count} is not connected",
            "{total} including this node; {count} are not connected",
            absent,
            total=len(members) + 1,
        )
    return words.gettext("{total} including this node, all connected", total=len(members) + 1)


def describe_voters(finality: FinalityStatus, words: Language = ENGLISH) -> str:
    """Say how many voters are voting, and how many more absences they tolerate."""
    if finality.get("own_problem"):
        return words.gettext("unknown while this node has a problem of its own")
    voting = finality["voters"] - len(finality["missing"])
    if is_waiting(finality):
        margin = words.gettext("nothing becomes final until more return")
    elif voting <= finality["quorum"]:
        margin = words.gettext("none of them may go offline")
    elif needed := finality["indispensable"]:
        margin = words.gettext("{name} must stay online", name=name_members(finality, [needed]))
    else:
        spare = voting - finality["quorum"]
        margin = words.ngettext("{count} of them may go offline", "{count} of them may go offline", spare)
    return words.gettext("{voting} of {total} voting; {margin}", voting=voting, total=finality["voters"], margin=margin)


def _is_disk_unusable(status: NodeStatus) -> bool:
    return DISK_FAILURE in status.get("failed_work", ())


def describe_storage(status: NodeStatus, words: Language = ENGLISH) -> str:
    """Say how much of its offer the node stores for others, and how much space the replica disk has."""
    held, offer = words.size(status["replica_bytes"]), words.size(status["replica_bytes_most"])
    if _is_disk_unusable(status):  # `disk_free` is then that of the disk beneath the mount point
        return words.gettext("{held} for others; paused, because the replica disk is missing or failing", held=held)
    if not status["replica_bytes_most"]:
        return words.gettext("{held} for others; no space is offered", held=held)
    free = words.size(status["disk_free"])
    return words.gettext(
        "{held} of {offer} for others; {free} free on the replica disk", held=held, offer=offer, free=free
    )


def _describe_checks(home: Home, status: RunningStatus, work: CreditBreakdown, words: Language) -> str:
    """Say whether the node's witnesses confirm its storage, according to the chain."""
    if status["replica_bytes"] < _CHECKED_FROM_BYTES or (terms := joined_network(home)) is None:
        return ""
    if _is_disk_unusable(status):
        return words.gettext("at risk until the replica disk works again")
    cause = main_cause(work)
    if cause is CreditCause.EXPELLED:
        return words.gettext("ended: this node was expelled")
    if has_lapsed(work):
        return words.gettext("paused: this node's registration has lapsed, and is renewed within two weeks on mainnet")
    if cause is CreditCause.TOO_FEW_HOURS:
        return words.gettext("too rare to earn credit: run `lucid-node explain`")
    if not work["registered"]:
        return words.gettext("waiting: other members start checking a newcomer's storage within two weeks on mainnet")
    passed = [epoch["hour"] for epoch in work["hours"] if epoch["witnessed"]]
    passed += [epoch["hour"] for epoch in work["not_settled"] if epoch["storage"]]
    if passed and status["hour"] - max(passed) <= _REPORT_DELAY_EPOCHS:
        age = words.length(wall_ms() - calendar_of(terms).starts(max(passed) + 1))
        return words.gettext("passed: other members confirmed this node's storage {age} ago", age=age)
    return words.gettext(
        "waiting: other members confirm this node's storage within five hours online; if it takes longer, "
        "run `lucid-node doctor`"
    )
