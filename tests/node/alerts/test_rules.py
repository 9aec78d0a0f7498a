"""What is wrong for long enough is told once, whatever comes and goes meanwhile, and once more when it is over."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from node.alerts import Alert, AlertState, Severity
from node.alerts.rules import BLIND_MS, GONE_MS, HOUR_MS, MINUTE_MS, OF_DAEMON, RULES, HeldAlert, evaluate_rules

BEGAN = 1_790_000_000_000
LOOK = 5 * MINUTE_MS


class Node:
    """A node that is looked at every five minutes."""

    def __init__(self) -> None:
        self.held: dict[str, HeldAlert] = {}
        self.now, self.looked = BEGAN, 0

    def look(self, *codes: str, after: int = LOOK) -> list[Alert]:
        self.now += after
        found = {code: f"{code} it is" for code in codes}
        self.held, alerts = evaluate_rules(
            self.held, found, Millis(self.looked), Millis(self.now), has_daemon="node.absent" not in codes
        )
        self.looked = self.now
        return alerts


def test_what_lasts_is_told_once_and_once_more_when_it_is_over() -> None:
    node = Node()
    assert [node.look("disk.low") for _ in range(6)] == [[]] * 6
    since, seen = BEGAN + LOOK, BEGAN + 11 * LOOK
    assert node.look("disk.low") == [Alert("DiskLow", "disk.low it is", Severity.WARNING, since=Millis(since))]
    assert [node.look("disk.low") for _ in range(4)] == [[]] * 4
    assert [node.look() for _ in range(3)] == [[]] * 3
    (over,) = node.look()
    assert over == Alert(
        "DiskLow",
        "resolved: the disk is nearly full",
        Severity.WARNING,
        AlertState.RESOLVED,
        Millis(since),
        Millis(seen),
    )
    assert node.look() == []


def test_what_comes_and_goes_is_one_alert_and_what_is_short_is_none() -> None:
    node = Node()
    told = [alert for turn in range(100) for alert in node.look(*["disk.full"] * (turn % 3 == 0))]
    assert [(one.alert, one.state) for one in told] == [("DiskFull", AlertState.FIRING)]
    assert [alert for turn in range(100) for alert in node.look(*["peers.none"] * (turn % 6 > 0))][1:] == []


def test_a_node_that_was_off_waits_anew_and_tells_nothing_twice() -> None:
    node = Node()
    node.look("disk.full", "disk.low")
    assert node.look("disk.full", "disk.low", after=9 * HOUR_MS) == []
    assert [node.look("disk.full", "disk.low") for _ in range(5)] == [[]] * 5
    assert [one.alert for one in node.look("disk.full", "disk.low")] == ["DiskLow"]


def test_nothing_is_over_for_a_daemon_that_cannot_be_asked() -> None:
    node = Node()
    assert [one.alert for one in node.look("identity.twice")] == ["IdentityTwice"]
    assert [one.alert for _ in range(50) for one in node.look("node.absent")] == ["NodeNotUp"]
    assert [(one.alert, one.state) for _ in range(4) for one in node.look()] == [
        ("NodeNotUp", AlertState.RESOLVED),
        ("IdentityTwice", AlertState.RESOLVED),
    ]


def test_what_is_told_when_it_happens_is_shown_and_not_told_again() -> None:
    node = Node()
    assert node.look("update.failed") == []
    assert node.held["ReleaseFailed"].told
    assert [node.look() for _ in range(5)] == [[]] * 5
    assert node.held == {}


CODES = sorted({code for rule in RULES for code in rule.codes if not rule.is_event})


@given(st.lists(st.tuples(st.sets(st.sampled_from(CODES)), st.integers(-HOUR_MS, 3 * BLIND_MS)), max_size=60))
def test_whatever_happens_and_however_the_clock_is_set_each_alert_begins_and_ends_by_turns(
    looks: list[tuple[set[str], int]],
) -> None:
    node, told = Node(), dict[str, list[Alert]]()
    for codes, after in looks:
        for alert in node.look(*codes, after=after):
            told.setdefault(alert.alert, []).append(alert)
            assert alert.since <= node.now
    for alerts in told.values():
        assert alerts[0].state is AlertState.FIRING
        assert all(one.state is not other.state for one, other in pairwise(alerts))
    firing = {name for name, alerts in told.items() if alerts[-1].state is AlertState.FIRING}
    assert firing == {name for name, one in node.held.items() if one.told}
    for _ in range(3 + GONE_MS // LOOK):
        node.look()
    assert node.held == {}


def test_each_code_is_in_one_rule_and_each_rule_has_a_name_of_its_own() -> None:
    assert len(CODES) == sum(len(rule.codes) for rule in RULES if not rule.is_event)
    assert {rule.alert for rule in RULES} > OF_DAEMON
    assert len({rule.alert for rule in RULES}) == len(RULES)
