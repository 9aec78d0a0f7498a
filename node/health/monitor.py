"""The health monitor: runs the checks of `status` and `doctor` every few minutes and alerts on lasting problems.

It also takes the samples for the charts of the web UI (node/health/history).

The check runs in a separate process because the daemon has the store open, and a process cannot open it twice.

The anomaly checks read only the newest sessions.
"""

import gc
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice, takewhile
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from consensus.ids import Millis, SessionId
from consensus.replicas.placement import REPLICAS
from consensus.time_units import DAY_MS, HOUR_MS, WEEK_MS
from node.alerts import Alert, AlertCause, AlertState, Severity, queue_alert
from node.alerts.anomalies import COMPARED_DAYS, PastSession, check_aborted, check_interrupted, check_length
from node.alerts.findings import Check, Finding
from node.alerts.rules import BLIND_MS, evaluate_rules
from node.alerts.state import HealthState, load_health_state, store_health_state
from node.alerts.weekly_report import WEEKLY, report
from node.control.client import PATIENCE_S, connect, peer_pid
from node.exits import DONE, UNAVAILABLE, CommandError, UnavailableError
from node.files.failures import clear_failure, report_failure
from node.files.state_file import DamageScan
from node.health import check_exposure, check_system, doctor
from node.health import check_home as at_home
from node.health.calls import ChainStatus
from node.health.credit import credit_findings, track_credit
from node.health.finality import adoption_findings, explain_stall, is_stalled
from node.health.history import Measures, record_sample
from node.health.isolation import reaches_no_member
from node.health.metrics import protection_figures
from node.health.report_data import collect_report_data
from node.health.status import NodeStatus, RunningStatus, status_of
from node.health.waiting.listing import finding_of
from node.home.data_directory import Home
from node.network_spec.credit_limit import is_unexpected_donation
from node.network_spec.membership import joined_network
from node.network_spec.timeline import calendar_of
from node.overlay.consensus.witness_frames import ENTRIES_MAX
from node.runtime.log import EventLog
from node.sessions import summaries
from node.sessions.read_home import open_for_reading
from node.sessions.records import HOLDS, RowSource, load, newest, opened_at
from node.store.chunks.files import ChunkFiles
from node.store.reading import has_store
from node.text.console import format_count, format_time, size, span
from node.updates.status import updates
from node.volunteering.explanations import describe_refusals
from pipeline.clock import wall_ms
from pipeline.programs import enter

OWED_MS: Final = 2 * DAY_MS
HELD_PART: Final = 0.8
SESSIONS: Final = 1_000
"""The number of newest sessions checked for anomalies, in addition to those that were open at the last check."""
_OPEN: Final = "open "
"""The key prefix, followed by a session ID, with which the stored health state remembers that a session was open."""
_OPEN_KEY: Final = re.compile(_OPEN + "([0-9a-f]{64})")
_DAMAGED: Final = "damaged "
"""The key prefix, followed by a quoted path, of a state file that the next check reads even if it is unchanged."""
_FILE_TIME_SLACK_MS: Final = 2_000
"""File systems round their timestamps down."""


def session_alerts(home: Home, before: Mapping[str, int], now: Millis) -> tuple[list[Alert], dict[str, int]]:
    """Check the sessions that have ended since the last check. Return the alerts and the state for the next check."""
    if not has_store(home.store):
        return [], dict(before)
    figures = {name: value for name, value in before.items() if not name.startswith(_OPEN)}
    were_open = _open_sessions(before)
    with open_for_reading(home.records) as reader:
        sessions = {one.session: one for one in (*islice(newest(reader), SESSIONS), *_summaries(reader, were_open))}
        figures |= {_OPEN + session.hex(): one.started for session, one in sessions.items() if one.ended is None}
        past = sorted((_past(one) for one in sessions.values() if one.ended is not None), key=lambda one: one.ended)
        figures["ended"] = max([before.get("ended", 0), *(one.ended for one in past)])
        if "ended" not in before:
            return [], figures
        many = _check_abandoned(reader, past, now) if abs(now - before.get("abandoned", 0)) > DAY_MS else None
    if many:
        figures["abandoned"] = now
    fresh = [at for at, one in enumerate(past) if one.ended > before["ended"]]
    odd = [check_length(past[at], past[:at]) for at in fresh]
    odd += [check_interrupted([past[at] for at in fresh]), many]
    return [one for one in odd if one is not None], figures


def _open_sessions(figures: Mapping[str, int]) -> list[SessionId]:
    return [SessionId(bytes.fromhex(match[1])) for name in figures if (match := _OPEN_KEY.fullmatch(name))]


def _check_abandoned(reader: RowSource, past: list[PastSession], now: Millis) -> Alert | None:
    if not check_aborted(past, now):
        return None
    # On a busy machine the newest sessions do not cover the whole baseline period.
    baseline = takewhile(lambda summary: summary.started > now - COMPARED_DAYS * DAY_MS, newest(reader))
    return check_aborted([_past(summary) for summary in baseline if summary.ended is not None], now)


def held_bytes(reader: RowSource) -> tuple[int, int]:
    """Count the sessions on legal hold, and the bytes of their chunks."""
    held = [SessionId(bytes(key[0])) for key, _ in reader.scan(HOLDS)]  # type: ignore[arg-type]
    return len(held), sum(one.bytes_out for one in _summaries(reader, held))


def _summaries(reader: RowSource, sessions: list[SessionId]) -> Iterator[summaries.Summary]:
    """Yield the summaries of those sessions that are on this disk."""
    for session in sessions:
        if (opening := reader.get("sessions", (session,))) is None:
            continue
        key = opened_at(opening), session
        if (row := summaries.read_row(key, reader.get(summaries.TABLE, key) or b"")) is not None:
            yield row
        elif (kept := load(reader, session)) is not None:
            yield kept.summary()


def _past(one: summaries.Summary) -> PastSession:
    return PastSession(one.started, one.ended or one.started, bool(one.complete))


def check_once(home: Home, now: Millis) -> HealthState:
    """Run the checks once and queue the resulting alerts. Raises CommandError or OSError."""
    before = load_health_state(home)
    status = None
    with suppress(CommandError, OSError):  # for example a damaged store, which its own check reports
        status = status_of(home)
    scanned = wall_ms()
    scan = _next_scan(home, before, scanned)
    problems = _problems(home, status, before, now, scan)
    findings = _messages(problems)
    if status is not None and status["running"]:
        with suppress(CommandError, OSError):  # the checks above report the cause, and the charts show a gap
            record_sample(home.history, now, _sample(home, status))
    measured = {} if status is None else _measurements(status)
    has_new_limit = "traffic_limit" in measured and measured["traffic_limit"] != before.figures.get("traffic_limit")
    held, alerts = evaluate_rules(
        before.held,
        findings,
        before.looked,
        now,
        has_daemon=status is not None and status["running"],
        remedied=["TrafficLimited"] if has_new_limit else [],
        causes=[AlertCause(problem.code, problem.subject, problem.destination or "") for problem in problems],
    )
    if before.looked and now - before.looked > BLIND_MS:
        off = f"the node was off, or could not run its health check, for {span(now - before.looked)}"
        alerts.append(Alert("NodeDown", off, state=AlertState.RESOLVED, since=before.looked, until=now))
    figures = dict(before.figures)
    if status is not None:
        odd, figures = session_alerts(home, before.figures, now)
        alerts += odd
        figures = track_credit(home, status, figures | measured, now)
    if scan is not None:
        from node.health.lost_files import remember_files  # too slow to import for every check

        figures = _with_scan(home, figures, scan, scanned) | remember_files(home, before.figures)
    with suppress(CommandError):  # invalid settings or a damaged file, whose alert must still be sent
        if home.config().alerts_report and abs(now - figures.setdefault("reported", now)) >= WEEK_MS:
            if text := report(collect_report_data(home, now)):
                alerts.append(Alert(WEEKLY, text, Severity.INFO))
            figures["reported"] = now
    if lost := [alert for alert in alerts if not queue_alert(home, alert)]:
        raise UnavailableError(f"{format_count(len(lost), 'alert')} can be stored neither on the disk nor in memory")
    store_health_state(home, after := HealthState(now, findings, held, figures))
    return after


def _next_scan(home: Home, before: HealthState, now: Millis) -> DamageScan | None:
    """Select the changed and the damaged state files, because parsing years of payrolls takes seconds.

    Once a week all are selected, because a failing disk changes no timestamp. While all are intact, return None for an
    hour: importing their parsers adds more than a third to the cost of a check.
    """
    last = before.figures.get("scanned", 0)
    if now < last or now // WEEK_MS != last // WEEK_MS:
        return DamageScan()
    if now - last < HOUR_MS and not any(code.startswith("file.") for code in before.found):
        return None
    names = (unquote_to_bytes(key.removeprefix(_DAMAGED)) for key in before.figures if key.startswith(_DAMAGED))
    return DamageScan(last - _FILE_TIME_SLACK_MS, {home.path / os.fsdecode(name) for name in names})


def _with_scan(home: Home, figures: Mapping[str, int], scan: DamageScan, started: Millis) -> dict[str, int]:
    """Return the figures with the result of this scan in place of the previous one."""
    others = {key: value for key, value in figures.items() if not key.startswith(_DAMAGED)}
    damaged = {_DAMAGED + quote(bytes(path.relative_to(home.path))): 1 for path in scan.damaged}
    return others | damaged | {"scanned": started}


def _problems(
    home: Home, status: NodeStatus | None, before: HealthState, now: Millis, scan: DamageScan | None
) -> list[Finding]:
    """Run the checks, and return their findings."""
    checks: dict[str, Check] = {
        "home": at_home.folder,
        "permissions": check_exposure.readonly,
        "background work": at_home.check_failures,
        "key vault": at_home.vault_file,
        "records": at_home.records,
        "restore drill": at_home.check_restore_test,
        "backup": at_home.check_backup,
        "administrative log": at_home.check_admin_log,
        "updates": updates,
        "disk": check_system.disk,
        "clock": check_system.clock,
    }
    if scan is not None:
        checks["state files"] = partial(at_home.check_files, scan=scan)
    if status is not None:
        checks |= {"holds": check_holds, "daemon": partial(_daemon, status, before.figures, now)}
    return [finding for _, findings in doctor.run_checks(home, checks) for finding in findings]


def _messages(findings: list[Finding]) -> dict[str, str]:
    messages: dict[str, list[str]] = {}
    for finding in findings:
        messages.setdefault(finding.code, []).append(finding.message)
    return {code: "; ".join(dict.fromkeys(texts)) for code, texts in messages.items()}


def _sample(home: Home, status: RunningStatus) -> Measures:
    """Return the values for the charts of the web UI."""
    own = ChunkFiles(home.chunks).usage()
    if (terms := joined_network(home)) is None:
        return Measures(own)
    traffic, account, chain = status.get("traffic"), status["account"], status["chain"]
    starts = calendar_of(terms).starts
    return Measures(
        own,
        held_bytes=status["replica_bytes"],
        received=None if traffic is None else traffic["received"],
        sent=None if traffic is None else traffic["sent"],
        balance=None if account is None else int(account["lucid"]),
        finality_ms=None if chain is None else max(0, starts(status["hour"]) - starts(chain["final_hour"])),
    )


def _measurements(status: NodeStatus) -> dict[str, int]:
    """Return the values from the node's status that are saved for the next health check to compare with."""
    backup = status["backup"]
    figures = {"backup_made": 0 if backup is None else backup["made"], **protection_figures(status["protection"])}
    if status["running"]:
        chain = status.get("chain")
        figures |= {"failures": sum(status["failures"].values()), "final_hour": chain["final_hour"] if chain else 0}
        if "traffic" in status:
            figures["traffic_limit"] = status["traffic"]["limit"]
    return figures


def _daemon(status: NodeStatus, before: Mapping[str, int], now: Millis, home: Home) -> Iterator[Finding]:
    """Yield the problems in a daemon's status, including those that only matter if they last."""
    yield from map(finding_of, status["waiting"])
    if not status["running"]:
        if status["network"]:
            yield Finding("node.absent", status["reason"])
        return
    is_isolated = reaches_no_member(home, status)
    yield from doctor.status_findings(status, is_isolated=is_isolated)
    yield from adoption_findings(home, status)
    with connect(home.path, PATIENCE_S) as sock:
        yield from check_exposure.leaks(peer_pid(sock))
    if (chain := status["chain"]) is not None:
        yield from _chain(home, chain, status["hour"], before, is_isolated=is_isolated)
        yield from check_uncredited(status["replicas_held"], status["replica_bytes_most"])
        yield from credit_findings(home, status, before, now)
    count = sum(status["failures"].values())
    if count and count != before.get("failures", 0):  # the counts start at 0 with each process
        parts = ", ".join(f"{part} {count}" for part, count in status["failures"].items())
        yield Finding(
            "part.failed",
            f"components failed and were restarted ({parts}): search the node's log for `part.failed` to see why",
        )
    yield from check_replicas_owed(status, now, backs_up_chunks=not status["protection"]["overdue"])


def check_replicas_owed(status: RunningStatus, now: Millis, *, backs_up_chunks: bool) -> Iterator[Finding]:
    """Warn about recordings that have had too few copies for days.

    Without any other storage node there is nothing to wait for, so a backup of the recordings ends the warning.
    """
    since = status["owed_since"]
    if not since or now - since <= OWED_MS:
        return
    chunks = f"{format_count(status['chunks_owed'], 'chunk is', 'chunks are')} under-replicated"
    oldest = f"the oldest from {span(now - since)} ago"
    if status["holders_current"] + status["holders_outdated"]:
        cause = "a storage node is offline, has too little space or may not store them"
        if refusals := status.get("refusals"):
            cause = f"they were refused {'; and '.join(describe_refusals(refusals, status['node']))}"
        yield Finding(
            "replicas.owed",
            f"{chunks}, {oldest}: each needs {format_count(status.get('copies_wanted', REPLICAS), 'copy', 'copies')}, "
            f"but {cause}; "
            "run `lucid-node backup --chunks --to DIR` to protect them meanwhile",
        )
    elif not backs_up_chunks:
        yield Finding(
            "replicas.owed",
            f"{chunks}, {oldest}: no other member offers disk space; ask one to, "
            "or back up your recordings with `chunks = true` under [backup] in config.toml",
        )


def check_uncredited(held: int, offered_bytes: int = 0) -> Iterator[Finding]:
    """Warn if this node stores more replicas than the protocol credits, since the excess earns nothing."""
    if is_unexpected_donation(held, offered_bytes):
        yield Finding(
            "replicas.uncredited",
            f"this node holds {held:,} replicas, and the protocol credits at most {ENTRIES_MAX:,}: "
            "the others are kept and "
            "served, but earn nothing. Lower `replicas_gb` under [store] in config.toml if you want to accept no more",
        )


def _chain(
    home: Home, chain: ChainStatus, epoch: int, before: Mapping[str, int], *, is_isolated: bool = False
) -> Iterator[Finding]:
    final = chain["final_hour"]
    if is_stalled(chain, epoch) and before.get("final_hour") == final:
        remedy = explain_stall(chain.get("finality"), is_isolated=is_isolated, is_lasting=True)
        terms = joined_network(home)
        since = f"epoch {final}" if terms is None else format_time(calendar_of(terms).starts(final))
        if "own_problem" in chain.get("finality", ()):
            yield Finding("chain.stalled", f"{remedy}; it has seen nothing become final since {since}")
        else:
            yield Finding("chain.stalled", f"the chain has finalised nothing since {since}: {remedy}")


def check_holds(home: Home) -> Iterator[Finding]:
    """Report sessions on legal hold that leave too little disk space for anything else."""
    if not has_store(home.store):
        return
    with open_for_reading(home.records) as reader:
        count, taken = held_bytes(reader)
    room = home.config().quota_gb * 10**9 or taken + check_system.free_bytes(home)
    if taken > HELD_PART * room:
        remedy = "run `lucid-node hold SESSION --release` for holds that are no longer needed, or add disk space"
        yield Finding(
            "hold.room",
            f"{format_count(count, 'session')} on legal hold: {size(taken)} of {size(room)}: {remedy}",
        )


def main(folder: str, _quiet: str = "") -> int:
    """Run one check for a daemon of 0.4.0 that has not been restarted since the upgrade."""
    gc.freeze()  # collecting the modules at exit would take a quarter of the check's CPU time
    home = Home(Path(folder))
    log = EventLog()
    try:
        check_once(home, wall_ms())
    except (CommandError, OSError) as error:
        log.warning("look.failed", reason=str(error))
        report_failure(home.path, "health", f"the health check failed, so no alerts are raised: {error}")
        return UNAVAILABLE
    clear_failure(home.path, "health")
    return DONE


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
