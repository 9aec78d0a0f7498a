"""The comparison of two runs: the settings that differ, and each metric with its ratio.

A run is given as its result.json or its directory. If either side has several seeds (seeds.json),
netsim.results.batch_comparison is used instead and tests for significance.

Every number in a result is a metric, so this module needs no knowledge of individual scenarios. A counter (network,
facts, rejected) that is missing from a result was never incremented and counts as 0.
"""

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.errors import LucidError
from netsim.catalogue import SCENARIOS, UnknownScenarioError
from netsim.engine.faults import without_empty_field
from netsim.results.lines import SummaryTable
from node.files.input_files import read_input
from node.text.value_parsers import decode_text

RESULT_BYTES_MAX: Final = 1 << 28
COUNTERS: Final = ("network", "facts", "rejected", "affected")
SETTINGS: Final = ("scenario", "seed", "nodes")


class InvalidResultError(LucidError):
    """A file is not the result of a run. The message names the file."""


class Pair(NamedTuple):
    """One metric of both runs. A value is None if that run does not have the metric."""

    name: str
    a: float | None
    b: float | None

    @property
    def ratio(self) -> float | None:
        """B divided by A, or None if that is undefined."""
        return self.b / self.a if self.a and self.b is not None else None


class Comparison(NamedTuple):
    """A comparison: the settings that differ, whether the traces are identical, and all metrics."""

    differ: list[str]
    same_trace: bool
    figures: list[Pair]


def read(path: Path) -> dict[str, Any]:
    """Read a run's result from its file or directory. Raise OSError or InvalidResultError on failure."""
    names = ("seeds.json", "result.json")
    file = next((path / name for name in names if (path / name).exists()), path / names[-1]) if path.is_dir() else path
    try:
        numbers = json.loads(decode_text(read_input(file, RESULT_BYTES_MAX, "result of a run")))
    except ValueError as error:
        raise InvalidResultError(f"{file} is not JSON: {error}") from error
    if isinstance(numbers, dict) and numbers.get("runs") and {"seeds", "figures"} <= numbers.keys():
        return numbers
    if not isinstance(numbers, dict) or not {*SETTINGS, "options", "digest", "virtual_s"} <= numbers.keys():
        raise InvalidResultError(
            f"{file} is not the result of a run: use a directory written by `run --out`, or its result.json"
        )
    return numbers


def check_same_kind(a: Mapping[str, Any], b: Mapping[str, Any]) -> None:
    """Raise UnknownScenarioError if two results come from different kinds of simulation, such as overlay and
    durability.

    Unknown scenarios are accepted.
    """
    kinds = [SCENARIOS[side["scenario"]].kind for side in (a, b) if side["scenario"] in SCENARIOS]
    if len(set(kinds)) > 1:
        raise UnknownScenarioError(
            f"{a['scenario']} is of kind {kinds[0]} and {b['scenario']} of kind {kinds[1]}: "
            "their metrics cannot be compared"
        )


def compare(a: Mapping[str, Any], b: Mapping[str, Any]) -> Comparison:
    """Compare two results. The metrics are in A's order, followed by those that only B has."""
    ours = dict(leaves(a))
    theirs = dict(leaves(b))
    names = dict.fromkeys([*ours, *theirs])
    pairs = [Pair(name, _value(name, ours), _value(name, theirs)) for name in names]
    return Comparison(_differences(a, b), a["digest"] == b["digest"], pairs)


def set_differently(a: Mapping[str, Any], b: Mapping[str, Any], names: Iterable[str]) -> list[str]:
    """Return one message for each of the named settings, and each option, in which two results differ."""
    wrong = [f"{key}: {a[key]} and {b[key]}" for key in names if a[key] != b[key]]
    for key in dict.fromkeys([*a["options"], *b["options"]]):
        mine = a["options"].get(key, "none")
        other = b["options"].get(key, "none")
        if mine != other:
            wrong.append(f"option {key}: {mine} and {other}")
    return wrong


def _differences(a: Mapping[str, Any], b: Mapping[str, Any]) -> list[str]:
    wrong = [*set_differently(a, b, SETTINGS), *faults_differ(a, b)]
    mine, other = ((run.get("adversary") or {}).get("name", "none") for run in (a, b))
    if mine != other:
        wrong.append(f"adversary: {mine} and {other}")
    if a["virtual_s"] != b["virtual_s"]:
        wrong.append(f"virtual seconds: {a['virtual_s']:g} and {b['virtual_s']:g}")
    wrong += [f"{name} was interrupted" for name, run in (("A", a), ("B", b)) if run.get("partial")]
    wrong += [f"in {name}, {run['broken']['check']} failed" for name, run in (("A", a), ("B", b)) if run.get("broken")]
    return wrong


def faults_differ(a: Mapping[str, Any], b: Mapping[str, Any]) -> list[str]:
    """Return one message for each difference between the fault plans of two results."""
    mine = a.get("faults", [])
    other = b.get("faults", [])
    differences = [
        f"fault only in {side}: {without_empty_field(fault)}"
        for side, first, second in (("A", mine, other), ("B", other, mine))
        for fault in _beyond(first, second)
    ]
    return differences or (["the order of the faults"] if mine != other else [])


def _beyond(faults: Sequence[str], others: Sequence[str]) -> list[str]:
    """Return the multiset difference of two fault lists."""
    return list((Counter(faults) - Counter(others)).elements())


def leaves(numbers: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, float]]:
    """Yield every number in a result with its dotted name."""
    for key, value in numbers.items():
        name = f"{prefix}{key}"
        if isinstance(value, Mapping):
            if name not in {"options", "network_spec", "broken"}:
                yield from leaves(value, f"{name}.")
        elif isinstance(value, (int, float)) and not isinstance(value, bool) and name not in SETTINGS:
            yield name, value


def is_counter(name: str) -> bool:
    """Return whether a metric is a counter, which is 0 if it is missing from a result."""
    return name.partition(".")[0] in COUNTERS


def _value(name: str, figures: Mapping[str, float]) -> float | None:
    return figures.get(name, 0 if is_counter(name) else None)


def summarize(compared: Comparison) -> tuple[list[str], SummaryTable]:
    """Return the summary sentences and the table of all metrics."""
    lines = [f"differs: {sentence}" for sentence in compared.differ]
    if not lines:
        lines = ["the same settings"]
    lines.append("identical traces" if compared.same_trace else "different traces")
    if not compared.same_trace:
        lines.append("inconclusive: with one run on each side, any difference can be chance. Compare runs with --seeds")
    rows = [("", "A", "B", "B / A")]
    rows += [
        (
            figure.name,
            format_metric(figure.a),
            format_metric(figure.b),
            "–" if figure.ratio is None else f"{figure.ratio:.3f}",
        )
        for figure in compared.figures
    ]
    return lines, SummaryTable(rows)


def format_metric(value: float | None) -> str:
    """Format a metric for display, with a dash for None."""
    if value is None:
        return "–"
    return f"{value:,}" if isinstance(value, int) else f"{value:,.6g}"
