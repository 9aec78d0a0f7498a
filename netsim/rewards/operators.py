"""The participants of an economy: computers, the operators that run them, and the identities that they register.

A computer's storage and relay work is divided evenly among its identities, which go online and offline together. The
distributions are **assumptions**. Stored MB are log-normal (median 50,000, sigma 1, so the largest of 1,000 computers
has about 1.2 TB). MB relayed per epoch are a log-normal share of that (median one tenth). A computer is offline for a
median of 5 % of the time, for two hours on average.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from math import exp
from random import Random
from typing import Final, NamedTuple

from consensus.ids import NodeId
from consensus.members.tally import Work, credit
from consensus.params import PER_MILLE
from netsim.engine.seeds import derive
from netsim.rewards.strategies import HONEST, Strategy

STORED_MB: Final = 50_000
RELAYED: Final = 0.1
SPREAD: Final = 1.0
AWAY: Final = 0.05
AWAY_MAX: Final = 0.5
"""The longest share of downtime that is drawn, unless the median is higher."""
AWAY_SLOTS: Final = 60
"""The mean duration of a computer's downtime, in slots."""

UNCAPPED: Final = 1 << 60


class Rig(NamedTuple):
    """A computer: MB stored, MB relayed per epoch, and uptime in thousandths."""

    storage: int
    relay: int
    up: int

    @property
    def rate(self) -> int:
        """The mean real work per epoch in MB, by the credit formula without its cap."""
        return work_of(self.storage, self.relay, self.up)


class Persona(NamedTuple):
    """One of an operator's registered nodes, outside any pool, with its share of a computer's real resources."""

    node: NodeId
    operator: int
    rig: int
    storage: int
    relay: int


@dataclass(frozen=True, slots=True)
class Operator:
    """An operator with its computers, its number of identities and its strategy."""

    name: str
    rigs: tuple[Rig, ...]
    identities: int = 1
    strategy: Strategy = HONEST
    owners: int = 0
    """The number of accounts that each open two sessions a day only to earn rewards."""
    gone_epoch: int = 0
    """The epoch from which its computers stay offline, or 0 if they never do."""


def work_of(storage: int, relay: int, up: int) -> int:
    """Return the real work of an epoch in MB: the credit formula applied to the true values, without its limits."""
    return credit(Work(storage, relay, up), PER_MILLE, UNCAPPED, UNCAPPED).work


def rig(rng: Random, stored_mb: int = STORED_MB, away: float = AWAY) -> Rig:
    """Sample a typical computer with the given median storage and downtime."""
    storage = int(stored_mb * rng.lognormvariate(0, SPREAD))
    relay = int(storage * RELAYED * rng.lognormvariate(0, SPREAD))
    gone = min(AWAY_MAX if away <= AWAY_MAX else (1 + away) / 2, away * exp(rng.gauss(0, SPREAD)))
    return Rig(storage, relay, PER_MILLE - int(PER_MILLE * gone))


def rigs(seed: int, count: int, stored_mb: int = STORED_MB, away: float = AWAY) -> list[Rig]:
    """Sample `count` computers. The first ones are the same for every count."""
    return [rig(derive(seed, "machine", number), stored_mb, away) for number in range(count)]


def rig_with_rate(rate: int, up: int) -> Rig:
    """Return a computer with the given real work per epoch and a typical relay share."""
    storage = rate * PER_MILLE * 10 // (up * 11)
    return Rig(storage, storage // 10, up)


def share_of(others: Sequence[Rig], percent: float) -> int:
    """Return the work per epoch that makes up `percent` per cent of the total when added to `others`."""
    return int(sum(one.rate for one in others) * percent // (100 - percent))


def create_identities(operators: Sequence[Operator], seed: int) -> list[Persona]:
    """Return all identities in operator order, dividing each computer's work evenly among its identities."""
    shown: list[Persona] = []
    first = 0
    for number, operator in enumerate(operators):
        count = len(operator.rigs)
        for turn in range(operator.identities):
            at = turn % count
            sharing = len(range(at, operator.identities, count))
            whole = operator.rigs[at]
            # The remainder of the division is lost, as it would be for an operator who slices a disk too thinly.
            node = NodeId(derive(seed, "identity", number, turn).randbytes(32))
            shown.append(Persona(node, number, first + at, whole.storage // sharing, whole.relay // sharing))
        first += count
    return shown


def attendance(seed: int, number: int, up: int, slots: int) -> bytearray:
    """Return whether a computer is online in each slot. Intervals are exponential, with two hours' mean downtime."""
    made = bytearray(b"\1" * slots)
    if up >= PER_MILLE:
        return made
    rng = derive(seed, "away", number)
    there = AWAY_SLOTS * up / (PER_MILLE - up)
    at = rng.expovariate(1 / there) if rng.randrange(PER_MILLE) < up else 0.0
    while at < slots:
        back = at + rng.expovariate(1 / AWAY_SLOTS)
        begin = round(at)
        end = min(slots, round(back))
        made[begin:end] = bytes(max(0, end - begin))
        at = back + rng.expovariate(1 / there)
    return made
