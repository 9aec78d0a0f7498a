"""A lasting problem alerts once for each cause, even if it flaps, weekly while data is at risk, and when it ends."""

import json
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS, MINUTE_MS
from node.alerts import Alert, AlertCause, AlertState, Severity
from node.alerts.rules import BLIND_MS, GONE_MS, OF_DAEMON, RULES, HeldAlert, evaluate_rules
from node.alerts.state import HEALTH_STATE

BEGAN = 1_790_000_000_000
LOOK = 5 * MINUTE_MS


class Node:
    """A node that is checked every five minutes."""

    def __init__(self) -> None:
        self.held: dict[str, HeldAlert] = {}
        self.now, self.looked = BEGAN, 0

    def check(self, *codes: str, after: int = LOOK) -> list[Alert]:
        self.now += after
        causes = [AlertCause(*code.split()) for code in codes]
        findings = {cause.code: f"{cause.code} it is" for cause in causes}
        self.held, alerts = evaluate_rules(
            self.held,
            findings,
            Millis(self.looked),
            Millis(self.now),
            has_daemon="node.absent" not in codes,
            causes=causes,
        )
        self.looked = self.now
        return alerts


def test_persistent_finding_fires_once_and_resolves_once() -> None:
    node = Node()
    assert [node.check("disk.low") for _ in range(6)] == [[]] * 6
    since, seen = BEGAN + LOOK, BEGAN + 11 * LOOK
    causes = (AlertCause("disk.low"),)
    assert node.check("disk.low") == [Alert("DiskLow", "disk.low it is", since=Millis(since), causes=causes)]
    assert [node.check("disk.low") for _ in range(4)] == [[]] * 4
    assert [node.check() for _ in range(3)] == [[]] * 3
    (over,) = node.check()
    assert over == Alert(
        "DiskLow",
        "resolved: the disk is nearly full",
        Severity.WARNING,
        AlertState.RESOLVED,
        Millis(since),
        Millis(seen),
        causes,
    )
    assert node.check() == []


def test_flapping_finding_fires_once_and_brief_finding_never() -> None:
    node = Node()
    told = [alert for turn in range(100) for alert in node.check(*["disk.full"] * (turn % 3 == 0))]
    assert [(one.alert, one.state) for one in told] == [("DiskFull", AlertState.FIRING)]
    assert [alert for turn in range(100) for alert in node.check(*["peers.none"] * (turn % 6 > 0))][1:] == []


@pytest.mark.parametrize("rule", [rule for rule in RULES if not rule.is_event], ids=lambda rule: rule.alert)
def test_every_rule_fires_on_a_machine_that_runs_one_check_a_day(rule) -> None:
    node = Node()
    assert [alert.alert for _ in range(4) for alert in node.check(rule.codes[0], after=DAY_MS)] == [rule.alert]


def test_first_check_after_waking_does_not_report_the_network() -> None:
    node = Node()
    assert node.check("tor.down") + node.check("tor.connecting", after=DAY_MS) + node.check() == []


def test_each_new_cause_is_sent_once_it_has_lasted() -> None:
    node, first, second = Node(), "work.failed traffic", "work.failed upkeep.backup"
    assert [alert.causes for _ in range(9) for alert in node.check(first)] == [(AlertCause(*first.split()),)]
    assert node.check(first, second) + node.check(first) == []
    assert [alert.causes for _ in range(9) for alert in node.check(first, second)] == [(AlertCause(*second.split()),)]
    assert [alert for turn in range(20) for alert in node.check(first, *[second] * (turn % 2))] == []


def test_stages_of_one_problem_are_one_cause() -> None:
    node = Node()
    assert (
        len([alert for code in ("tor.down", "tor.connecting") * 2 for _ in range(9) for alert in node.check(code)]) == 1
    )


def test_only_data_at_risk_is_repeated() -> None:
    node = Node()
    days = [
        [alert.alert for alert in node.check("sessions.unprotected", "payouts.due", after=DAY_MS)] for _ in range(15)
    ]
    reminder = ["SessionsUnprotected"]
    assert {day: names for day, names in enumerate(days) if names} == {
        0: ["PayoutsDue"],
        1: reminder,
        7: reminder,
        13: reminder,
    }


def test_state_of_0_5_0_repeats_only_what_is_at_risk() -> None:
    node, held = Node(), {"since": BEGAN - 80 * DAY_MS, "seen": BEGAN, "says": "", "told": True}
    stored = {"looked": BEGAN, "found": {}, "figures": {}, "held": {"BackupLate": held, "PayoutsDue": held}}
    node.held = HEALTH_STATE.parse(json.dumps(stored).encode()).held
    assert [alert.alert for _ in range(3) for alert in node.check("backup.late", "payouts.due")] == ["BackupLate"]


def test_daemon_alerts_do_not_resolve_while_the_daemon_is_down() -> None:
    node = Node()
    assert [one.alert for one in node.check("identity.twice")] == ["IdentityTwice"]
    assert [one.alert for _ in range(50) for one in node.check("node.absent")] == ["NodeNotUp"]
    assert [(one.alert, one.state) for _ in range(4) for one in node.check()] == [
        ("NodeNotUp", AlertState.RESOLVED),
        ("IdentityTwice", AlertState.RESOLVED),
    ]


def test_event_alert_is_shown_but_not_sent_again() -> None:
    node = Node()
    assert node.check("update.failed") == []
    assert node.held["ReleaseFailed"].told
    assert [node.check() for _ in range(5)] == [[]] * 5
    assert node.held == {}


CODES = sorted({code for rule in RULES for code in rule.codes if not rule.is_event})


@given(st.lists(st.tuples(st.sets(st.sampled_from(CODES)), st.integers(-HOUR_MS, 3 * BLIND_MS)), max_size=60))
def test_only_a_firing_alert_resolves_for_any_findings_and_clock(
    looks: list[tuple[set[str], int]],
) -> None:
    node, told = Node(), dict[str, list[Alert]]()
    for codes, after in looks:
        for alert in node.check(*codes, after=after):
            told.setdefault(alert.alert, []).append(alert)
            assert alert.since <= node.now
    for alerts in told.values():
        assert alerts[0].state is AlertState.FIRING
        assert all(AlertState.FIRING in (one.state, other.state) for one, other in pairwise(alerts))
    firing = {name for name, alerts in told.items() if alerts[-1].state is AlertState.FIRING}
    assert firing == {name for name, one in node.held.items() if one.told}
    for _ in range(3 + GONE_MS // LOOK):
        node.check()
    assert node.held == {}


def test_each_code_is_in_one_rule_and_rule_names_are_unique() -> None:
    assert len(CODES) == sum(len(rule.codes) for rule in RULES if not rule.is_event)
    assert {rule.alert for rule in RULES} > OF_DAEMON
    assert len({rule.alert for rule in RULES}) == len(RULES)
