"""Plain descriptions of what a network's finality depends on, for `status`, `doctor`, alerts and `network members`.

Source: docs/protocol.md §7.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from consensus.blocks.finality import quorum_overlap, quorum_size
from consensus.params import RULES_1
from node.console import format_count, format_time
from node.network_spec.calls import FinalityStatus

ID_DIGITS: Final = 12
"""The length of the node ID prefixes that are shown."""
_NAMED: Final = 5
_ADMIT: Final = "`lucid-node network admit ID ID`"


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
    return f"finality continues with {format_count(offline, 'voter')} offline; {safety}"


def describe_finality(facts: FinalityStatus) -> Iterator[str]:
    """Describe the rules, the quorum, what it tolerates, and anything that it is waiting for."""
    yield f"rules {facts['rules']}: {format_count(facts['voters'], 'voter')}, quorum {facts['quorum']}"
    if facts["rules"] == RULES_1:
        yield _describe_rules_1(facts)
    else:
        yield describe_tolerance(facts["voters"])
        if facts["joining"]:
            yield f"{format_count(facts['joining'], 'admitted node is', 'admitted nodes are')} about to vote"
        elif facts["voters"] == 1:
            yield f"only one voter: it should admit two members with {_ADMIT}"
    if facts["missing"]:
        yield f"not voting at present: {_name(facts['missing'])}"
    if facts["unconfirmed"]:
        yield describe_restore_wait(facts)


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


def describe_restore_wait(facts: FinalityStatus) -> str:
    """Describe why a restored voter does not vote yet."""
    voters = format_count(facts["unconfirmed"], "more voter has", "more voters have")
    return (
        f"this node was restored, and votes again once {voters} signed on its chain: "
        "if they will never return, see `lucid-node network resume-voting --help`"
    )


def _name(nodes: Sequence[str]) -> str:
    more = f" and {len(nodes) - _NAMED} more" if len(nodes) > _NAMED else ""
    return ", ".join(node[:ID_DIGITS] for node in nodes[:_NAMED]) + more
