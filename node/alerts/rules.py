"""The rules that turn lasting findings into alerts. Pure.

    finding ── lasts for the rule's duration ──→ firing ── absent for 15 minutes ──→ resolved

A firing alert is sent again for each new cause, and weekly while data is at risk. Durations are calendar time: a
finding that is present before and after the machine was off has lasted all along.

`lucid-node alerts rules` writes the same rules for Prometheus; its output is monitoring/alerts.yml.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS, MINUTE_MS
from node.alerts import Alert, AlertCause, AlertState, Severity
from node.alerts.advice import advice_for

GONE_MS: Final = 15 * MINUTE_MS
"""How long a problem must be absent before its alert resolves, so that a flapping condition raises only one alert."""
BLIND_MS: Final = HOUR_MS
"""After this long without a health check the node is assumed to have been off."""
REMINDER_MS: Final = 6 * DAY_MS
"""When an alert about data at risk is repeated. With seven days, a machine in daily use could skip a week."""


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
    has_one_cause: bool = False
    """Whether its codes are stages of one problem, so that a change between them is no news."""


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
    AlertRule("BackupLate", Severity.WARNING, "a backup is overdue", ("backup.late", "backup.disk_away"), HOUR_MS),
    AlertRule(
        "BackupHasMore", Severity.WARNING, "a backup has sessions that this node lacks", ("backup.more_sessions",)
    ),
    AlertRule(
        "BackupReplaced",
        Severity.WARNING,
        "a restored copy has acted as this node's replacement",
        ("backup.replaced",),
        is_event=True,
    ),
    AlertRule(
        "RestoreUndecided",
        Severity.WARNING,
        "say whether this restore replaces the original",
        ("backup.diverged", "backup.trial_undecided"),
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
        has_one_cause=True,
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
        "VoterComing", Severity.WARNING, "a member is about to become a voter without a decision", ("finality.coming",)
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
    AlertRule("LeaseLapsed", Severity.WARNING, "the lease of the replicas has run out", ("lease.lapsed",)),
    AlertRule(
        "RepairsStalled",
        Severity.WARNING,
        "other members' recordings are not repaired for lack of allowance",
        ("replicas.unrepaired",),
        2 * HOUR_MS,
    ),
    AlertRule("TrafficLimited", Severity.WARNING, "the monthly traffic limit is nearly used up", ("traffic.limited",)),
    AlertRule("WitnessDenies", Severity.WARNING, "a witness keeps denying this node's work", ("witness.denying",)),
    AlertRule(
        "NoCredit", Severity.WARNING, "the node stores replicas without earning credit", ("credit.none",), HOUR_MS
    ),
    AlertRule("CreditWaits", Severity.INFO, "the node's storage earns no credit yet", ("credit.waiting",), 6 * HOUR_MS),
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
    AlertRule("HoldTooLate", Severity.CRITICAL, "a legal hold came after its session was deleted", ("hold.late",)),
    AlertRule(
        "DevicesSplit", Severity.WARNING, "paired devices no longer share their changes", ("devices.split",), HOUR_MS
    ),
    AlertRule(
        "DeliveryStalled",
        Severity.WARNING,
        "recordings do not reach the archive",
        ("delivery.stalled", "delivery.retention", "source.stalled"),
        HOUR_MS,
    ),
    AlertRule("PayoutsDue", Severity.INFO, "a closed payout period has unpaid amounts", ("payouts.due",)),
    AlertRule(
        "PayoutsWait",
        Severity.INFO,
        "payouts are waiting for a signature",
        ("payouts.unsigned", "payouts.unattested", "payouts.unsent"),
        HOUR_MS,
    ),
    AlertRule(
        "PayoutsStopped",
        Severity.WARNING,
        "payouts cannot be made",
        ("payouts.stopped", "routers.paused", "signers.no_tron"),
        HOUR_MS,
    ),
    AlertRule(
        "DecisionWaits",
        Severity.INFO,
        "a decision of the members waits for you",
        ("proposal.vote", "proposal.execute", "admission.endorse", "revision.install", "routers.apply"),
    ),
    AlertRule(
        "SignaturesMissing", Severity.INFO, "a file is not signed or not sent yet", ("signatures.missing",), 6 * HOUR_MS
    ),
    AlertRule("SignersDiffer", Severity.WARNING, "the treasury's signers differ from the vote", ("signers.change",)),
    AlertRule("SignerReplaced", Severity.WARNING, "a signer was replaced without a vote", ("signers.replaced",)),
)
OF_DAEMON: Final = frozenset(
    {
        "TorDown",
        "NoPeers",
        "ClockOff",
        "ChainStalled",
        "VotersFew",
        "VoterComing",
        "UpgradeMissed",
        "ReplicasOwed",
        "TrafficLimited",
        "WitnessDenies",
        "NoCredit",
        "CreditWaits",
        "ReplicasUncredited",
        "IdentityTwice",
        "PartFails",
        "PayoutsDue",
        "DecisionWaits",
    }
)
"""Alerts whose findings come only from a connected daemon. Without one they cannot be known to be resolved."""
_USUAL_AT_START: Final = OF_DAEMON | {"NodeNotUp", "RetentionOverdue"}
"""Alerts whose findings a healthy node can have just after it starts or wakes."""


class HeldCause(NamedTuple):
    """The state of one cause of an alert."""

    cause: AlertCause
    since: Millis
    seen: Millis
    told: Millis
    """When it was last sent, or 0."""


class HeldAlert(NamedTuple):
    """The state of an alert rule whose problem is present, or was recently."""

    since: Millis
    seen: Millis
    says: str
    told: bool = False
    causes: tuple[HeldCause, ...] = ()


def evaluate_rules(
    held: Mapping[str, HeldAlert],
    findings: Mapping[str, str],
    looked: Millis,
    now: Millis,
    *,
    has_daemon: bool = True,
    remedied: Collection[str] = (),
    causes: Collection[AlertCause] = (),
) -> tuple[dict[str, HeldAlert], list[Alert]]:
    """Evaluate the rules; return their new state and the alerts to send.

    `findings` maps the code of each current finding to its message. `looked` is the time of the last evaluation, and
    `has_daemon` is whether a connected daemon was queried. The `remedied` alerts resolve as soon as their finding is
    absent, because the operator has changed the setting that caused them. `causes` tells apart the problems that share
    a code.
    """
    was_blind = not 0 <= now - looked <= BLIND_MS
    after = dict[str, HeldAlert]()
    alerts = list[Alert]()
    for rule in RULES:
        before = held.get(rule.alert)
        if message := _message_of(rule, findings):
            before = (before or HeldAlert(now, now, ""))._replace(says=message)
            after[rule.alert], due = _advance(
                rule, before, _causes_of(rule, findings, causes), now, was_blind=was_blind
            )
            if due and not rule.is_event:
                alerts.append(Alert(rule.alert, message, rule.severity, since=after[rule.alert].since, causes=due))
        elif before is not None and before.told:
            is_unknown = rule.alert in OF_DAEMON and not has_daemon
            seen = Millis(now if is_unknown else min(before.seen, now))  # the clock may have been set back
            if now - seen <= GONE_MS and rule.alert not in remedied:
                after[rule.alert] = before._replace(seen=seen)
            elif not rule.is_event:
                over = f"resolved: {rule.says}"
                ended = tuple(each.cause for each in before.causes if each.told)
                alerts.append(Alert(rule.alert, over, rule.severity, AlertState.RESOLVED, before.since, seen, ended))
    return after, alerts


def _advance(
    rule: AlertRule, before: HeldAlert, present: Collection[AlertCause], now: Millis, *, was_blind: bool
) -> tuple[HeldAlert, tuple[AlertCause, ...]]:
    """Return the next state of a rule whose problem is present, and the causes to send."""
    since = min(before.since, now)
    confirmed = max(since, min(before.seen, now)) if was_blind and rule.alert in _USUAL_AT_START else now
    is_firing = before.told or confirmed - since >= rule.holds_ms
    tracked = _track_causes(before, present, now)
    due = tuple(each.cause for each in tracked if is_firing and _is_due(rule, each, before, now))
    causes = tuple(each._replace(told=now) if each.cause in due else each for each in tracked)
    return HeldAlert(since, now, before.says, is_firing, causes), due


def _causes_of(rule: AlertRule, findings: Collection[str], causes: Collection[AlertCause]) -> list[AlertCause]:
    if rule.has_one_cause:
        return [AlertCause(rule.codes[0])]
    codes = [code for code in rule.codes if code in findings]
    return [
        cause
        for code in codes
        for cause in sorted({each for each in causes if each.code == code} or {AlertCause(code)})
    ]


def _track_causes(before: HeldAlert, present: Collection[AlertCause], now: Millis) -> list[HeldCause]:
    """Return the state of the present causes, and of the reported ones that may only be flapping."""
    known = {each.cause: each for each in before.causes}
    # Releases up to 0.5.0 stored no causes. What they have reported is not news.
    since, told = (before.since, before.since) if before.told and not known else (now, Millis(0))
    current = [known.pop(cause, HeldCause(cause, since, now, told))._replace(seen=now) for cause in present]
    recent = [each for each in known.values() if each.told and 0 < now - each.seen <= GONE_MS]
    return [each._replace(since=min(each.since, now), told=min(each.told, now)) for each in (*current, *recent)]


def _is_due(rule: AlertRule, held: HeldCause, before: HeldAlert, now: Millis) -> bool:
    """Return whether to send a cause of a firing alert."""
    if held.seen != now:
        return False
    if held.told:
        return now - held.told >= REMINDER_MS and advice_for(held.cause.code).at_risk
    return not before.told or now - held.since >= rule.holds_ms


def _message_of(rule: AlertRule, findings: Mapping[str, str]) -> str:
    return "; ".join(findings[code] for code in rule.codes if code in findings)
