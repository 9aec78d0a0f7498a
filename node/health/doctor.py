"""The checks with which `doctor` diagnoses the machine, the data directory and the daemon."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress

from node.alerts.findings import DUPLICATE_IDENTITY, Check, Finding, describe_unrecommended
from node.alerts.state import load_health_state
from node.appliance import firewall
from node.control.client import (
    PATIENCE_S,
    DaemonBusyError,
    DaemonStartingError,
    NoDaemonError,
    NotListeningError,
    ask,
    connect,
    diagnose_silence,
    peer_pid,
)
from node.exits import CommandError, reason
from node.files.state_file import DamagedFileError
from node.health import check_exposure, check_network, check_system
from node.health import check_home as at_home
from node.health.calls import LEAKS, STATUS, DaemonStatus, TorSummary
from node.health.clock_status import describe_clock, is_clock_suspect
from node.health.credit import credit_findings
from node.health.finality import adoption_findings, finality_findings, name_members
from node.health.growth import growth_findings
from node.health.isolation import ISOLATED, reaches_no_member, with_dial_errors
from node.health.status import pending_settings_notice, restart_notice
from node.health.waiting.listing import finding_of, waiting_list
from node.home.data_directory import Home
from node.net.traffic import REMEDY as TRAFFIC_REMEDY
from node.network_spec.membership import read_next_network
from node.text.console import size
from node.updates.status import updates
from node.volunteering.explanations import describe_refusals, describe_stalled_repairs
from pipeline.clock import wall_ms


def run_checks(home: Home, checks: Mapping[str, Check]) -> list[tuple[str, list[Finding]]]:
    """Run the checks and return the findings of each.

    A check that needs a damaged file repeats its finding, so that it does not appear to have passed. Without a data
    directory, which a check of its own reports, no file is damaged and no disk is failing.
    """
    has_files = os.path.isdir(home.path)
    diagnosis = []
    for name, check in checks.items():
        findings = list(dict.fromkeys(_run_check(check, home)))
        if not has_files and check is not at_home.folder:
            findings = [finding for finding in findings if not finding.code.startswith("file.")]
        diagnosis.append((name, findings))
    return diagnosis


def _run_check(check: Check, home: Home) -> Iterator[Finding]:
    """Run one check. An unreadable file becomes a finding, so that the other checks still run."""
    try:
        yield from check(home)
    except DamagedFileError as error:
        yield Finding("file.damaged", str(error), stops=True)
    except OSError as error:
        yield Finding("file.unreadable", f"{error.filename or home.path}: {reason(error)}", stops=True)


def machine_checks() -> dict[str, Check]:
    """Return the checks that do not depend on the caller's terminal or desktop."""
    return {
        "Python": check_system.python,
        "libraries": check_system.packages,
        "home and settings": at_home.folder,
        "permissions": check_exposure.permissions,
        "state files": _check_files,
        "background work": at_home.check_failures,
        "key vault": at_home.vault,
        "records": at_home.records_and_redo_log,
        "restore drill": at_home.check_restore_test,
        "backup": at_home.check_backup,
        "administrative log": at_home.check_admin_log,
        "network": check_network.membership,
        "tor": check_network.tor,
        "system packages": check_system.system_packages,
        "daemon": check_daemon,
        "service": check_system.boot,
        "firewall": firewall.check_loaded,
        "updates": updates,
        "disk": check_system.disk,
        "clock": check_system.clock,
    }


def _check_files(home: Home) -> Iterator[Finding]:
    yield from at_home.check_files(home)
    if home.next_network.exists():
        read_next_network(home)  # its error becomes a finding


def check_daemon(home: Home) -> Iterator[Finding]:
    """Check that the daemon responds, that its tor is up, and that none of its sockets bypasses tor."""
    try:
        status = ask(home.path, STATUS, patience_s=PATIENCE_S)
        pid = _daemon_pid(home)
    except NotListeningError as error:
        yield Finding("daemon.starting", str(error))
        return
    except NoDaemonError as error:
        yield Finding("daemon.absent", str(error))
        return
    except TimeoutError:
        pid = _daemon_pid(home)
        silence = diagnose_silence(home.path, pid, probe=True)
        if isinstance(silence, DaemonBusyError):
            yield Finding("daemon.busy", str(silence))
        else:
            yield Finding("daemon.frozen", str(silence), stops=True)
    except DaemonStartingError as error:
        pid = _daemon_pid(home)
        yield Finding("daemon.starting", str(error))
    except CommandError as error:
        yield Finding("daemon.refuses", str(error), stops=True)
        return
    else:
        yield from status_findings(status, is_isolated=reaches_no_member(home, status))
        yield from adoption_findings(home, status)
        yield from credit_findings(home, status, load_health_state(home).figures, wall_ms())
        waiting = waiting_list(home, has_daemon=False)["waiting"]
        yield from (finding_of(item) for item in waiting if item["code"].startswith("signers."))
        if notice := restart_notice(status):
            yield Finding("daemon.outdated", notice)
        if notice := pending_settings_notice(home):
            yield Finding("daemon.settings", notice)
    yield from _leaks(home, pid)


def _leaks(home: Home, pid: int) -> list[Finding]:
    """Find sockets that bypass tor.

    The kernel hides a service's sockets from processes in other namespaces, so the daemon may have to check itself.
    """
    leaks = list(check_exposure.leaks(pid))
    if any(one.code == "leak.unknown" for one in leaks):
        with suppress(CommandError, TimeoutError):
            reported = ask(home.path, LEAKS, patience_s=PATIENCE_S)["findings"]
            return [Finding(finding["code"], finding["mend"], finding["stops"]) for finding in reported]
    return leaks


def status_findings(status: DaemonStatus, *, is_isolated: bool = False) -> Iterator[Finding]:
    """Yield the problems that a daemon's status shows."""
    if (chain := status.get("chain")) is not None and is_clock_suspect(chain):
        yield Finding("clock.off", describe_clock(chain))
    yield from _tor(status.get("tor"))
    if is_isolated:
        yield Finding("peers.none", with_dial_errors(ISOLATED, status))
    elif status.get("unlisted"):
        yield Finding(
            "directory.unlisted",
            "this node has no current entry in the peer directory, so it does not count as a storage node: "
            "check the clock, and restart the node if this lasts more than a minute",
        )
    yield from finality_findings(status, is_isolated=is_isolated)
    if chain is not None and (deniers := chain.get("denying_witnesses")):
        yield Finding(
            "witness.denying",
            "work of this node that other witnesses confirm is persistently denied by "
            f"{name_members(chain['finality'], deniers)}, which can lower its earnings: "
            "ask the operator to run `lucid-node doctor`, and tell the other members if it continues",
        )
    if status.get("identity_twice"):
        yield Finding("identity.twice", DUPLICATE_IDENTITY, stops=True)
    yield from _storage_findings(status)
    yield from growth_findings(status.get("growth", ()))
    if "traffic" in status and (traffic := status["traffic"])["shedding"] != "none":
        yield Finding(
            "traffic.limited",
            f"this node has used {size(traffic['received'] + traffic['sent'])} of its monthly traffic limit of "
            f"{size(traffic['limit'])} and accepts no replicas, because storage checks and consensus need the rest: "
            f"{TRAFFIC_REMEDY}",
        )


def _storage_findings(status: DaemonStatus) -> Iterator[Finding]:
    if (refusals := status.get("refusals")) and status["replicas_owed"]:
        causes = "; and ".join(describe_refusals(refusals, status["node"]))
        yield Finding("replicas.refused", f"copies of your recordings are refused {causes}")
    if stalled := status.get("stalled_repairs"):
        yield Finding("replicas.unrepaired", "; ".join(describe_stalled_repairs(stalled, status["node"])))


def _daemon_pid(home: Home) -> int:
    """Return the ID of the process that serves the control socket."""
    with connect(home.path, PATIENCE_S) as sock:
        return peer_pid(sock)


def _tor(summary: TorSummary | None) -> Iterator[Finding]:
    if summary is not None and summary["state"] != "up":
        why = summary["reason"] or "it is still connecting; try again in a minute"
        yield Finding(f"tor.{summary['state']}", f"the daemon's tor is {summary['state']}: {why}")
    if summary is not None and summary.get("unrecommended"):
        yield Finding("tor.unrecommended", describe_unrecommended(summary["version"]))
