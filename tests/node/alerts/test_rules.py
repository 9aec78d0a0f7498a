"""A problem that persists long enough alerts once, even if it flaps, and once more when it is resolved."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from node.alerts import Alert, AlertState, Severity
from node.alerts.rules import BLIND_MS, GONE_MS, HOUR_MS, MINUTE_MS, OF_DAEMON, RULES, HeldAlert, evaluate_rules

BEGAN = 1_790_000_000_000
LOOK = 5 * MINUTE_MS


class Node:
    """A node that is checked every five minutes."""

    def __init__(self) -> None:
        self.held: dict[str, HeldAlert] = {}
        self.now, self.looked = BEGAN, 0

    def check(self, *codes: str, after: int = LOOK) -> list[Alert]:
        self.now += after
        findings = {code: f"{code} it is" for code in codes}
        self.held, alerts = evaluate_rules(
            self.held, findings, Millis(self.looked), Millis(self.now), has_daemon="node.absent" not in codes
        )
        self.looked = self.now
        return alerts


def test_persistent_finding_fires_once_and_resolves_once() -> None:
    node = Node()
    assert [node.check("disk.low") for _ in range(6)] == [[]] * 6
    since, seen = BEGAN + LOOK, BEGAN + 11 * LOOK
    assert node.check("disk.low") == [Alert("DiskLow", "disk.low it is", Severity.WARNING, since=Millis(since))]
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
    )
    assert node.check() == []


def test_flapping_finding_fires_once_and_brief_finding_never() -> None:
    node = Node()
    told = [alert for turn in range(100) for alert in node.check(*["disk.full"] * (turn % 3 == 0))]
    assert [(one.alert, one.state) for one in told] == [("DiskFull", AlertState.FIRING)]
    assert [alert for turn in range(100) for alert in node.check(*["peers.none"] * (turn % 6 > 0))][1:] == []


def test_downtime_restarts_the_hold_period_and_repeats_no_alert() -> None:
    node = Node()
    node.check("disk.full", "disk.low")
    assert node.check("disk.full", "disk.low", after=9 * HOUR_MS) == []
    assert [node.check("disk.full", "disk.low") for _ in range(5)] == [[]] * 5
    assert [one.alert for one in node.check("disk.full", "disk.low")] == ["DiskLow"]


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
def test_firing_and_resolved_alternate_for_any_findings_and_clock(
    looks: list[tuple[set[str], int]],
) -> None:
    node, told = Node(), dict[str, list[Alert]]()
    for codes, after in looks:
        for alert in node.check(*codes, after=after):
            told.setdefault(alert.alert, []).append(alert)
            assert alert.since <= node.now
    for alerts in told.values():
        assert alerts[0].state is AlertState.FIRING
        assert all(one.state is not other.state for one, other in pairwise(alerts))
    firing = {name for name, alerts in told.items() if alerts[-1].state is AlertState.FIRING}
    assert firing == {name for name, one in node.held.items() if one.told}
    for _ in range(3 + GONE_MS // LOOK):
        node.check()
    assert node.held == {}


def test_each_code_is_in_one_rule_and_rule_names_are_unique() -> None:
    assert len(CODES) == sum(len(rule.codes) for rule in RULES if not rule.is_event)
    assert {rule.alert for rule in RULES} > OF_DAEMON
    assert len({rule.alert for rule in RULES}) == len(RULES)
