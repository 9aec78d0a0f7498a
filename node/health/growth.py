"""The first three limits that a growing network reaches, and how close it is to each."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from node.alerts.findings import Finding
from node.health.calls import GrowthLimit

if TYPE_CHECKING:
    from consensus.blocks.state import State

WARNING_PERCENT: Final = 80
_ADVICE: Final = {
    "decisions": "the voters have made {used:,} of {limit:,} possible decisions on members, after which nobody can be "
    "admitted, and before rules 4 nobody excluded: create a second network for new members",
    "recordings": "the chain carries the anchors of about {used:,} simultaneous recordings, and above {limit:,} they "
    "are delayed: move some members to a second network",
    "members": "{used:,} members are registered, and blocks have room for the reports of {limit:,}, without which "
    "they earn nothing: create a second network for new members",
}


def growth_limits(state: "State", anchor_gas: int, epoch_slots: int) -> list[GrowthLimit]:
    """Return the use of each limit. `anchor_gas` is that of the last HEAD_SLOTS slots."""
    from consensus.blocks.block import REPORTS_MAX  # `doctor` starts without the consensus
    from consensus.members.roster import DECISIONS_MAX
    from node.chain.block_space import HEAD_SLOTS, RECORDINGS_MAX, SUSTAINED_GAS

    roster = state.checkpoint.roster  # rules 1 have none
    recordings = RECORDINGS_MAX * anchor_gas // (HEAD_SLOTS * SUSTAINED_GAS)
    return [
        {"name": "decisions", "used": 0 if roster is None else len(roster.decisions), "limit": DECISIONS_MAX},
        {"name": "recordings", "used": recordings, "limit": RECORDINGS_MAX},
        {"name": "members", "used": len(state.checkpoint.registry.members), "limit": REPORTS_MAX * epoch_slots},
    ]


def growth_findings(limits: Sequence[GrowthLimit]) -> Iterator[Finding]:
    """Warn of the limits that are nearly reached."""
    for limit in limits:
        if 100 * limit["used"] >= WARNING_PERCENT * limit["limit"]:
            yield Finding("network.crowded", _ADVICE[limit["name"]].format_map(limit))
