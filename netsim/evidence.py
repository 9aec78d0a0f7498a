"""The statistical findings of each kind of simulation, from the pooled results of one or more seeds.

A limit on a rate holds only if the samples rule out a worse rate. If they allow both, the finding is inconclusive.
"""

from collections.abc import Mapping, Sequence
from math import hypot
from typing import Any, Final, TypeAlias

from netsim.catalogue import named
from netsim.peers.desktops import FOUND_LEAST
from netsim.replicas.census import poisson_bounds
from netsim.results.significance import LEVEL, at_least, describe_share, trials_needed
from netsim.results.verdict import HELD, INCONCLUSIVE, MEASURED, NOT_JUDGED, VIOLATED, RateFinding

Runs: TypeAlias = Sequence[Mapping[str, Any]]
REPAIRS_NEEDED: Final = 30
"""The number of repairs from which their times say enough about the loss rate."""


def _at_least(what: str, hits: int, trials: int, least: float, option: str) -> RateFinding:
    """Return whether a success rate is significantly above its limit."""
    sentence = f"{describe_share(what, hits, trials)}; required: {100 * least:g} %"
    if hits >= least * trials and at_least(hits, trials, least) < LEVEL:
        return RateFinding(HELD, sentence)
    if 1 - at_least(hits + 1, trials, least) < LEVEL:
        return RateFinding(VIOLATED, sentence)
    needed = max(trials_needed(least), 2 * trials)
    return RateFinding(INCONCLUSIVE, f"{sentence}. Too few samples: try --option {option}={needed}, or more --seeds")


def _total(runs: Runs, name: str) -> Any:
    return sum(run[name] for run in runs)


def of_overlay(runs: Runs) -> list[RateFinding]:
    """Weigh the lookups. One that never finished has failed, unless its own node stopped."""
    findings = []
    hanging = _total(runs, "look_ups_unfinished") - _total(runs, "look_ups_without_answer")
    if trials := _total(runs, "look_ups") + hanging:
        least = named(runs[0]["scenario"]).look_ups_found / 1_000
        findings.append(_at_least("successful lookups", _total(runs, "look_ups_found"), trials, least, "look_ups"))
    if sought := _total(runs, "target_look_ups"):
        sentence = describe_share("successful lookups of the target", _total(runs, "target_look_ups_found"), sought)
        # The peer directory's invariant covers a hidden node, but none covers hidden content.
        status = NOT_JUDGED if runs[0]["scenario"] == "content-eclipse" else MEASURED
        findings.append(RateFinding(status, f"{sentence}; no invariant covers them"))
    desktops = [run["desktops"] for run in runs if "desktops" in run]
    if settled := _total(desktops, "look_ups"):
        resolved = _total(desktops, "look_ups_found")
        findings.append(_at_least("successful session lookups", resolved, settled, FOUND_LEAST / 100, "desktops"))
    return findings


def of_gossip_attack(runs: Runs) -> list[RateFinding]:
    """State how well the deliveries determine the loss rate."""
    wanted = _total(runs, "deliveries_wanted")
    if not wanted:
        return []
    lost = _total(runs, "deliveries_lost")
    least = runs[0]["options"]["least"]
    sentence = describe_share("lost deliveries", lost, wanted)
    if not least:
        return [RateFinding(NOT_JUDGED, f"{sentence}; with least=0, no invariant covers them")]
    return [RateFinding(HELD if 1_000 * (wanted - lost) >= least * wanted else VIOLATED, sentence)]


def of_agreement(runs: Runs) -> list[RateFinding]:
    """State how well the slots determine the block rate, and whether a run ended too soon to judge its finality."""
    slots = _total(runs, "slots")
    findings = [RateFinding(MEASURED, describe_share("slots with a block", min(slots, _total(runs, "blocks")), slots))]
    # Two overdue checkpoints are a violation. `club-life` may end without a quorum, and checks recovery instead.
    if any(run["checkpoints_overdue"] == 1 and run["scenario"] != "club-life" for run in runs):
        sentence = "finality was behind at the end, too briefly to tell whether it returns: raise --minutes"
        findings.append(RateFinding(INCONCLUSIVE, sentence))
    return findings


def of_durability(runs: Runs) -> list[RateFinding]:
    """Weigh the loss rate by the counted losses, the time spent on a single copy and the repair times."""
    years = _total(runs, "chunk_years")
    if not years:
        return []
    target = runs[0]["options"]["target_ppm"] / 1e6
    low, counted_high = (bound / years for bound in poisson_bounds(_total(runs, "lost")))
    high = counted_high
    sentence = f"lost chunks per chunk-year: {low:.2g} to {high:.2g} by count"
    if all(run.get("lost_a_year_expected") is not None for run in runs):
        expected = sum(run["lost_a_year_expected"] * run["chunk_years"] for run in runs) / years
        margin = 2 * hypot(*(run["lost_a_year_expected_error"] * run["chunk_years"] for run in runs)) / years
        sentence += f", {max(0.0, expected - margin):.2g} to {expected + margin:.2g} by time on a single copy"
        by_repairs = sum(run.get("lost_a_year_closed_form", 0) * run["chunk_years"] for run in runs) / years
        # The estimate covers only departures, so it counts only if no more chunks were lost than it explains.
        if _total(runs, "repairs") >= REPAIRS_NEEDED and low <= expected + margin:
            high = min(counted_high, max(expected + margin, by_repairs))
            sentence += f", {by_repairs:.2g} by repair time"
        low = max(low, expected - margin)
    if not target:
        return [RateFinding(HELD, f"{sentence} (95 % bounds); no target is set")]
    sentence += f" (95 % bounds); the target is {target:g}"
    if low > target:
        return [RateFinding(VIOLATED, sentence)]
    if high <= target:
        return [RateFinding(HELD, sentence)]
    fix = "raise --minutes, chunks or --seeds, or check only the other invariants with --option target_ppm=0"
    return [RateFinding(INCONCLUSIVE, f"{sentence}. Too few samples: {fix}")]


def of_skipped_faults(runs: Runs) -> list[RateFinding]:
    """Name the planned faults that happened in none of the runs."""
    return [
        RateFinding(NOT_JUDGED, f"a planned fault never happened: {fault}")
        for fault in runs[0].get("faults_skipped", ())
        if all(fault in run["faults_skipped"] for run in runs)
    ]
