"""The verdict: the one sentence with which the home page and `status` begin.

It says "safe" or "healthy" only if that is true now, was checked lately, and will be kept true after a reboot.
Otherwise it names the worst problem and its remedy.
"""

import os
import shlex
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, Literal

from consensus.time_units import HOUR_MS
from node.alerts import Severity
from node.alerts.advice import advice_for, worst_first
from node.alerts.findings import Finding
from node.alerts.rules import RULES
from node.alerts.state import load_health_state
from node.backup.upkeep import BACKUP, BACKUP_LANE
from node.exits import CommandError
from node.files.failures import activity_for, load_failures
from node.health import check_home
from node.health.calls import DaemonStatus
from node.health.credit import credit_findings
from node.health.finality import adoption_findings, is_stalled
from node.health.isolation import reaches_no_member
from node.health.language import ENGLISH, Language
from node.health.status import NodeStatus
from node.health.upkeep import HEALTH, JOBS
from node.health.waiting.calls import WaitingCode
from node.health.waiting.listing import waiting_list
from node.home import data_directory
from node.home.data_directory import Home
from node.sessions.protection import KnownBackups, ProtectionTotals, without_second_copy
from node.store.damage_reports import CRASH
from node.upkeep.hosting import is_hosted
from node.upkeep.state import load_upkeep
from node.volunteering.owners import owners_on_disk
from pipeline.clock import wall_ms

STALE_MS: Final = 3 * HOUR_MS
"""An older health check no longer counts."""
_SLOW_START_MS: Final = 2 * HOUR_MS
"""A start that takes longer is stuck. Installing the checkpoint of an old network can take half of this."""
_CHECKED_EACH_TIME: Final = (
    *("backup.", "drill.", "lease.", "retention.", "sessions.", "store.", "upkeep.", "work.", "replicas.disk"),
    *("clock.off", "finality.", "identity.", "node.", "peers.", "tor.", "traffic.", "witness.", "credit."),
    *("chain.behind", "chain.stuck", "replicas.refused", "replicas.unrepaired"),
    *WaitingCode,
)
"""The beginnings of the codes that are never taken from the last health check, because they may be solved by now."""
_CRITICAL: Final = frozenset(code for rule in RULES if rule.severity is Severity.CRITICAL for code in rule.codes)
_ALERTING: Final = frozenset(code for rule in RULES if rule.severity is not Severity.INFO for code in rule.codes)
_UNCOPIED: Final = frozenset({"sessions.unprotected", "backup.unconfirmed"})
"""The findings that only repeat that recordings have no second copy."""
_DOUBTS: Final = frozenset({"drill.due", "work.backups"})
"""The findings that show no loss, but leave open whether a restore would work."""


@dataclass(frozen=True, slots=True)
class NodeVerdict:
    """The state of a node in one sentence."""

    level: Literal["good", "idle", "problem"]
    code: str
    """The code of the finding that it reports, or a word without a dot, such as "safe"."""
    sentence: str
    remedy: str = ""
    page: str = "/"
    """The page of the web UI that helps."""
    details: str = ""
    """The message for a terminal, with its commands. It is always in English."""


def status_verdict(home: Home, status: NodeStatus) -> NodeVerdict:
    """Return the verdict for `status`, which has no time for all the checks of `doctor`. Raises CommandError."""
    findings = remembered_findings(home)
    if status["network_damage"]:
        findings.append(Finding("file.damaged", status["network_damage"], stops=True))
    if not status["running"] and status["daemon"] == "frozen":
        findings.append(Finding("daemon.frozen", status["reason"], stops=True))
    if not status["running"] and status["daemon"] == "busy":
        findings.append(Finding("daemon.busy", status["reason"]))
    if not status["running"] and status["daemon"] == "starting":
        findings.append(Finding("daemon.starting", status["reason"]))
    checks = check_home.check_failures, check_home.records, check_home.check_backup, check_home.check_restore_test
    for check in (check_home.vault_file, *checks):
        try:
            findings += check(home)
        except (CommandError, OSError) as error:
            findings.append(Finding("file.unusable", str(error), stops=True))
    if status["running"] and status["network"]:
        from node.health.doctor import status_findings  # slow to import

        findings += status_findings(status, is_isolated=reaches_no_member(home, status))
        findings += adoption_findings(home, status)
        findings += credit_findings(home, status, load_health_state(home).figures, wall_ms())
    findings = [finding for _, finding in name_backup_work([("", each) for each in findings], status["failed_work"])]
    return decide_verdict(home, status["protection"], findings, status if status["running"] else None)


def remembered_findings(home: Home) -> list[Finding]:
    """Return the problems that a recent health check found, except those that each caller checks for itself."""
    messages = {} if _check_age(home) is None else load_health_state(home).found
    return [
        Finding(code, message, stops=advice_for(code).stops)
        for code, message in messages.items()
        if not code.startswith(_CHECKED_EACH_TIME)
    ]


def name_backup_work(findings: list[tuple[str, Finding]], failed_work: Mapping[str, str]) -> list[tuple[str, Finding]]:
    """Give the failed jobs that work on backups a code of their own, which has its own advice."""
    messages = {failed_work.get(activity_for("upkeep", job.name)) for job in JOBS if job.lane == BACKUP_LANE}
    if any(finding.code == "backup.failed" for _, finding in findings):
        repeated = failed_work.get(activity_for("upkeep", BACKUP.name))
        findings = [(name, finding) for name, finding in findings if finding.message != repeated]
    return [
        (name, replace(finding, code="work.backups") if finding.message in messages else finding)
        for name, finding in findings
    ]


def backups_verdict(home: Home, totals: ProtectionTotals, warnings: Mapping[str, str], words: Language) -> NodeVerdict:
    """Return the verdict on the node's own recordings, given the problems of its backups by code."""
    findings = [*remembered_findings(home), *(Finding(code, message) for code, message in warnings.items())]
    findings += check_home.check_restore_test(home)
    return _problem(home, totals, findings, words) or _on_recordings(home, totals, None, words)


def decide_verdict(
    home: Home,
    totals: ProtectionTotals,
    findings: Iterable[Finding],
    daemon: DaemonStatus | None,
    words: Language = ENGLISH,
) -> NodeVerdict:
    """Return the verdict that fits the node's role. `daemon` is None if none responded. Raises CommandError."""
    findings = worst_first(findings)
    problem = _problem(home, totals, findings, words)
    if problem and problem.code not in _DOUBTS:
        return problem
    if busy := next((finding for finding in findings if finding.code == "daemon.busy"), None):
        return _reporting(busy, words)
    volunteers = is_volunteer(home)
    hindrance = _hindrance(home, findings, daemon, words) if volunteers else None
    if verdict := hindrance or _stall(findings, daemon, words) or problem:
        return verdict
    if daemon is not None and daemon.get("excluded") and not daemon.get("leaving"):
        sentence = words.gettext("The voters have excluded this node from storage.")
        return NodeVerdict("problem", "excluded", sentence, words.gettext("Ask them to end the exclusion."), "/network")
    if daemon is None or not volunteers or _count_copied(totals):
        return _on_recordings(home, totals, daemon, words)
    return _on_storage(home, daemon, words)


def _count_copied(totals: ProtectionTotals) -> int:
    return totals["replicated"] + totals["backed_up"] + totals.get("partly_replicated", 0)


def _hindrance(home: Home, findings: list[Finding], daemon: DaemonStatus | None, words: Language) -> NodeVerdict | None:
    """Return what keeps a volunteer's node from doing its work."""
    if daemon is None or not daemon["network"]:
        start = next((finding for finding in findings if finding.code == "daemon.starting"), None)
        if start and wall_ms() - _started_at(home) <= _SLOW_START_MS:
            return replace(_reporting(start, words), level="idle")
        return _reporting(Finding("node.absent", ""), words)
    if lag := next((finding for finding in findings if finding.code in {"chain.behind", "chain.stuck"}), None):
        return _on_lag(lag, daemon, words)
    alerting = (finding for finding in findings if finding.code in _ALERTING - {"chain.stalled"})
    return next((_reporting(finding, words) for finding in alerting), None)


def _started_at(home: Home) -> float:
    """Return when the node last began to start: as a process, as a daemon in it, or to install a checkpoint."""
    times = [0.0]
    for file in (home.store / CRASH, home.store / "owner", home.accepted_checkpoint):
        with suppress(OSError):
            times.append(1000 * os.stat(file).st_mtime)
    return max(times)


def _stall(findings: list[Finding], daemon: DaemonStatus | None, words: Language) -> NodeVerdict | None:
    """Report that nothing has become final for long, preferably with the voters that are missing now."""
    if daemon is None:
        return None
    by_code = {finding.code: finding for finding in findings}
    if "finality.waiting" in by_code and (chain := daemon["chain"]) and is_stalled(chain, daemon["hour"]):
        return _reporting(by_code["finality.waiting"], words)
    return _reporting(by_code["chain.stalled"], words) if "chain.stalled" in by_code else None


def is_volunteer(home: Home) -> bool:
    """Return whether the node offers disk space to a network. Raises CommandError."""
    return os.path.exists(home.network) and home.config().replicas_gb > 0


def _problem(home: Home, totals: ProtectionTotals, findings: list[Finding], words: Language) -> NodeVerdict | None:
    """Return the worst of what stops the node or endangers data."""
    grave = worst_first(finding for finding in findings if _is_grave(finding))
    grave.sort(key=lambda finding: finding.code in _DOUBTS)
    if stopping := next((finding for finding in grave if finding.stops), None):
        return _reporting(stopping, words)
    if locked := _locked_keys_warning(home):
        sentence = words.gettext("Backups and checks cannot run, because your keys are locked.")
        remedy = words.gettext("Open Lucid, and enter your passphrase.")
        return NodeVerdict("problem", "locked", sentence, remedy, details=locked)
    if count := without_second_copy(totals):
        sentence = words.ngettext(
            "{count} recording has no second copy yet.", "{count} recordings have no second copy yet.", count
        )
    elif count := totals["unconfirmed"]:
        sentence = words.ngettext(
            "It is not known whether {count} recording is in your last backup.",
            "It is not known whether {count} recordings are in your last backup.",
            count,
        )
    else:
        return _reporting(grave[0], words) if grave else None
    if cause := next((finding for finding in grave if finding.code.startswith("backup.")), None):
        advice = _reporting(cause, words)
        disk = f"{cause.destination}: " if cause.destination else ""
        remedy = f"{disk}{advice.sentence} {advice.remedy}"
    else:
        remedy = _way_to_a_copy(home, totals, words)
    return NodeVerdict("problem", "uncopied", sentence, remedy, "/backups", cause.message if cause else "")


def _way_to_a_copy(home: Home, totals: ProtectionTotals, words: Language) -> str:
    config, has_network = home.config(), os.path.exists(home.network)
    if config.backup_to and has_network and not config.backup_chunks:
        return words.gettext("Keep Lucid running and connected, or include the recordings in your backups.")
    if config.backup_to:
        return _until_next_backup(home, words)
    if not without_second_copy(totals):
        return words.gettext("Back up again.")
    if has_network:
        return words.gettext("Keep Lucid running and connected, or set up backups.")
    return words.gettext("Set up backups: whatever is only on this computer is lost with it.")


def _until_next_backup(home: Home, words: Language) -> str:
    """Return what the owner has to do for the next automatic backup to be made."""
    from node.backup_destinations.settings import known_destinations  # slow to import

    configured = home.config().backup_to
    automatic = [each for each in known_destinations(home) if each.destination.is_automatic(configured)]
    steps = []
    if automatic and all(each.is_away for each in automatic):
        names = ", ".join(each.destination.name for each in automatic)
        steps.append(words.gettext("Connect a backup disk: {names}.", names=names))
    if not is_hosted(home):
        steps.append(words.gettext("Start Lucid: backups are made only while it is running."))
    return " ".join(steps) or words.gettext("Lucid backs up automatically. Keep it running until that has finished.")


def _is_grave(finding: Finding) -> bool:
    if finding.code in _UNCOPIED:
        return False
    return finding.stops or advice_for(finding.code).at_risk or finding.code in _CRITICAL | _DOUBTS


def _reporting(finding: Finding, words: Language) -> NodeVerdict:
    advice = advice_for(finding.code)
    sentence, remedy = words.gettext(advice.sentence), words.gettext(advice.remedy)
    return NodeVerdict("problem", finding.code, sentence, remedy, advice.page, finding.message)


def _on_recordings(home: Home, totals: ProtectionTotals, daemon: DaemonStatus | None, words: Language) -> NodeVerdict:
    """Return the verdict of an owner all of whose recordings have a second copy."""
    count, config = _count_copied(totals), home.config()
    copies = [receipt.destination for receipt in KnownBackups.load(home.backups).receipts if receipt.is_protection]
    if not count and not copies:
        return NodeVerdict("idle", "empty", words.gettext("Nothing is backed up yet."), page="/backups")
    if not count and not config.backup_to:
        sentence = words.gettext("You have no recordings, and automatic backups are off.")
        return NodeVerdict("idle", "empty", sentence, page="/backups")
    if neglect := _neglect(home, daemon, words):
        return neglect
    if waiting := totals.get("partly_replicated"):
        sentence = words.ngettext(
            "Every recording has a second copy, and {count} is waiting for further copies.",
            "Every recording has a second copy, and {count} are waiting for further copies.",
            waiting,
        )
        return NodeVerdict("idle", "replicating", sentence, words.gettext("Keep Lucid running."), "/network")
    if not count:
        sentence = words.gettext("Backups are on.")
    elif totals["replicated"] or config.store_chunks_to or any(copy.is_bucket for copy in copies):
        sentence = words.ngettext("Your {count} recording is safe.", "Your {count} recordings are safe.", count)
    else:
        sentence = words.ngettext(
            "Your {count} recording is safe on two disks.", "Your {count} recordings are safe on two disks.", count
        )
    return NodeVerdict("good", "safe", sentence, page="/backups")


def _on_lag(lag: Finding, daemon: DaemonStatus, words: Language) -> NodeVerdict:
    """Return the verdict of a node that is behind the network, with its progress if that is known."""
    chain = daemon.get("chain")
    problem = chain["finality"].get("own_problem") if chain else None
    if problem is None or "percent" not in problem:
        return _reporting(lag, words)
    sentence = words.gettext("Catching up with the network: {percent} percent done.", percent=problem["percent"])
    return NodeVerdict("idle", lag.code, sentence, words.gettext("Keep Lucid running."), "/network", lag.message)


def _on_leaving(home: Home, daemon: DaemonStatus, words: Language) -> NodeVerdict:
    waits = daemon.get("departure_waits")
    if waits == []:
        if any(item["code"] == WaitingCode.KEY_IN_USE for item in waiting_list(home, has_daemon=False)["waiting"]):
            sentence = words.gettext("This node has left the network, but money or a role still depends on its key.")
            return NodeVerdict("problem", "leaving", sentence, words.gettext("Do not erase it yet."))
        return NodeVerdict("idle", "leaving", words.gettext("This node has left the network. You can switch it off."))
    if obstacle := next((wait for wait in waits or () if wait["needs_action"]), None):
        sentence = words.gettext("This node cannot finish leaving the network. Do not switch it off.")
        return NodeVerdict("problem", "leaving", sentence, details=obstacle["message"])
    return NodeVerdict("idle", "leaving", words.gettext("This node is leaving the network permanently."))


def _on_storage(home: Home, daemon: DaemonStatus, words: Language) -> NodeVerdict:
    """Return the verdict of a running volunteer's node that has no known problem."""
    if daemon.get("leaving"):
        return _on_leaving(home, daemon, words)
    if neglect := _neglect(home, daemon, words):
        return neglect
    age = words.length(max(1000, _check_age(home) or 0))
    if held := [owner["bytes"] for owner in owners_on_disk(home)["owners"] if owner["bytes"]]:
        sentence = words.ngettext(
            "Healthy: storing {size} for {count} member, last checked {age} ago.",
            "Healthy: storing {size} for {count} members, last checked {age} ago.",
            len(held),
            size=words.size(daemon["replica_bytes"]),
            age=age,
        )
    elif daemon.get("replica_room") == 0:
        sentence = words.gettext("The replica disk has no space for other members' recordings.")
        return NodeVerdict("problem", "full", sentence, words.gettext("Free some space on it."), "/network")
    else:
        sentence = words.gettext("Healthy: ready to store for other members, last checked {age} ago.", age=age)
    return NodeVerdict("good", "healthy", sentence)


def _neglect(home: Home, daemon: DaemonStatus | None, words: Language) -> NodeVerdict | None:
    """Return why a problem could go unnoticed: nothing has checked lately, or nothing will after a reboot."""
    if _check_age(home) is None:
        last = load_upkeep(home)["jobs"].get(HEALTH.name)
        sentence = words.gettext("Lucid has not checked this computer lately.")
        if not is_hosted(home):
            return NodeVerdict("problem", "unchecked", sentence, words.gettext("Start Lucid, and keep it running."))
        if last and last["problem"]:
            remedy = words.gettext("The health check fails: remove the cause that the details name.")
            return NodeVerdict("problem", "unchecked", sentence, remedy, details=last["problem"])
        return NodeVerdict("idle", "checking", words.gettext("This computer's health check is due in a few minutes."))
    if data_directory.is_supervised() or (daemon and daemon.get("supervised")) or _starts_by_itself(home):
        return None
    return NodeVerdict(
        "problem",
        "unattended",
        words.gettext("Lucid will not start again after this computer restarts."),
        words.gettext("Start it at login, or install it as a service."),
        "/backups",
        "run `lucid-node open --at-login` on a desktop, or `sudo lucid-node service install` on a server; "
        "if a container or your own unit starts the node, set LUCID_SUPERVISED=1 there",
    )


def _check_age(home: Home) -> int | None:
    """Return the age of the last health check, or None if there is no recent one."""
    age = wall_ms() - load_health_state(home).looked
    return age if abs(age) <= STALE_MS else None


def _locked_keys_warning(home: Home) -> str | None:
    if not (failures := load_failures(home.path)):
        return None
    from node.jobs.locked_keys import LOCKED_KEYS  # slow to import

    return failures.get(LOCKED_KEYS)


def _starts_by_itself(home: Home) -> bool:
    """Return whether a service or an autostart entry starts a process that runs this data directory's upkeep."""
    from node.appliance.access_units import ACCESS_UNIT  # all of these are slow to import
    from node.appliance.service import served_home
    from node.jobs.start_at_login import has_service, login_start

    if has_service(home) or (served_home(ACCESS_UNIT) == home.path.resolve() and os.path.exists(home.access_on)):
        return True
    with suppress(CommandError, ValueError):  # an entry that cannot be read starts nothing
        if login_start(home).command:
            return True
        from node.jobs.at_login import login_recording

        return str(home.path.absolute()) in shlex.split(login_recording().command or "")
    return False
