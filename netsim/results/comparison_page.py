"""The HTML page that compares two runs or batches: differing settings, key metrics and charts on shared axes."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from netsim.catalogue import SCENARIOS
from netsim.results.chart import Figure, read, svg
from netsim.results.comparison import InvalidResultError, leaves
from netsim.results.lines import SummaryTable
from netsim.results.page import (
    NAME,
    TESTNET,
    answer,
    answer_class,
    document,
    render_chart_grid,
    render_charts,
    render_details,
    render_list,
    render_table,
    text,
)
from netsim.results.verdict import describe_evidence
from netsim.scenario_kinds import KINDS
from pipeline import durable


def page(
    sides: Sequence[Mapping[str, Any]],
    figures: Sequence[Sequence[Figure]],
    summary: Sequence[str],
    all_of: SummaryTable,
) -> str:
    """Render the page from both results, their charts, the summary sentences and the table of all metrics."""
    names = [_named(side) for side in sides]
    title = f"{' and '.join(dict.fromkeys(side['scenario'] for side in sides))}, side by side"
    heads = [
        (
            f"<div><h2>{letter}: {text(name)}</h2><p "
            f'class="{answer_class(side)}">'
            f"{text(answer(side) if 'broken' in side else 'Outcome unknown.')}</p></div>"
        )
        for letter, name, side in zip("AB", names, sides, strict=True)
    ]
    a, b = figures
    pairs = []
    for figure in a:
        if other := [one for one in b if one.name == figure.name]:
            pairs += render_charts([figure], other, "A: ") + render_charts(other, [figure], "B: ")
    return document(
        title,
        [
            f"<h1>{text(title)}</h1>",
            f'<div class="figures">{"".join(heads)}</div>',
            render_list("Compared", summary),
            "<h2>Key metrics</h2>" + _key_metrics(sides),
            *(
                render_list(
                    f"Evidence for {letter}", [*describe_evidence(side), f"{TESTNET}: {side['network_create']}"]
                )
                for letter, side in zip("AB", sides, strict=True)
                if side.get("network_create")
            ),
            *([f"<h2>Charts</h2>{render_chart_grid(pairs)}"] if pairs else []),
            render_details("All metrics", render_table(all_of.rows[0], all_of.rows[1:], 1), is_open=not pairs),
        ],
    )


def write(
    folder: Path, runs: Sequence[Path], sides: Sequence[Mapping[str, Any]], summary: Sequence[str], all_of: SummaryTable
) -> Path:
    """Write the page for two runs, given as directories or result files. Raise OSError or InvalidResultError."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / NAME
    figures = [_figures(run if run.is_dir() else run.parent) for run in runs]
    durable.write(path, page(sides, figures, summary, all_of).encode())
    return path


def _figures(folder: Path) -> list[Figure]:
    """Read a run's charts and check that they can be rendered, since the files may have been edited."""
    try:
        batch = read(folder)
        for figure in batch:
            svg(figure).encode()
    except (ValueError, LookupError, TypeError, AttributeError, ArithmeticError) as error:
        raise InvalidResultError(
            f"a chart in {folder} is damaged: repeat the run with --out, or remove its *.svg files"
        ) from error
    return batch


def _named(side: Mapping[str, Any]) -> str:
    seeds = f"seeds {side['seeds'][0]} to {side['seeds'][-1]}" if "runs" in side else f"seed {side['seed']}"
    return f"{side['scenario']}, {side['nodes']} nodes, {seeds}"


def _key_metrics(sides: Sequence[Mapping[str, Any]]) -> str:
    """Render the table of key metrics for both sides."""
    known = [
        {name: figure["mean"] for name, figure in side["figures"].items()} if "runs" in side else dict(leaves(side))
        for side in sides
    ]
    kinds = [KINDS[SCENARIOS[side["scenario"]].kind] for side in sides if side["scenario"] in SCENARIOS]
    rows = [
        (f"{metric.title} ({metric.unit})", *(metric.format(one[name]) if name in one else "–" for one in known))
        for name, metric in (kinds[0].decides if kinds else {}).items()
        if any(name in one for one in known)
    ]
    return render_table(("metric", "A", "B"), rows, 1)
