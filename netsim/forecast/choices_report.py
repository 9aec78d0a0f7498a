"""The comparison of a club's choices as terminal lines and as an HTML page with charts."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consensus.params import RULES_4
from netsim.consensus.promises import CREDIT_TOLERANCE
from netsim.forecast.report import format_number
from netsim.results.chart import COLOURS, Axis, Figure, Panel, Series
from netsim.results.lines import SummaryTable, format_table
from netsim.results.page import document, render_chart_grid, render_charts, render_list, render_table, text
from netsim.results.run import capitalise

Row = Mapping[str, Any]
NEAR: Final = 0.9
"""The share of a limit above which the chance of a few seeds can decide whether it is met."""
PREPARATION: Final = (
    "Each node needs `lucid-node init` first, and `lucid-node run` once it has created or joined the network.",
    "For real use, give the network your own name and --mode mainnet. Neither can be changed later.",
)
REMARKS: Final = (
    "$LINK is the invitation, and $ID2 the ID that the status command shows on node 2.",
    "An epoch is an hour on mainnet, and limits the admissions. New voters must stay online for a few epochs.",
    "The last command deletes each recording at that age. To keep them longer, set kept_days and forecast again.",
    "Expect two notices: RetentionDue a day before a deletion, and NodeDown when a computer has been off.",
)


class _TableSection(NamedTuple):
    """A table, the origin of its figures, and the sentences below it."""

    title: str
    source: str
    table: SummaryTable
    notes: list[str]


def _count(number: int, subject: str) -> str:
    return f"{number} {subject.removesuffix('s' * (number == 1))}"


def _best(forecast: Row, subject: str) -> Row:
    rows: list[Row] = forecast[subject]
    return next(row for row in rows if row[subject] == forecast["best"][subject])


def _who(row: Row) -> str:
    return ", ".join(f"{count} × {name}" for name, count in row["groups"].items())


def answer(forecast: Row) -> str:
    """Return the recommendation as a phrase."""
    if forecast["broken"]:
        return f"an invariant was violated: {'; '.join(forecast['broken'])}"
    voters, copies = _best(forecast, "voters"), _best(forecast, "copies")
    choice = f"{_count(voters['voters'], 'voters')} ({_who(voters)}) and {copies['copies']} copies"
    if forecast["suffices"]:
        return f"choose {choice}"
    return f"no choice suffices. The closest is {choice}, but {'; '.join(voters['shortfalls'] + copies['shortfalls'])}"


def _verdict(forecast: Row, subject: str, row: Row) -> str:
    if row is _best(forecast, subject):
        return "closest" if row["shortfalls"] else "best"
    return "falls short" if row["shortfalls"] else "suffices"


def _shortfalls(forecast: Row, subject: str) -> Iterator[str]:
    """Yield each reason once, with the choices to which it applies."""
    rows = forecast[subject]
    for reason in dict.fromkeys(reason for row in rows for reason in row["shortfalls"]):
        yield f"{subject} {', '.join(str(row[subject]) for row in rows if reason in row['shortfalls'])}: {reason}"


def _voters_section(forecast: Row) -> _TableSection:
    head = ("voters", "", "from", "median", "95 %", "longest", "no quorum", "may fail")
    rows = [
        (
            str(row["voters"]),
            _verdict(forecast, "voters", row),
            _who(row),
            *(f"{hours:.1f} h" for hours in row["finality_hours"].values()),
            f"{row['no_quorum_hours_a_week']:.0f} h a week",
            str(row["spare_voters"]) if row["spare_voters"] >= 0 else "-",
        )
        for row in forecast["voters"]
    ]
    notes = [
        "may fail: the voters that can fail at the worst hour of the week, or - if there is no quorum then",
        *_shortfalls(forecast, "voters"),
    ]
    target_h = forecast["targets"]["finality_hours"]
    if NEAR * target_h < _best(forecast, "voters")["finality_hours"]["p95"] <= target_h:
        notes.append(f"the chosen voters are close to the target of {target_h:g} hours: check with more --seeds")
    if forecast["best"]["voters"] == 1:
        notes.append("everyone must trust a single voter: store its key export on another machine")
    source = "Simulated. The last two columns are calculated from the voters' hours."
    return _TableSection("Time to finality", source, SummaryTable([head, *rows], frozenset({1, 2})), notes)


def _format_loss(ppm: float) -> str:
    return "under 0.001" if 0 < ppm < 0.001 else format_number(ppm)


def _copies_section(forecast: Row) -> _TableSection:
    head = ("copies", "", "placed", "cannot be fetched", "repair", "lost per million")
    rows = [
        (
            str(row["copies"]),
            _verdict(forecast, "copies", row),
            f"{row['placed']:.1f}",
            f"{row['unfetchable_hours']:,.0f} h a year" if row["unfetchable_hours"] else "not seen",
            f"{row['repair_hours']:.0f} h",
            f"{_format_loss(row['lost_ppm'])} a year",
        )
        for row in forecast["copies"]
    ]
    notes = [
        *_shortfalls(forecast, "copies"),
        "the loss assumes honest members and few coincidences, so keep a backup as well",
        "repairs and traffic come from one departure and a few chunks per seed, so they vary by chance",
    ]
    holders = sum(group["nodes"] for group in forecast["groups"] if group["disk_gb"])
    if crowded := [str(row["copies"]) for row in forecast["copies"] if row["copies"] >= holders - 1]:
        notes.append(f"copies {', '.join(crowded)}: every member holds a copy, so a repair waits for a new member")
    if _best(forecast, "copies")["unfetchable_hours"]:
        notes.append("a recording waits while all holders of any one chunk are off; a node that stays on helps")
    else:
        notes.append("not seen: rare outages need more --seeds; a node counts as always on after a day to a week")
    source = "Simulated. The loss, and the lines' part of the repair time, are calculated."
    return _TableSection("One-hour recordings", source, SummaryTable([head, *rows], frozenset({1})), notes)


def _unexpected_traffic(forecast: Row) -> Iterator[str]:
    """Explain why a group's traffic falls although the copies rise, if it does."""
    for at, group in enumerate(forecast["groups"]):
        traffic = [row["groups"][at]["traffic_gb_a_month"] for row in forecast["copies"]]
        if traffic != sorted(traffic):
            yield (
                f"group {group['name']} moves more with fewer copies: it held or repaired more in those runs. "
                "Repairs vary by chance, so check with more --seeds"
            )


def _groups_section(forecast: Row) -> _TableSection:
    head = ("group", "online", "copies", "disk", "traffic in and out", "while online")
    rows = [
        (
            group["name"],
            f"{group['availability']:g} % of {group['hours_a_week']:.0f} h a week",
            str(row["copies"]),
            f"{format_number(row['groups'][at]['disk_gb'])} of {group['disk_gb']:,} GB",
            f"{format_number(row['groups'][at]['traffic_gb_a_month'])} GB a month",
            f"{format_number(row['groups'][at]['kb_s'])} kB/s",
        )
        for at, group in enumerate(forecast["groups"])
        for row in forecast["copies"]
    ]
    network = forecast["network"]
    replaced = f"after {network['replace_days']:g} days" if network["replace_days"] else "at once"
    notes = [
        *(
            f"group {group['name']} needs nearly all of its line of {group['line_kb_s']:,} kB/s"
            for group, costs in zip(forecast["groups"], _best(forecast, "copies")["groups"], strict=True)
            if NEAR * group["line_kb_s"] < costs["kb_s"] <= group["line_kb_s"]
        ),
        *_unexpected_traffic(forecast),
        f"each node also stores the chain, which grows by {format_number(forecast['chain_gb_a_year'])} GB a year",
        (
            f"recordings are kept for {network['kept_days']} days, and {network['departure']:g} % of the members leave "
            f"each month and are replaced {replaced}"
        ),
        *forecast["assumed"],
    ]
    source = "The disk is simulated. The traffic is calculated from it and from the simulated repairs."
    return _TableSection("Each node's costs", source, SummaryTable([head, *rows], frozenset({0, 1})), notes)


def _percent(share: float | None) -> str:
    return "-" if share is None else f"{100 * share:.0f} %"


def _credit_section(forecast: Row) -> _TableSection:
    credit = forecast["credit"]
    head = ("group", "work", "credit", "slots", "work credited", "voters", "votes cast")
    rows = [
        (
            group["name"],
            *(_percent(group[name]) for name in ("share_work", "share_credit", "share_slots", "credited")),
            str(group["voters"]),
            _percent(group["votes_cast"]),
        )
        for group in credit["groups"]
    ]
    remedy = "set rules = 4" if credit["rules"] < RULES_4 else "it needs longer hours, or witnesses that share them"
    notes = [
        "work is storage times hours; work, credit and slots are the whole group's share of the network's",
        "nodes that stay on also get the slots of those that sleep; a voter can cast one vote per epoch",
        *(
            f"group {group['name']} is credited with only {_percent(group['credited'])} of its work: {remedy}"
            for group in credit["groups"]
            if group["credited"] is not None and group["credited"] < 1 - CREDIT_TOLERANCE
        ),
    ]
    source = f"Simulated for the chosen voters and copies, under rules {credit['rules']}."
    return _TableSection("Credit, slots and votes", source, SummaryTable([head, *rows], frozenset({0})), notes)


def _sections(forecast: Row) -> list[_TableSection]:
    sections = [_voters_section(forecast), _copies_section(forecast), _groups_section(forecast)]
    return [*sections, _credit_section(forecast)] if "credit" in forecast else sections


def format_summary(forecast: Row) -> list[str]:
    """Return the lines for the terminal."""
    lines = [f"{forecast['network']['nodes']} nodes, {_count(len(forecast['seeds']), 'seeds')}: {answer(forecast)}"]
    for section in _sections(forecast):
        lines += ["", f"{section.title}. {section.source}"]
        lines += [f"  {line}" for line in (*format_table(section.table), *section.notes)]
    lines += ["", "To create this network:", *(f"  {remark}" for remark in PREPARATION)]
    for step in forecast["steps"]:
        lines += [f"  {step['on']}:", f"    {step['command']}"]
    return [*lines, *(f"  {remark}" for remark in REMARKS)]


def _bars(rows: Sequence[Row], subject: str, unit: str, value: Callable[[Row], float]) -> tuple[Panel]:
    points = [(float(at), value(row)) for at, row in enumerate(rows)]
    series = Series("", "bars", points, tuple(f"{height:,.{1 if height < 100 else 0}f}" for _, height in points))
    return (Panel(Axis(subject, names=tuple(str(row[subject]) for row in rows)), Axis(unit, 0), (series,)),)


def _by_group(forecast: Row, unit: str, key: str) -> tuple[Panel, ...]:
    series = [
        Series(group["name"], "linked dots", [(row["copies"], row["groups"][at][key]) for row in forecast["copies"]])
        for at, group in enumerate(forecast["groups"])
    ]
    starts = range(0, len(series), COLOURS)
    return tuple(Panel(Axis("copies"), Axis(unit, 0), tuple(series[start : start + COLOURS])) for start in starts)


def _figures(forecast: Row) -> list[Figure]:
    voters, copies = _best(forecast, "voters"), _best(forecast, "copies")
    chosen = f"with {copies['copies']} copies"
    losses = Series(
        "", "linked dots", [(row["copies"], row["lost_ppm"]) for row in forecast["copies"] if row["lost_ppm"]]
    )
    busiest = max(copies["groups"], key=lambda group: group["traffic_gb_a_month"])
    return [
        Figure(
            "finality",
            "Time to finality",
            f"with {_count(voters['voters'], 'voters')}, 95 % of the checkpoints are final within "
            f"{voters['finality_hours']['p95']:.1f} hours",
            _bars(forecast["voters"], "voters", "hours, 95th percentile", lambda row: row["finality_hours"]["p95"]),
        ),
        Figure(
            "fetching",
            "A recording cannot be fetched",
            f"{chosen}, a recording cannot be fetched for {copies['unfetchable_hours']:,.0f} hours a year",
            _bars(forecast["copies"], "copies", "hours a year", lambda row: row["unfetchable_hours"]),
        ),
        Figure(
            "loss",
            "Lost recordings, by formula",
            f"{chosen}, {_format_loss(copies['lost_ppm'])} recordings in a million are lost each year",
            (Panel(Axis("copies"), Axis("per million and year", is_log=True), (losses,), empty="nothing fails"),),
        ),
        Figure(
            "disk",
            "Disk space for replicas",
            f"{chosen}, a node stores up to {format_number(max(group['disk_gb'] for group in copies['groups']))} GB",
            _by_group(forecast, "GB per node", "disk_gb"),
        ),
        Figure(
            "traffic",
            "Traffic in and out",
            f"{chosen}, a node moves up to {format_number(busiest['traffic_gb_a_month'])} GB a month",
            _by_group(forecast, "GB per node and month", "traffic_gb_a_month"),
        ),
    ]


def page(forecast: Row) -> str:
    """Render the comparison as a self-contained HTML page."""
    title = f"What if: a club of {forecast['network']['nodes']} nodes"
    style = "" if forecast["suffices"] and forecast["ok"] else " broke"
    parts = [
        f"<h1>{text(title)}</h1>",
        f'<p class="answer{style}">{text(capitalise(answer(forecast)))}.</p>',
        render_chart_grid(render_charts(_figures(forecast))),
    ]
    for section in _sections(forecast):
        head, *rows = section.table.rows
        parts += [f"<h2>{text(section.title)}</h2><p>{text(section.source)}</p>"]
        parts += [render_table(head, rows, max(section.table.words) + 1)]
        parts += [render_list("Notes", section.notes)] if section.notes else []
    parts += ["<h2>Create this network</h2>", f"<p>{text(' '.join(PREPARATION))}</p>"]
    parts += [f"<p>{text(capitalise(step['on']))}:</p><pre>{text(step['command'])}</pre>" for step in forecast["steps"]]
    return document(title, [*parts, f"<p>{text(' '.join(REMARKS))}</p>"])
