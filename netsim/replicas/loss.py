"""The formula for the yearly loss of a chunk whose owner is gone. The durability scenario and forecasts both use it.

Each of a chunk's R copies is missing for a share q of the time: for every cause, its rate times its repair time. The
chunk is lost when its last copy fails, which happens at the rate R·λ·(1 − q)·q^(R − 1), where λ is the sum of the
causes' rates. This depends only on the mean repair times, provided that copies are repaired independently.

Three effects are added:

* A departed node's replacement arrives late, and takes copies only from the next era. A small network therefore has
  fewer than R usable nodes for some of the time.
* A shock removes each node with the same probability, at once.
* A new chunk can be placed on dishonest nodes. That risk occurs once, so the result applies to a chunk's first year.

docs/internals/measurements/simulations.md compares the formula with counted losses.
"""

from collections import defaultdict
from dataclasses import dataclass
from math import comb, exp, expm1, lgamma, log, log1p
from typing import Final, NamedTuple

from consensus.time_units import YEAR_MS

SESSION_CHUNKS: Final = 25
"""The chunks of a one-hour session: video and audit trail, each cut every five minutes, and the metadata archive."""
ACCURACY: Final = 3
"""The factor by which the formula may differ from counted losses."""
_PHASES: Final = 14
"""The moments of an era at which the number of usable nodes is evaluated."""


class Hazard(NamedTuple):
    """A cause that destroys copies independently of each other."""

    per_year: float = 0.0
    repair_ms: float = 0.0
    """The mean time to a new copy, if an honest node is free to take it."""


@dataclass(frozen=True, slots=True)
class Cheating:
    """The effect of dishonest storage nodes."""

    nodes: int = 0
    """The number of nodes that still appear honest when the owner leaves."""
    share: float = 0.0
    """The share of the wanted copies that are only claimed."""
    lasts_ms: float = 0.0
    """The mean time for which a claim takes the place of a copy."""


class YearlyLoss(NamedTuple):
    """The losses per chunk-year, and per year of a one-hour session. A session is lost if any of its chunks is."""

    chunk: float
    session: float


@dataclass(frozen=True, slots=True)
class LossModel:
    """A network's size and faults. `nodes` counts storage nodes, so it excludes the owner."""

    nodes: int
    copies: int
    departures: Hazard
    damage: tuple[Hazard, ...] = ()
    """The causes that destroy a copy but leave its node in the network."""
    replace_ms: float = 0.0
    era_ms: float = 0.0
    shocks_per_year: float = 0.0
    shock_share: float = 0.0
    cheating: Cheating = Cheating()

    @property
    def failures_per_year(self) -> float:
        """The rate at which one copy fails by itself."""
        return sum(hazard.per_year for hazard in (self.departures, *self.damage))

    @property
    def repair_ms(self) -> float:
        """The mean repair time over all causes."""
        weighted = sum(hazard.per_year * hazard.repair_ms for hazard in (self.departures, *self.damage))
        return weighted / self.failures_per_year if self.failures_per_year else self.departures.repair_ms


def yearly_rate(percent: float, times_a_year: int = 1) -> float:
    """Return the yearly rate of a memoryless event that affects `percent` per cent in each part of a year."""
    return -times_a_year * log1p(-percent / 100)


def yearly_loss(model: LossModel) -> YearlyLoss:
    """Return the expected losses. The session's figure errs high if one event destroys several of its chunks.

    A copy alternates between present and missing, so its odds of missing are its failure rate times its repair time. A
    chunk is lost one by one when its only present copy fails. It is lost in a shock if no copy is left afterwards, less
    the cases in which none was left anyway, which the first term has counted. Both are averaged over the number of
    usable nodes, since a small network cannot always place all copies.

    A session's chunks on the same set of holders are lost together, so its risk grows with the number of different
    sets, and not with the number of chunks.
    """
    failures = model.failures_per_year
    shocked = model.shocks_per_year * model.shock_share
    odds = (failures * model.repair_ms + shocked * model.departures.repair_ms) / YEAR_MS
    present = (1 - model.cheating.share) / (1 + odds)
    missing = 1 - present
    # A copy that a shock spares may be missing already, or fail before the others are repaired.
    spared = present * exp(-failures * model.departures.repair_ms / YEAR_MS)

    chunk = _misplaced(model)
    session = min(1.0, chunk * _holder_sets(model.nodes, min(model.copies, model.nodes)))
    for nodes, chance in _usable_nodes(model, model.departures.per_year + shocked).items():
        copies = min(model.copies, nodes)
        sets = _holder_sets(nodes, copies)
        one_by_one = copies * failures * present * missing ** (copies - 1)
        in_a_shock = (1 - spared * (1 - model.shock_share)) ** copies - (1 - spared) ** copies
        chunk += chance * (one_by_one + model.shocks_per_year * in_a_shock)
        session += chance * (sets * one_by_one + model.shocks_per_year * min(1.0, sets * in_a_shock))
    return YearlyLoss(chunk, session)


def _usable_nodes(model: LossModel, departures_per_year: float) -> dict[int, float]:
    """Return the share of the time for which each number of nodes, from one up, is both alive and registered."""
    rate = departures_per_year / YEAR_MS
    shares: dict[int, float] = defaultdict(float)
    for phase in range(_PHASES):
        usable = exp(-rate * model.era_ms * (phase + 0.5) / _PHASES) / (1 + rate * model.replace_ms)
        for nodes in range(1, model.nodes + 1):
            if chance := _binomial(model.nodes, nodes, usable):
                shares[nodes] += chance / _PHASES
    return shares


def _binomial(trials: int, hits: int, chance: float) -> float:
    """Return a binomial probability, by logarithms because the coefficients of a large network overflow."""
    if not 0 < chance < 1:
        return float(hits == trials * chance)
    ways = lgamma(trials + 1) - lgamma(hits + 1) - lgamma(trials - hits + 1)
    return exp(ways + hits * log(chance) + (trials - hits) * log1p(-chance))


def _misplaced(model: LossModel) -> float:
    """Return the probability that a new chunk is lost because of the dishonest nodes among its first holders."""
    dishonest, nodes = model.cheating.nodes, model.nodes
    copies = min(model.copies, nodes)
    fails = -expm1(-model.failures_per_year * model.cheating.lasts_ms / YEAR_MS)
    ways = (
        comb(nodes - dishonest, honest) * comb(dishonest, copies - honest) * fails**honest for honest in range(copies)
    )
    return sum(ways) / comb(nodes, copies)


def _holder_sets(nodes: int, copies: int) -> float:
    """Return the expected number of different sets of holders among the chunks of a session."""
    sets = comb(nodes, copies)
    return 1.0 if sets == 1 else -sets * expm1(SESSION_CHUNKS * log1p(-1 / sets))
