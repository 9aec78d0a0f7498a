"""The reward simulation: determinism, leader election from settled work only, payoff of strategies, and the CLI."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import NodeId
from consensus.params import MAINNET, STATE_EPOCHS, LeaderRule, settled_epochs
from consensus.rewards import reward
from consensus.rewards.reward import IDLE
from netsim.__main__ import main
from netsim.engine.faults import Plan
from netsim.rewards import cases
from netsim.rewards.cases import Share, gini, stage, target
from netsim.rewards.economy import Economy
from netsim.rewards.operators import Operator, Rig, attendance, create_identities, rig_with_rate, rigs, share_of
from netsim.rewards.strategies import HONEST, Collude, Withhold
from netsim.scenarios import SCENARIOS, named, recipe

pytestmark = pytest.mark.component

SIZE = MAINNET.hour_slots
DAY = 24 * 60


def rows(name: str, nodes: int, minutes: int, **options: int) -> list[Share]:
    options = {"rules": 1, **options}
    what = recipe(named(name), nodes, 1, minutes, {key: str(value) for key, value in options.items()}, Plan())
    made = stage(what)
    made.play(lambda _played, _of: None)
    return made.rows


def world(count: int, slots: int, *more: Operator, seed: int = 1, rule: LeaderRule = LeaderRule.SORTITION) -> Economy:
    """Build an economy of `count` always-online nodes plus the given operators."""
    others = [Operator(f"{number}", (rig._replace(up=1000),)) for number, rig in enumerate(rigs(seed, count))]
    return Economy(seed, (*others, *more), replace(MAINNET, leader_rule=rule), slots, 20)


def shares(economy: Economy, operator: int) -> tuple[float, float]:
    """Return the operator's share of the work and of the slots."""
    own = {one.node for one in economy.identities if one.operator == operator}
    counters = economy.worked, economy.led
    work, slots = (sum(of[node] for node in own) / sum(of.values()) for of in counters)
    return work, slots


def test_trace_is_determined_by_seed() -> None:
    digests = []
    for seed in (1, 1, 2):
        economy = world(12, 300, seed=seed)
        economy.run(150)
        economy.run(300)
        digests.append(economy.digest())
    assert digests[0] == digests[1] != digests[2]


def test_work_affects_election_two_epochs_after_settlement() -> None:
    """Epoch 16 is settled in epoch 20 and enters the state used by epoch 22; until then its work affects no
    proposer.
    """
    changed = 16
    first = (changed + settled_epochs(MAINNET) + STATE_EPOCHS) * SIZE
    plain, other = world(12, first + SIZE), world(12, first + SIZE)
    for economy in (plain, other):
        economy.run(changed * SIZE)
    other.identities[5] = other.identities[5]._replace(storage=0, relay=0)
    for economy in (plain, other):
        economy.run(first - 1)
    assert plain.digest() == other.digest()
    for economy in (plain, other):
        economy.run(first + SIZE)
    assert plain.digest() != other.digest()


def test_witnessed_work_is_close_to_actual_work() -> None:
    economy = world(20, 30 * SIZE)
    economy.run(30 * SIZE)
    sums = economy.state.checkpoint.tally.sums
    settled = len(
        [epoch for epoch in economy.state.checkpoint.tally.epochs if any(one.work for _, one in epoch.entries())]
    )
    for one in economy.identities:
        true = economy.worked[one.node] / (30 - economy.begins // SIZE + 1)
        assert sums[one.node].work / settled == pytest.approx(true, rel=0.12)  # also contains the inclusion rewards


@pytest.mark.parametrize("identities", [1, 5, 20])
def test_splitting_work_across_identities_does_not_change_slot_share(identities: int) -> None:
    slots = 3_000
    whole = rig_with_rate(share_of(rigs(1, 40), 10), 1000)
    economy = world(40, slots, Operator("split", (whole,), identities))
    economy.run(slots)
    work, led = shares(economy, 40)
    assert work == pytest.approx(0.1, abs=0.01)
    assert led == pytest.approx(work, abs=0.022)  # four standard errors


def test_17_top_nodes_win_nearly_all_slots_under_rank_and_bands() -> None:
    best = max(rig._replace(up=1000).rate for rig in rigs(1, 60))
    above = Operator("above", (rig_with_rate(best * 101 // 100, 1000),) * 17, 17)
    led, ever = {}, {}
    for rule in LeaderRule:
        economy = world(60, 1_400, above, rule=rule)
        economy.run(1_400)
        work, led[rule] = shares(economy, 60)
        ever[rule] = len(economy.led)
        assert led[rule] <= target(work) or rule is not LeaderRule.SORTITION
    assert led[LeaderRule.RANK] > 0.95
    assert led[LeaderRule.BANDS] > 0.85
    assert led[LeaderRule.SORTITION] < 0.75
    assert ever[LeaderRule.RANK] < ever[LeaderRule.BANDS] < 60 < ever[LeaderRule.SORTITION]


@pytest.mark.parametrize("silent", [False, True])
def test_20_percent_cartel_inflating_work_stays_within_target(silent: bool) -> None:
    work, led = cartel(Collude("cartel", 10, silent=silent))
    assert led <= target(work)


def test_20_percent_cartel_omitting_honest_witnesses_stays_within_target() -> None:
    work, led = cartel(Collude("cartel", 10, silent=True, selects=True))
    assert led <= target(work)


def cartel(strategy: Collude) -> tuple[float, float]:
    """Return the work and slot shares of a cartel of 8 out of 40 identical nodes."""
    rig = Rig(50_000, 5_000, 1000)
    others = [Operator(f"{number}", (rig,)) for number in range(32)]
    economy = Economy(1, [*others, Operator("cartel", (rig,) * 8, 8, strategy)], MAINNET, 2_000, 20)
    economy.run(2_000)
    return shares(economy, 32)


def test_identity_offline_10_percent_keeps_most_of_its_slot_share() -> None:
    economy = world(30, 2_500, Operator("one", (rig_with_rate(share_of(rigs(1, 30), 15), 900),)))
    economy.run(2_500)
    work, led = shares(economy, 30)
    assert led > 0.7 * work


def test_strategic_slot_withholding_stays_within_target() -> None:
    slots = 1_500
    whole = rig_with_rate(share_of(rigs(1, 40), 20), 1000)
    for late, charged in ((True, False), (False, True)):
        economy = world(40, slots, Operator("choosy", (whole,), 10, Withhold(late_header=late)))
        economy.run(slots)
        work, led = shares(economy, 40)
        own = sum(economy.misses[one.node] for one in economy.identities if one.operator == 40)
        assert bool(own) is charged
        assert led <= target(work)


def test_no_report_is_lost_to_20_percent_censors() -> None:
    both = rows("poot-censor", 30, DAY, identities=5)
    assert [row.reports_lost for row in both] == [0, 0]
    assert both[1].is_within


def test_wash_sessions_are_capped_at_two_a_day_and_give_no_advantage() -> None:
    row = rows("poot-wash", 30, 2 * DAY, owners=40)[0]
    epochs = 2 * 24 - settled_epochs(MAINNET) - STATE_EPOCHS
    assert 0 < row.wash_paid <= 40 * 2 * epochs / 24 + 40
    assert row.share_lucid <= target(row.share_work)


def test_uptime_matches_setting_and_identities_never_multiply_work() -> None:
    slots = 200_000
    assert attendance(1, 3, 900, slots).count(1) / slots == pytest.approx(0.9, abs=0.02)
    assert set(attendance(1, 3, 1000, 10)) == {1}
    shown = create_identities([Operator("a", (Rig(100, 10, 1000), Rig(7, 0, 1000)), 5)], 1)
    assert [one.storage for one in shown] == [33, 3, 33, 3, 33]
    assert len({one.node for one in shown}) == 5


def test_gini_is_zero_for_equal_shares_and_near_one_for_monopoly() -> None:
    assert gini([3, 3, 3]) == pytest.approx(0)
    assert gini([0] * 99 + [5]) == pytest.approx(0.99)
    assert gini([0, 0]) == 0


QUICK = ["--nodes", "12", "--minutes", "1500", "--seed", "3", "--option", "rules=1"]


def test_cli_prints_table_and_json(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    words = ["run", "poot-split", *QUICK, "--option", "n=4"]
    assert main([*words, "--json", "--out", str(tmp_path)]) == 0
    numbers = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert {"scenario", "nodes", "seed", "slots", "server_share_blocks", "server_share_lucid"} <= numbers.keys()
    assert {"gini_work", "gini_slots", "digest"} <= numbers.keys()
    (row,) = numbers["table"]
    assert {"strategy", "n", "share_work", "share_slots", "ratio", "share_lucid"} <= row.keys()
    assert (row["n"], numbers["slots"], row["rule"]) == (4, 750, "sortition")
    assert json.loads((tmp_path / "result.json").read_text()) == numbers
    assert {"report.md", "rows.csv", "shares.svg", "shares.png"} <= {path.name for path in tmp_path.iterdir()}
    shown = (tmp_path / "report.html").read_text()
    assert "<th>strategy</th><th>rule</th><th class=n>n</th><th class=n>% work</th>" in shown
    assert "<td>split</td><td>sortition</td><td class=n>4</td>" in shown
    assert "<li>strategy" not in shown
    assert "<li>750 slots per row" in shown
    assert main(words) == 0
    out, err = capsys.readouterr()
    assert err == ""
    assert out.startswith("poot-split, 12 nodes, seed 3: within the target\n")
    assert numbers["digest"] in out
    assert main(["compare", str(tmp_path), str(tmp_path)]) == 0
    capsys.readouterr()
    assert main(["run", "poot-split", "--nodes", "12", "--seed", "3", "--minutes", "1150", "--option", "n=4"]) == 1
    few = capsys.readouterr().out
    assert few.startswith("poot-split, 12 nodes, seed 3: too few slots for a significant result\n")
    assert "Increase --minutes" in few


def test_exceeding_target_is_a_breach_only_if_significant() -> None:
    (row,) = rows("poot-split", 12, DAY, n=4)
    assert row.bound is not None
    assert row.margin > 0
    far, near = row.bound + 2 * row.margin, row.bound + row.margin / 2
    told = [
        (one.is_within, one.is_conclusive) for one in (replace(row, share_slots=share) for share in (0.0, near, far))
    ]
    assert told == [(True, True), (True, False), (False, True)]
    longer = rows("poot-split", 12, 2 * DAY, n=4)[0]
    assert longer.margin < row.margin


def test_sessions_without_enough_storage_nodes_earn_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """With two machines no session gets three storage nodes, so blocks mint as much as blocks without sessions."""
    monkeypatch.setattr(reward, "OWNER_SESSIONS", 10_000)  # a bonus needs several sessions in one slot
    results = {}
    for count in (2, 3, 6):
        operators = [Operator(f"{number}", (Rig(50_000, 5_000, 1_000),)) for number in range(count)]
        economy = Economy(1, operators, MAINNET, 1_200, 60)
        economy.run(1_200)
        results[count] = economy.minted
    assert results[2] <= 2 * 1_200 < results[3]
    assert results[3] == pytest.approx(results[6], rel=0.5)


def test_no_load_counts_more_sessions_than_the_rules_allow_its_nodes() -> None:
    assert 1.5 < 24 * named("poot-baseline").options["sessions"] / 100 <= reward.OWNER_SESSIONS
    operators = [Operator(f"{number}", (Rig(50_000, 5_000, 1_000),)) for number in range(5)]
    economy = Economy(1, operators, MAINNET, 800, 60, rules_2_era=0)
    economy.run(800)
    assert len(economy.paid) == 5 * reward.OWNER_SESSIONS


def test_idle_slots_go_to_the_founder_under_rules_1_and_follow_work_under_rules_2() -> None:
    old, new = (rows("poot-split", 4, 3 * DAY, share=20, n=2, sessions=60, rules=rules)[0] for rules in (1, 2))
    assert old.fallbacks > old.slots / 2
    assert new.fallbacks < new.slots / 30
    assert old.server_share_blocks > old.fallbacks / old.slots
    assert old.ratio < 0.5
    assert new.ratio == pytest.approx(1, abs=0.2)


@pytest.mark.parametrize(("rules_2_era", "bonus"), [(None, True), (0, False)])
def test_founder_has_a_bonus_only_under_rules_1(rules_2_era: int | None, *, bonus: bool) -> None:
    operators = [Operator(f"{number}", (Rig(50_000, 5_000, 1_000),)) for number in range(3)]
    economy = Economy(1, operators, MAINNET, 100, 0, rules_2_era=rules_2_era)
    economy.run(100)
    assert (economy.minted > 100 * IDLE) == bonus


def test_slot_stays_empty_under_rules_2_if_its_proposers_are_offline() -> None:
    operators = [Operator(f"{number}", (Rig(50_000, 5_000, 300),)) for number in range(3)]
    economy = Economy(1, operators, MAINNET, 1_000, 0, rules_2_era=0)
    economy.run(1_000)
    attended = sum(any(up[slot] for up in economy.up) for slot in range(1, 1_001))
    assert economy.minted == attended * IDLE < 1_000 * IDLE


@pytest.mark.parametrize("rules", [1, 2])
def test_taking_idle_slots_in_a_club_pays_only_under_rules_1(rules: int) -> None:
    honest, eager = rows("poot-preempt", 4, 2 * DAY, rules=rules)
    assert honest.is_within
    assert (eager.share_slots <= target(eager.share_work)) == (rules == 2)


def club(members: int, liars: int, strategy: Collude, *, sleeper: bool) -> tuple[float, float]:
    """Return the work and slot shares of the liars in a club of equals. One member may be off for half of each day."""
    rig = Rig(50_000, 5_000, 1000)
    others = [Operator(f"{number}", (rig,)) for number in range(members - liars)]
    slots = 72 * SIZE
    economy = Economy(
        1, [*others, Operator("liars", (rig,) * liars, liars, strategy)], MAINNET, slots, 0, rules_2_era=0
    )
    if sleeper:
        economy.up[0] = bytearray(slot // SIZE % 24 < 12 for slot in range(slots + 1))
    economy.run(slots)
    return shares(economy, len(others))


@pytest.mark.parametrize(("members", "sleeper"), [(3, False), (4, True), (5, True)])
def test_member_that_denies_the_work_of_a_club_stays_within_target(members: int, *, sleeper: bool) -> None:
    work, led = club(members, 1, Collude("denier", 1, silent=False), sleeper=sleeper)
    assert led <= target(work)


@pytest.mark.parametrize("members", [4, 5])
def test_two_friends_that_inflate_each_other_stay_within_target(members: int) -> None:
    work, led = club(members, 2, Collude("friends", 10, silent=True, selects=True), sleeper=False)
    assert led <= target(work)


SHORT_EPOCHS = {"hour_slots": 3, "report_slots": 6, "rules": 3}


def test_steady_state_excludes_the_start_up_and_an_absence_helps_only_colluders() -> None:
    options = {"colluders": 2, "tactic": 1, "away": 0, "gone_h": 168, "window_hours": 24, **SHORT_EPOCHS}
    (row,) = rows("poot-collude", 5, 6 * 268, **options)
    (early,) = rows("poot-collude", 5, 6 * 168, **options | {"gone_h": 0})
    assert (early.steady_ratio, early.ratio) == (None, pytest.approx(row.startup_ratio, abs=0.05))
    assert (row.slots, row.ratio) == (3 * 100, row.steady_ratio)
    assert row.steady_ratio > 3 * max(row.startup_ratio, row.steady_control_ratio)


def test_control_is_the_same_network_with_an_honest_operator() -> None:
    (honest,), (split,) = (rows("poot-split", 5, 300, n=n, **SHORT_EPOCHS) for n in (1, 5))
    assert split.startup_control_ratio == honest.ratio != split.ratio


def test_colluders_and_their_victims_follow_the_option_away() -> None:
    present, absent = (rows("poot-collude", 5, 300, tactic=1, away=away, **SHORT_EPOCHS)[0] for away in (0, 30))
    assert present.misses == 0
    assert present.reports > absent.reports


def test_too_few_slots_are_always_inconclusive(capsys: pytest.CaptureFixture[str]) -> None:
    for scenario, option in (("poot-rank17", "rule=2"), ("poot-split", "n=4"), ("poot-censor", "identities=5")):
        for seed in ("1", "2", "3"):
            words = ["--nodes", "12", "--seed", seed, "--minutes", "1150", "--option", option]
            assert main(["run", scenario, *words]) == int(scenario != "poot-rank17")
            said = capsys.readouterr().out.splitlines()[0]
            assert said.endswith(
                "NOT JUDGED" if scenario == "poot-rank17" else "too few slots for a significant result"
            ), said


def test_suggested_duration_gives_conclusive_result(capsys: pytest.CaptureFixture[str]) -> None:
    words = ["run", "poot-split", "--nodes", "12", "--seed", "3", "--option", "n=4", "--option", "rules=1", "--minutes"]
    assert main([*words, "1150"]) == 1
    minutes = re.search(r"about ([\d,]+) would confirm", capsys.readouterr().out)
    assert minutes is not None
    assert main([*words, minutes[1].replace(",", "")]) == 0
    assert "within the target" in capsys.readouterr().out


def test_missed_target_is_reported_with_exit_code_1(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cases, "target", lambda _share: 0.0)
    assert main(["run", "poot-split", *QUICK, "--option", "n=4", "--json"]) == 1
    numbers = json.loads(capsys.readouterr().out)
    assert not numbers["ok"]
    assert numbers["broken"]["sentence"].startswith("split, n = 4: ")
    # compared only, no target applies
    assert main(["run", "poot-split", *QUICK, "--option", "n=4", "--option", "rule=2"]) == 0


def test_ctrl_c_keeps_completed_rows(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    played = Economy.run

    def run(economy: Economy, until: int) -> None:
        if len(economy.identities) > 13:
            raise KeyboardInterrupt
        played(economy, until)

    monkeypatch.setattr(Economy, "run", run)
    assert main(["run", "poot-split", *QUICK, "--json"]) == 3
    numbers = json.loads(capsys.readouterr().out)
    assert numbers["partial"]
    assert [row["n"] for row in numbers["table"]] == [1]


def test_ctrl_c_during_simulation_keeps_partial_results(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    played = Economy.run

    def run(economy: Economy, until: int) -> None:
        if until > 25 * SIZE:
            raise KeyboardInterrupt
        played(economy, until)

    monkeypatch.setattr(Economy, "run", run)
    words = ["run", "poot-baseline", "--nodes", "12", "--minutes", str(2 * DAY)]
    assert main([*words, "--json"]) == 3
    numbers = json.loads(capsys.readouterr().out)
    assert numbers["slots_of_the_last"] == 25 * SIZE
    assert sum(row["share_slots"] for row in numbers["table"] if row["strategy"] == "everybody") == 1
    assert main(words) == 3
    assert f"the last simulation was interrupted after {25 * SIZE:,} slots" in capsys.readouterr().out


def test_work_reports_that_are_never_included_are_reported(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    words = ["run", "poot-baseline", "--nodes", "90", "--minutes", str(DAY)]
    assert main(words) == 0
    assert "were never included" not in capsys.readouterr().out
    monkeypatch.setattr("netsim.rewards.economy.REPORTS_MAX", 1)
    assert main([*words, "--json"]) == 0
    row = json.loads(capsys.readouterr().out)["table"][0]
    assert 0 < row["reports_lost"] < row["reports"]
    assert row["reports"] - row["reports_lost"] <= DAY // 2 + 3 * 90, "one a block, and those that still wait"
    assert main(words) == 0
    assert "% of the work reports were never included" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (
            ["poot-split", "--minutes", "60"],
            "work determines the leaders only from slot 570: run at least 1142 minutes",
        ),
        (["poot-split", "--option", "share=100"], "share is 100: must be a percentage below 100"),
        (["poot-split", "--option", "rule=4"], "rule must be from 1 to 3, not 4"),
        (["poot-collude", "--nodes", "10", "--option", "share=5"], "5 per cent of 10 nodes is less than one node"),
        (["poot-wash", "--option", "sessions=99999"], "must not exceed 15,000 per epoch"),
    ],
)
def test_invalid_options_are_rejected(words: list[str], sentence: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", *words]) == 2
    assert sentence in capsys.readouterr().err


def test_every_economy_scenario_can_be_staged() -> None:
    names = {name for name, one in SCENARIOS.items() if one.kind == "economy"}
    assert names == cases.CASES.keys()
    for name in names:
        made = stage(recipe(named(name), 30, 1, None, {}, Plan()))
        assert made.cases
        assert made.slots == 14 * 24 * SIZE
        assert NodeId(made.cases[0].operators[0].name.encode()) == b"server"
        assert made.cases[0].operators[0].strategy is HONEST


def test_10_percent_downtime_leaves_little_work_unwitnessed() -> None:
    others = [Operator(f"{number}", (rig._replace(up=900),)) for number, rig in enumerate(rigs(1, 60))]
    economy = Economy(1, others, MAINNET, 72 * SIZE, 20)
    economy.run(72 * SIZE)
    assert 0 < economy.unwitnessed < sum(economy.worked.values()) // 250
    assert economy.reports_lost == 0
