"""A run as one HTML page that needs nothing else: the answer, the figures that decide, charts, tables, how to see it again.

result, figures (SVG files) ──→ report.html: all styles, scripts and pictures are in it, and it reads well without scripts
"""

import html
import json
from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from netsim.catalogue import named
from netsim.explain import explained, means
from netsim.results.batch import FILE, folder
from netsim.results.chart import STYLE, Figure, read, svg
from netsim.results.comparison import leaves, spell
from netsim.results.lines import Said, SaidTable
from netsim.results.run import capitalised
from netsim.scenario_kinds import KINDS

NAME: Final = "report.html"
_HERE: Final = Path(__file__).parent


def page(numbers: Mapping[str, Any], figures: Sequence[Figure], seen: Mapping[str, Any] | None = None) -> str:
    """The page of a run, or of several seeds; with what netsim.results.animation tells the run can be played in it."""
    scenario, many = named(numbers["scenario"]), "runs" in numbers
    told, kind = explained(scenario), KINDS[scenario.kind]
    seeds = f"seeds {numbers['seeds'][0]} to {numbers['seeds'][-1]}" if many else f"seed {numbers['seed']}"
    title = f"{numbers['scenario']}: {numbers['nodes']} nodes, {seeds}"
    options = [(name, str(value), means(scenario, name)) for name, value in dict(numbers["options"]).items()]
    parts = [
        f"<h1>{text(title)}</h1>",
        f"<p>{text(capitalised(told['shows']))}.</p>",
        f'<p class="answer{"" if numbers["ok"] else " broke"}">{text(answer(numbers))}</p>',
        _deciding(numbers, kind.decides),
        *([_player(seen)] if seen and seen["hops"] else []),
        *([f"<h2>What it shows</h2>{figured(drawn(figures))}"] if figures else []),
        *([] if many else ["<h2>In words</h2>", *_said(kind.report.say(numbers)[1:])]),
        "<h2>What was asked</h2>" + tabled(("option", "value", "meaning"), options),
        *([listed("Faults of the plan", numbers["faults"])] if numbers.get("faults") else []),
        "<h2>What had to hold</h2>" + _invariants(told["checks"], numbers),
        folded("All numbers", _estimates(numbers) if many else _figures_of(numbers), is_open=many),
        folded(
            "What this models",
            listed("Runs for real", told["runs"])
            + listed("Is assumed", told["stands_in"])
            + listed("Is left out", told["leaves_out"]),
        ),
        "<h2>To see it again</h2>" + _again(numbers),
    ]
    return document(title, parts)


def document(title: str, parts: Sequence[str]) -> str:
    """A page of these parts, which are HTML."""
    body = "\n".join(parts)
    needed = [
        name for name, mark in (("charts.js", "<figure>"), ("player.js", '<section class="player"')) if mark in body
    ]
    script = "".join(f'<script type="module">\n{(_HERE / name).read_text()}</script>\n' for name in needed)
    head = f'<meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>{text(title)}</title>'
    style = f"<style>{STYLE}{(_HERE / 'report.css').read_text()}</style>"
    return f'<!doctype html>\n<html lang="en"><head>{head}{style}</head>\n<body>\n<main>\n{body}\n</main>\n{script}</body></html>\n'


def write(out: Path, numbers: Mapping[str, Any], seen: Mapping[str, Any] | None = None) -> Path:
    """Write the page beside what else is there of a run, with the figures that are; raises OSError."""
    path = out / NAME
    path.write_text(page(numbers, read(out), seen))
    return path


def text(value: object) -> str:
    """A value as HTML shows it."""
    return html.escape(str(value))


def answer(numbers: Mapping[str, Any]) -> str:
    """How a run, or several, ended."""
    if numbers["partial"]:
        return "It was interrupted: these are partial results."
    if numbers["ok"]:
        return "Every invariant held."
    broken = numbers["broken"]
    if "runs" in numbers:
        return "Broken: " + ", ".join(f"{check} with seed {seed}" for seed, check in broken.items())
    return (
        f"Broken: {broken['check']}: {broken['sentence']}."
        if broken
        else "What was judged was not kept: see the numbers."
    )


def _said(said: Sequence[Said]) -> list[str]:
    """What a terminal says, too: sentences as a list, and tables."""
    parts = []
    for is_table, group in groupby(said, lambda one: isinstance(one, SaidTable)):
        if is_table:
            parts += [
                tabled(one.rows[0], one.rows[1:], max(one.words) + 1) for one in group if isinstance(one, SaidTable)
            ]
        else:
            parts.append("<ul>" + "".join(f"<li>{text(one)}</li>" for one in group) + "</ul>")
    return parts


def _invariants(checks: Sequence[str], numbers: Mapping[str, Any]) -> str:
    kind = "held" if numbers["ok"] else "open"
    return "<ul>" + "".join(f'<li class="{kind}">{text(one)}</li>' for one in checks) + "</ul>"


def folded(title: str, content: str, *, is_open: bool = False) -> str:
    """What is there for those who open it."""
    return f"<details{' open' if is_open else ''}><summary>{title}</summary>{content}</details>"


def listed(title: str, sentences: Sequence[str]) -> str:
    """Sentences below a title."""
    return f"<p>{title}:</p><ul>" + "".join(f"<li>{text(one)}</li>" for one in sentences) + "</ul>"


def tabled(head: Sequence[str], rows: Sequence[Sequence[str]], numbers_from: int = 99) -> str:
    """A table; cells from a column on are numbers."""

    def cells(kind: str, row: Sequence[str]) -> str:
        return "".join(
            f"<{kind}{' class=n' if place >= numbers_from else ''}>{text(cell)}</{kind}>"
            for place, cell in enumerate(row)
        )

    top, body = cells("th", head), "".join(f"<tr>{cells('td', row)}</tr>" for row in rows)
    return f'<div class="wide"><table><thead><tr>{top}</tr></thead><tbody>{body}</tbody></table></div>'


def _figures_of(numbers: Mapping[str, Any]) -> str:
    return tabled(("figure", "value"), [(name, spell(value)) for name, value in leaves(numbers)], 1)


def _estimates(numbers: Mapping[str, Any]) -> str:
    rows = [
        (
            name,
            f"{one['mean']:,.6g}",
            f"{one['low']:,.5g} … {one['high']:,.5g}",
            f"{one['least']:,.6g}",
            f"{one['most']:,.6g}",
        )
        for name, one in numbers["figures"].items()
    ]
    return tabled(("figure", "mean", "95 % interval", "least", "most"), rows, 1)


def _again(numbers: Mapping[str, Any]) -> str:
    runs = numbers.get("runs", [numbers])
    commands = "\n".join(run["command"] for run in runs)
    trace = "" if "runs" in numbers else f'<p class="trace">The trace is {text(numbers.get("digest", "not told"))}.</p>'
    reports = ", ".join(f'<a href="{folder(Path(), seed) / NAME}">seed {seed}</a>' for seed in numbers.get("seeds", ()))
    where = f"<p>Each seed's own report: {reports}. {FILE} has all numbers.</p>" if reports else ""
    return f"<pre>{text(commands)}</pre>{trace}{where}"


def _player(seen: Mapping[str, Any]) -> str:
    """The run, to be played; without scripts a sentence is in its place."""
    told = json.dumps(seen, separators=(",", ":")).replace("<", "\\u003c")
    thinned = f" The run is long or large, so {text(seen['thinned'])}." if seen["thinned"] else ""
    kinds = {"has": "got it", "": "not yet", "away": "away", "ill": "frozen, cut off or slow"}
    kinds |= {"bad": "adversary"} if seen["adversaries"] else {}
    key = "".join(f'<span><i class="{kind}"></i> {meaning}</span>' for kind, meaning in kinds.items())
    buttons = (
        '<button class="play">Play</button><button class="back" aria-label="one event back">◀</button>'
        '<button class="on" aria-label="one event on">▶</button>'
        f'<button class="next">Next {text(seen["one"])}</button>'
        '<label>Speed <select><option value="0.25">¼</option><option value="1" selected>1</option><option>4</option><option>16</option></select></label>'
    )
    return (
        "<h2>The network alive</h2><noscript><p>The run can be played here where scripts are allowed. All else on this page needs none.</p></noscript>"
        f'<section class="player" hidden><p>Nodes pass on {text(seen["many"])}.{thinned}</p><p class="key">{key}</p>'
        '<canvas class="net" role="img" tabindex="0" aria-label="the nodes of the network, and what they pass on"></canvas>'
        f'<output class="now" aria-live="off"></output><canvas class="strip" aria-hidden="true"></canvas>'
        f'<input type="range" min="0" step="any" value="0" aria-label="virtual time"><div class="buttons">{buttons}</div>'
        f'<output class="node">Point at a node, or go to it with the arrow keys.</output><script type="application/json">{told}</script></section>'
    )


def drawn(figures: Sequence[Figure], beside: Sequence[Figure] = (), name: str = "") -> list[str]:
    """Each figure with the sentence that it proves above it, on the axes of its namesake beside it."""
    made = []
    for figure in figures:
        others = [one for one in beside if one.name == figure.name]
        picture = svg(figure, others).replace(f"<style>{STYLE}</style>", "")
        caption = f"{name}{capitalised(figure.says)}."
        made.append(f"<figure><figcaption>{text(caption)}</figcaption>{picture}<output></output></figure>")
    return made


def figured(parts: Sequence[str]) -> str:
    """Figures side by side, as many as there is room for."""
    return f'<div class="figures">{"".join(parts)}</div>'


def _deciding(numbers: Mapping[str, Any], decides: Mapping[str, str]) -> str:
    """The figures that decide a run, as in result.json."""
    known = dict(leaves(numbers))
    if "runs" in numbers:
        known = {name: one["mean"] for name, one in numbers["figures"].items()}
    cards = [
        f'<div><dt>{text(name)}</dt><dd><b data-name="{text(name)}">{spell(known[name])}</b><small>{text(meaning)}</small></dd></div>'
        for name, meaning in decides.items()
        if name in known
    ]
    return f'<dl class="cards">{"".join(cards)}</dl>' if cards else ""
