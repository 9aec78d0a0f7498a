"""The statistical findings of each kind of simulation, from the pooled results of one or more seeds.

A limit on a rate holds only if the samples rule out a worse rate. If they allow both, the finding is inconclusive.
"""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, TypeAlias

from netsim.catalogue import named
from netsim.peers.desktops import FOUND_LEAST
from netsim.replicas.loss_estimate import weigh_loss
from netsim.results.significance import LEVEL, at_least, describe_share, trials_needed
from netsim.results.verdict import HELD, INCONCLUSIVE, MEASURED, NOT_JUDGED, VIOLATED, RateFinding
from netsim.rewards.cases import LUCK, ratio_titles, target

Runs: TypeAlias = Sequence[Mapping[str, Any]]
Rows: TypeAlias = Sequence[Mapping[str, Any]]
"""The same row of each seed's table."""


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
    if adversary := runs[0].get("adversary"):
        findings.append(RateFinding(MEASURED, f"no invariant limits the share of the blocks of {adversary['name']}"))
    return findings


def of_durability(runs: Runs) -> list[RateFinding]:
    """Weigh the loss rate by the counted losses, the time spent on a single copy and the repair times."""
    return [weigh_loss(runs)]


def of_skipped_faults(runs: Runs) -> list[RateFinding]:
    """Name the planned faults that happened in none of the runs."""
    return [
        RateFinding(NOT_JUDGED, f"a planned fault never happened: {fault}")
        for fault in runs[0].get("faults_skipped", ())
        if all(fault in run["faults_skipped"] for run in runs)
    ]


def of_economy(runs: Runs) -> list[RateFinding]:
    """Weigh each row that has a limit on its share of the slots, and name the rows that have none."""
    findings = []
    uncovered = []
    for rows in zip(*(run["table"] for run in runs), strict=False):
        bounded = [row for row in rows if row["bound"] is not None]
        if bounded:
            findings.append(_weigh_slots(bounded))
        if len(bounded) < len(rows):
            uncovered.append(_label(rows) + " in some seeds" * bool(bounded))
        if len(rows) > 1:
            findings.append(_describe_spread(rows))
    if uncovered:
        findings.append(RateFinding(NOT_JUDGED, f"the fairness bound does not cover {'; '.join(uncovered)}"))
    if minutes := runs[0].get("minutes_to_steady_state"):
        sentence = f"these results cover only the start-up: for the steady state, use --minutes {minutes} or more"
        findings.append(RateFinding(MEASURED, sentence))
    return findings


def _label(rows: Rows) -> str:
    row = rows[0]
    return f"“{row['strategy']}”, n = {row['n']}" + ("" if row["rule"] == "sortition" else f", {row['rule']}")


def _weigh_slots(rows: Rows) -> RateFinding:
    slots = sum(row["slots"] for row in rows)
    led = round(sum(row["share_slots"] * row["slots"] for row in rows))
    bound = sum(row["bound"] * row["slots"] for row in rows) / slots
    sentence = f"{describe_share(f'slots of {_label(rows)}', led, slots)}; allowed: {100 * bound:.4g} %"
    if at_least(led, slots, bound) < LUCK:
        return RateFinding(VIOLATED, sentence)
    if 1 - at_least(led + 1, slots, bound) < LUCK:
        return RateFinding(HELD, sentence)
    return RateFinding(INCONCLUSIVE, f"{sentence}. Too few samples: raise --minutes or --seeds")


def _describe_spread(rows: Rows) -> RateFinding:
    """State the median and the highest ratios. Each seed is another network, and a mean would hide the worst."""
    spreads = [
        f"{title} {median(ratios):.2f}, {max(ratios):.2f}"
        for name, title in ratio_titles(rows).items()
        if (ratios := [row[name] for row in rows if row.get(name) is not None])
    ]
    above = sum(row["share_slots"] > row.get("allowed", target(row["share_work"])) for row in rows)
    return RateFinding(
        MEASURED,
        f"median and highest ratio of {_label(rows)}: {'; '.join(spreads) or 'not observed'}; "
        f"above the fairness bound with {above} of {len(rows)} seeds",
    )
