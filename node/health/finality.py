"""Plain descriptions of what a network's finality depends on, for `status`, `doctor`, alerts and `network members`.

Source: docs/protocol.md §7.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from consensus.blocks.finality import quorum_overlap, quorum_size
from consensus.params import RULES_1
from node.alerts.findings import Finding
from node.console import format_count, format_time
from node.exits import CommandError
from node.health.calls import DaemonStatus
from node.health.isolation import ISOLATED
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import FinalityStatus
from node.network_spec.membership import joined_network
from node.network_spec.timeline import era_start

_NAMED: Final = 5
_SINGLE: Final = "only one voter: it should admit two members with `lucid-node network admit ID ID`"
_CLUB_NODES: Final = 3
"""From this size on, a network can do without any one of its nodes."""


def tolerance(voters: int) -> tuple[int, int]:
    """Return how many voters may be offline while finality continues, and how many may lie without harm."""
    return voters - quorum_size(voters), quorum_overlap(voters) - 1


def describe_tolerance(voters: int) -> str:
    """Describe what a number of voters tolerates under rules 2."""
    if voters == 1:
        return "nothing becomes final while the only voter is offline, and everyone must trust it"
    if voters == 2:
        return "finality waits while either voter is offline, and ends if one is lost; one voter alone cannot lie"
    offline, liars = tolerance(voters)
    safety = (
        f"the history is safe even if {format_count(liars, 'voter lies', 'voters lie')}"
        if liars
        else "a lying voter could finalise two histories, but its signatures would prove it"
    )
    return f"finality tolerates {format_count(offline, 'offline voter')}; {safety}"


def is_waiting(status: FinalityStatus) -> bool:
    """Return whether the voters that have voted recently are too few for a quorum."""
    return status["indispensable"] in status["missing"] or status["voters"] - len(status["missing"]) < status["quorum"]


def describe_finality(status: FinalityStatus, *, is_isolated: bool = False) -> Iterator[str]:
    """Describe the rules and the quorum, and either what it tolerates or what it is waiting for."""
    yield f"rules {status['rules']}: {format_count(status['voters'], 'voter')}, quorum {status['quorum']}"
    if is_waiting(status):
        yield describe_wait(status, is_isolated=is_isolated)
        return
    if status["rules"] == RULES_1:
        yield _describe_rules_1(status)
    else:
        yield describe_tolerance(status["voters"])
        if status["joining"]:
            yield f"{format_count(status['joining'], 'admitted node is', 'admitted nodes are')} about to vote"
        elif status["voters"] == 1 and not is_isolated:
            yield _SINGLE
    if status["missing"]:
        yield f"not voting at present: {_name(status['missing'])}"
    if status["unconfirmed"]:
        yield _describe_restore_wait(status)


def describe_wait(status: FinalityStatus, *, is_isolated: bool = False) -> str:
    """State that finality waits, for whom, and what to do about it."""
    if is_isolated:
        return f"finality waits for {_name(status['missing'])}, as far as this node can tell without peers"
    return f"finality waits: {explain_stall(status)}"


def _describe_rules_1(status: FinalityStatus) -> str:
    founder = status["indispensable"]
    risk = (
        "only the founder fills the slots that no leader fills"
        if founder is None
        else f"nothing becomes final without the founder, {founder[:ID_DIGITS]}"
    )
    if status["adoption"] is None:
        return f"{risk}: the founder can change that with `lucid-node network upgrade`"
    return f"{risk}, until the first handover of voters after {format_time(status['adoption'])} brings rules 2"


def _describe_restore_wait(status: FinalityStatus) -> str:
    """Describe why a restored voter does not vote yet."""
    voters = format_count(status["unconfirmed"], "more voter has", "more voters have")
    return (
        f"this node was restored, and votes again once {voters} signed on its chain: "
        "if they will never return, see `lucid-node network resume-voting --help`"
    )


def explain_stall(status: FinalityStatus | None, *, is_isolated: bool = False) -> str:
    """Describe what a stalled chain is waiting for. A daemon of an earlier release reports no `status`."""
    if is_isolated:
        return ISOLATED
    check = "check your node's peers and clock with `lucid-node status`"
    if status is None:
        return check
    if status["indispensable"] in status["missing"]:
        return (
            f"under rules 1 nothing becomes final without the founder, {_name([status['indispensable'] or ''])}: "
            f"ask its operator to start it and to run `lucid-node network upgrade`. If it is running, {check}, "
            "and ask whether it has published a new network file"
        )
    restored = _describe_restore_wait(status) if status["unconfirmed"] else None
    if not status["missing"]:
        return restored or f"all voters have voted recently, so it may resume by itself; if not, {check}"
    remedy = "" if restored is None else f"; {restored}"
    return (
        f"it resumes once {status['quorum']} of its {format_count(status['voters'], 'voter')} vote, and these do not: "
        f"{_name(status['missing'])}. Ask their operators to start or restore them"
    ) + (remedy or f". If they are running, {check}")


def finality_findings(status: DaemonStatus, *, is_isolated: bool = False) -> Iterator[Finding]:
    """Warn if finality lacks a quorum, needlessly depends on one node, or waits for this restored node."""
    chain = status.get("chain")
    finality = None if chain is None else chain.get("finality")
    if finality is None:
        return
    if finality["unconfirmed"]:
        yield Finding("finality.restored", _describe_restore_wait(finality))
    elif is_waiting(finality):
        yield Finding("finality.waiting", describe_wait(finality, is_isolated=is_isolated))
    if status["directory"] < _CLUB_NODES:
        return
    if finality["rules"] == RULES_1 and finality["indispensable"] and finality["adoption"] is None:
        yield Finding("finality.founder", _describe_rules_1(finality))
    elif finality["rules"] != RULES_1 and finality["voters"] == 1 and not finality["joining"]:
        yield Finding("finality.single", f"finality ends if one machine is lost, because there is {_SINGLE}")


def adoption_findings(home: Home, status: DaemonStatus) -> Iterator[Finding]:
    """Warn if the daemon does not follow the adoption of rules 2 that its network file announces."""
    chain = status.get("chain")
    with suppress(CommandError):  # the check of the network file reports it
        terms = joined_network(home)
        if chain is None or terms is None or not terms.adoption_era:
            return
        adoption = era_start(terms, terms.adoption_era)
        finality: FinalityStatus | None = chain.get("finality")  # absent from a daemon of an earlier release
        if finality is None or finality["adoption"] != adoption:
            yield Finding(
                "upgrade.missed",
                f"the network file adopts rules 2 at {format_time(adoption)}, but the running node does not: restart "
                "it. If this persists, the chain has continued under rules 1, and the founder must set a new date "
                "with `lucid-node network upgrade`",
            )


def _name(nodes: Sequence[str]) -> str:
    more = f" and {len(nodes) - _NAMED} more" if len(nodes) > _NAMED else ""
    return ", ".join(node[:ID_DIGITS] for node in nodes[:_NAMED]) + more
