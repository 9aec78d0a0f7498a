"""The statistical findings of a reward scenario, from the result tables of one or more seeds."""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, TypeAlias

from netsim.results.significance import at_least, describe_share
from netsim.results.verdict import HELD, INCONCLUSIVE, MEASURED, NOT_JUDGED, VIOLATED, RateFinding
from netsim.rewards.cases import LUCK, RATIOS, target

Rows: TypeAlias = Sequence[Mapping[str, Any]]
"""The same row of each seed's table."""


def weigh_rewards(runs: Sequence[Mapping[str, Any]]) -> list[RateFinding]:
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
        for name, title in RATIOS.items()
        if (ratios := [row[name] for row in rows if row.get(name) is not None])
    ]
    above = sum(row["share_slots"] > target(row["share_work"]) for row in rows)
    return RateFinding(
        MEASURED,
        f"median and highest ratio of {_label(rows)}: {'; '.join(spreads) or 'not observed'}; "
        f"above the fairness bound with {above} of {len(rows)} seeds",
    )
