"""The verdict of a run or batch, from its checks, from what really happened, and from the statistical findings.

A run passes only if no invariant was violated, its subject happened and its samples suffice. It is `held` only if
in addition a limit covers each of its attacks and faults.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from netsim.engine.checks import NO_EFFECT

HELD: Final = "held"
VIOLATED: Final = "violated"
INCONCLUSIVE: Final = "inconclusive"
INTERRUPTED: Final = "interrupted"
INCOMPLETE: Final = "incomplete"
"""A run of a batch or sweep failed, and so has no result."""
NOT_JUDGED: Final = "not judged"
"""Nothing failed, but no limit covers an attack or fault of the run."""
MEASURED: Final = "measured"
"""The status of a finding that only informs, and leaves the verdict to the invariants."""
PASSING: Final = frozenset({HELD, NOT_JUDGED})
"""The verdicts with exit code 0."""
TOO_FEW_SAMPLES: Final = "EnoughSamples"
NO_SUBJECT: Final = "SubjectHappened"
UNPROVEN: Final = NO_EFFECT | {TOO_FEW_SAMPLES, NO_SUBJECT}
"""The checks whose failure means that a run proves nothing."""
PHRASES: Final = {
    HELD: "every invariant held",
    NOT_JUDGED: "NOT JUDGED",
    VIOLATED: "BROKEN",
    INCONCLUSIVE: "INCONCLUSIVE",
    INTERRUPTED: "interrupted: these are partial results",
    INCOMPLETE: "INCOMPLETE: not every run has a result",
}


class RateFinding(NamedTuple):
    """A measured rate with its interval, and whether it meets its limit. The status is a verdict or MEASURED."""

    status: str
    sentence: str


def verdict_of(numbers: Mapping[str, Any]) -> str:
    """Return the verdict of a result. Results of earlier releases do not state it."""
    if numbers["partial"]:
        return INCOMPLETE if numbers.get("failed_runs") else INTERRUPTED
    if numbers["ok"]:
        return NOT_JUDGED if numbers.get("verdict") == NOT_JUDGED else HELD
    return INCONCLUSIVE if numbers.get("verdict") == INCONCLUSIVE else VIOLATED


def conclude(numbers: Mapping[str, Any], events: Mapping[str, int], findings: Sequence[RateFinding]) -> dict[str, Any]:
    """Return the fields that state the verdict of one run, given the events that it depends on."""
    failures = [numbers["broken"]] if numbers["broken"] else []
    if not numbers["partial"]:
        missing = ", ".join(name for name, count in events.items() if not count)
        fix = "check the options and faults, or add nodes or minutes"
        more = [
            *(("Target", one.sentence) for one in findings if one.status == VIOLATED),
            *([(NO_SUBJECT, f"the run tested nothing, because it had no {missing}: {fix}")] if missing else []),
            *((TOO_FEW_SAMPLES, one.sentence) for one in findings if one.status == INCONCLUSIVE),
        ]
        failures += [{"check": check, "now": None, "node": -1, "sentence": sentence} for check, sentence in more]
    broken = min(failures, key=lambda failure: failure["check"] in UNPROVEN, default=None)
    statuses = [] if broken is None else [INCONCLUSIVE if broken["check"] in UNPROVEN else VIOLATED]
    statuses += [finding.status for finding in findings]
    return {**_fields(statuses, findings, is_partial=numbers["partial"]), "broken": broken}


def conclude_batch(
    runs: Sequence[Mapping[str, Any]], pooled: Sequence[RateFinding], *, is_partial: bool
) -> dict[str, Any]:
    """Return the same for several seeds. Samples that are too few in each run may suffice together."""
    checks = {str(run["seed"]): run["broken"]["check"] for run in runs if run.get("broken")}
    failed = {seed: check for seed, check in checks.items() if check != TOO_FEW_SAMPLES}
    statuses = [INCONCLUSIVE if check in UNPROVEN else VIOLATED for check in failed.values()]
    return {**_fields([*statuses, *(one.status for one in pooled)], pooled, is_partial=is_partial), "broken": failed}


def describe_seed_failure(seed: int | str, check: str) -> str:
    """Return why one run among several did not pass."""
    if check == NO_SUBJECT:
        return f"seed {seed} tested nothing: run it alone to see which events were missing"
    return f"seed {seed} failed {check}"


def describe_failed_run(run: Mapping[str, Any]) -> str:
    """Return why one run among several has no result."""
    return f"seed {run['seed']} has no result: {run['error']}"


def worst(verdicts: Sequence[str]) -> str:
    """Return the verdict that stands for several."""
    return next((verdict for verdict in (INTERRUPTED, VIOLATED, INCONCLUSIVE, NOT_JUDGED) if verdict in verdicts), HELD)


def _fields(statuses: Sequence[str], findings: Sequence[RateFinding], *, is_partial: bool) -> dict[str, Any]:
    verdict = INTERRUPTED if is_partial else worst(statuses)
    return {"ok": verdict in PASSING, "verdict": verdict, "findings": [one._asdict() for one in findings]}


def sum_affected(runs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Add up the affected nodes and the events of several runs."""
    counts = [run["affected"] for run in runs if "affected" in run]
    events = Counter[str]()
    for one in counts:
        events.update(one["events"])
    return {"nodes": sum(one["nodes"] for one in counts), "events": dict(events)}


def describe_affected(affected: Mapping[str, Any]) -> str:
    """Format the number of affected nodes and of each event."""
    events = ", ".join(f"{name}: {count:,}" for name, count in affected["events"].items())
    return f"affected nodes: {affected['nodes']:,}; {events}"


def describe_evidence(numbers: Mapping[str, Any]) -> list[str]:
    """Return the lines that support the verdict of a run or batch: what happened, and the uncertainty."""
    lines = [*map(describe_failed_run, numbers.get("failed_runs", ()))]
    if affected := numbers.get("affected"):
        lines.append(describe_affected(affected) + " (in all seeds)" * (len(numbers.get("runs", ())) > 1))
    lines += [finding["sentence"] for finding in numbers.get("findings", ())]
    broken = None if "runs" in numbers else numbers.get("broken")
    if broken and broken["check"] in UNPROVEN - {TOO_FEW_SAMPLES}:
        lines.append(broken["sentence"])
    return lines
