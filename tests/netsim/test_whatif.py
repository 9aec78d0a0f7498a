"""The `what-if` command: validation of the network description, formulas and end-to-end runs."""

import json
import sys
import tomllib
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

import pytest
from hypothesis import example as explicit_example
from hypothesis import given
from hypothesis import strategies as st

from consensus.params import LeaderRule
from consensus.time_units import DAY_MS, YEAR_MS
from netsim import whatif
from netsim.__main__ import main
from netsim.blocks import BLOCK_BYTES
from netsim.engine.faults import Plan
from netsim.forecast import estimates, report
from netsim.forecast.description import NetworkDescription
from netsim.forecast.description import load as load_description
from netsim.forecast.estimates import lost_by_formula
from netsim.forecast.groups import read
from netsim.forecast.parts import WHOLE, Part, deviations, parts
from netsim.replicas.loss_estimate import REPAIRS_NEEDED
from netsim.replicas.population import lifetime_ms
from netsim.results.significance import estimate
from netsim.scenarios import SCENARIOS, UnknownScenarioError, named, recipe
from netsim.whatif import example
from tests.netsim.network_files import network_file

SMALL = "nodes = 10\nsessions = 60\ndeparture = 20\n"


def test_example_shows_default_values(tmp_path: Path) -> None:
    file = tmp_path / "n.toml"
    file.write_text(example().replace("# slot_timeout_ms", "slot_timeout_ms"))
    assert tomllib.loads(file.read_text()) | {"parameters": {}} == asdict(NetworkDescription()) == asdict(read(file))


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("nodes = 1", "nodes is 1: must be a whole number from 2 to 100,000"),
        ('nodes = "many"', "nodes is 'many'"),
        ("nodes = 50.5", "nodes is 50.5"),
        ("departure = true", "departure is True"),
        ("availabilty = 95", "availabilty is unknown: the valid keys are nodes"),
        ('leader_rule = "lottery"', "leader_rule is 'lottery': must be one of sortition, rank, bands"),
        ("slot_timeout_ms = 80000", "slot_timeout_ms must be from 100 to 10,000"),
        ("challenge_hours = 20", "two challenges must fit into repair_hours (24)"),
        ("copies = 3\nreplicas = 4", "copies is another name for replicas"),
        ("nodes 9", "is not TOML"),
        ("nodes = 1\nreplicas = 9", "replicas is 9"),
    ],
)
def test_invalid_description_is_rejected_with_every_error(text: str, says: str, tmp_path: Path) -> None:
    file = tmp_path / "n.toml"
    file.write_text(text)
    with pytest.raises(UnknownScenarioError) as caught:
        read(file)
    assert says in str(caught.value)


def test_default_challenge_interval_follows_repair_time(tmp_path: Path) -> None:
    file = tmp_path / "n.toml"
    for hours, every in ((2, 1), (4, 2), (6, 3), (24, 6)):
        file.write_text(f"repair_hours = {hours}\n")
        assert read(file).challenge_hours == every


@given(
    st.builds(
        NetworkDescription,
        nodes=st.integers(10, 100_000),
        availability=st.floats(50, 100),
        departure=st.integers(0, 90),
        slot_timeout_ms=st.integers(1_000, 7_400),
        repair_hours=st.integers(2, 720),
        leader_rule=st.sampled_from(["sortition", "rank", "bands"]),
    ),
    st.booleans(),
)
@explicit_example(NetworkDescription(availability=100), False)
def test_every_valid_description_gives_valid_recipes(network: NetworkDescription, whole: bool) -> None:
    for part in parts(network, whole=whole):
        scenario, words = part.words[0], part.words[1:]
        given_options = dict(word.split("=") for word in words[5::2])
        made = recipe(named(scenario), part.nodes, 1, int(words[3]), given_options, Plan())
        assert made.nodes == (network.nodes if whole else min(network.nodes, WHOLE[part.name]))


def test_formula_covers_every_described_fault() -> None:
    calm = NetworkDescription(nodes=8, departure=0, disk_failure=0)
    assert lost_by_formula(calm, 24) == (0, 0)
    leaving = replace(calm, departure=1.8)
    for network in (leaving, replace(calm, disk_failure=0.5), replace(calm, shocks=0.1)):
        loss = lost_by_formula(network, 24)
        assert loss.session > loss.chunk > 0
    assert lost_by_formula(replace(leaving, replace_days=180), 24) > lost_by_formula(leaving, 24)


def test_unobserved_loss_is_not_shown_as_zero() -> None:
    run = {"readable_share": 1, "chunk_years": 20, "lost": 0, "lost_a_year_expected": None, "formula_repair_h": 22}
    answers = estimates._durability(NetworkDescription(), [{**run, "repair_h": {"mean": 22}}] * 2)
    rows = {one.name: report._row({**one._asdict(), "value": one.value._asdict()})[1:3] for one in answers}
    assert rows.pop("chunks lost, counted") == ("none seen", "below 0.0749")
    assert rows["chunks lost"] == rows["chunks lost, by formula"]
    assert all(float(mean) > 0 for mean, _ in rows.values())


def test_stored_size_covers_sessions_within_retention() -> None:
    network = NetworkDescription(sessions=100, session_mb=1_000, replicas=3, kept_days=1)
    assert network.stored_gb == 72  # one session per node and hour: 24 sessions of 1 GB, three replicas each
    assert replace(network, kept_days=10).stored_gb == 720


def test_club_has_only_as_many_copies_as_other_members() -> None:
    two, three, four = (NetworkDescription(nodes=nodes) for nodes in (2, 3, 4))
    assert 3 * two.stored_gb == pytest.approx(four.stored_gb)
    assert lost_by_formula(two, 22) > lost_by_formula(three, 22) > lost_by_formula(four, 22)
    assert "replaced at once" in deviations(two)[-1]


def shortened_parts(network: NetworkDescription, *, whole: bool) -> list[Part]:
    """Return the parts, shortened to a month of 20 chunks, six hours of consensus and two days of credits."""
    minutes = {"durability": 30 * 24 * 60, "consensus": 6 * 60, "credits": 2 * 24 * 60}
    shortened = []
    for part in parts(network, whole=whole):
        words = [word.replace("chunks=100", "chunks=20") for word in part.words]
        if part.name in minutes:
            words[words.index("--minutes") + 1] = str(minutes[part.name])
        shortened.append(part._replace(words=tuple(words)))
    return shortened


@pytest.mark.component
def test_command_reports_intervals_and_shortfalls(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(whatif, "parts", shortened_parts)
    (tmp_path / "n.toml").write_text(
        SMALL + "replicas = 2\ndisk_gb = 1\nline_kb_s = 1\nkept_days = 30\nrepair_hours = 48\nchallenge_hours = 16\n"
    )
    assert main(["what-if", str(tmp_path / "n.toml"), "--seeds", "2", "--json"]) == 0
    told = json.loads(capsys.readouterr().out)
    answers = {one["name"]: one for one in told["answers"]}
    lost = answers["chunks lost, by formula"]
    repair_h = answers["time to a new copy"]["value"]["mean"]
    mean_ms = lifetime_ms(20)
    assert mean_ms is not None
    assert lost["value"]["mean"] == pytest.approx(2 * YEAR_MS / mean_ms * repair_h * 3_600_000 / mean_ms, rel=0.1)
    assert "above the target of 0.001" in lost["verdict"]
    assert "chunks lost" not in answers  # the simulation uses three replicas, so it does not apply to two
    assert "above the 1 GB" in answers["disk of replicas and the chain"]["verdict"]
    moved = [one["value"]["mean"] for name, one in answers.items() if name.startswith("traffic of")]
    assert len(moved) == 7
    assert answers["traffic in all"]["value"]["mean"] == pytest.approx(sum(moved))
    kb_s = answers["traffic in all, in the mean"]
    assert kb_s["value"]["mean"] == pytest.approx(sum(moved) * 1e6 / (365 * 86_400))
    assert kb_s["verdict"] == "above a node's bandwidth of 1 kB/s"
    assert all(one["value"]["seeds"] <= 2 and one["value"]["low"] >= 0 for one in told["answers"])
    assert answers["finality behind"]["value"]["mean"] <= 3
    blocks = 365 * 86_400 / 120 * BLOCK_BYTES / 1e9
    assert answers["disk of the chain"]["value"]["mean"] > blocks  # payloads are stored too
    assert 0 < answers["room in blocks that sessions take"]["value"]["mean"] < 100
    assert {part["name"] for part in told["parts"]} == WHOLE.keys()
    assert all(len(set(part["digests"])) == 2 for part in told["parts"])
    page = report.write(tmp_path / "out", told, report.page(told)).read_text()
    assert json.loads((tmp_path / "out" / "what-if.json").read_text()) == told
    assert "Warnings" in page
    assert told["network_create"] in page
    assert all(command in page for part in told["parts"] for command in part["commands"])


@pytest.mark.parametrize(
    ("values", "is_above", "is_doubtful"),
    [([1.0, 1.1], False, False), ([20.0, 20.1], True, False), ([5.0, 9.0], False, True), ([1.0], False, True)],
)
def test_limit_is_judged_by_the_whole_interval(values: list[float], *, is_above: bool, is_doubtful: bool) -> None:
    answer = estimates._limited(estimates.Answer("disk", "GB", estimate(values), "test"), 10, "too much")
    assert (bool(answer.verdict), bool(answer.doubt)) == (is_above, is_doubtful)


def test_forecast_from_too_few_samples_does_not_pass() -> None:
    run = {"seed": 1, "broken": None, "repairs": 3, "affected": {"nodes": 0, "events": {"crashes": 0}}}
    forecast = report.numbers(NetworkDescription(), [], {"durability": [run], "consensus": [run]}, [])
    assert (forecast["ok"], len(forecast["doubts"])) == (False, 3)
    assert report.answer(forecast) == "INCONCLUSIVE: too few samples"


def test_command_rejects_unreadable_input(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["what-if"]) == 2
    assert "--example" in capsys.readouterr().err
    assert main(["what-if", str(tmp_path / "none.toml")]) == 3
    (tmp_path / "n.toml").write_bytes(b"\xff\xfe\x00\xd8")
    assert main(["what-if", str(tmp_path / "n.toml")]) == 2
    assert main(["what-if", "--example"]) == 0
    assert capsys.readouterr().out == example()


def test_each_part_is_an_existing_scenario() -> None:
    assert {part.words[0] for part in parts(NetworkDescription(), whole=False)} <= SCENARIOS.keys()


def test_network_file_supplies_values_missing_from_description(tmp_path: Path) -> None:
    network_file(tmp_path / "ours.network", slot_s=60, rule=LeaderRule.RANK)
    file = tmp_path / "n.toml"
    file.write_text('network = "ours.network"\nslot_timeout_ms = 4000\n')
    network = read(file)
    assert (network.slot_s, network.slot_timeout_ms, network.leader_rule) == (60, 4_000, "rank")
    assert network.replicas == 3  # the file states no storage terms
    words = {part.name: part.words for part in parts(network, whole=False)}
    assert {"slot_ms=60000", "rank_ms=4000", "rule=2"} <= {*words["consensus"]}
    assert "rules=1" in words["credits"]
    assert "rules=3" in parts(NetworkDescription(), whole=False)[-1].words
    assert {"slot_ms=60000", "repair_h=48"} <= {*words["durability"]}  # a day is 48 epochs of thirty minutes
    assert read(tmp_path / "ours.network").rules == {"slot_ms": 60_000, "vote_ms": 36_000, "rule": 2}
    file.write_text("slot_s = 30\nslot_timeout_ms = 3000\ncooldown_slots = 4\n")
    assert read(file).rules == {"slot_ms": 30_000, "rank_ms": 3_000, "vote_ms": 18_001, "cooldown_slots": 4, "rule": 1}
    file.write_text("slot_s = 20\nslot_timeout_ms = 4000\n")
    with pytest.raises(UnknownScenarioError, match="lower slot_timeout_ms to 2222 or less, or raise slot_s"):
        read(file)
    file.write_text("slot_s = 20\nslot_timeout_ms = 1500\n")
    assert deviations(read(file)) == [
        "durability uses mainnet's epoch length: with epochs of 600 s, simulating three months would take days"
    ]


def test_description_is_passed_to_durability_scenario() -> None:
    words = parts(NetworkDescription(availability=99.9, disk_failure=5, replace_days=1.5, shocks=0.1), whole=False)[
        0
    ].words
    assert {"away=0.1", "disks=5", "replace_d=1.5", "shocks=0.1", "copies=5"} <= {*words}


def test_description_accepts_the_names_of_the_durability_options(tmp_path: Path) -> None:
    file = tmp_path / "n.toml"
    file.write_text("copies = 4\ndepartures = 1.5\nreplace_d = 9\ndisks = 7\n")
    network = read(file)
    assert network.storage == {"copies": 4}
    assert (network.departure, network.replace_days, network.disk_failure) == (1.5, 9, 7)


def test_frequent_outages_are_simulated_only_until_there_are_enough_repairs() -> None:
    def chunk_days(**changes: float) -> int:
        words = parts(NetworkDescription(nodes=12, **changes), whole=False)[0].words
        return int(words[4]) // (24 * 60) * int(dict(word.split("=") for word in words[6::2])["chunks"])

    assert chunk_days() == chunk_days(availability=66, departure=1.8) == 9_000
    assert chunk_days(availability=66) < 1_000
    assert chunk_days(availability=66) * 5 * DAY_MS / lifetime_ms(20) >= REPAIRS_NEEDED


def test_deeply_nested_description_is_not_toml(tmp_path: Path, request) -> None:
    (tmp_path / "club.toml").write_text("nodes = " + "[" * 2000 + "]" * 2000)
    request.addfinalizer(partial(sys.setrecursionlimit, sys.getrecursionlimit()))
    sys.setrecursionlimit(1000)  # importing the EVM raises it
    with pytest.raises(UnknownScenarioError, match="is not TOML"):
        load_description(tmp_path / "club.toml")
