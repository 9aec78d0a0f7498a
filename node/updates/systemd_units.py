"""The systemd units that keep a node up to date: a service of root's, when it is due, and what starts it at the owner's wish.

It runs the version that last did well, so that a bad release cannot keep the node from going back. It reads releases by the sockets
of the node's tor and has no network of its own. Source: systemd.exec(5), systemd.timer(5), systemd.path(5); docs/operations.md.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from node.appliance import service
from node.appliance.installed_versions import Versions
from node.appliance.unit import Reach, network, quoted
from node.config import Home
from node.exits import UnavailableError, reason
from node.net.endpoints import Endpoint
from pipeline import durable

NAME: Final = "lucid-update"
UNITS: Final = Path("/etc/systemd/system")


def units(versions: Versions, home: Home, socks: Endpoint | None, well_s: float) -> Mapping[str, str]:
    """The text of each unit, by its file's name; raises Usage for paths that no unit can name."""
    words = " ".join(
        map(
            quoted,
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
                f"RequiresMountsFor={quoted(str(versions.path))} {quoted(str(home.path))}",
            ],
            "Service": [
                "Type=oneshot",
                f"ExecStart=:{words}",
                "# No release, or none that can be had now, is no failure; whoever is killed goes on at once.",
                "SuccessExitStatus=1 3",
                "Restart=on-abnormal",
                "RestartSec=5",
                "TimeoutStartSec=infinity",
                "Nice=10",
                "IOSchedulingClass=idle",
                "ProtectSystem=strict",
                f"ReadWritePaths={quoted(str(versions.path))} {quoted(str(home.path))}",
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
            "Unit": ["Description=When to look for updates of the Lucid node"],
            "Timer": ["OnBootSec=5min", "OnUnitInactiveSec=1h", "RandomizedDelaySec=30min"],
            "Install": ["WantedBy=timers.target"],
        },
        f"{NAME}.path": {
            "Unit": ["Description=What the owner of the Lucid node wants of its updates"],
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
    """Put the units in place, and begin to look; raises Unavailable."""
    try:
        for name, text in texts.items():
            durable.replace(UNITS / name, text.encode(), 0o644)
    except OSError as error:
        raise UnavailableError(f"{error.filename} cannot be written: {reason(error)}") from error
    service.run("systemctl", "daemon-reload")
    service.run("systemctl", "enable", "--now", f"{NAME}.timer", f"{NAME}.path")


def uninstall() -> None:
    """Stop looking for updates; nothing where nobody does."""
    if not (UNITS / f"{NAME}.timer").exists():
        return
    service.run("systemctl", "disable", "--now", f"{NAME}.timer", f"{NAME}.path")
    for kind in ("service", "timer", "path"):
        (UNITS / f"{NAME}.{kind}").unlink(missing_ok=True)
    service.run("systemctl", "daemon-reload")
