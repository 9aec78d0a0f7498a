"""The report of a what-if forecast as JSON, terminal lines and HTML: the description, estimates and warnings."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from netsim.catalogue import named
from netsim.forecast.description import NetworkDescription
from netsim.forecast.estimates import Answer
from netsim.forecast.parts import Part, deviations
from netsim.network_rules import network_command
from netsim.replicas.loss_estimate import REPAIRS_NEEDED
from netsim.results.lines import SummaryTable, lines_of
from netsim.results.page import NAME, TESTNET, document, render_list, render_table, render_testnet, text
from netsim.results.verdict import UNPROVEN, describe_affected, sum_affected
from netsim.scenario_kinds import KINDS
from pipeline import durable

FILE: Final = "what-if.json"
LABELS: Final[Mapping[str, str]] = {
    "a chunk cannot be read, and is not lost": "chunk temporarily unreadable",
    "time to a new copy": "repair time",
    "finality behind": "finality lag",
    "finality behind, at the most": "finality lag, maximum",
    "blocks by the Server": "blocks by the first founder",
    "traffic of gossip, look-ups, directory": "traffic of gossip, lookups, peer directory",
    "traffic of sessions taken in": "traffic of incoming replicas",
    "audit traffic in all": "all audit and witness traffic",
    "traffic in all": "total traffic",
    "traffic in all, in the mean": "mean traffic rate",
    "room in blocks that sessions take": "block space used by sessions",
    "credits": "rewards",
    "credits, median node": "rewards, median node",
    "HOURs": "epochs",
    "hours a year": "hours per year",
    "a chunk-year": "per chunk-year",
    "a session-year": "per session-year",
    "GB in a node-year": "GB per node-year",
    "GB a node-year": "GB per node-year",
    "GB a node": "GB per node",
    "kB/s a node": "kB/s per node",
    "LUCID a node-year": "LUCID per node-year",
}
"""Display labels for the names and units of estimates. The keys identify them in JSON output and must not change."""


def numbers(
    network: NetworkDescription,
    played: Sequence[Part],
    runs: Mapping[str, Sequence[Mapping[str, Any]]],
    answers: Sequence[Answer],
) -> dict[str, Any]:
    """Return the whole forecast as JSON data."""
    broken = [
        f"{part.name}, seed {run['seed']}: {run['broken']['check']}: {run['broken']['sentence']}"
        for part in played
        for run in runs[part.name]
        if run["broken"] and run["broken"]["check"] not in UNPROVEN
    ]
    affected = {part.name: sum_affected(runs[part.name]) for part in played}
    doubts = [f"{_label(one.name)}: {one.doubt}" for one in answers if one.doubt] + _missing_events(network, runs)
    is_decided = not doubts or any(one.verdict for one in answers)
    return {
        "network": asdict(network),
        "stored_gb": round(network.stored_gb, 3),
        "assumed": deviations(network),
        "seeds": [run["seed"] for run in next(iter(runs.values()))],
        "ok": not broken and is_decided,
        "doubts": doubts,
        "network_create": network_command(network.rules | network.version | network.storage),
        "retention_command": network.retention_command,
        "broken": broken,
        "answers": [{**one._asdict(), "value": one.value._asdict()} for one in answers],
        "parts": [
            {
                "name": part.name,
                "scenario": part.words[0],
                "nodes": part.nodes,
                "affected": affected[part.name],
                "commands": [run["command"] for run in runs[part.name]],
                "digests": [run["digest"] for run in runs[part.name]],
                "cpu_s": round(sum(run["cpu_s"] for run in runs[part.name]), 1),
            }
            for part in played
        ],
    }


def _missing_events(network: NetworkDescription, runs: Mapping[str, Sequence[Mapping[str, Any]]]) -> list[str]:
    """Return a doubt for each part that did not experience what the description asks for, in all seeds together."""
    doubts = []
    if network.availability < 100:
        parts = [part for part in ("durability", "consensus") if not sum_affected(runs[part])["events"]["crashes"]]
        doubts += [f"{part}: no node went offline: raise --seeds" for part in parts]
    repairs = sum(run["repairs"] for run in runs["durability"])
    if (network.departure or network.disk_failure or network.shocks) and repairs < REPAIRS_NEEDED:
        doubts.append(f"durability: {repairs} repairs are too few to estimate the loss: raise --seeds")
    return doubts


def _describe_parts(forecast: Mapping[str, Any]) -> list[str]:
    return [f"{part['name']}: {describe_affected(part['affected'])} (in all seeds)" for part in forecast["parts"]]


def format_summary(forecast: Mapping[str, Any]) -> list[str]:
    """Return the lines for the terminal."""
    network = forecast["network"]
    seeds = len(forecast["seeds"])
    rows = [("", "expected", "95 % interval", "unit"), *(_row(answer) for answer in forecast["answers"])]
    smaller = [f"{part['name']} {part['nodes']}" for part in forecast["parts"] if part["nodes"] < network["nodes"]]
    return lines_of(
        [
            f"{network['nodes']:,} nodes as described, {seeds} seed{'s' if seeds > 1 else ''}: {answer(forecast)}",
            SummaryTable(rows, frozenset({0, 3})),
            *list_warnings(forecast),
            *(f"inconclusive: {doubt}" for doubt in forecast["doubts"]),
            *_describe_parts(forecast),
            *forecast["assumed"],
            *(
                [f"simulated with fewer nodes than described (use --whole for all): {', '.join(smaller)}"]
                if smaller
                else []
            ),
            f"each member sets the retention: {forecast['retention_command']}",
            f"{TESTNET}: {forecast['network_create']}",
        ]
    )


def list_warnings(forecast: Mapping[str, Any]) -> list[str]:
    """Return the warnings and invariant violations."""
    wanting = [f"{_label(answer['name'])}: {answer['verdict']}" for answer in forecast["answers"] if answer["verdict"]]
    return wanting + [f"failed: {sentence}" for sentence in forecast["broken"]]


def answer(forecast: Mapping[str, Any]) -> str:
    """Return the outcome as a short phrase."""
    if forecast["broken"]:
        return "an invariant was violated: see below"
    wanting = len(list_warnings(forecast))
    if forecast["doubts"] and not wanting:
        return "INCONCLUSIVE: too few samples"
    return (
        f"{wanting} of these estimates {'is' if wanting == 1 else 'are'} not acceptable"
        if wanting
        else "all estimates are acceptable"
    )


def _label(name: str) -> str:
    return LABELS.get(name, name)


def _row(one: Mapping[str, Any]) -> tuple[str, str, str, str]:
    value = one["value"]
    mean, low, high = (format_number(value[name]) for name in ("mean", "low", "high"))
    between = "" if value["high"] <= value["low"] else f"{low} … {high}" if value["low"] else f"below {high}"
    return _label(one["name"]), mean if value["mean"] else "none seen", between, _label(one["unit"])


def format_number(value: float) -> str:
    """Format a number with three significant digits, without an exponent if it is large."""
    return f"{float(f'{value:.3g}'):,.0f}" if abs(value) >= 1_000 else f"{value:.3g}"


def write(folder: Path, forecast: Mapping[str, Any], html: str) -> Path:
    """Write the JSON file and the HTML page. Raise OSError if writing fails."""
    folder.mkdir(parents=True, exist_ok=True)
    durable.write(folder / FILE, json.dumps(forecast, indent=1, ensure_ascii=False).encode() + b"\n")
    path = folder / NAME
    durable.write(path, html.encode())
    return path


def page(forecast: Mapping[str, Any]) -> str:
    """Render the forecast as a self-contained HTML page."""
    title = f"What if: {forecast['network']['nodes']:,} nodes"
    wanting = list_warnings(forecast)
    rows = [(*_row(answer), answer["source"]) for answer in forecast["answers"]]
    kinds = dict.fromkeys(named(part["scenario"]).kind for part in forecast["parts"])
    commands = [command for part in forecast["parts"] for command in part["commands"]]
    style = " broke" if wanting or forecast["doubts"] else ""
    head = ("", "expected", "95 % interval", "unit", "source")
    return document(
        title,
        [
            f"<h1>{text(title)}</h1>",
            f'<p class="answer{style}">{text(answer(forecast).capitalize())}.</p>',
            *([render_list("Warnings", wanting)] if wanting else []),
            *([render_list("Inconclusive", forecast["doubts"])] if forecast["doubts"] else []),
            "<h2>Estimates</h2>" + render_table(head, rows),
            "<h2>Network description</h2>"
            + render_table(("key", "value"), [(k, str(v)) for k, v in forecast["network"].items()]),
            "<h2>Simulations</h2>"
            + render_table(("part", "nodes"), [(part["name"], str(part["nodes"])) for part in forecast["parts"]]),
            render_list("Evidence", _describe_parts(forecast)),
            render_testnet([forecast["network_create"], forecast["retention_command"]]),
            "<h2>Not modelled</h2>"
            + "".join(render_list(kind.capitalize(), KINDS[kind].model.leaves_out) for kind in kinds),
            f"<h2>Reproduce these runs</h2><pre>{text(chr(10).join(commands))}</pre>",
        ],
    )
