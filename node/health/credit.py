"""Why a node earns as much credit as it does: the one main cause, and its remedy.

    the daemon's `explain` ── main_cause ──→ CreditCause ── explain_credit ──→ `explain`, `earnings`, the Earnings page
                                                         └─ a day without credit ──→ a finding, and an alert

The causes are read from the credits that the chain has settled, so no formula of the consensus is repeated here.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import StrEnum
from typing import Final, NamedTuple, TypedDict

from consensus.ids import MB
from consensus.params import EPOCHS_PER_DAY, PER_MILLE, PPM, RULES_4
from consensus.time_units import DAY_MS
from node.alerts.findings import Finding
from node.control.client import PATIENCE_S, ask
from node.exits import CommandError
from node.health.calls import DaemonStatus
from node.health.language import ENGLISH, Language
from node.health.status import NodeStatus
from node.home.data_directory import Home
from node.network_spec.calls import EXPLAIN, CreditBreakdown, CreditConditions, EpochCredit
from node.text.console import size, span

_NOTABLE: Final = 0.9
"""A factor of the weight above this is not worth naming."""
_CREDITED: Final = "credited_hour"
_UNCREDITED_SINCE: Final = "uncredited_since"
"""The health state's keys for the last credited epoch, and for when the node was first seen storing without a later."""


class CreditCause(StrEnum):
    """What decides a node's credit most. The values appear in JSON output."""

    EXPELLED = "expelled"
    CUT_OFF = "cut_off"
    EXCLUDED = "excluded"
    LEAVING = "leaving"
    NO_OFFER = "no_offer"
    LAPSED = "lapsed"
    UNREGISTERED = "unregistered"
    DISK_PAUSED = "disk_paused"
    DISK_FULL = "disk_full"
    EMPTY = "empty"
    TRAFFIC_LIMIT = "traffic_limit"
    NO_WITNESS = "no_witness"
    STARTING = "starting"
    UNCONFIRMED = "unconfirmed"
    TOO_FEW_HOURS = "too_few_hours"
    UNWITNESSED = "unwitnessed"
    MISSED_VOTES = "missed_votes"
    MISSED_SLOTS = "missed_slots"
    PART_TIME = "part_time"
    GROWING = "growing"
    FULL_CREDIT = "full_credit"


_WAITING: Final = frozenset({CreditCause.UNREGISTERED, CreditCause.NO_WITNESS, CreditCause.STARTING})
"""The causes that are usual for a new member, or after a weekend, and end without anybody's help."""
_REPORTED_ELSEWHERE: Final = frozenset({CreditCause.CUT_OFF, CreditCause.DISK_PAUSED, CreditCause.TRAFFIC_LIMIT})


class CreditReason(TypedDict):
    """The main cause of a node's credit in one sentence, and its remedy, which is empty if none is needed."""

    code: str
    sentence: str
    remedy: str


class _Hours(NamedTuple):
    """The settled epochs of the last day, as far as the node was registered in them."""

    length: int
    reported: list[EpochCredit]


def has_own_credit(row: EpochCredit) -> bool:
    """Return whether an epoch credits the node's storage, and not just its share for including others' reports."""
    return bool(row["hours"] and row["work"] and not row["floors"])


def is_capped(row: EpochCredit) -> bool:
    """Return whether an epoch credits clearly less than the storage and uptime that were witnessed."""
    earned = row["work"] if has_own_credit(row) else 0
    return earned < int(_NOTABLE * row["witnessed"] * row["uptime"] / PER_MILLE)


def has_lapsed(work: CreditBreakdown) -> bool:
    """Return whether a node is not registered, although it was."""
    return not work["registered"] and "conditions" in work and work["conditions"]["was_registered"]


def main_cause(work: CreditBreakdown) -> CreditCause | None:
    """Decide what matters most for a node's credit. Return None for a daemon of 0.7.0, which reports too little."""
    if (conditions := work.get("conditions")) is None:
        return None
    if cause := _standing(work, conditions) or _own_obstacle(conditions):
        return cause
    if not conditions["has_witnesses"]:
        return CreditCause.NO_WITNESS
    day = _last_day(work, conditions)
    return _main_loss(work, day) if any(map(has_own_credit, day.reported)) else _why_nothing(work, conditions, day)


def _standing(work: CreditBreakdown, conditions: CreditConditions) -> CreditCause | None:
    """Return what keeps a node from taking part at all."""
    own = conditions.get("own")
    is_empty = own is None or own["stored_bytes"] < MB
    causes = {
        CreditCause.EXPELLED: work["expelled_hour"] is not None,
        CreditCause.CUT_OFF: own is not None and not own["is_current"],
        CreditCause.EXCLUDED: conditions["is_excluded"],
        CreditCause.LEAVING: own is not None and own["is_leaving"],
        CreditCause.NO_OFFER: conditions["offers_space"] is False and is_empty,
        CreditCause.LAPSED: has_lapsed(work),
        CreditCause.UNREGISTERED: not work["registered"],
    }
    return next((cause for cause, holds in causes.items() if holds), None)


def _own_obstacle(conditions: CreditConditions) -> CreditCause | None:
    """Return what keeps this node from proving any storage. The chain cannot tell that of another."""
    if (own := conditions.get("own")) is None:
        return None
    if own["is_disk_paused"]:
        return CreditCause.DISK_PAUSED
    if own["is_traffic_used_up"]:
        return CreditCause.TRAFFIC_LIMIT
    if own["stored_bytes"] < MB:
        return CreditCause.EMPTY if own["replica_room"] else CreditCause.DISK_FULL
    return None


def _last_day(work: CreditBreakdown, conditions: CreditConditions) -> _Hours:
    last = conditions["settled_hour"]
    first = max(last - EPOCHS_PER_DAY + 1, work["since_hour"] or 0)
    rows = [row for row in work["hours"] if row["hours"] and row["hour"] > last - EPOCHS_PER_DAY]
    return _Hours(max(last - first + 1, len(rows)), rows)


def _online_share(day: _Hours) -> float:
    return sum(row["uptime"] for row in day.reported) / (PER_MILLE * max(1, day.length))


def _main_loss(work: CreditBreakdown, day: _Hours) -> CreditCause:
    """Return the smallest of the factors that lower the weight of a node with credit."""
    latest = next(row for row in reversed(day.reported) if has_own_credit(row))
    votes = work["votes_per_mille"] / PER_MILLE
    counted = latest["work"] * PER_MILLE / (latest["witnessed"] * latest["uptime"]) if is_capped(latest) else 1
    # Rules 1 to 3 also count the votes that a node missed because it was off.
    were_votes_due = work["conditions"]["rules"] >= RULES_4 or votes < _NOTABLE * _online_share(day)
    factors = {
        CreditCause.PART_TIME: _online_share(day),
        CreditCause.MISSED_VOTES: votes if were_votes_due else 1,
        CreditCause.MISSED_SLOTS: work["live_ppm"] / PPM,
        CreditCause.GROWING: counted / votes if votes else 1,
    }
    cause = min(factors, key=factors.__getitem__)
    return cause if factors[cause] < _NOTABLE else CreditCause.FULL_CREDIT


def _why_nothing(work: CreditBreakdown, conditions: CreditConditions, day: _Hours) -> CreditCause:
    """Return why a registered node has had no credit for a day."""
    confirmed = sum(bool(row["witnessed"]) for row in day.reported)
    # Under rules 4, an unsettled report may turn out to have too few witnesses, like the settled ones before it.
    is_doubtful = conditions["rules"] >= RULES_4 and bool(day.reported)
    is_pending = not is_doubtful and any(row["storage"] for row in work["not_settled"])
    if not is_pending and not confirmed:
        if day.reported or work["not_settled"]:
            return CreditCause.UNCONFIRMED
        return CreditCause.UNWITNESSED if day.length > 1 else CreditCause.STARTING
    if not work["votes_per_mille"]:
        return CreditCause.MISSED_VOTES
    # A node that is confirmed in most epochs gets its usual work soon. With long gaps it has none, or loses it again.
    first = next((row["hour"] for row in work["hours"] if row["witnessed"]), None)
    has_gaps = first is not None and 2 * confirmed <= min(EPOCHS_PER_DAY, conditions["settled_hour"] - first + 1)
    return CreditCause.TOO_FEW_HOURS if has_gaps and not work["usual_mb"] else CreditCause.STARTING


def explain_credit(work: CreditBreakdown, words: Language = ENGLISH) -> CreditReason | None:
    """Return the main cause of a node's credit with its remedy, or None for a daemon of 0.7.0."""
    if (cause := main_cause(work)) is None:
        return None
    sentence, remedy = (_standing_texts(words) | _witnessing_texts(work, words) | _earning_texts(work, words))[cause]
    return CreditReason(code=cause.value, sentence=sentence, remedy=remedy)


def own_credit_reason(home: Home, words: Language = ENGLISH) -> CreditReason | None:
    """Ask the daemon why this node earns what it does. Return None if it cannot say. Blocks."""
    return None if (work := _own_work(home)) is None else explain_credit(work, words)


def _standing_texts(words: Language) -> dict[CreditCause, tuple[str, str]]:
    return {
        CreditCause.EXPELLED: (
            words.gettext("This node earns nothing: it was expelled for signing two conflicting messages."),
            words.gettext("Join again with new keys, and never run two nodes with the same keys."),
        ),
        CreditCause.CUT_OFF: (
            words.gettext("This node is cut off from the network or catching up, so these figures may be wrong."),
            words.gettext("Run `lucid-node doctor`, and look again once it has caught up."),
        ),
        CreditCause.EXCLUDED: (
            words.gettext("The voters have excluded this node from storage."),
            words.gettext("Ask them to end the exclusion."),
        ),
        CreditCause.LEAVING: (
            words.gettext("This node is leaving the network, so its credit ends with its last replica."),
            "",
        ),
        CreditCause.NO_OFFER: (
            words.gettext("This node earns no credit, because it offers no disk space."),
            words.gettext("Set `replicas_gb` under [store] in config.toml, and restart Lucid."),
        ),
        CreditCause.LAPSED: (
            words.gettext("This node earns no credit now, because it was offline when its registration was due."),
            words.gettext("Keep Lucid running: it registers again automatically, within two weeks on mainnet."),
        ),
        CreditCause.UNREGISTERED: (
            words.gettext("This node earns no credit yet, because it is not registered."),
            words.gettext(
                "Keep Lucid running: it registers automatically within two weeks on mainnet, or sooner once the voters "
                "admit it."
            ),
        ),
        CreditCause.DISK_PAUSED: (
            words.gettext(
                "This node's credit is at risk, because its replica disk is missing, failing or being moved."
            ),
            words.gettext("Run `lucid-node doctor`."),
        ),
        CreditCause.DISK_FULL: (
            words.gettext("This node earns no credit, because its replica disk has no space for other members."),
            words.gettext("Free some space on it."),
        ),
        CreditCause.EMPTY: (
            words.gettext("This node earns no credit yet, because it stores less than 1 MB for other members."),
            words.gettext("Keep Lucid running: it receives replicas when they record."),
        ),
        CreditCause.TRAFFIC_LIMIT: (
            words.gettext("This node cannot prove its storage, because its monthly traffic limit is used up."),
            words.gettext("Raise the limit and restart Lucid, or offer less disk space."),
        ),
    }


def _more_hours(conditions: CreditConditions, words: Language) -> str:
    if conditions["rules"] >= RULES_4:
        return words.gettext("Keep Lucid running for longer, at the same hours as other members.")
    return words.gettext(
        "Keep Lucid running for longer, or ask the voters to run `lucid-node network upgrade --rules 4`, which credits "
        "part-time machines in proportion."
    )


def _witnessing_texts(work: CreditBreakdown, words: Language) -> dict[CreditCause, tuple[str, str]]:
    more_hours = _more_hours(work["conditions"], words)
    return {
        CreditCause.NO_WITNESS: (
            words.gettext("This node earns no credit yet, because no other member is registered to witness its work."),
            words.gettext("Invite members, and admit them so that they register sooner."),
        ),
        CreditCause.STARTING: (
            words.gettext("This node has no recent credit, because its work must first be witnessed for some time."),
            words.gettext("Keep Lucid running: credit follows within a day on mainnet."),
        ),
        CreditCause.UNCONFIRMED: (
            words.gettext("This node earns no credit, because too few of its witnesses have confirmed any storage."),
            words.gettext(
                "Keep Lucid running at the same hours as other members. If five such hours do not help, run "
                "`lucid-node doctor`."
            ),
        ),
        CreditCause.TOO_FEW_HOURS: (
            words.gettext("This node earns no credit, because it and its witnesses are online together too rarely."),
            more_hours,
        ),
        CreditCause.UNWITNESSED: (
            words.gettext("This node earns no credit, because it or most of its witnesses have been offline lately."),
            more_hours,
        ),
    }


def _earning_texts(work: CreditBreakdown, words: Language) -> dict[CreditCause, tuple[str, str]]:
    conditions = work["conditions"]
    return {
        CreditCause.MISSED_VOTES: (
            words.gettext(
                "This node loses credit, because only {percent} percent of its votes reached the chain.",
                percent=work["votes_per_mille"] // 10,
            ),
            words.gettext("Run `lucid-node doctor` to check the clock and the connection."),
        ),
        CreditCause.MISSED_SLOTS: (
            words.gettext(
                "This node's credit counts only {percent} percent in leader election, because it missed turns to lead.",
                percent=work["live_ppm"] // 10_000,
            ),
            words.gettext("Keep Lucid running and connected: old misses expire."),
        ),
        CreditCause.PART_TIME: (
            words.gettext(
                "This node earns credit, but was witnessed online only {percent} percent of the time lately.",
                percent=round(100 * _online_share(_last_day(work, conditions))),
            ),
            _more_hours(conditions, words),
        ),
        CreditCause.GROWING: (
            words.gettext("This node earns credit for part of its storage, which has grown beyond its usual work."),
            words.gettext("Keep Lucid running: the rest counts within a day on mainnet."),
        ),
        CreditCause.FULL_CREDIT: (
            words.gettext("This node earns full credit for its work, so its weight depends on how much it stores."),
            "",
        ),
    }


def track_credit(home: Home, status: NodeStatus, figures: Mapping[str, int], now: int) -> dict[str, int]:
    """Return the health state's figures, with how long the node has been storing without credit. Blocks."""
    if not status["running"]:
        return dict(figures)
    others = {key: value for key, value in figures.items() if key not in {_CREDITED, _UNCREDITED_SINCE}}
    if not _is_storing(status):
        return others
    if (work := _own_work(home)) is None:
        return dict(figures)
    if _UNCREDITED_SINCE in figures and not _has_new_credit(work, figures):
        return {**figures, _UNCREDITED_SINCE: min(now, figures[_UNCREDITED_SINCE])}
    return others | {_CREDITED: _last_credited(work), _UNCREDITED_SINCE: now}


def credit_findings(home: Home, status: DaemonStatus, figures: Mapping[str, int], now: int) -> Iterator[Finding]:
    """Report a day of storing without credit. `figures` are those that `track_credit` last returned. Blocks."""
    waited = now - figures.get(_UNCREDITED_SINCE, now)
    if waited < DAY_MS or not _is_storing(status) or (work := _own_work(home)) is None:
        return
    reason = explain_credit(work)
    if reason is None or reason["code"] in _REPORTED_ELSEWHERE or _has_new_credit(work, figures):
        return
    if any(map(has_own_credit, _last_day(work, work["conditions"]).reported)):  # its epochs are longer than an hour
        return
    yield Finding(
        "credit.waiting" if reason["code"] in _WAITING else "credit.none",
        f"this node stores {size(status['replica_bytes'])} for others, and has had no credit for {span(waited)}: "
        f"{reason['sentence']} {reason['remedy']}".rstrip(". "),
    )


def _is_storing(status: DaemonStatus) -> bool:
    return status.get("chain") is not None and status["replica_bytes"] >= MB and not status.get("leaving")


def _own_work(home: Home) -> CreditBreakdown | None:
    with suppress(CommandError, TimeoutError):  # the check of the daemon reports it
        return ask(home.path, EXPLAIN, patience_s=PATIENCE_S)
    return None


def _last_credited(work: CreditBreakdown) -> int:
    return max((row["hour"] for row in work["hours"] if has_own_credit(row)), default=-1)


def _has_new_credit(work: CreditBreakdown, figures: Mapping[str, int]) -> bool:
    """Return whether the last credit is another than before. In a new network its epoch can be lower."""
    return _last_credited(work) not in {-1, figures.get(_CREDITED)}
