"""The updater's systemd units: a service that runs as root, its timer, and a path unit for the owner's requests.

The service runs the last healthy version, so a bad release cannot prevent its own rollback. It has no network of its
own and downloads releases through the sockets of the node's tor.

Source: systemd.exec(5), systemd.timer(5), systemd.path(5).
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from node.appliance import access_units, firewall, service
from node.appliance.installed_versions import Versions
from node.appliance.unit import Reach, network, quote_value
from node.exits import UnavailableError, reason
from node.home.data_directory import Home
from node.net.endpoints import Endpoint
from node.runtime.log import EventLog
from node.sessions.recording.journal_lock import is_recording
from pipeline import durable
from pipeline.programs import python_command

NAME: Final = "lucid-update"
UNITS: Final = Path("/etc/systemd/system")


def units(versions: Versions, home: Home, socks: Endpoint | None, well_s: float) -> Mapping[str, str]:
    """Return the text of each unit by file name. Raises UsageError for a path that a unit cannot hold."""
    words = " ".join(
        map(
            quote_value,
            [
                str(versions.proven / "bin" / "lucid-node"),
                "update",
                "run",
                "--home",
                str(home.path),
                "--well",
                f"{well_s:g}",
            ],
        )
    )
    reach = Reach.NONE if socks is None or isinstance(socks, Path) else Reach.LOOPBACK
    sections = {
        f"{NAME}.service": {
            "Unit": [
                "Description=Updates of the Lucid node",
                "After=lucid-node.service",
                f"RequiresMountsFor={quote_value(str(versions.path))} {quote_value(str(home.path))}",
            ],
            "Service": [
                "Type=oneshot",
                f"ExecStart=:{words}",
                "# A missing or unreachable release is not a failure. A killed updater resumes at once.",
                "SuccessExitStatus=1 3",
                "Restart=on-abnormal",
                "RestartSec=5",
                "TimeoutStartSec=infinity",
                "Nice=10",
                "IOSchedulingClass=idle",
                "ProtectSystem=strict",
                f"ReadWritePaths={quote_value(str(versions.path))} {quote_value(str(home.path))}",
                "PrivateTmp=yes",
                "PrivateDevices=yes",
                "ProtectClock=yes",
                "ProtectControlGroups=yes",
                "ProtectHostname=yes",
                "ProtectKernelLogs=yes",
                "ProtectKernelModules=yes",
                "ProtectKernelTunables=yes",
                "NoNewPrivileges=yes",
                "LockPersonality=yes",
                "MemoryDenyWriteExecute=yes",
                "RestrictNamespaces=yes",
                "RestrictRealtime=yes",
                "SystemCallArchitectures=native",
                *network(reach),
            ],
        },
        f"{NAME}.timer": {
            "Unit": ["Description=Periodic check for updates of the Lucid node"],
            "Timer": ["OnBootSec=5min", "OnUnitInactiveSec=1h", "RandomizedDelaySec=30min"],
            "Install": ["WantedBy=timers.target"],
        },
        f"{NAME}.path": {
            "Unit": ["Description=Watch the update preferences of the Lucid node"],
            "Path": [f"PathChanged={str(home.updates).replace('%', '%%')}"],
            "Install": ["WantedBy=paths.target"],
        },
    }
    return {
        name: "# Written by `lucid-node update follow`.\n"
        + "\n\n".join("\n".join([f"[{section}]", *lines]) for section, lines in parts.items())
        + "\n"
        for name, parts in sections.items()
    }


def install(texts: Mapping[str, str]) -> None:
    """Install and start the units. Raises UnavailableError."""
    try:
        for name, text in texts.items():
            durable.replace(UNITS / name, text.encode(), 0o644)
    except OSError as error:
        raise UnavailableError(f"cannot write {error.filename}: {reason(error)}") from error
    service.run("systemctl", "daemon-reload")
    service.run("systemctl", "enable", "--now", f"{NAME}.timer", f"{NAME}.path")


def run_at_boot(is_needed: bool) -> None:
    """Set whether the next boot starts the updater together with its timer, instead of minutes later.

    The updater may not write its units, which an earlier release may have installed, so systemd makes the link.
    """
    timer, updater = f"{NAME}.timer", f"{NAME}.service"
    link = UNITS / f"{timer}.wants" / updater
    if not (UNITS / timer).exists() or link.is_symlink() == is_needed:
        return
    try:
        if is_needed:
            service.run("systemctl", "add-wants", timer, updater)
            durable.sync_name(link)
            durable.sync_name(link.parent)
        else:
            service.run("systemctl", "disable", updater)
    except (UnavailableError, OSError) as error:  # the timer still starts it, so the update can go ahead
        EventLog().warning("update.boot_start", reason=str(error))


def refresh_node_units(versions: Versions, home: Home) -> None:
    """Bring the units of the node up to date, once for each version that has passed its health check.

    The updater may not write them, so systemd runs that version's program. The restart waits for recordings to end.
    """
    running = versions.running
    done = versions.units_version.read_text(encoding="utf-8") if versions.units_version.exists() else ""
    if running in {"", done} or versions.state().trial or any(map(is_recording, home.journals.directories())):
        return
    files = (service.UNIT, access_units.ACCESS_UNIT)
    upgrade = python_command("node.access.desktops.unit_upgrade")[1:]
    try:
        before = {file: file.read_bytes() for file in files if file.exists()}
        service.run("systemd-run", "--wait", "--collect", "--quiet", str(versions.current / "bin" / "python"), *upgrade)
        for file, text in before.items():
            if file.read_bytes() != text:
                service.run("systemctl", "--no-block", "try-restart", file.name)
        durable.replace(versions.units_version, running.encode(), 0o644)
    except (UnavailableError, OSError) as error:  # the next run tries again, and `doctor` reports an outdated unit
        EventLog().warning("update.units", reason=str(error))


def uninstall() -> None:
    """Stop and remove the units, if they are installed."""
    units = [UNITS / f"{NAME}.{kind}" for kind in ("service", "timer", "path")]
    if not any(unit.exists() for unit in units):
        return
    if all(unit.exists() for unit in units):  # else an interrupted removal has disabled them already
        run_at_boot(is_needed=False)
        service.run("systemctl", "disable", "--now", f"{NAME}.timer", f"{NAME}.path")
    for unit in units:
        durable.remove(unit)
    service.run("systemctl", "daemon-reload")


def uninstall_service(home: Home) -> tuple[bool, Path]:
    """Remove the node's service, its firewall and its updater. Return whether it existed, and its data directory."""
    service.require_systemd()
    served = service.served_home() or home.path
    existed = service.uninstall()
    firewall.uninstall()
    uninstall()
    return existed, served
