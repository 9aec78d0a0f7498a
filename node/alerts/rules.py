"""What is wrong with a node that its owner has to hear of, and when: findings that last become alerts, each told once, and once more when it is over.

    finding ── holds for so long ──→ firing ── is gone for a quarter of an hour ──→ resolved

The same rules for Prometheus are in monitoring/alerts.yml, which `lucid-node alerts rules` writes. Pure.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from consensus.ids import Millis
from node.alerts import Alert, AlertState, Severity

MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
GONE_MS: Final = 15 * MINUTE_MS
"""What comes and goes is one alert."""
BLIND_MS: Final = HOUR_MS
"""Nobody looked for so long: the node was off, and what it had waited for begins anew."""


@dataclass(frozen=True, slots=True)
class AlertRule:
    """When findings are an alert."""

    alert: str
    severity: Severity
    says: str
    """What is wrong, in a few words; the finding has the figures and the mend."""
    codes: tuple[str, ...]
    """Of findings, any of which will do; later versions keep them."""
    holds_ms: int = 0
    """For how long, without a break."""
    is_event: bool = False
    """Whoever sees it happen tells it: it is not told here again, nor ever over."""


RULES: Final = (
    AlertRule("DiskFull", Severity.CRITICAL, "the disk is full, and nothing is recorded", ("disk.full",)),
    AlertRule("DiskLow", Severity.WARNING, "the disk is nearly full", ("disk.low",), 30 * MINUTE_MS),
    AlertRule("DiskFailing", Severity.CRITICAL, "the disk fails", ("disk.failing", "home.readonly", "file.unreadable")),
    AlertRule("QuotaFull", Severity.WARNING, "the quota is used up, and nothing is recorded", ("quota.full",)),
    AlertRule("HoldsFillDisk", Severity.WARNING, "sessions on legal hold take most of the room", ("hold.room",)),
    AlertRule("StoreDamaged", Severity.CRITICAL, "the records are damaged", ("store.damaged", "store.missing")),
    AlertRule("BackupLate", Severity.WARNING, "there is no recent backup", ("backup.late",), HOUR_MS),
    AlertRule(
        "ReleaseFailed",
        Severity.WARNING,
        "a release did badly, and the one before runs",
        ("update.failed",),
        is_event=True,
    ),
    AlertRule("UpdatesUnseen", Severity.WARNING, "new releases cannot be looked for", ("update.unseen",), DAY_MS),
    AlertRule("NodeNotUp", Severity.WARNING, "the node does not take part in its network", ("node.absent",), HOUR_MS),
    AlertRule(
        "TorDown",
        Severity.WARNING,
        "the node does not reach the Tor network",
        ("tor.down", "tor.connecting", "tor.bootstrapping", "tor.publishing", "tor.degraded"),
        30 * MINUTE_MS,
    ),
    AlertRule("NoPeers", Severity.WARNING, "the node reaches no other one", ("peers.none",), 30 * MINUTE_MS),
    AlertRule("ClockOff", Severity.WARNING, "the clock is wrong", ("clock.behind", "clock.off"), 15 * MINUTE_MS),
    AlertRule("ChainStalled", Severity.WARNING, "the network's chain stands still", ("chain.stalled",), 2 * HOUR_MS),
    AlertRule("ReplicasOwed", Severity.WARNING, "recordings wait for nodes that hold them", ("replicas.owed",)),
    AlertRule("ReplicasUncredited", Severity.INFO, "some replicas earn no storage credit", ("replicas.uncredited",)),
    AlertRule("IdentityTwice", Severity.CRITICAL, "another program runs with this node's keys", ("identity.twice",)),
    AlertRule("PastTor", Severity.CRITICAL, "the node can be seen past Tor", ("leak.listening", "leak.connection")),
    AlertRule(
        "PartFails", Severity.WARNING, "a part of the node fails again and again", ("part.failed",), 30 * MINUTE_MS
    ),
    AlertRule("RetentionDue", Severity.INFO, "sessions will be deleted by their age", ("retention.due",)),
    AlertRule(
        "PayoutsWait",
        Severity.INFO,
        "payouts wait for a signature",
        ("payouts.unsigned", "payouts.unattested"),
        HOUR_MS,
    ),
)
OF_DAEMON: Final = frozenset(
    {
        "TorDown",
        "NoPeers",
        "ClockOff",
        "ChainStalled",
        "ReplicasOwed",
        "ReplicasUncredited",
        "IdentityTwice",
        "PartFails",
    }
)
"""What only a daemon that takes part can say: while it does not, nothing is known to be over."""


class HeldAlert(NamedTuple):
    """A rule whose findings are there, or were a moment ago."""

    since: Millis
    seen: Millis
    says: str
    told: bool = False


def judged(
    held: Mapping[str, HeldAlert], found: Mapping[str, str], looked: Millis, now: Millis, *, has_daemon: bool = True
) -> tuple[dict[str, HeldAlert], list[Alert]]:
    """What is held from now on, and what there is to tell, of what was found just now: a sentence by each finding's code.

    `looked` is when it was judged before; `has_daemon` says whether a daemon that takes part was asked.
    """
    was_blind = not 0 <= now - looked <= BLIND_MS
    after, tells = dict[str, HeldAlert](), list[Alert]()
    for rule in RULES:
        before = held.get(rule.alert)
        if before is not None and was_blind and not before.told:
            before = None
        if says := "; ".join(found[code] for code in rule.codes if code in found):
            since = Millis(now if before is None else min(before.since, now))
            is_told = before is not None and before.told
            is_due = now - since >= rule.holds_ms
            after[rule.alert] = HeldAlert(since, now, says, is_told or is_due)
            if is_due and not is_told and not rule.is_event:
                tells.append(Alert(rule.alert, says, rule.severity, since=since))
        elif before is not None and before.told:
            is_unknown = rule.alert in OF_DAEMON and not has_daemon
            seen = Millis(now if is_unknown else min(before.seen, now))  # a clock may have been set back
            if now - seen <= GONE_MS:
                after[rule.alert] = before._replace(seen=seen)
            elif not rule.is_event:
                over = f"no longer so: {rule.says}"
                tells.append(Alert(rule.alert, over, rule.severity, AlertState.RESOLVED, before.since, seen))
    return after, tells
