"""The HTML report in a real browser: it is complete, loads no external resources and fits the window."""

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest

from netsim.__main__ import main
from netsim.results.chart import Axis, Figure, Panel, Series, read, svg
from netsim.results.comparison import leaves
from netsim.results.page import NAME, page, write
from netsim.scenario_kinds import KINDS
from netsim.scenarios import SCENARIOS
from tests.browser import browser
from tests.netsim.command_lines import QUICK, SHORT_EPOCHS

pytestmark = pytest.mark.component

LOOK: Final = """
const ids = [...document.querySelectorAll("[id]")].map(one => one.id);
const chart = document.querySelector("svg.chart")
const answer = []
if (chart) {
  const place = chart.getBoundingClientRect()
  const middle = { clientX: place.left + place.width / 2, clientY: place.top + place.height / 2 }
  chart.dispatchEvent(new PointerEvent("pointermove", middle))
  answer.push(chart.parentElement.querySelector("output").textContent)
  for (const key of ["ArrowRight", "ArrowLeft"]) {
    chart.dispatchEvent(new KeyboardEvent("keydown", { key }))
    answer.push(chart.parentElement.querySelector("output").textContent)
  }
}
const drawn = [...document.querySelectorAll("figure svg")].map(one => one.getBoundingClientRect());
const find = name => document.querySelector(`.player ${name}`)
const played = []
if (find("canvas")) {
  const told = () => played.push(find(".now").textContent)
  find("input").value = find("input").max
  find("input").dispatchEvent(new Event("input"))
  told()
  const place = find(".net").getBoundingClientRect()
  const over = { clientX: place.left + place.width / 2, clientY: place.top + place.height / 2 }
  find(".net").dispatchEvent(new PointerEvent("pointermove", over))
  played.push(find(".node").textContent)
}
return {
  played,
  title: document.title,
  answer: document.querySelector(".answer").innerText,
  broke: document.querySelector(".answer").classList.contains("broke"),
  figures: drawn.length,
  seen: drawn.filter(one => one.height > 100 && one.width > 300).length,
  loaded: performance.getEntriesByType("resource").length,
  twice: ids.length - new Set(ids).size,
  fits: document.documentElement.scrollWidth <= document.documentElement.clientWidth,
  held: document.querySelectorAll("li.held").length,
  open: document.querySelectorAll("li.open").length,
  text: document.body.innerText,
  pointed: answer,
  cards: Object.fromEntries([...document.querySelectorAll("[data-name]")].map(one => [one.dataset.name, one.innerText])),
}
"""  # noqa: E501


async def inspect_report(path: Path) -> dict[str, Any]:
    async with browser("webkit") as shown:
        await shown.show(path)
        stepped = []
        if await shown.run("return !!document.querySelector('.player canvas')"):
            for button in (".next", ".on", ".back"):
                await shown.press(f".player {button}")
                stepped.append(await shown.run("return document.querySelector('.player .now').textContent"))
        report: dict[str, Any] = await shown.run(LOOK)
    return report | {"played": stepped + report["played"]}


@pytest.mark.usefixtures("without_png")
@pytest.mark.extended
async def test_report_is_self_contained(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "bootstrap", *QUICK, "--out", str(tmp_path), "--json"]) == 0
    numbers = json.loads(capsys.readouterr().out)
    seen = await inspect_report(tmp_path / NAME)
    assert seen["title"] == "bootstrap: 8 nodes, seed 1"
    assert (seen["answer"], seen["broke"]) == ("Every invariant held.", False)
    assert seen["figures"] == seen["seen"] == len([*tmp_path.glob("*.svg")]) == 7
    assert (seen["loaded"], seen["twice"], seen["fits"]) == (0, 0, True)
    assert (seen["held"] > 3, seen["open"]) == (True, 0)
    pointed, right, left = seen["pointed"]
    assert re.fullmatch(r"seconds until a node has the entry \S+: arrived \S+ \(% of deliveries\)", pointed)
    assert pointed == left != right
    known = dict(leaves(numbers))
    assert seen["cards"] == {name: metric.format(known[name]) for name, metric in KINDS["overlay"].decides.items()}
    *_, on, back, end, node = seen["played"]
    assert on != back
    last = f"directory entry {numbers['messages']} has reached {numbers['up']} nodes"
    assert f"{numbers['up']} of 8 nodes online · {last}" in end
    assert re.fullmatch(r"node \d+: online, (the origin|received it from node \d+ .* after the first)", node)
    assert numbers["command"] in seen["text"]
    assert numbers["digest"] in seen["text"]
    assert f"{numbers['look_ups_found']} of {numbers['look_ups']} lookups find their node." in seen["text"]
    assert "Model" in seen["text"]


@pytest.mark.usefixtures("without_png")
@pytest.mark.extended
async def test_multi_seed_report_shows_confidence_intervals(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "agree-steady", "--nodes", "4", *SHORT_EPOCHS, "--seeds", "2", "--out", str(tmp_path)]) == 0
    assert str(tmp_path / NAME) in capsys.readouterr().out
    seen = await inspect_report(tmp_path / NAME)
    assert seen["title"] == "agree-steady: 4 nodes, seeds 1 to 2"
    assert "95 % interval" in seen["text"]
    assert seen["text"].count("lucid-netsim run agree-steady") == 2
    links = re.findall(r'href="(.*?)"', (tmp_path / NAME).read_text())
    assert len(links) == 2
    assert all((tmp_path / link).exists() for link in links)


@pytest.mark.usefixtures("without_png")
@pytest.mark.extended
async def test_comparison_shows_two_runs_on_same_axes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    runs = [tmp_path / "a", tmp_path / "b"]
    for run, nodes in zip(runs, ("3", "5"), strict=True):
        assert main(["run", "agree-steady", "--nodes", nodes, *SHORT_EPOCHS, "--out", str(run)]) == 0
    assert main(["compare", *map(str, runs), "--out", str(tmp_path / "both")]) == 0
    assert str(tmp_path / "both" / NAME) in capsys.readouterr().out
    seen = await inspect_report(tmp_path / "both" / NAME)
    assert (seen["title"], seen["figures"], seen["fits"]) == ("agree-steady, side by side", 6, True)
    assert "differs: nodes: 3 and 5" in seen["text"]
    mine, other = ({one.name: one for one in read(run)} for run in runs)
    pairs = ((mine, other), (other, mine))
    drawn = [svg(one["spread"], [two["spread"]]) for one, two in pairs]
    ends = [re.findall(r'"boxes":\[.*\]\}\]', one) for one in drawn]
    assert ends[0] == ends[1] != []
    (runs[1] / "theirs.svg").write_text("<svg><metadata>\n <rdf:RDF/></metadata></svg>")
    assert main(["compare", *map(str, runs), "--out", str(tmp_path / "both")]) == 0
    (runs[1] / "spread.svg").write_text('<svg><metadata>{"name": "spread"}</metadata></svg>')
    assert main(["compare", *map(str, runs), "--out", str(tmp_path / "both")]) == 3
    assert f"a chart in {runs[1]} is damaged" in capsys.readouterr().err
    assert main(["compare", *map(str, runs), "--out", str(runs[0])]) == 2
    assert "contains the report of another run" in capsys.readouterr().err


def test_report_states_failure_or_interruption_and_escapes_text(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", "bootstrap", *QUICK, "--json"]) == 0
    held: dict[str, Any] = json.loads(capsys.readouterr().out)
    broken = {"check": "LookUps", "sentence": "1 < 2 & <b>3</b>", "now": 1, "node": -1}
    base = {**held, "ok": False, "broken": broken, "digest": "<i>"}
    made = page(base, [])
    assert "Failed: LookUps: 1 &lt; 2 &amp; &lt;b&gt;3&lt;/b&gt;." in made
    assert "<li>trace &lt;i&gt;</li>" in made
    assert 'class="open"' in made
    assert "<figure" not in made
    assert "interrupted" in page({**base, "partial": True}, [])
    assert "Failed: see the evidence" in page({**base, "broken": None}, [])
    many = {**base, "runs": [base], "seeds": [1], "figures": {}, "broken": {"1": "LookUps"}}
    assert "Failed: LookUps with seed 1" in page(many, [])
    hostile = Series("</metadata><script>", "line", [(0, 1)])
    panel = Panel(Axis("<u>"), Axis("&amp;"), (hostile, hostile))
    (tmp_path / "one.svg").write_text(svg(Figure("one", "</svg><b>", "<i>says", (panel,))))
    (tmp_path / "other.svg").write_text('<svg><g id="not ours"/></svg>')
    drawn = write(tmp_path, base).read_text()
    assert read(tmp_path)[0].panels[0].series[0].label == "</metadata><script>"
    assert "<figcaption>&lt;i&gt;says.</figcaption>" in drawn
    assert not re.search(r"</metadata><script>|<b>|<i>|<u>|not ours", drawn)


def test_report_mentions_planned_faults_and_shows_long_times_with_units(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "bootstrap", *QUICK, "--json"]) == 0
    numbers: dict[str, Any] = json.loads(capsys.readouterr().out)
    crash = "crash: node = 0, at = 43200000, down_ms = 2500, torn = "
    made = page({**numbers, "faults": [crash], "options": {}, "look_up_ms": 14_281_489}, [])
    assert "This run has 1 planned fault, listed below." in made
    assert "<li>crash: node = 0, at = 12 h 0 m, down = 2.5 s</li>" in made
    assert 'data-name="look_up_ms">3 h 58 m</b>' in made
    assert "<h2>Options</h2>" not in made


def test_terminal_table_matches_html_table(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "poot-baseline", "--nodes", "20", "--minutes", "1800", "--out", str(tmp_path)]) == 0
    shown = next(line for line in capsys.readouterr().out.splitlines() if line.startswith("  upper tenth  "))
    cells = re.split(r" {2,}", shown.strip())
    assert len(cells) == 12
    row = "".join(f"<td{' class=n' if column > 1 else ''}>{cell}</td>" for column, cell in enumerate(cells))
    assert f"<tr>{row}</tr>" in (tmp_path / NAME).read_text()


@pytest.mark.parametrize("kind", sorted({one.kind for one in SCENARIOS.values()}))
def test_every_scenario_kind_writes_html_report(kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = {
        "overlay": ["bootstrap", *QUICK],
        "siege": ["gossip-calm", "--nodes", "10", "--option", "rate=10"],
        "agreement": ["agree-steady", "--nodes", "3", "--minutes", "360"],
        "economy": ["poot-baseline", "--nodes", "20", "--minutes", "1800"],
        "leases": ["leases", "--minutes", "43200"],
        "durability": [
            "durability",
            "--nodes",
            "20",
            "--minutes",
            "17280",
            "--option",
            "chunks=4",
            "--option",
            "liars=0",
        ],
    }[kind]
    main(["run", *words, "--out", str(tmp_path)])
    assert f"report: {tmp_path / NAME}" in capsys.readouterr().out
    assert "<h2>Invariants</h2>" in (tmp_path / NAME).read_text()
