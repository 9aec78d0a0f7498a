"""Collects the data for a node's weekly report."""

from collections import Counter
from contextlib import suppress
from typing import Final

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.accounts.calls import REWARDS, RewardsArguments
from node.accounts.monthly_earnings import fetch_rewards
from node.alerts import Severity, load_alerts
from node.alerts.anomalies import PastSession
from node.alerts.rules import RULES
from node.alerts.state import load_health_state
from node.alerts.weekly_report import NodeWeek
from node.control.client import ask
from node.exits import CommandError
from node.health.status import status_of
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.sessions.deletions.queries import adjust_for_deletion, deletion_of
from node.sessions.protection import KnownBackups, describe_totals
from node.sessions.read_home import open_for_reading
from node.sessions.records import newest
from node.sessions.replicas.placement import stored_replication
from node.sessions.storage.tiers import chunks_of
from node.store.reading import has_store

_BEYOND_THE_HEAD: Final = 1 << 62


def collect_report_data(home: Home, now: Millis, days: int = 7) -> NodeWeek:
    """Collect the node's activity in the last `days` days for its report. Raises CommandError."""
    since = now - days * DAY_MS
    joined_network(home)  # with a damaged network file, the report would show no rewards
    status = status_of(home)
    files = chunks_of(home)
    sessions = list[PastSession]()
    taken = 0
    backups = KnownBackups.load(home.backups)
    levels = Counter[str]()
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            for one in newest(reader):
                if one.started < since:
                    break
                if one.ended is None:
                    continue
                sessions.append(PastSession(one.started, one.ended, bool(one.complete)))
                taken += one.bytes_out
                row = stored_replication(reader.get, one, files.has)
                if protection := backups.protection(adjust_for_deletion(row, deletion_of(reader, one.session))):
                    levels[protection["level"]] += 1
    rewards = []
    with suppress(CommandError):  # the network has no chain, or the node is not running
        rewards = [
            one["lucid"]
            for one in fetch_rewards(home, first=_first_block(home, now - since))[0]
            if one["time"] >= since
        ]
    last = load_health_state(home)
    firing = last.firing
    known = {code for rule in RULES for code in rule.codes}
    worst = sorted((rule for rule in RULES if rule.alert in firing), key=lambda rule: [*Severity].index(rule.severity))
    wanted = [firing[rule.alert].says for rule in worst] + [
        message for code, message in last.found.items() if code not in known
    ]
    if sessions and status["backup"] is None:
        wanted.append(
            "set a backup destination under [backup] in config.toml: this data directory is not being backed up"
        )
    alerts = [one.alert for one in load_alerts(home) if max(one.alert.since, one.alert.until) >= since]
    return NodeWeek(
        since=since,
        until=now,
        sessions=sessions,
        session_bytes=taken,
        protection=describe_totals(levels, has_network=bool(status["network"])),
        held_bytes=status["replica_bytes"],
        offered_bytes=status["replica_bytes_most"],
        blocks=len(rewards),
        lucid=sum(rewards),
        alerts=alerts,
        wanted=wanted,
    )


def _first_block(home: Home, period_ms: int) -> int:
    """Find a block from before the period, to avoid reading years of rewards. A slot has at most one block."""
    terms = joined_network(home)
    if terms is None:
        return 0
    height = ask(home.path, REWARDS, RewardsArguments(first=_BEYOND_THE_HEAD))["height"]
    return max(0, height - period_ms // (1_000 * terms.genesis.timing.slot_s) - 1)
