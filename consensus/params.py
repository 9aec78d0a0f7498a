"""The consensus parameters that a genesis fixes, and the constants that all networks share.

Source: docs/internals/protocol.md §1 to §7. docs/internals/measurements/simulations.md tests them. In
fields, `hour` means
epoch and `month` means payout period.
"""

from dataclasses import dataclass, fields
from enum import IntEnum
from typing import Annotated, Final, NamedTuple, get_type_hints

RULES_1: Final = 1
"""The first version of the consensus rules. Small networks depend on their first founder (§7)."""
RULES_2: Final = 2
"""The version in which voters admit each other and no node is indispensable (§7)."""
RULES_3: Final = 3
"""The version in which absence leaves three voters, new voters must vote first, and voters can resign (§7)."""
RULES_4: Final = 4
"""The version that credits part-time machines (§4), and gives no vote without work or admission (§7)."""

RANKS: Final = 6
"""The number of leaders per slot, which may publish in turn (§5). The fallback proposer follows them at rank 6."""

SERVER_RANK: Final = RANKS

FALLBACKS: Final = 3
"""The number of nodes that may publish in turn at the last rank under rules 2 (§6)."""

WITNESSES: Final = 9
"""The maximum number of witnesses, the nodes that check another node's work, per node and epoch (§4)."""

UNCLE_SLOTS: Final = 8
"""A skipped leader is not charged a miss if its header is included within this many slots (§6)."""

OMISSION_SLOTS: Final = 10
"""A voter does not vote for a block that had space but omits a report pending for more than this many slots (§4)."""

EARLY_MS: Final = 2_000
"""A block that arrives more than this many ms early is held back (§6)."""

LATE_MS: Final = 20_000
"""A block that arrives more than this many ms after its rank's time ranks last (§7)."""

ERA_LOT: Final = 512
"""The maximum number of voters in an era under rules 1 (§7)."""

SMALL: Final = 7
"""The smallest number of voters at which a quorum under rules 1 does not need the fallback proposer (§6, §7).

Under rules 4, fewer voters gain one only by admission.
"""

ACTIVE_EPOCHS: Final = 24
"""A voter is inactive if none of its votes was included for this many epochs (§7)."""

ABSENT_EPOCHS: Final = 72
"""Under rules 2, a voter is removed once the others have finalised this many epochs without it (§7)."""

USUAL_EPOCHS: Final = 24
"""A node's usual work is taken from this many epochs. At most 1.5 times that is credited (§4)."""

STATE_EPOCHS: Final = 2
"""Validation uses the last checkpoint that is at least this many epochs older than the block (§2)."""

RANK_MS_MIN: Final = 3_000
"""The minimum delay between a slot's leaders outside devnets. Below it, Tor's latency makes their turns overlap."""

EPOCHS_PER_DAY: Final = 24
"""Epochs per day: leaderWindowDays counts days of 24 epochs, whatever the length of an epoch."""

PPM: Final = 1_000_000
PER_MILLE: Final = 1_000


class LeaderRule(IntEnum):
    """The rule that selects the leaders of a slot (§5)."""

    SORTITION = 1
    RANK = 2
    BANDS = 3


class ParamBounds(NamedTuple):
    """A parameter's unit, minimum and maximum, and the section of docs/internals/protocol.md that defines it."""

    unit: str
    low: int
    high: int
    section: str


@dataclass(frozen=True, slots=True)
class Params:
    """The consensus parameters of one network."""

    slot_ms: Annotated[int, ParamBounds("ms", 1_000, 3_600_000, "§1")]
    hour_slots: Annotated[int, ParamBounds("slots", 3, 3_600, "§1")]
    """The number of slots in an epoch."""
    era_hours: Annotated[int, ParamBounds("epochs", 3, 10_000, "§1")]
    """At least three, so that a registration in an era's first epoch is in the state that the next era starts from."""
    month_hours: Annotated[int, ParamBounds("epochs", 1, 100_000, "§1")]
    rank_ms: Annotated[int, ParamBounds("ms", 100, 10_000, "§1")]
    """The delay between a slot's leaders: the leader at rank r may propose from r × `rank_ms` after the slot starts."""
    vote_ms: Annotated[int, ParamBounds("ms", 601, 2_400_000, "§1")]
    """The time within its slot at which a voter votes."""
    window_hours: Annotated[int, ParamBounds("epochs", 24, 8_760, "§4")]
    """The number of epochs for which work counts (leaderWindowDays)."""
    cooldown_slots: Annotated[int, ParamBounds("slots", 0, 256, "§5")]
    """The longest time for which a proposer cannot lead again. It is shorter if few entities share the work."""
    report_slots: Annotated[int, ParamBounds("slots", 1, 3_600, "§4")]
    """How long after the end of its epoch a report may be included."""
    cap_mb: Annotated[int, ParamBounds("MB", 1, 1_000_000_000, "§4")]
    """The maximum work credited per node and epoch."""
    voter_hours: Annotated[int, ParamBounds("epochs", 0, 8_760, "§7")]
    """How long a node must be registered before it may vote."""
    miss_hours: Annotated[int, ParamBounds("epochs", 1, 8_760, "§4")]
    """The number of epochs for which a missed slot lowers the election weight of a node or pool."""
    leader_rule: Annotated[LeaderRule, ParamBounds("rule", 1, 3, "§5")]


MAINNET: Final = Params(
    slot_ms=120_000,
    hour_slots=30,
    era_hours=168,
    month_hours=720,
    rank_ms=5_000,
    vote_ms=45_000,
    window_hours=720,
    cooldown_slots=16,
    report_slots=72,
    cap_mb=4_000_000,
    voter_hours=720,
    miss_hours=720,
    leader_rule=LeaderRule.SORTITION,
)
"""The parameters of mainnet and sandbox networks."""

DEVNET: Final = Params(
    slot_ms=5_000,
    hour_slots=4,
    era_hours=3,
    month_hours=12,
    rank_ms=300,
    vote_ms=3_000,
    window_hours=720,
    cooldown_slots=16,
    report_slots=8,
    cap_mb=4_000_000,
    voter_hours=3,
    miss_hours=12,
    leader_rule=LeaderRule.SORTITION,
)
"""The parameters of a devnet, where an epoch lasts twenty seconds."""


def bounds() -> dict[str, ParamBounds]:
    """Return the bounds of every parameter, by name."""
    hints = get_type_hints(Params, include_extras=True)
    return {field.name: hints[field.name].__metadata__[0] for field in fields(Params)}


def validate_params(params: Params) -> list[str]:
    """Return one message for each invalid parameter or combination. The list is empty if the parameters are valid."""
    wrong = []
    for name, limit in bounds().items():
        value = getattr(params, name)
        if not limit.low <= value <= limit.high:
            wrong.append(
                f"{name} is {value}: must be from {limit.low} to {limit.high} {limit.unit} (docs/internals/protocol.md "
                f"{limit.section})"
            )
    rules = (
        (RANKS * params.rank_ms < params.vote_ms, "six times rank_ms must be below vote_ms"),
        (3 * params.vote_ms < 2 * params.slot_ms, "vote_ms must be below two thirds of a slot"),
        (params.era_hours <= params.month_hours, "era_hours must not exceed month_hours"),
    )
    return wrong + [f"{rule} (docs/internals/protocol.md)" for holds, rule in rules if not holds]


def settled_epochs(params: Params) -> int:
    """Return the number of epochs from an epoch's start until it is settled and accepts no more reports."""
    return 1 + -(-params.report_slots // params.hour_slots)


def absent_epochs(params: Params) -> int:
    """Return after how many missed epochs a voter is removed under rules 2: 72, or four eras if that is shorter."""
    return min(ABSENT_EPOCHS, 4 * params.era_hours)


def turn_ms(params: Params, rank: int, fallback: int = 0) -> int:
    """Return the time within a slot from which a rank may publish. `fallback` counts the earlier fallback proposers."""
    return rank * params.rank_ms + fallback * (params.slot_ms - RANKS * params.rank_ms) // (FALLBACKS + 1)


def usual_epochs(params: Params) -> int:
    """Return over how many epochs a node's usual work is taken to cap its credit: 24, or one era if shorter."""
    return min(USUAL_EPOCHS, params.era_hours)
