"""A run passes only if its subject happened and its samples suffice, and every report shows the evidence."""

import json
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from netsim import evidence
from netsim.__main__ import main
from netsim.catalogue import SCENARIOS
from netsim.consensus.scenarios import own_faults
from netsim.engine.faults import InvalidPlanError, Plan, parse
from netsim.replicas.durability import InvalidOptionsError
from netsim.results import png, sweep
from netsim.results.chart import Axis, Figure, Panel, Series, read, share_of, stroke_of, with_limits
from netsim.results.significance import share_interval, trials_needed
from netsim.scenario_kinds import Instrumentation, kind_of
from netsim.scenarios import UnknownScenarioError, recipe

pytestmark = pytest.mark.component

Run = Callable[..., tuple[int, dict[str, Any]]]
SHORT = ("--minutes", "30", "--option", "hour_slots=3", "--option", "report_slots=6")
"""Five epochs of three slots."""
OVERLAY = 'base = "bootstrap"\nnodes = 4\nminutes = 14\n[options]\nmessages = 5\nlook_ups = 80\n'


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.chdir(tmp_path)

    def simulate(*words: str) -> tuple[int, dict[str, Any]]:
        code = main(["run", *words, "--json"])
        return code, json.loads(capsys.readouterr().out.splitlines()[-1])

    return simulate


@pytest.mark.parametrize("name", SCENARIOS)
def test_at_club_sizes_a_scenario_is_refused_or_has_its_attackers_and_faults(name: str) -> None:
    scenario = SCENARIOS[name]
    for nodes in range(1, 8):
        try:
            what = recipe(scenario, nodes, 1, None, {"liars": "25"} if name == "durability" else {}, Plan())
            stage = kind_of(name).stage(what, (), Instrumentation())
        except (UnknownScenarioError, InvalidOptionsError) as error:
            assert "node" in str(error) or "in this run" in str(error), nodes  # noqa: PT017 - most sizes are valid
            continue
        if scenario.adversary is not None:
            assert any(node.make is not stage.world.make for node in stage.world.nodes), nodes
        if "crooked" in scenario.options:
            assert stage.measures.crooked, nodes
        if scenario.kind == "agreement" and {"crashes", "cuts", "clock steps"} & {*scenario.needs}:
            assert own_faults(what), nodes


@pytest.mark.parametrize(
    ("name", "fix"),
    [
        ("agree-equivocate", "crooked=25"),
        ("agree-dead", "dead=25"),
        ("agree-attrition", "lost=25"),
        ("spam", "adversaries=250"),
        ("eclipse", "adversaries=250"),
    ],
)
def test_share_below_one_node_is_refused_and_a_default_is_fitted(name: str, fix: str, run: Run) -> None:
    words = (name, "--nodes", "4", *(SHORT if name.startswith("agree") else ("--minutes", "14")))
    option, value = fix.split("=")
    for more in ((), ("--seeds", "2")):
        code, result = run(*words, *more, "--option", f"{option}=10")
        assert code == 2
        assert f"--option {fix}" in result["error"]
    code, result = run(*words)
    assert result["options"][option] == int(value)
    assert (code, result["verdict"], result["affected"]["nodes"]) == (0, "held", 1)


@pytest.mark.parametrize(
    ("words", "missing"),
    [
        (("agree-dead", *SHORT, "--option", "dead=0"), "crashes"),
        (("agree-churn", *SHORT, "--option", "down=0"), "crashes"),
        (("agree-partition", *SHORT, "--option", "share=0"), "cuts"),
        (("agree-skew", *SHORT, "--option", "skew=0"), "clock steps"),
        (("agree-slow", *SHORT, "--option", "share=0"), "slow links"),
        (("agree-equivocate", *SHORT, "--option", "crooked=0"), "proven equivocations"),
        (("club-clocks", *SHORT, "--option", "wrong=0"), "clock steps"),
        (("club-changes", *SHORT, "--option", "guests=0", "--option", "dismissed=0"), "changes of the voters"),
        (("club-grows", *SHORT, "--option", "founders=4"), "newcomers registered"),
        (("club-life", *SHORT), "planned faults"),
        (("spam", "--minutes", "14", "--option", "adversaries=0"), "hostile actions"),
        (("churn", "--minutes", "14", "--option", "rate=0"), "crashes"),
        (("burst", "--minutes", "17", "--option", "messages=0"), "deliveries"),
        (("durability", "--minutes", "1600", "--option", "liars=0", "--option", "departures=0"), "departures"),
        (("poot-wash", "--minutes", "1200", "--option", "owners=1", "--option", "share=0"), "rows in which"),
    ],
)
def test_run_without_its_subject_does_not_pass(words: tuple[str, ...], missing: str, run: Run) -> None:
    code, result = run(*words, "--nodes", "4")
    assert (code, result["ok"], result["verdict"]) == (1, False, "inconclusive")
    assert f"it had no {missing}" in result["broken"]["sentence"]


@pytest.mark.parametrize("name", [name for name, one in SCENARIOS.items() if one.kind == "economy" and one.needs])
def test_each_cheating_strategy_acts_in_a_club(name: str, run: Run) -> None:
    options = ("hour_slots=10", "era_hours=3", "report_slots=10", "share=25", "sessions=25")
    _, result = run(name, "--nodes", "4", "--minutes", "600", *(f"--option={option}" for option in options))
    assert all(result["affected"]["events"].values())
    assert {*SCENARIOS[name].needs} < {*result["affected"]["events"]}


@pytest.mark.parametrize(
    "faults",
    [
        'gone = [{nodes = [0, 1, 2, 3], at = "2m"}]',
        'churn = [{at = "2m", until = "121s", session_ms = "300d", down_ms = "1m"}]',
        'drift_clock = [{node = 3, at = "2m", ppm = 0}]',
        'full_disk = [{node = 3, at = "13m", for_ms = 1}]',
        'gone = [{nodes = [3], at = "2m"}]\nslow = [{nodes = [3], at = "3m", latency_ms = "1s"}]',
        'gone = [{nodes = [3], at = "2m"}]\nstep_clock = [{node = 3, at = "3m", delta_ms = "-5s"}]',
        'cut = [{name = "self", at = "2m", sources = [3], targets = [3]}]',
    ],
)
def test_fault_plan_without_effect_does_not_pass(faults: str, run: Run) -> None:
    Path("mine.toml").write_text(f"{OVERLAY}[faults]\n{faults}\n")
    code, result = run("mine.toml")
    assert (code, result["verdict"]) == (1, "inconclusive")


@pytest.mark.parametrize("faults", ["", "crash = []"])
def test_empty_fault_plan_is_refused(faults: str, run: Run) -> None:
    Path("mine.toml").write_text(f"{OVERLAY}[faults]\n{faults}\n")
    code, result = run("mine.toml")
    assert code == 2
    assert "the fault plan is empty" in result["error"]


@pytest.mark.usefixtures("without_png")
def test_every_form_of_the_report_has_the_evidence_and_the_command(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("mine.toml").write_text(f'{OVERLAY}[[faults.crash]]\nnode = 3\nat = "2m"\ndown_ms = "20s"\n')
    assert main(["run", "mine.toml", "--out", "out"]) == 0
    for text in (capsys.readouterr().out, Path("out/report.md").read_text(), Path("out/report.html").read_text()):
        assert "affected nodes: 1; crashes: 1, lookups: 80" in text
        assert "successful lookups: 80 of 80, 95 % interval 95.42 to 100 %" in text
        assert "lucid-node network create testnet --mode sandbox" in text
    assert "<dt>Delivery time, median</dt>" in text
    assert run("mine.toml")[1]["faults"] == ["crash: node = 3, at = 120000, down_ms = 20000, torn = "]


def test_too_few_lookups_are_inconclusive_until_seeds_add_up(run: Run) -> None:
    words = ("bootstrap", "--nodes", "3", "--minutes", "14", "--option", "look_ups=30")
    code, result = run(*words)
    assert (code, result["look_ups_found"], result["broken"]["check"]) == (1, 30, "EnoughSamples")
    assert not [*Path().glob("*.tape")]
    code, result = run(*words, "--seeds", "2")
    assert (code, result["verdict"], result["broken"]) == (0, "held", {})
    assert result["affected"]["events"]["lookups"] == 60


@pytest.mark.parametrize(
    ("years", "lost", "repairs", "expected", "error", "status"),
    [
        (100, 0, 800, 3e-4, 1e-4, "held"),
        (3, 0, 100, 0.05, 0.01, "violated"),  # nothing is lost yet, but chunks often have only one copy
        (100, 3, 800, 3e-4, 1e-4, "violated"),  # the estimate is good, but chunks were lost
        (100, 1, 800, 1e-4, 1e-5, "inconclusive"),  # the count contradicts the estimate
        (1, 0, 5, 0.0, 0.0, "inconclusive"),
        (10, 0, 80, 8e-4, 4e-4, "inconclusive"),
    ],
)
def test_loss_verdict_uses_the_count_and_the_estimate(
    years: int, lost: int, repairs: int, expected: float, error: float, status: str
) -> None:
    result = {"chunk_years": years, "lost": lost, "repairs": repairs, "options": {"target_ppm": 1_000}}
    result |= {"lost_a_year_expected": expected, "lost_a_year_expected_error": error}
    assert [finding.status for finding in evidence.of_durability([result])] == [status]


def test_intervals_match_published_values() -> None:
    assert share_interval(81, 263) == pytest.approx((0.2553, 0.3662), abs=1e-4)  # Newcombe (1998), method 3
    assert share_interval(0, 20) == pytest.approx((0, 0.1611), abs=1e-4)
    assert trials_needed(0.95) == 59


@pytest.mark.parametrize(
    ("text", "ms"),
    [("4m", 240_000), ("1h30m", 5_400_000), ("1.5 s", 1_500), ("250ms", 250), ("0s", 0), ("-2m", -120_000)],
)
def test_fault_times_may_be_durations(text: str, ms: int) -> None:
    plan = "[[step_clock]]\nnode = 1\nat = {0}\ndelta_ms = {0}\n"
    assert parse(plan.format(f'"{text}"')) == parse(plan.format(ms))


@pytest.mark.parametrize("text", ["240", "soon", "4x", ""])
def test_duration_needs_a_known_unit(text: str) -> None:
    with pytest.raises(InvalidPlanError, match='or a duration such as "90s"'):
        parse(f'[[crash]]\nnode = 1\nat = "{text}"\n')


@pytest.mark.usefixtures("without_png")
def test_sweep_charts_the_result_against_the_option(run: Run) -> None:
    words = ("bootstrap", "--nodes", "3", "--minutes", "14")
    code, result = run(*words, "--option", "latency_ms=800,50", "--seeds", "2", "--out", "out")
    assert (code, result["option"], [point["value"] for point in result["points"]]) == (0, "latency_ms", [50, 800])
    fast, slow = (point["figures"]["delivery_ms.p50"]["mean"] for point in result["points"])
    assert slow > 4 * fast
    assert result["points"][0]["runs"][0]["digest"] == run(*words, "--option", "latency_ms=50")[1]["digest"]
    chart = next(figure for figure in read(Path("out")) if figure.title == "Delivery time, median").panels[0]
    assert (chart.x.label, chart.y.label) == ("latency_ms: median one-way latency in ms", "seconds")
    assert chart.series[0].points == [[50, pytest.approx(fast / 1_000)], [800, pytest.approx(slow / 1_000)]]
    assert "contains the report of another run" in run(*words, "--out", "out")[1]["error"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("dead=25,50", "slot_s=60,120", "rules=1,2"), "at most two options"),
        (("nodes=4,5",), "use --nodes 4,5"),
        (("rules=1,2.5",), "must be a whole number"),
        (("dead=25,25.0",), "different numbers such as"),
        (("slot_ms=60,000",), "different numbers such as"),
        (("dead=25,25",), "different numbers such as"),
        (("dead=10,50",), "less than one node"),
    ],
)
def test_invalid_sweep_is_refused_before_any_run(options: tuple[str, ...], message: str, run: Run) -> None:
    code, result = run("agree-dead", "--nodes", "4", "--out", "out", *(f"--option={option}" for option in options))
    assert code == 2
    assert message in result["error"]
    assert not Path("out").exists()


@pytest.mark.usefixtures("without_png")
def test_run_that_ends_as_finality_stalls_does_not_pass_and_charts_show_the_wait(run: Run) -> None:
    scenario = 'base = "agree-steady"\nnodes = 4\nminutes = 2\n[options]\nslot_s = 5\nhour_slots = 3\n'
    Path("late.toml").write_text(scenario + '[[faults.gone]]\nnodes = [1, 2, 3]\nat = "105s"\n')
    code, result = run("late.toml", "--out", "out")
    assert (code, result["verdict"], result["checkpoints_overdue"]) == (1, "inconclusive", 1)
    final, overdue = next(figure for figure in read(Path("out")) if figure.name == "finality").panels[0].series
    assert [sum(count for _, count in one.points) for one in (final, overdue)] == [result["checkpoints_final"], 1]


def test_sweep_runs_every_combination_of_sizes_and_two_options(run: Run) -> None:
    words = (
        "poot-baseline",
        "--minutes=90",
        "--option=hour_slots=3",
        "--option=era_hours=3",
        "--option=report_slots=6",
    )
    code, result = run(*words, "--nodes=4,3", "--option=away=0.5,30", "--option=rules=1,2")
    assert (code, result["verdict"]) == (0, "not judged")
    ran = [(point["nodes"], point["options"]["rules"], point["options"]["away"]) for point in result["points"]]
    assert ran == [*product((3, 4), (1, 2), (0.5, 30))]
    assert len({sweep.folder(Path(), point["settings"]) for point in result["points"]}) == 8
    panels = sweep.figures(result)[0].panels
    assert [panel.y.label.partition("with ")[2] for panel in panels] == [
        f"rules={rules}, nodes={nodes}" for nodes, rules, _ in ran[::2]
    ]


@pytest.mark.parametrize(
    "fault",
    ['gone = [{nodes = [2], at = "1h"}]', 'churn = [{at = "4m", until = "241s", session_ms = "300d", down_ms = "1m"}]'],
)
def test_fault_that_never_happens_is_not_hidden_by_another(fault: str, run: Run) -> None:
    Path("mine.toml").write_text(f'{OVERLAY}[faults]\ncrash = [{{node = 3, at = "2m", down_ms = "20s"}}]\n{fault}\n')
    code, result = run("mine.toml")
    assert (code, result["verdict"], len(result["faults_skipped"])) == (0, "not judged", 1)


def test_every_kind_of_series_in_a_sweep_is_drawn_as_png(tmp_path: Path) -> None:
    series = (
        Series("mean", "linked dots", [(1, 2), (2, 500)]),
        Series("violated", "dots", [(3, 900)]),
        Series("95 % interval", "ranges", [(1, 1), (1, 3), (2, 400), (2, 600)]),
    )
    panels = tuple(Panel(Axis("option"), axis, series) for axis in (Axis("s", 0), Axis("s", is_log=True)))
    png.draw(tmp_path, [Figure("sweep", "title", "caption", panels)])
    assert (tmp_path / "sweep.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.usefixtures("without_png")
def test_sweep_marks_the_values_that_failed(run: Run) -> None:
    fast = ("--option", "slot_s=5", "--option", "hour_slots=3", "--option", "dead=20,60")
    assert run("agree-dead", "--nodes", "5", "--minutes", "4", *fast, "--out", "out")[0] == 1
    chart = next(figure for figure in read(Path("out")) if figure.title == "Time to finality, median")
    assert [(one.label, one.points[0][0]) for one in chart.panels[0].series] == [("mean", 20), ("violated", 60)]


@pytest.mark.usefixtures("without_png")
def test_consensus_charts_keep_short_delays_and_equal_lines_visible(run: Run) -> None:
    run("agree-partition", "--nodes", "4", *SHORT, "--out", "out")
    charts = {figure.name: figure for figure in read(Path("out"))}
    spread = with_limits(charts["spread"].panels[0])
    median_s = next(seconds for seconds, share in spread.series[0].points if share >= 50)
    assert spread.x.high is not None
    assert spread.x.high > 100 * median_s
    assert share_of(spread.x, median_s) > 0.05
    assert len({stroke_of(charts["timeline"].panels[1], number) for number in range(3)}) == 3


def test_sweep_charts_show_small_losses_and_compare_within_one_curve(run: Run) -> None:
    options = ("--option=chunks=1", "--option=copies=3,5", "--option=departures=20,50")
    _, result = run("durability", "--nodes=8", "--minutes=1560", *options)
    charts = {chart.title: chart for chart in sweep.figures(result)}
    assert [charts[title].panels[0].y.is_log for title in ("Lost", "Expected loss")] == [False, True]
    assert charts["Expected loss"].says.count("departures=20") == 2
    for point in result["points"][:2]:
        del point["figures"]["lost"]
    lost = next(chart for chart in sweep.figures(result) if chart.title == "Lost")
    assert [panel.y.label for panel in lost.panels] == ["chunks, with departures=50"]
