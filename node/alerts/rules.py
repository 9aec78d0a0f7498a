"""The rules that turn lasting findings into alerts. Each alert is sent once when it fires and once when it resolves.
Pure.

    finding ── lasts for the rule's duration ──→ firing ── absent for 15 minutes ──→ resolved

`lucid-node alerts rules` writes the same rules for Prometheus; its output is monitoring/alerts.yml.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from consensus.ids import Millis
from node.alerts import Alert, AlertState, Severity

MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
GONE_MS: Final = 15 * MINUTE_MS
"""How long a problem must be absent before its alert resolves, so that a flapping condition raises only one alert."""
BLIND_MS: Final = HOUR_MS
"""After this long without a health check the node is assumed to have been off, and the rules' timers restart."""


@dataclass(frozen=True, slots=True)
class AlertRule:
    """A rule that raises an alert when a health check keeps reporting certain problems (findings)."""

    alert: str
    severity: Severity
    says: str
    """A short summary. The finding has the details and the fix."""
    codes: tuple[str, ...]
    """The finding codes that trigger the rule. They are stable across releases."""
    holds_ms: int = 0
    """How long the finding must last without interruption."""
    is_event: bool = False
    """Whether the code that sees the event sends the alert itself. The rule then neither fires nor resolves it."""


RULES: Final = (
    AlertRule("DiskFull", Severity.CRITICAL, "the disk is full, so nothing can be recorded", ("disk.full",)),
    AlertRule("DiskLow", Severity.WARNING, "the disk is nearly full", ("disk.low",), 30 * MINUTE_MS),
    AlertRule(
        "DiskFailing", Severity.CRITICAL, "the disk is failing", ("disk.failing", "home.readonly", "file.unreadable")
    ),
    AlertRule(
        "QuotaFull", Severity.WARNING, "the storage quota is used up, so nothing can be recorded", ("quota.full",)
    ),
    AlertRule("ReplicaDiskFails", Severity.WARNING, "the replica disk cannot be used", ("replicas.disk",)),
    AlertRule("HoldsFillDisk", Severity.WARNING, "sessions on legal hold use most of the disk space", ("hold.room",)),
    AlertRule("StoreDamaged", Severity.CRITICAL, "the record store is damaged", ("store.damaged", "store.missing")),
    AlertRule(
        "FileDamaged",
        Severity.WARNING,
        "a file of the data directory is damaged",
        (
            "file.damaged",
            "file.lost",
            "file.unusable",
            "log.damaged",
            "sessions.damaged",
            "vault.damaged",
            "vault.missing",
            "vault.unreadable",
        ),
    ),
    AlertRule("SettingsInvalid", Severity.WARNING, "the settings cannot be used", ("home.invalid",), 15 * MINUTE_MS),
    AlertRule("WorkFails", Severity.WARNING, "background work keeps failing", ("work.failed",), 15 * MINUTE_MS),
    AlertRule("UpkeepOverdue", Severity.WARNING, "background work is overdue", ("upkeep.overdue",)),
    AlertRule("BackupLate", Severity.WARNING, "there is no recent backup", ("backup.late",), HOUR_MS),
    AlertRule(
        "RestoreUndecided",
        Severity.WARNING,
        "say whether this restore replaces the original",
        ("backup.trial_undecided",),
        HOUR_MS,
    ),
    AlertRule(
        "BackupUnsafe",
        Severity.WARNING,
        "the backup does not protect the recordings",
        ("backup.same_disk", "backup.no_recordings", "backup.check_failed"),
        HOUR_MS,
    ),
    AlertRule(
        "SessionsUnprotected", Severity.WARNING, "recordings are only on this disk", ("sessions.unprotected",), DAY_MS
    ),
    AlertRule(
        "ReleaseFailed",
        Severity.WARNING,
        "an update failed its health check and was rolled back",
        ("update.failed",),
        is_event=True,
    ),
    AlertRule("UpdatesUnseen", Severity.WARNING, "the node cannot check for updates", ("update.unseen",), DAY_MS),
    AlertRule("NodeNotUp", Severity.WARNING, "the node is not taking part in its network", ("node.absent",), HOUR_MS),
    AlertRule(
        "TorDown",
        Severity.WARNING,
        "the node cannot reach the Tor network",
        ("tor.down", "tor.connecting", "tor.bootstrapping", "tor.publishing", "tor.degraded"),
        30 * MINUTE_MS,
    ),
    AlertRule("NoPeers", Severity.WARNING, "the node has no peers", ("peers.none",), 30 * MINUTE_MS),
    AlertRule("ClockOff", Severity.WARNING, "the clock is wrong", ("clock.behind", "clock.off"), 15 * MINUTE_MS),
    AlertRule("ChainStalled", Severity.WARNING, "the network's chain has stalled", ("chain.stalled",), 2 * HOUR_MS),
    AlertRule(
        "VotersFew",
        Severity.INFO,
        "the network has a single voter, or this restored voter cannot vote yet",
        ("finality.single", "finality.restored"),
        DAY_MS,
    ),
    AlertRule(
        "UpgradeMissed", Severity.WARNING, "the node does not follow the upgrade of its network", ("upgrade.missed",)
    ),
    AlertRule("ReplicasOwed", Severity.WARNING, "recordings are under-replicated", ("replicas.owed",)),
    AlertRule(
        "LeaseOverdue",
        Severity.WARNING,
        "the lease of the replicas is not being renewed",
        ("lease.overdue",),
        12 * HOUR_MS,
    ),
    AlertRule("TrafficLimited", Severity.WARNING, "the monthly traffic limit is nearly used up", ("traffic.limited",)),
    AlertRule("WitnessDenies", Severity.WARNING, "a witness keeps denying this node's work", ("witness.denying",)),
    AlertRule("ReplicasUncredited", Severity.INFO, "some replicas earn no storage credit", ("replicas.uncredited",)),
    AlertRule(
        "IdentityTwice", Severity.CRITICAL, "another process is running with this node's keys", ("identity.twice",)
    ),
    AlertRule(
        "PastTor", Severity.CRITICAL, "the node has a socket that bypasses Tor", ("leak.listening", "leak.connection")
    ),
    AlertRule("TorUnrecommended", Severity.WARNING, "tor needs an update", ("tor.unrecommended",), HOUR_MS),
    AlertRule("PartFails", Severity.WARNING, "a component of the node keeps failing", ("part.failed",), 30 * MINUTE_MS),
    AlertRule("RetentionDue", Severity.INFO, "the retention policy will soon delete sessions", ("retention.due",)),
    AlertRule(
        "RetentionOverdue", Severity.WARNING, "the retention policy is not applied", ("retention.overdue",), 2 * HOUR_MS
    ),
    AlertRule("PayoutsDue", Severity.INFO, "a closed payout period has unpaid amounts", ("payouts.due",)),
    AlertRule(
        "PayoutsWait",
        Severity.INFO,
        "payouts are waiting for a signature",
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
        "VotersFew",
        "UpgradeMissed",
        "ReplicasOwed",
        "TrafficLimited",
        "WitnessDenies",
        "ReplicasUncredited",
        "IdentityTwice",
        "PartFails",
        "PayoutsDue",
    }
)
"""Alerts whose findings come only from a connected daemon. Without one they cannot be known to be resolved."""


class HeldAlert(NamedTuple):
    """The state of an alert rule whose problem is present, or was recently."""

    since: Millis
    seen: Millis
    says: str
    told: bool = False


def evaluate_rules(
    held: Mapping[str, HeldAlert],
    findings: Mapping[str, str],
    looked: Millis,
    now: Millis,
    *,
    has_daemon: bool = True,
    remedied: Collection[str] = (),
) -> tuple[dict[str, HeldAlert], list[Alert]]:
    """Evaluate the rules; return their new state and the alerts to send.

    `findings` maps the code of each current finding to its message. `looked` is the time of the last evaluation, and
    `has_daemon` is whether a connected daemon was queried. The `remedied` alerts resolve as soon as their finding is
    absent, because the operator has changed the setting that caused them.
    """
    was_blind = not 0 <= now - looked <= BLIND_MS
    after = dict[str, HeldAlert]()
    alerts = list[Alert]()
    for rule in RULES:
        before = held.get(rule.alert)
        if before is not None and was_blind and not before.told:
            before = None
        if message := _message_of(rule, findings):
            since = Millis(now if before is None else min(before.since, now))
            is_reported = before is not None and before.told
            is_due = now - since >= rule.holds_ms
            after[rule.alert] = HeldAlert(since, now, message, is_reported or is_due)
            if is_due and not is_reported and not rule.is_event:
                alerts.append(Alert(rule.alert, message, rule.severity, since=since))
        elif before is not None and before.told:
            is_unknown = rule.alert in OF_DAEMON and not has_daemon
            seen = Millis(now if is_unknown else min(before.seen, now))  # the clock may have been set back
            if now - seen <= GONE_MS and rule.alert not in remedied:
                after[rule.alert] = before._replace(seen=seen)
            elif not rule.is_event:
                over = f"resolved: {rule.says}"
                alerts.append(Alert(rule.alert, over, rule.severity, AlertState.RESOLVED, before.since, seen))
    return after, alerts


def _message_of(rule: AlertRule, findings: Mapping[str, str]) -> str:
    return "; ".join(findings[code] for code in rule.codes if code in findings)
