"""The loss rate of durability runs, and its verdict. Losses are rare, so three estimates are combined.

* Counted, with the exact one-sided 95 % bounds of a Poisson count (Garwood, 1936).
* By time on a single copy. Failures are memoryless, so that time multiplied by a copy's failure rate is an estimate
  from far more observations. With five copies, even a single copy is rarely seen.
* By formula (netsim.replicas.loss), from the options' rates and the run's repair times.

Chunks that share storage nodes are lost together, and a rare fault may not occur in a run. The first two estimates can
therefore be too confident, and never confirm a target that the formula misses. Only the count covers a fault plan.
"""

from collections.abc import Mapping, Sequence
from math import ceil, hypot
from typing import Any, Final

from consensus.time_units import DAY_MS, HOUR_MS, YEAR_MS
from netsim.replicas.census import DEPARTURE, DISK, ROT, poisson_bounds, rate_of
from netsim.replicas.loss import ACCURACY, Cheating, Hazard, LossModel, yearly_loss, yearly_rate
from netsim.replicas.population import Population
from netsim.results.verdict import HELD, INCONCLUSIVE, NOT_JUDGED, VIOLATED, RateFinding

REPAIRS_NEEDED: Final = 30
"""The number of repairs from which their times say enough about the loss rate."""
ROT_REPAIR_MS: Final = 7 * DAY_MS
"""The assumed time to find and replace a damaged replica, if none was replaced in the run."""


def model_of(population: Population) -> LossModel:
    """Return the formula's inputs for a run.

    If no node was ever free to take a copy, repair is assumed to take the configured time. A failed disk is noticed
    sooner than a departure, so the repair time of departures stands in if no disk failed.
    """
    options, census, limits = population.options, population.census, population.limits
    repair_ms = census.unhindered_repair_ms(DEPARTURE, limits.repair_ms)
    # Half of the liars pass their first challenges.
    undetected = ceil(population.nodes * (options["withholders"] + options["liars"] / 2) / 100)
    wanted_ms = census.wanted * census.spent.total()
    return LossModel(
        population.nodes,
        options["copies"],
        Hazard(yearly_rate(options["departures"], 12), repair_ms),
        (
            Hazard(yearly_rate(options["disks"]), census.unhindered_repair_ms(DISK, repair_ms)),
            Hazard(options["rot"] / 10_000, census.unhindered_repair_ms(ROT, ROT_REPAIR_MS)),
        ),
        replace_ms=population.replace_ms,
        era_ms=limits.epoch_ms * limits.era_hours,
        shocks_per_year=options["shocks"],
        shock_share=options["shock_share"] / 100,
        cheating=Cheating(undetected, census.claimed_ms / max(1, wanted_ms), census.mean_claim_ms()),
    )


def loss_numbers(population: Population) -> dict[str, float | None]:
    """Return a run's estimates as JSON data. An estimate is None if nothing was observed to base it on."""
    census = population.census
    census.account()
    model = model_of(population)
    years = census.spent.total() / YEAR_MS
    failures = model.failures_per_year + model.shocks_per_year * model.shock_share
    expected, error = (failures * ms / YEAR_MS for ms in census.single_copy_ms())
    ownerless = sum(not guarded for guarded in census.guarded.values())
    chunk, session = (rate_of(loss * ownerless, len(census.guarded)) or None for loss in yearly_loss(model))
    return {
        "lost_expected": rate_of(expected, 1) or None,
        "lost_a_year_expected": rate_of(expected, years) or None,
        "lost_a_year_expected_error": rate_of(error, years) if expected else None,
        "formula_repair_h": round(model.repair_ms / HOUR_MS, 2),
        "lost_a_year_closed_form": chunk,
        "sessions_lost_a_year_closed_form": session,
    }


def _weighted(runs: Sequence[Mapping[str, Any]], name: str) -> list[float]:
    """Return each run's contribution to the mean of a rate over all chunk-years."""
    years = sum(run["chunk_years"] for run in runs)
    return [(run.get(name) or 0) * run["chunk_years"] / years for run in runs]


def _bounds(runs: Sequence[Mapping[str, Any]], years: float) -> tuple[float, float, str]:
    """Return the lowest and the highest loss rate that the runs allow, and a sentence with the estimates."""
    lost = sum(run["lost"] for run in runs)
    low, high = (bound / years for bound in poisson_bounds(lost))
    counted = f"{low:.2g} to {high:.2g} by count" if lost else f"none seen, so below {high:.2g} by count"
    sentence = f"lost chunks per chunk-year: {counted}"
    expected = sum(_weighted(runs, "lost_a_year_expected"))
    margin = 2 * hypot(*_weighted(runs, "lost_a_year_expected_error"))
    is_measured = expected > margin
    if expected:
        least = f"{expected - margin:.2g} to" if is_measured else "below"
        sentence += f", {least} {expected + margin:.2g} by time on a single copy"
    sentence += " (95 % bounds)"
    if formula := sum(_weighted(runs, "lost_a_year_closed_form")):
        session = sum(_weighted(runs, "sessions_lost_a_year_closed_form"))
        sentence += f"; by formula {formula:.2g}, and {session:.2g} per one-hour session"
    if sum(run["repairs"] for run in runs) >= REPAIRS_NEEDED:
        estimated = max(expected + margin, formula if is_measured else ACCURACY * formula)
        # The estimates count only if no more chunks were lost than they explain.
        if low < estimated and not runs[0].get("faults"):
            high = min(high, estimated)
        low = max(low, formula / ACCURACY)
    return max(low, expected - margin), max(high, formula), sentence


def weigh_loss(runs: Sequence[Mapping[str, Any]]) -> RateFinding:
    """Return whether the pooled loss rate of one or more runs is below their target."""
    years = sum(run["chunk_years"] for run in runs)
    target = runs[0]["options"]["target_ppm"] / 1e6
    if not years:
        sentence = "chunks were observed too briefly to estimate their loss: raise --minutes or chunks"
        return RateFinding(INCONCLUSIVE if target else NOT_JUDGED, sentence)
    low, high, sentence = _bounds(runs, years)
    if not target:
        return RateFinding(NOT_JUDGED, f"{sentence}; no target is set")
    sentence += f"; the target is {target:g}"
    if low > target:
        return RateFinding(VIOLATED, sentence)
    if high <= target:
        return RateFinding(HELD, sentence)
    if runs[0].get("faults"):
        sentence += ". Only the count covers a fault plan"
    elif (repairs := sum(run["repairs"] for run in runs)) < REPAIRS_NEEDED:
        sentence += f". The formula requires {REPAIRS_NEEDED} repairs, but has {repairs or 'none'}"
    elif (formula := sum(_weighted(runs, "lost_a_year_closed_form"))) > target:  # more samples cannot confirm it
        doubt = f"The formula misses the target, but by less than its accuracy, a factor of {ACCURACY}"
        return RateFinding(INCONCLUSIVE, f"{sentence}. {doubt}: raise copies or target_ppm")
    elif ACCURACY * formula > target:
        sentence += f". The formula confirms only a target that is {ACCURACY} times its value"
    fix = "raise --minutes, chunks or --seeds, or check only the other invariants with --option target_ppm=0"
    return RateFinding(INCONCLUSIVE, f"{sentence}. Too few samples: {fix}")
