"""What is known of the last days of a node, for its report."""

from contextlib import suppress
from typing import Final

from consensus.ids import Millis
from node.accounts.monthly_earnings import rewards_of
from node.alerts import Severity, kept
from node.alerts.anomalies import PastSession
from node.alerts.rules import DAY_MS, RULES
from node.alerts.state import watched
from node.alerts.weekly_report import NodeWeek
from node.config import Home
from node.control.client import ask
from node.exits import CommandError
from node.health.status import status_of
from node.network_spec.membership import joined
from node.sessions.read_home import reading
from node.sessions.records import newest
from node.sessions.replicas.placement import kept_safety
from node.sessions.tiers import chunks_of
from node.store.reading import has_store

_BEYOND_THE_HEAD: Final = 1 << 62


def week_of(home: Home, now: Millis, days: int = 7) -> NodeWeek:
    """The last so many days; raises Ended."""
    since, status, files = now - days * DAY_MS, status_of(home), chunks_of(home)
    sessions, taken, safe = list[PastSession](), 0, 0
    if has_store(home.store):
        with reading(home) as reader:
            for one in newest(reader):
                if one.started < since:
                    break
                if one.ended is None:
                    continue
                sessions.append(PastSession(one.started, one.ended, bool(one.complete)))
                taken += one.bytes_out
                safe += kept_safety(reader.get, one, files.has)["state"] == "replicated"
    rewards = []
    with suppress(CommandError):  # a network without a chain, or a node that does not run
        rewards = [
            one["lucid"] for one in rewards_of(home, first=_first_block(home, now - since))[0] if one["time"] >= since
        ]
    last = watched(home)
    firing, known = last.firing, {code for rule in RULES for code in rule.codes}
    worst = sorted((rule for rule in RULES if rule.alert in firing), key=lambda rule: [*Severity].index(rule.severity))
    wanted = [firing[rule.alert].says for rule in worst] + [
        says for code, says in last.found.items() if code not in known
    ]
    if sessions and status["backup"] is None:
        wanted.append(
            "name a place for backups under [backup] in config.toml: nothing copies this home to another disk yet"
        )
    told = [one.alert for one in kept(home) if max(one.alert.since, one.alert.until) >= since]
    return NodeWeek(
        since=since,
        until=now,
        sessions=sessions,
        session_bytes=taken,
        safe=safe,
        is_alone=status["network"] is None,
        held_bytes=status["replica_bytes"],
        offered_bytes=status["replica_bytes_most"],
        blocks=len(rewards),
        lucid=sum(rewards),
        told=told,
        wanted=wanted,
    )


def _first_block(home: Home, period_ms: int) -> int:
    """Find a block from before the last period, so that years of rewards are not read: a slot has one block at most."""
    terms = joined(home)
    if terms is None:
        return 0
    height: int = ask(home.path, "rewards", {"first": _BEYOND_THE_HEAD})["height"]
    return max(0, height - period_ms // (1_000 * terms.genesis.timing.slot_s) - 1)
