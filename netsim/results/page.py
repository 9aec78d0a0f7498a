"""The HTML report of a run: outcome, key metrics, charts, tables and the command that reproduces it.

report.html embeds all its styles, scripts and charts, and is readable without JavaScript.
"""

import html
import json
import re
from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from consensus.time_units import MINUTE_MS
from netsim.catalogue import named
from netsim.engine.faults import without_empty_field
from netsim.explain import describe_option, describe_scenario
from netsim.network_rules import describe_network, describe_voters
from netsim.results.batch import FILE, TABLE, folder, format_interval
from netsim.results.chart import STYLE, Figure, read, svg
from netsim.results.comparison import format_metric, leaves
from netsim.results.lines import SummaryItem, SummaryTable
from netsim.results.live import format_duration
from netsim.results.metrics import Metric
from netsim.results.run import capitalise
from netsim.results.verdict import HELD, INCONCLUSIVE, NOT_JUDGED, describe_evidence, verdict_of
from netsim.scenario_kinds import KINDS
from pipeline import durable

NAME: Final = "report.html"
TESTNET: Final = "to create this network"
_HERE: Final = Path(__file__).parent
_TIME_FIELD: Final = re.compile(r"\b(at|until|\w+(?=_ms))(?:_ms)? = (-?)(\d{4,})")
"""Matches a field of a formatted fault that holds a second or more, in milliseconds."""


def page(numbers: Mapping[str, Any], figures: Sequence[Figure], seen: Mapping[str, Any] | None = None) -> str:
    """Render the report of a run or batch. `seen` is the data from netsim.results.animation, for playback."""
    scenario = named(numbers["scenario"])
    many = "runs" in numbers
    data = describe_scenario(scenario)
    kind = KINDS[scenario.kind]
    seeds = f"seeds {numbers['seeds'][0]} to {numbers['seeds'][-1]}" if many else f"seed {numbers['seed']}"
    title = f"{numbers['scenario']}: {numbers['nodes']} nodes, {seeds}"
    options = [(name, str(value), describe_option(scenario, name)) for name, value in dict(numbers["options"]).items()]
    faults = [_readable_fault(fault) for fault in numbers.get("faults", ())]
    parts = [
        f"<h1>{text(title)}</h1>",
        f"<p>{_mark_code(text(capitalise(data['shows'])))}.{_faults_note(len(faults))}</p>",
        f'<p class="{answer_class(numbers)}">{text(answer(numbers))}</p>',
        _key_metrics(numbers, kind.decides),
        *([render_list("Evidence", evidence)] if (evidence := describe_evidence(numbers)) else []),
        *([_player(seen)] if seen and seen["hops"] else []),
        *([f"<h2>Charts</h2>{render_chart_grid(render_charts(figures))}"] if figures else []),
        *([] if many else ["<h2>Summary</h2>", *_render_summary(kind.report.summarize(numbers)[1:])]),
        *(["<h2>Options</h2>" + render_table(("option", "value", "meaning"), options)] if options else []),
        *([render_list("Planned faults", faults)] if faults else []),
        "<h2>Invariants</h2>" + _invariants(data["checks"], numbers),
        render_details("All metrics", _estimates(numbers) if many else _figures_of(numbers), is_open=many),
        render_details(
            "Model",
            render_list("Real code", data["runs"])
            + render_list("Assumptions", data["stands_in"])
            + render_list("Not modelled", data["leaves_out"]),
        ),
        "<h2>Reproduce this run</h2>" + _render_commands(numbers),
        *([_render_network(numbers)] if numbers.get("network_create") else []),
    ]
    return document(title, parts)


def _render_network(numbers: Mapping[str, Any]) -> str:
    """Render the command that creates the simulated network, whom to admit, and the parameters that the run used."""
    spec = numbers.get("network_spec")
    parts = [render_testnet([numbers["network_create"], *(f"# {line}" for line in describe_voters(spec))])]
    parts += [f"<p>{text(capitalise(line))}.</p>" for line in describe_network(spec)]
    if spec and spec["parameters"]:
        rows = [(name, f"{value:,}") for name, value in spec["parameters"].items()]
        parts.append(render_details("Consensus parameters", render_table(("parameter", "value"), rows, 1)))
    return "".join(parts)


def render_testnet(commands: Sequence[str]) -> str:
    """Render the commands that create a real network with the simulated parameters."""
    devnet = "<code>lucid-node devnet --network testnet.network</code>"
    return (
        f"<h2>Create this network</h2><pre>{text(chr(10).join(commands))}</pre>"
        f"<p>To run its parameters with real nodes on this computer, use {devnet}.</p>"
    )


def _mark_code(escaped: str) -> str:
    return re.sub(r"`(\w+)`", r"<code>\1</code>", escaped)


def _faults_note(count: int) -> str:
    return f" This run has {count} planned fault{'s' if count > 1 else ''}, listed below." if count else ""


def _readable_fault(line: str) -> str:
    """Return a formatted fault with its times in days, hours, minutes and seconds."""
    return _TIME_FIELD.sub(
        lambda field: f"{field[1]} = {field[2]}{_format_ms(int(field[3]))}", without_empty_field(line)
    )


def _format_ms(ms: float) -> str:
    return format_duration(round(ms)) if ms >= MINUTE_MS else f"{ms / 1000:g} s"


def document(title: str, parts: Sequence[str]) -> str:
    """Wrap HTML fragments in a complete document."""
    body = "\n".join(parts)
    needed = [
        name for name, mark in (("charts.js", "<figure>"), ("player.js", '<section class="player"')) if mark in body
    ]
    script = "".join(
        f'<script type="module">\n{(_HERE / name).read_text(encoding="utf-8")}</script>\n' for name in needed
    )
    head = f'<meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>{text(title)}</title>'
    style = f"<style>{STYLE}{(_HERE / 'report.css').read_text(encoding='utf-8')}</style>"
    return (
        f'<!doctype html>\n<html lang="en"><head>{head}{style}</head>\n<body>\n<main>\n{body}\n</main>\n'
        f"{script}</body></html>\n"
    )


def write(out: Path, numbers: Mapping[str, Any], seen: Mapping[str, Any] | None = None) -> Path:
    """Write report.html to a run's directory, using the charts found there. Raise OSError if writing fails."""
    path = out / NAME
    durable.write(path, page(numbers, read(out), seen).encode())
    return path


def text(value: object) -> str:
    """Escape a value for HTML."""
    return html.escape(str(value))


def answer_class(numbers: Mapping[str, Any]) -> str:
    """Return the CSS classes that colour an outcome."""
    if numbers.get("verdict") == NOT_JUDGED:
        return "answer unjudged"
    return "answer" if numbers.get("ok", True) else "answer broke"


def answer(numbers: Mapping[str, Any]) -> str:
    """Return the outcome of a run or batch as a sentence."""
    if numbers.get("failed_runs"):
        return "Incomplete: not every run has a result. See the evidence."
    if numbers["partial"]:
        return "The run was interrupted: these are partial results."
    if verdict_of(numbers) == NOT_JUDGED:
        return "Not judged: nothing failed, but the checks do not cover the whole run. See the evidence."
    if numbers["ok"]:
        return "Every invariant held."
    broken = numbers["broken"]
    word = "Inconclusive" if verdict_of(numbers) == INCONCLUSIVE else "Failed"
    if not broken:
        return f"{word}: see the evidence."
    if "runs" in numbers:
        return f"{word}: " + ", ".join(f"{check} with seed {seed}" for seed, check in broken.items())
    return f"{word}: {broken['check']}: {broken['sentence']}."


def _render_summary(summary: Sequence[SummaryItem]) -> list[str]:
    """Render the terminal summary as HTML lists and tables."""
    parts = []
    for is_table, group in groupby(summary, lambda one: isinstance(one, SummaryTable)):
        if is_table:
            parts += [
                render_table(one.rows[0], one.rows[1:], max(one.words) + 1)
                for one in group
                if isinstance(one, SummaryTable)
            ]
        else:
            parts.append("<ul>" + "".join(f"<li>{text(one)}</li>" for one in group) + "</ul>")
    return parts


def _invariants(checks: Sequence[str], numbers: Mapping[str, Any]) -> str:
    kind = {HELD: "held", NOT_JUDGED: "unjudged"}.get(verdict_of(numbers), "open")
    return "<ul>" + "".join(f'<li class="{kind}">{text(check)}</li>' for check in checks) + "</ul>"


def render_details(title: str, content: str, *, is_open: bool = False) -> str:
    """Render a collapsible section."""
    return f"<details{' open' if is_open else ''}><summary>{title}</summary>{content}</details>"


def render_list(title: str, sentences: Sequence[str]) -> str:
    """Render a titled list of sentences."""
    return f"<p>{title}:</p><ul>" + "".join(f"<li>{text(sentence)}</li>" for sentence in sentences) + "</ul>"


def render_table(head: Sequence[str], rows: Sequence[Sequence[str]], numbers_from: int = 99) -> str:
    """Render a table. The columns from `numbers_from` onwards are numeric."""

    def cells(kind: str, row: Sequence[str]) -> str:
        return "".join(
            f"<{kind}{' class=n' if column >= numbers_from else ''}>{text(cell)}</{kind}>"
            for column, cell in enumerate(row)
        )

    top = cells("th", head)
    body = "".join(f"<tr>{cells('td', row)}</tr>" for row in rows)
    return f'<div class="wide"><table><thead><tr>{top}</tr></thead><tbody>{body}</tbody></table></div>'


def _figures_of(numbers: Mapping[str, Any]) -> str:
    return render_table(("metric", "value"), [(name, format_metric(value)) for name, value in leaves(numbers)], 1)


def _estimates(numbers: Mapping[str, Any]) -> str:
    rows = [
        (
            name,
            f"{figure['mean']:,.6g}",
            "–" if figure["least"] == figure["most"] else f"{figure['low']:,.5g} … {figure['high']:,.5g}",
            f"{figure['least']:,.6g}",
            f"{figure['most']:,.6g}",
        )
        for name, figure in numbers["figures"].items()
    ]
    return render_table(("metric", "mean", "95 % interval", "min", "max"), rows, 1)


def _render_commands(numbers: Mapping[str, Any]) -> str:
    runs = numbers.get("runs", [numbers])
    commands = "\n".join(run["command"] for run in runs)
    trace = "" if "runs" in numbers else f'<p class="trace">Trace digest: {text(numbers.get("digest", "unknown"))}.</p>'
    reports = ", ".join(f'<a href="{folder(Path(), seed) / NAME}">seed {seed}</a>' for seed in numbers.get("seeds", ()))
    where = f"<p>Reports of the individual runs: {reports}. {FILE} and {TABLE} have all metrics.</p>" if reports else ""
    return f"<pre>{text(commands)}</pre>{trace}{where}"


def _player(seen: Mapping[str, Any]) -> str:
    """Render the animation player, with a fallback message for browsers without JavaScript."""
    data = json.dumps(seen, separators=(",", ":")).replace("<", "\\u003c")
    thinned = f" The run is long or large, so {text(seen['thinned'])}." if seen["thinned"] else ""
    kinds = {"has": "received", "": "not yet", "away": "offline", "ill": "frozen, cut off or slow"}
    kinds |= {"bad": "adversary"} if seen["adversaries"] else {}
    key = "".join(f'<span><i class="{kind}"></i> {meaning}</span>' for kind, meaning in kinds.items())
    buttons = (
        '<button class="play">Play</button><button class="back" aria-label="previous event">◀</button><button '
        'class="on" aria-label="next event">▶</button><button class="next">Next '
        f'{text(seen["one"])}</button><label>Speed <select><option value="0.25">¼</option><option value="1" '
        "selected>1</option><option>4</option><option>16</option></select></label>"
    )
    return (
        "<h2>Animation</h2><noscript><p>The animation requires JavaScript. The rest of this page does "
        f'not.</p></noscript><section class="player" hidden><p>Nodes forward {text(seen["many"])}.{thinned}</p><p '
        f'class="key">{key}</p><canvas class="net" role="img" tabindex="0" aria-label="the nodes of the network and '
        'the items that they forward"></canvas><output class="now" aria-live="off"></output><canvas class="strip" '
        'aria-hidden="true"></canvas><input type="range" min="0" step="any" value="0" aria-label="virtual time"><div '
        f'class="buttons">{buttons}</div><output class="node">Point at a node, '
        f'or select it with the arrow keys.</output><script type="application/json">{data}</script></section>'
    )


def render_charts(figures: Sequence[Figure], beside: Sequence[Figure] = (), name: str = "") -> list[str]:
    """Render each chart below its caption, on the same axes as the chart of the same name in `beside`."""
    made = []
    for figure in figures:
        others = [one for one in beside if one.name == figure.name]
        picture = svg(figure, others).replace(f"<style>{STYLE}</style>", "")
        caption = f"{name}{capitalise(figure.says)}."
        made.append(f"<figure><figcaption>{text(caption)}</figcaption>{picture}<output></output></figure>")
    return made


def render_chart_grid(parts: Sequence[str]) -> str:
    """Lay out charts side by side, as many per row as fit."""
    return f'<div class="figures">{"".join(parts)}</div>'


def _key_metrics(numbers: Mapping[str, Any], decides: Mapping[str, Metric]) -> str:
    """Render the key metrics of a run, or those of a batch with their intervals."""
    estimates = numbers["figures"] if "runs" in numbers else {}
    known = {name: one["mean"] for name, one in estimates.items()} or dict(leaves(numbers))
    cards = []
    for name, metric in decides.items():
        if name in known:
            interval = format_interval(metric, estimates[name]) if estimates else ""
            value = metric.format(known[name])
            unit = metric.unit + (f" (95 % interval: {interval})" if interval else "")
            if not interval and re.search(r"_ms\b", name) and known[name] >= MINUTE_MS:
                value, unit = _format_ms(known[name]), ""
            cards.append(
                f'<div><dt>{text(metric.title)}</dt><dd><b data-name="{text(name)}">{value}</b>'
                f"<small>{text(unit)}</small></dd></div>"
            )
    return f'<dl class="cards">{"".join(cards)}</dl>' if cards else ""
