"""`what-if` for a club: its description, its calculations against its simulations, and its advice."""

import json
import re
import shlex
from copy import deepcopy
from dataclasses import replace
from html import escape
from math import ceil
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

import pytest

from consensus.time_units import DAY_MINUTES, DAY_MS
from netsim import whatif
from netsim.__main__ import main
from netsim.catalogue import UnknownScenarioError
from netsim.engine.world import EPOCH
from netsim.forecast import choices, choices_report
from netsim.forecast.club_runs import (
    EPOCH_SLOTS,
    ClubStorage,
    choose_voters,
    count_quorum,
    simulate_credit,
    simulate_finality,
)
from netsim.forecast.groups import EXAMPLE, MONTH_DAYS, ClubDescription, outages, read
from node.alerts.rules import RULES
from node.cli import parser
from node.health.finality import STALLED_EPOCHS
from node.overlay.replica_protocol.host_messages import Fetch
from tests.netsim.network_files import network_file
from tests.system.manual import commands, matches

MANUAL = (Path(__file__).parents[2] / "docs/reference/forecasts.md").read_text()
CLUB = re.findall(r"```toml\n(.*?)```", MANUAL, re.DOTALL)[0]
PUNCTUAL = CLUB.replace("availability = 99", "availability = 100")
STRANGE_NAME = "<b>$(touch x) `id` & 'co'"


@pytest.fixture
def describe(tmp_path):
    def write_and_read(text: str | bytes) -> ClubDescription:
        (tmp_path / "club.toml").write_bytes(text if isinstance(text, bytes) else text.encode())
        return read(tmp_path / "club.toml")

    return write_and_read


def test_club_of_the_manual_takes_eleven_lines(describe) -> None:
    club = describe(CLUB)
    assert len([line for line in CLUB.splitlines() if line]) == 11
    assert (club.network.nodes, club.voters, club.copies) == (12, (1, 2, 3, 4, 7), (3, 4, 5, 6, 7))
    assert club.network.sessions == pytest.approx(10)
    assert describe(CLUB.replace("\n", "\r\n").encode("utf-8-sig")) == describe(CLUB.encode("utf-16")) == club


def test_example_shows_the_defaults_of_a_club(describe) -> None:
    assert EXAMPLE in whatif.example()
    lines = [line.removeprefix("# ") for line in EXAMPLE.splitlines()[2:]]
    assert describe("\n".join(lines)) == describe("\n".join(lines[lines.index("[groups.pis]") :]))


def test_choices_can_be_compared_without_groups(describe) -> None:
    club = describe("nodes = 5\ncopies = [4, 3, 4]\nvoters = 3\n")
    assert ([group.nodes for group in club.groups], club.voters, club.copies) == ([5], (3,), (3, 4))
    assert not isinstance(describe("nodes = 5\ncopies = 4\n"), ClubDescription)


@pytest.mark.parametrize(
    ("hours", "zone", "online"),
    [  # minutes from Thursday, 00:00 UTC
        ("08:00-23:00", "Europe/Berlin", [(420 + day * DAY_MINUTES, 1320 + day * DAY_MINUTES) for day in range(7)]),
        ("Thu 22:00-06:00", "UTC", [(1320, DAY_MINUTES + 360)]),
        ("Fri 9am-5pm", "asia/kolkata", [(DAY_MINUTES + 210, DAY_MINUTES + 690)]),
        ("Fri 09:00-17:00", "UTC+5:45", [(DAY_MINUTES + 195, DAY_MINUTES + 675)]),
        ("Wed 20:00-21:00", "America/St_Johns", [(0, 30), (7 * DAY_MINUTES - 30, 7 * DAY_MINUTES)]),
        ("Sat-Sun all day", "UTC", [(2 * DAY_MINUTES, 4 * DAY_MINUTES)]),
    ],
)
def test_hours_are_in_the_zone_of_their_group(describe, hours, zone, online) -> None:
    club = describe(f'availability = 100\n[groups.a]\nnodes = 2\nhours = "{hours}"\ntime_zone = "{zone}"\n')
    assert [span.span() for span in re.finditer(b"\1+", club.schedule(0, 1, 7))] == online
    assert club.cycle_days == (1 if len(online) == 7 else 7)


def test_nights_coincide_and_random_outages_do_not(describe) -> None:
    assert (
        len({(crash.at, crash.down_ms) for crash in outages([describe(PUNCTUAL).schedule(n, 1, 1) for n in (2, 3)])})
        == 2
    )
    club = describe("availability = 80\n[groups.a]\nnodes = 2\n")
    first, second = (club.schedule(node, 1, 700) for node in (0, 1))
    assert fmean(first) == pytest.approx(0.8, abs=0.02)
    assert fmean(map(max, first, second)) == pytest.approx(0.96, abs=0.01)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (CLUB + "huors = 3", "group 'laptops': huors is unknown in a group: its keys are nodes"),
        (CLUB + "kept_days = 3", "keys of the whole network go above the first group"),
        (CLUB.replace("[groups.", "[group."), "group is unknown: the valid keys are"),
        ('[[groups]]\nname = "pis"', "start each with a line such as [groups.laptops]"),
        ("[groups]\nnodes = 3", "groups must be tables with names"),
        (CLUB.replace("08:00-23:00", "08:00-25:00"), "hours: '08:00-25:00' is not a valid time range"),
        (CLUB.replace("08:00-23:00", "9-5"), "could mean the day or the night"),
        (CLUB.replace("08:00-23:00", "08:00-23:00 CET"), "a time zone goes into time_zone"),
        (CLUB.replace('"08:00-23:00"', "16"), "write it like Mon-Fri 08:00-18:00"),
        (CLUB.replace("08:00-23:00", ""), "hours is empty"),
        (CLUB.replace("Berlin", "Berlni"), "is not a time zone: write one such as Europe/Berlin"),
        (CLUB.replace("Europe/Berlin", "IST"), "is ambiguous"),
        (CLUB + 'vote = "no"', "vote is 'no': must be true or false"),
        (CLUB + "recorded_gb = nan", "recorded_gb is nan: must be a number"),
        (CLUB.replace("laptops", '"a\\nb"'), "printable characters on one line"),
        ("nodes = 11\n" + CLUB, "nodes is 11, but the groups have 12"),
        ("copies = [2, 8]\n" + CLUB, "copies has 8: must be a whole number from 3 to 7"),
        ("voters = []\n" + CLUB, "voters has []: must be a whole number"),
        ("voters = 18\nnodes = 30", "voters has 18: must be a whole number from 1 to 17"),
        ("voters = [3]\n" + CLUB + "vote = false", "2 nodes may vote, but 3 must"),
        ("lost_ppm = -1\n" + CLUB, "lost_ppm is -1"),
        ("[groups.a]", "2 to 100 nodes, not 1"),
        ("nodes = 101\nvoters = 3", "nodes is 101: must be a whole number from 1 to 100"),
        ("[groups.a]\nnodes = 100\n[groups.b]", "2 to 100 nodes, not 101"),
        ("[groups.a]\nnodes = 3\ndisk_gb = 0", "no group offers disk space"),
        ("[groups.a]\nnodes = 3\nrecorded_gb = 0", "no group records anything"),
        (CLUB.replace("rules = 4", "rules = 5"), "rules_version is 5: must be a whole number from 0 to 4"),
        (CLUB.replace("rules = 4", 'network = "old.network"'), "voters cannot be chosen under rules 1"),
    ],
)
def test_mistake_is_named(describe, tmp_path, text, says) -> None:
    network_file(tmp_path / "old.network")
    with pytest.raises(UnknownScenarioError) as caught:
        describe(text)
    assert says in str(caught.value)


def test_voters_are_chosen_for_their_hours_together(describe) -> None:
    assert choose_voters(describe(CLUB), 3) == [0, 1, 2]
    assert choose_voters(describe(CLUB.replace("nodes = 2", "nodes = 2\nvote = false")), 1) == [2]
    shift = '[groups.{}]\nnodes = 3\nhours = "06:00-22:00"\ntime_zone = "UTC{:+}"\n'
    around_the_world = describe("".join(shift.format(*zone) for zone in (("a", -8), ("b", 0), ("c", 8))))
    assert choose_voters(around_the_world, 3) == [0, 3, 6]
    assert count_quorum(around_the_world, [0, 3, 6]) == (1, 0)


class Simulated(NamedTuple):
    club: ClubDescription
    finality: dict
    storage: dict
    placed_gb: list[float]
    """What each node sent and received while the chunks were placed."""


@pytest.fixture(scope="module")
def simulated(tmp_path_factory) -> Simulated:
    """The club without random outages, in which only the laptops record."""
    file = tmp_path_factory.mktemp("club") / "club.toml"
    file.write_text("voters = [1, 2, 3, 4]\ncopies = 3\n" + PUNCTUAL.replace("= 500", "= 500\nrecorded_gb = 0"))
    club = read(file)
    storage, placed_gb = ClubStorage(club, 3, 1), [0.0] * 12

    def count(now: int, node: int, fact: Fetch) -> None:
        for end in (node, storage._world.by_id[fact.peer].index):
            placed_gb[end] += storage._chunk_gb * (now < EPOCH + 3 * DAY_MS)

    storage._world.on_fact(Fetch, count)
    finality = {str(voters): simulate_finality(club, choose_voters(club, voters), 1) for voters in club.voters}
    return Simulated(club, finality, storage.run(), placed_gb)


def compare(simulated: Simulated, club: ClubDescription | None = None, **changes) -> dict:
    return choices.compare(club or simulated.club, [simulated.finality], [{"3": simulated.storage | changes}])


def test_calculated_quorum_matches_the_simulated_stall(simulated) -> None:
    forecast = compare(simulated)
    assert forecast["ok"]
    for row, asleep_h in zip(forecast["voters"], (0, 0, 0, 9), strict=True):
        assert row["no_quorum_hours_a_week"] == pytest.approx(7 * asleep_h)
        assert asleep_h + 1 < row["finality_hours"]["max"] <= asleep_h + 4
    assert [bool(row["shortfalls"]) for row in forecast["voters"]] == [True, True, False, True]
    assert forecast["best"]["voters"] == 3
    assert compare(simulated, replace(simulated.club, voters=(1, 2)))["best"]["voters"] == 1


@pytest.mark.parametrize(("rules", "credited"), [(3, (0, 0)), (4, (1.04, 0.89))])
def test_forecast_shows_each_groups_credit_slots_and_votes(describe, simulated, rules, credited) -> None:
    groups = '[groups.servers]\nnodes = 2\n[groups.laptops]\nnodes = 3\nhours = "09:00-18:00"\n'
    club = describe(f"rules = {rules}\navailability = 100\n{groups}")
    credit = choices.sum_credit(club, [0, 1, 2], [simulate_credit(club, [0, 1, 2], [500, 5, 50, 50, 50], 1)])
    servers, laptops = credit["groups"]
    assert (servers["credited"], laptops["credited"]) == pytest.approx(credited, abs=0.05)
    assert laptops["share_work"] == pytest.approx(150 * 9 / (150 * 9 + 505 * 24))
    assert 0 < laptops["share_slots"] < 9 / 24
    assert [(group["voters"], group["votes_cast"]) for group in credit["groups"]] == [(2, 1), (1, 9 / 24)]
    lines = choices_report.format_summary(compare(simulated) | {"credit": credit})
    assert ("  group laptops is credited with only 0 % of its work: set rules = 4" in lines) == (rules == 3)


def test_stall_alert_is_the_daemons() -> None:
    (rule,) = (rule for rule in RULES if rule.alert == "ChainStalled")
    assert (STALLED_EPOCHS, rule.holds_ms) == (choices.STALLED_EPOCHS, choices.STALL_ALERT_HOURS * 3_600_000)


def test_recordings_are_fetched_from_the_pis_at_night(simulated) -> None:
    club, _, run, _ = simulated
    assert run["recording_unfetchable"] == 0
    assert sum(run["held_gb"]) == pytest.approx(3 * sum(map(club.kept_gb, club.members)))
    assert (sum(run["received_gb_a_day"]), run["unreplaced"]) == (0, 0), "a night is no reason for a repair"
    assert 18 < run["repair_h"] < 48


def test_calculated_traffic_matches_the_simulated_placement(simulated, monkeypatch) -> None:
    monkeypatch.setattr(choices, "monthly_bytes", lambda *_, size: (0, 0))  # system tests cover checks and the chain
    for name in ("challenge_bytes", "call_traffic_gb"):
        monkeypatch.setattr(choices, name, lambda _: 0)
    club = replace(simulated.club, network=replace(simulated.club.network, departure=0, disk_failure=0))
    calculated = [group["traffic_gb_a_month"] for group in compare(simulated, club)["copies"][0]["groups"]]
    placed = [fmean(simulated.placed_gb[:2]), fmean(simulated.placed_gb[2:])]
    assert calculated == pytest.approx([gb * MONTH_DAYS / club.network.kept_days for gb in placed], rel=0.02)


def test_closest_choice_misses_its_limit_least(simulated) -> None:
    pis, laptops = simulated.club.groups
    more = simulated.storage | {"copies": [4] * 36, "held_gb": [gb * 4 / 3 for gb in simulated.storage["held_gb"]]}
    roomy = replace(simulated.club, copies=(3, 4), lost_ppm=1_000)
    slow = replace(roomy, groups=(pis, replace(laptops, line_kb_s=5)))
    for club, closest in ((slow, 3), (replace(roomy, lost_ppm=0), 4)):
        forecast = choices.compare(club, [simulated.finality], [{"3": simulated.storage, "4": more}])
        assert (forecast["suffices"], forecast["best"]["copies"]) == (False, closest)


def test_choice_near_a_limit_is_pointed_out(simulated) -> None:
    roomy = compare(simulated)
    pis, laptops = simulated.club.groups
    needed_h = next(row["finality_hours"]["p95"] for row in roomy["voters"] if row["voters"] == roomy["best"]["voters"])
    line_kb_s = ceil(roomy["copies"][0]["groups"][1]["kb_s"])
    groups = (pis, replace(laptops, line_kb_s=line_kb_s))
    tight = compare(simulated, replace(simulated.club, finality_hours=1.05 * needed_h, groups=groups))
    for note in ("close to the target", "laptops needs nearly all of its line"):
        assert [note in "\n".join(choices_report.format_summary(one)) for one in (roomy, tight)] == [False, True]


def test_traffic_that_falls_with_more_copies_is_explained(simulated) -> None:
    forecast = compare(simulated)
    forecast["copies"].append(deepcopy(forecast["copies"][0]) | {"copies": 4})
    for step, is_explained in ((1, False), (-1, True)):
        for row in forecast["copies"]:
            for costs in row["groups"]:
                costs["traffic_gb_a_month"] = 100 + step * row["copies"]
        assert (
            any("moves more with fewer copies" in line for line in choices_report.format_summary(forecast))
            is is_explained
        )


def test_answer_says_why_no_choice_suffices(simulated) -> None:
    pis, laptops = simulated.club.groups
    modest = replace(simulated.club, lost_ppm=1_000)
    assert choices_report.answer(compare(simulated, modest)) == "choose 3 voters (2 × pis, 1 × laptops) and 3 copies"
    for club, changes, reason in (
        (replace(modest, voters=(4,)), {}, "too many voters are asleep"),
        (replace(modest, lost_ppm=1), {}, "the loss may exceed 1 per million"),
        (
            replace(modest, unfetchable_hours=100),
            {"recording_unfetchable": 0.1},
            "cannot be fetched for over 100 hours",
        ),
        (replace(modest, groups=(pis, replace(laptops, line_kb_s=5))), {}, "laptops exceeds its line of 5"),
        (replace(modest, voters=(4,), finality_hours=24), {}, "the alert ChainStalled"),
        (replace(modest, groups=(pis, replace(laptops, disk_gb=20))), {}, "more small replicas than earn credit"),
        (modest, {"copies": [0, 2, 3]}, "the disks are too small"),
        (modest, {"unreplaced": 5}, "not all replaced"),
    ):
        answer = choices_report.answer(compare(simulated, club, **changes))
        assert answer.startswith("no choice suffices")
        assert reason in answer


@pytest.mark.long
def test_disks_decide_where_copies_go(describe) -> None:
    only_pis_store = PUNCTUAL.replace("= 500", "= 500\nrecorded_gb = 0").replace("disk_gb = 100", "disk_gb = 0")
    run = ClubStorage(describe(only_pis_store), 3, 1).run()
    assert (run["recording_unfetchable"], {*run["copies"]}, sum(run["held_gb"][2:])) == (0, {2}, 0)
    run = ClubStorage(describe("availability = 100\nnodes = 4\ndisk_gb = 30\nvoters = 1"), 3, 1).run()
    assert 25 < min(run["held_gb"]) <= max(run["held_gb"]) <= 30


@pytest.mark.long
def test_full_pis_cost_the_night_but_no_copy(describe) -> None:
    run = ClubStorage(describe(PUNCTUAL.replace("= 500", "= 20")), 4, 1).run()
    assert run["recording_unfetchable"] == pytest.approx(9 / 24, abs=0.01)
    assert (min(run["copies"]), run["unreplaced"]) == (4, 0)


@pytest.mark.long
def test_weekends_cause_repairs_and_surplus_copies(describe) -> None:
    text = '[groups.on]\nnodes = 3\n[groups.office]\nnodes = 3\nhours = "Mon-Fri 09:00-17:00"\n'
    run = ClubStorage(describe("availability = 100\n" + text), 3, 1).run()
    assert fmean(run["copies"]) > 3.3


@pytest.mark.component
def test_edited_description_replaces_its_forecast(tmp_path, capsys) -> None:
    file, out = tmp_path / "club.toml", tmp_path / "out"

    def forecast(departure: int) -> dict:
        file.write_text(f'departure = {departure}\nvoters = 1\n[groups."{STRANGE_NAME}"]\nnodes = 2\n')
        assert main(["what-if", str(file), "--seeds", "1", "--out", str(out), "--json"]) == 0
        printed = json.loads(capsys.readouterr().out)
        assert json.loads((out / "what-if.json").read_text()) == printed
        return printed

    before, after = forecast(1), forecast(2)
    assert after["credit"]["groups"][0]["share_credit"] == 1
    assert (after["suffices"], after["copies"][0]["placed"]) == (False, 1)
    assert after["copies"][0]["lost_ppm"] > 1.5 * before["copies"][0]["lost_ppm"]
    page = (out / "report.html").read_text()
    assert (STRANGE_NAME in page, escape(STRANGE_NAME) in page, page.count("<figure>")) == (False, True, 5)
    file.write_text("finality_hours = 9\n" + file.read_text())
    assert main(["what-if", str(file), "--seeds", "1", "--out", str(out)]) == 0
    assert "using the stored results of 2 of 2 runs" in capsys.readouterr().err
    assert not any("touch" in step["command"] for step in after["steps"])


@pytest.mark.parametrize("head", ["", "slot_ms = 60500\n"])
def test_printed_commands_parse(describe, head) -> None:
    create, *steps = (step["command"] for step in choices.creation_steps(describe(head + CLUB), [0, 1, 2], 4))
    assert "--copies 4 --replicas-gb 500" in create
    assert steps == [
        "lucid-node network invite",
        "lucid-node network join $LINK --replicas-gb 500",
        "lucid-node network join $LINK --replicas-gb 100",
        "lucid-node network admit --no-vote $ID4 $ID5 $ID6 $ID7 $ID8 $ID9 $ID10 $ID11",  # 16 endorsements
        "lucid-node network admit --no-vote $ID12",
        "lucid-node network admit $ID2 $ID3",
        "lucid-node store retention 90 days",
    ]
    for command in (create, *steps):
        parser().parse_args(shlex.split(re.sub(r"\$ID\d+", "ab" * 6, command), comments=True)[1:])


@pytest.mark.long
def test_fewer_slots_per_epoch_give_the_same_time_to_finality(describe) -> None:
    club = describe(PUNCTUAL)
    few, real = (simulate_finality(club, [0, 1, 2, 3], 1, slots)["waits_h"] for slots in (EPOCH_SLOTS, 30))
    assert (fmean(few), max(few)) == pytest.approx((fmean(real), max(real)), abs=0.5)


@pytest.mark.long
def test_club_of_the_manual_gets_the_advice_of_the_manual(tmp_path, capsys, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("club.toml").write_text(CLUB)
    assert main(["what-if", "club.toml", "--out", "forecast"]) == 0
    printed = capsys.readouterr().out
    assert printed.splitlines()[0] in MANUAL
    assert matches(MANUAL[slice(*next(commands(MANUAL)).output)], printed)
