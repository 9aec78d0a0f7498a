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


def is_waiting(facts: FinalityStatus) -> bool:
    """Return whether the voters that have voted recently are too few for a quorum."""
    return facts["indispensable"] in facts["missing"] or facts["voters"] - len(facts["missing"]) < facts["quorum"]


def describe_finality(facts: FinalityStatus, *, is_isolated: bool = False) -> Iterator[str]:
    """Describe the rules and the quorum, and either what it tolerates or what it is waiting for."""
    yield f"rules {facts['rules']}: {format_count(facts['voters'], 'voter')}, quorum {facts['quorum']}"
    if is_waiting(facts):
        yield describe_wait(facts, is_isolated=is_isolated)
        return
    if facts["rules"] == RULES_1:
        yield _describe_rules_1(facts)
    else:
        yield describe_tolerance(facts["voters"])
        if facts["joining"]:
            yield f"{format_count(facts['joining'], 'admitted node is', 'admitted nodes are')} about to vote"
        elif facts["voters"] == 1 and not is_isolated:
            yield _SINGLE
    if facts["missing"]:
        yield f"not voting at present: {_name(facts['missing'])}"
    if facts["unconfirmed"]:
        yield _describe_restore_wait(facts)


def describe_wait(facts: FinalityStatus, *, is_isolated: bool = False) -> str:
    """State that finality waits, for whom, and what to do about it."""
    if is_isolated:
        return f"finality waits for {_name(facts['missing'])}, as far as this node can tell without peers"
    return f"finality waits: {explain_stall(facts)}"


def _describe_rules_1(facts: FinalityStatus) -> str:
    founder = facts["indispensable"]
    risk = (
        "only the founder fills the slots that no leader fills"
        if founder is None
        else f"nothing becomes final without the founder, {founder[:ID_DIGITS]}"
    )
    if facts["adoption"] is None:
        return f"{risk}: the founder can change that with `lucid-node network upgrade`"
    return f"{risk}, until the first handover of voters after {format_time(facts['adoption'])} brings rules 2"


def _describe_restore_wait(facts: FinalityStatus) -> str:
    """Describe why a restored voter does not vote yet."""
    voters = format_count(facts["unconfirmed"], "more voter has", "more voters have")
    return (
        f"this node was restored, and votes again once {voters} signed on its chain: "
        "if they will never return, see `lucid-node network resume-voting --help`"
    )


def explain_stall(facts: FinalityStatus | None, *, is_isolated: bool = False) -> str:
    """Describe what a stalled chain is waiting for. A daemon of an earlier release reports no `facts`."""
    if is_isolated:
        return ISOLATED
    check = "check your node's peers and clock with `lucid-node status`"
    if facts is None:
        return check
    if facts["indispensable"] in facts["missing"]:
        return (
            f"under rules 1 nothing becomes final without the founder, {_name([facts['indispensable'] or ''])}: "
            f"ask its operator to start it and to run `lucid-node network upgrade`. If it is running, {check}, "
            "and ask whether it has published a new network file"
        )
    restored = _describe_restore_wait(facts) if facts["unconfirmed"] else None
    if not facts["missing"]:
        return restored or f"all voters have voted recently, so it may resume by itself; if not, {check}"
    remedy = "" if restored is None else f"; {restored}"
    return (
        f"it resumes once {facts['quorum']} of its {format_count(facts['voters'], 'voter')} vote, and these do not: "
        f"{_name(facts['missing'])}. Ask their operators to start or restore them"
    ) + (remedy or f". If they are running, {check}")


def finality_findings(status: DaemonStatus, *, is_isolated: bool = False) -> Iterator[Finding]:
    """Warn if finality lacks a quorum, needlessly depends on one node, or waits for this restored node."""
    chain = status.get("chain")
    facts = None if chain is None else chain.get("finality")
    if facts is None:
        return
    if facts["unconfirmed"]:
        yield Finding("finality.restored", _describe_restore_wait(facts))
    elif is_waiting(facts):
        yield Finding("finality.waiting", describe_wait(facts, is_isolated=is_isolated))
    if status["directory"] < _CLUB_NODES:
        return
    if facts["rules"] == RULES_1 and facts["indispensable"] and facts["adoption"] is None:
        yield Finding("finality.founder", _describe_rules_1(facts))
    elif facts["rules"] != RULES_1 and facts["voters"] == 1 and not facts["joining"]:
        yield Finding("finality.single", f"finality ends if one machine is lost, because there is {_SINGLE}")


def adoption_findings(home: Home, status: DaemonStatus) -> Iterator[Finding]:
    """Warn if the daemon does not follow the adoption of rules 2 that its network file announces."""
    chain = status.get("chain")
    with suppress(CommandError):  # the check of the network file reports it
        terms = joined_network(home)
        if chain is None or terms is None or not terms.adoption_era:
            return
        adoption = era_start(terms, terms.adoption_era)
        facts: FinalityStatus | None = chain.get("finality")  # absent from a daemon of an earlier release
        if facts is None or facts["adoption"] != adoption:
            yield Finding(
                "upgrade.missed",
                f"the network file adopts rules 2 at {format_time(adoption)}, but the running node does not: restart "
                "it. If this persists, the chain has continued under rules 1, and the founder must set a new date "
                "with `lucid-node network upgrade`",
            )


def _name(nodes: Sequence[str]) -> str:
    more = f" and {len(nodes) - _NAMED} more" if len(nodes) > _NAMED else ""
    return ", ".join(node[:ID_DIGITS] for node in nodes[:_NAMED]) + more
