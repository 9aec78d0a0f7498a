"""The main cause of a node's credit, and the alert after a day of storing without any."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consensus.ids import Millis
from consensus.members.tally import Work
from consensus.params import DEVNET
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts.rules import evaluate_rules
from node.commands.epochs import epoch_number
from node.commands.money.explain import _format_epochs
from node.daemon.chain_status import credit_breakdown
from node.health import credit
from node.health.credit import CreditCause, credit_findings, explain_credit, main_cause, track_credit
from node.home.data_directory import Home
from node.web.pages.i18n import Localizer
from tests.consensus.clusters import Cluster
from tests.node.health.credits import BREAKDOWN, LAPTOP, PENDING, SETTLED, breakdown, epochs
from tests.node.health.daemon_status import DAEMON_STATUS
from tests.node.web.rendering import render

UPGRADE = "`lucid-node network upgrade --rules 4`"
CASES = [
    ("full_credit", {}),
    ("full_credit", {"hours": epochs(6), "since_hour": SETTLED - 5}),
    ("expelled", {"expelled_hour": 3, "registered": False}),
    ("cut_off", {"is_current": False}),
    ("excluded", {"is_excluded": True}),
    ("leaving", {"is_leaving": True}),
    ("no_offer", {"offers_space": False, "stored_bytes": 0, "registered": False}),
    ("full_credit", {"offers_space": False}),
    ("lapsed", {"registered": False}),
    ("unregistered", {"registered": False, "was_registered": False}),
    ("disk_paused", {"is_disk_paused": True}),
    ("disk_full", {"stored_bytes": 0, "replica_room": 0}),
    ("empty", {"stored_bytes": 999_999}),
    ("traffic_limit", {"is_traffic_used_up": True}),
    ("no_witness", {"has_witnesses": False, "hours": []}),
    ("starting", {"hours": epochs(8, 0), "usual_mb": 0}),
    ("starting", {"hours": [], "since_hour": SETTLED + 2}),
    ("starting", {"hours": epochs(9, last=SETTLED - 60), "not_settled": PENDING, "rules": 4}),
    ("unconfirmed", {"hours": epochs(24, 0, 0), "usual_mb": 0}),
    ("too_few_hours", LAPTOP),
    ("too_few_hours", LAPTOP | {"hours": [row | {"work": 3} for row in LAPTOP["hours"]]}),
    ("unwitnessed", {"hours": epochs(24, last=SETTLED - 24), "usual_mb": 0}),
    ("missed_votes", {"hours": epochs(24, 0), "votes_per_mille": 0}),
    ("missed_votes", {"hours": epochs(24, 50), "votes_per_mille": 500}),
    ("missed_slots", {"live_ppm": 400_000}),
    ("part_time", {"hours": epochs(15, 62), "votes_per_mille": 625}),
    ("growing", {"hours": epochs(24, 150, 1000)}),
]


@pytest.mark.parametrize(("cause", "changes"), CASES)
def test_main_cause(cause: str, changes: dict[str, Any]) -> None:
    english, german = (explain_credit(breakdown(**changes), Localizer(language)) for language in ("en", "de"))
    assert english["code"] == cause
    assert english["sentence"].count(".") == 1
    assert german["sentence"] != english["sentence"]
    assert english["remedy"] or cause in {"full_credit", "leaving"}


def test_every_cause_has_a_case() -> None:
    assert {cause for cause, _ in CASES} == set(CreditCause)


@pytest.mark.parametrize(("cause", "changes"), CASES)
@pytest.mark.parametrize("rules", [1, 3, 4])
def test_upgrade_is_recommended_only_where_it_helps(cause: str, changes: dict[str, Any], rules: int) -> None:
    remedy = explain_credit(breakdown(**changes | {"rules": rules}))["remedy"]
    assert (UPGRADE in remedy) == (rules < 4 and cause in {"too_few_hours", "unwitnessed", "part_time"})


def test_daemon_of_an_earlier_release_gets_no_guess() -> None:
    assert explain_credit(BREAKDOWN) is None


def test_provisional_reports_of_rules_4_promise_no_credit() -> None:
    changes = {"hours": epochs(24, 0, 0), "usual_mb": 0, "not_settled": PENDING}
    assert [main_cause(breakdown(**changes, rules=rules)) for rules in (3, 4)] == ["starting", "unconfirmed"]


@pytest.mark.parametrize(("rules_4_era", "cause"), [(None, "too_few_hours"), (0, "part_time")])
def test_real_chain_tells_a_part_time_member_from_the_others(rules_4_era: int | None, cause: str) -> None:
    params = replace(DEVNET, era_hours=12)
    cluster = Cluster(4, params, work=Work(100, 0, 1000), rules_2_era=0, rules_3_era=0, rules_4_era=rules_4_era)
    participant, (server, *_, laptop) = cluster.up[0].participant, cluster.builder.nodes
    for day in (0, 12):
        cluster.run((day + 4) * params.hour_slots)
        cluster.stop(3)
        cluster.run((day + 12) * params.hour_slots)
        cluster.start(3)
    assert main_cause(credit_breakdown(participant, laptop)) == cause
    assert main_cause(credit_breakdown(participant, server)) is CreditCause.FULL_CREDIT


def test_epochs_name_their_limit_the_includers_share_and_the_gaps() -> None:
    capped, share, mixed, floor = (epochs(1, last=last)[0] for last in (90, 91, 95, 96))
    rows = [
        capped | {"work": 0, "floors": 1},
        share | {"work": 4, "hours": 0, "witnessed": 0},
        mixed | {"work": 104},
        floor | {"work": 4, "floors": 1, "witnessed": 0},
    ]
    lines = [" ".join(line.split()) for line in _format_epochs(breakdown(hours=rows, voter=False), epoch_number)]
    share = "for including other nodes' reports in its blocks"
    assert lines == [
        "epoch 90 0 MB of 100 witnessed, uptime 1000 ‰; limited by its usual work",
        f"epoch 91 4 MB {share}; no report of its own",
        "epoch 92 0 MB: no report for 3 epochs; it was absent, or had too few witnesses",
        f"epoch 95 104 MB of 100 witnessed, uptime 1000 ‰; the rest is {share}",
        f"epoch 96 4 MB of 0 witnessed, uptime 1000 ‰; all of it is {share}",
        "epoch 97 0 MB: no report for 4 epochs; it was absent, or had too few witnesses",
    ]


def test_earnings_page_begins_with_the_reason_and_marks_what_is_not_final() -> None:
    month = {"month": "2027-01", "slots": 45, "earned_lucid": 45, "not_final_lucid": 24, "lucid": "0", "share_ppm": 0}
    reason = explain_credit(breakdown(**LAPTOP))
    values = {"months": [month | {"closed": False}], "begins": 0, "ledger": "none", "payouts": [], "payroll": None}
    page = render("earnings.html", reason=reason, **values)
    assert page.index("<h1>") < page.index(reason["sentence"]) < page.index("A node earns LUCID")
    assert "of which 24 not final" in page


class Monitor:
    """The health checks of a node that stores 100 MB, one every hour."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.work = breakdown(**LAPTOP)
        self.status = DAEMON_STATUS | {"running": True, "chain": {}, "replica_bytes": 10**8}
        self.now, self.looked, self.figures, self.held = 10 * DAY_MS, 0, {}, {}
        monkeypatch.setattr(credit, "ask", lambda *_, **__: self.work)

    def run(self, hours: int) -> list[tuple[str, str]]:
        home, sent = Home(Path("nowhere")), []
        for _ in range(hours):
            found = {one.code: one.message for one in credit_findings(home, self.status, self.figures, self.now)}
            self.held, alerts = evaluate_rules(self.held, found, Millis(self.looked), Millis(self.now))
            self.figures = track_credit(home, self.status, self.figures, self.now)
            self.looked, self.now = self.now, self.now + HOUR_MS
            sent += [(alert.alert, alert.says) for alert in alerts]
        return sent


@pytest.fixture
def monitor(monkeypatch: pytest.MonkeyPatch) -> Monitor:
    return Monitor(monkeypatch)


def test_a_day_of_storing_without_credit_raises_an_alert_until_credit_arrives(monitor: Monitor) -> None:
    assert monitor.run(24) == []
    ((name, message),) = monitor.run(48)
    assert (name, "stores 100.0 MB" in message, UPGRADE in message) == ("NoCredit", True, True)
    monitor.work = breakdown()
    assert [message.partition(":")[0] for _, message in monitor.run(2)] == ["resolved"]


def test_the_day_starts_with_the_first_replicas(monitor: Monitor) -> None:
    monitor.status["replica_bytes"] = 0
    assert monitor.run(100) == []
    monitor.status["replica_bytes"] = 10**8
    assert monitor.run(24) == []


def test_the_day_starts_again_with_each_credit_and_a_weekend_is_no_fault(monitor: Monitor) -> None:
    for day in range(5):
        monitor.work = breakdown(hours=epochs(9, last=SETTLED + 24 * day), settled_hour=SETTLED + 24 * day)
        assert monitor.run(9) == []
        monitor.now += 15 * HOUR_MS
    monitor.now += 2 * DAY_MS
    monitor.work = breakdown(hours=epochs(9, last=SETTLED + 100), settled_hour=SETTLED + 160)
    assert monitor.run(9) == []


def test_a_newcomer_is_only_informed(monitor: Monitor) -> None:
    monitor.work = breakdown(registered=False, was_registered=False, hours=[])
    assert [name for name, _ in monitor.run(48)] == ["CreditWaits"]


def test_credit_in_a_new_network_counts_although_its_epochs_are_lower(monitor: Monitor) -> None:
    monitor.work = breakdown(hours=epochs(24, last=9000), settled_hour=9000)
    monitor.run(1)
    monitor.work = breakdown()
    assert monitor.run(48) == []
    monitor.work = breakdown(settled_hour=SETTLED + 48)
    assert [name for name, _ in monitor.run(2)] == ["NoCredit"]
