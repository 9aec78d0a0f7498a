"""Admitting and dismissing voters, and the risks that a voter should know before endorsing the change."""

import time
from collections.abc import Sequence
from typing import Final, NamedTuple

from consensus.params import RULES_1, RULES_3
from node.control.client import ask
from node.exits import CheckFailedError, UnavailableError
from node.health.finality import describe_tolerance, describe_wait, name_members, tolerance
from node.health.network_summary import describe_last_seen
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import ENDORSE, EndorseArguments, EndorseResult, MemberList, MemberRow, VoteHandover
from node.network_spec.membership import joined_network
from node.network_spec.timeline import calendar_of
from node.text.console import format_count, format_time
from pipeline.clock import wall_ms

POLL_INTERVAL_S: Final = 0.5
WAIT_SLOTS: Final = 10
WAIT_S_MIN: Final = 120
"""An endorsement that is in no block after WAIT_SLOTS slots, and at least this long, is reported as pending."""
HANDOVER_EPOCHS: Final = 3
"""The usual time that one change of the voters takes."""
_RELIABLE_UPTIME: Final = 800
"""In thousandths. A node that becomes a voter by its work needs as much."""


class ToleranceChange(NamedTuple):
    """The number of voters before and after a change, and how many of them may be offline at once."""

    voters_before: int
    absences_before: int
    voters_after: int
    absences_after: int

    def describe(self) -> str:
        """Return both in one sentence."""
        return (
            f"Finality tolerates {format_count(self.absences_before, 'absence')} among "
            f"{format_count(self.voters_before, 'voter')} before this change, and "
            f"{format_count(self.absences_after, 'absence')} among {format_count(self.voters_after, 'voter')} after it."
        )


def endorse(
    home: Home, rows: Sequence[MemberRow], *, admit: bool, storage: bool = False, no_vote: bool = False
) -> list[EndorseResult]:
    """Endorse the admission or dismissal of nodes. Repeating it only returns their state. Raises CommandError."""
    results = []
    for row in rows:
        arguments = EndorseArguments(node=row["node"], admit=admit)
        if storage:  # a daemon of an earlier release refuses these arguments
            arguments["storage"] = True
        if no_vote:
            arguments["no_vote"] = True
        results.append(ask(home.path, ENDORSE, arguments))
    return results


def wait_for_endorsements(
    home: Home, rows: Sequence[MemberRow], *, admit: bool, storage: bool = False, no_vote: bool = False
) -> list[EndorseResult]:
    """Repeat the endorsements until all are in blocks. Raise UnavailableError if that takes too long."""
    terms = joined_network(home)
    slot_s = 0 if terms is None else calendar_of(terms).slot_ms / 1000
    deadline = time.monotonic() + max(WAIT_S_MIN, WAIT_SLOTS * slot_s)
    while time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
        results = endorse(home, rows, admit=admit, storage=storage, no_vote=no_vote)
        if all(result["state"] != "sent" for result in results):
            return results
    raise UnavailableError(
        "the endorsement was sent, but no block has included it yet: "
        "check the peers and the clock with `lucid-node status`, then run this command again"
    )


def endorsement_warnings(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> tuple[list[str], bool]:
    """Return the warnings about an endorsement, and whether they are grave enough to need a confirmation.

    `admit` is false for an admission without a vote. Raises CheckFailedError if no voter would be left.
    """
    weakening = _weakening(known, rows, admit=admit)
    joining = _undecided(known, rows, admit=admit) if admit else []
    absent = [row for row in joining if not row["connected"]]
    warnings = [*map(_describe_absence, absent), *_describe_low_uptimes(joining), *([weakening] if weakening else [])]
    return warnings, weakening is not None or any(row["admitted"] is False for row in absent)


def tolerance_change(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> ToleranceChange | None:
    """Return what a new endorsement does to the voters, if anything. Raise CheckFailedError if no voter is left."""
    new = {row["node"] for row in _undecided(known, rows, admit=admit)}
    if not new:
        return None
    before = _expected_voters(known)
    if not admit:  # an admitted node may never vote, so it cannot make up for a voter that goes
        before &= new | {row["node"] for row in known["members"] if row["role"] == "voter"}
    after = before | new if admit else before - new
    if not after and not _expected_voters(known) - new:
        raise CheckFailedError("a network cannot lose its last voter: admit another node first")
    if after == before:
        return None
    count_before, count_after = max(1, len(before)), max(1, len(after))
    return ToleranceChange(count_before, tolerance(count_before)[0], count_after, tolerance(count_after)[0])


def member_title(row: MemberRow) -> str:
    """Return the first digits of a member's ID, preceded by its name if it has one."""
    return f"{name} ({row['node'][:ID_DIGITS]})" if (name := row.get("name")) else row["node"][:ID_DIGITS]


def describe_admission(home: Home, known: MemberList, rows: Sequence[MemberRow]) -> str | None:
    """Say who must stay online for an admission, and until when. Return None if all of the nodes vote already."""
    finality = known["finality"]
    new = [row for row in rows if row["role"] != "voter"]
    if not new:
        return None
    voters = "this node" if finality["voters"] == 1 else f"{finality['quorum']} of the {finality['voters']} voters"
    text = (
        f"Keep {', '.join(map(member_title, new))} and {voters} online until `lucid-node network members` "
        f"shows {finality['voters'] + len(new)} voters"
    )
    if finality["rules"] >= RULES_3 and finality["voters"] == 1 and len(new) > 1:
        text += " and names nobody who must stay"
    if (terms := joined_network(home)) is not None:
        calendar = calendar_of(terms)
        ready = calendar.starts(calendar.epoch(wall_ms()) + HANDOVER_EPOCHS * (len(new) + 1))
        text += f", and at least until {format_time(ready)}"
    if finality["rules"] >= RULES_3 or finality["voters"] > 1:
        return f"{text}."
    return (
        f"{text}. Under rules 2, finality ends if a new voter is lost before then: "
        "`lucid-node network upgrade` adopts rules that test each one first."
    )


def describe_handover(vote: VoteHandover) -> str:
    """Say why finality still depends on this node, and what ends that."""
    finality = vote["finality"]
    if problem := finality.get("own_problem"):
        return problem["message"]
    nodes = name_members(finality, vote["nodes"])
    dismiss = f"`lucid-node network dismiss {finality.get('node', '')[:ID_DIGITS]}`"
    return {
        "free": "finality does not depend on this node",
        "joining": "admitted nodes are becoming voters, which must finish before this node can give up its vote",
        "resigning": "this node is giving up its vote, which takes a few epochs (hours on mainnet)",
        "handing_over": "the remaining voters are taking over, which takes a few epochs (hours on mainnet)",
        "only_voter": "this node is the only voter, so nothing would become final again for the other members: "
        "admit successors with `lucid-node network admit ID ID`",
        "one_of_two": f"this node is one of two voters, and finality needs both: admit another member with "
        f"`lucid-node network admit ID`, or ask {nodes} to become the only voter by running {dismiss}",
        "no_quorum": f"the vote cannot be handed over without a quorum, and {describe_wait(finality)}",
        "others_absent": f"the other voters would have no quorum, because these do not vote: {nodes}. "
        "Ask their operators to start them, or dismiss them first with `lucid-node network dismiss ID`",
        "unanswered": f"too few voters have endorsed this node's dismissal: ask {nodes} to run {dismiss}",
        "rules_1": "finality needs this node, and under rules 1 a vote cannot be handed over: "
        "the founder must first run `lucid-node network upgrade`",
    }[vote["state"]]


def _undecided(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> list[MemberRow]:
    """Return the nodes for which an endorsement would be new. There are none if the daemon will refuse it."""
    if known["finality"]["rules"] == RULES_1 or not known["finality"]["is_voter"]:
        return []
    return [
        row
        for row in rows
        if row["admitted"] != admit
        and known["node"] not in (row["admit"] if admit else [*row["dismiss"], *row.get("admit_no_vote", ())])
    ]


def _describe_low_uptimes(rows: Sequence[MemberRow]) -> list[str]:
    return [
        f"the other members saw {member_title(row)} online only {uptime // 10} % of the time, and finality waits while "
        "too many voters are offline: to give it space without a vote, run "
        f"`lucid-node network admit --no-vote {row['node'][:ID_DIGITS]}`"
        for row in rows
        if (uptime := row.get("uptime")) is not None and uptime < _RELIABLE_UPTIME
    ]


def _describe_absence(row: MemberRow) -> str:
    dismissed = "was dismissed and " if row["admitted"] is False and not row.get("no_vote") else ""
    return (
        f"{member_title(row)} {dismissed}is not connected to this node (last seen: {describe_last_seen(row)}): "
        "if admitted, whoever has its keys becomes a voter as soon as it is online"
    )


def _weakening(known: MemberList, rows: Sequence[MemberRow], *, admit: bool) -> str | None:
    """Describe how a request would weaken the network, or return None. Raise CheckFailedError if no voter is left."""
    if (change := tolerance_change(known, rows, admit=admit)) is None:
        return None
    before, after = change.voters_before, change.voters_after
    if admit:
        outcome = f"with {format_count(after, 'voter')}, {describe_tolerance(after)}"
        return f"{outcome}. Admit two nodes at once to avoid this" if before < after == 2 else None
    is_weaker = after <= 2 or any(now < was for now, was in zip(tolerance(after), tolerance(before), strict=True))
    return f"{format_count(after, 'voter')} would remain: {describe_tolerance(after)}" if is_weaker else None


def _expected_voters(known: MemberList) -> set[str]:
    rows = known["members"]
    return {row["node"] for row in rows if row["role"] in {"voter", "admitted"} and row["admitted"] is not False}
