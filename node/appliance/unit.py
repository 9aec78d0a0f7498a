"""Generates the systemd unit that starts a node at boot and sandboxes it.

The daemon needs only its data directory and a few Unix sockets, so everything else is denied. Its network access
depends on its tor. With a system tor behind Unix sockets it gets no network at all; this is the real barrier, and
node/net/leaks only a tripwire. A managed tor is a child of the daemon, shares its sandbox, and must reach the Tor
network itself.

The passphrase is passed as a credential, a file that only the service can read, and never on a command line or in the
environment.

Source: systemd.exec(5), systemd.service(5), systemd.syntax(7).
"""

import os
import re
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final

from node.alerts.overflow import runtime_name
from node.appliance.tor_account import ENTRANCES
from node.exits import UsageError
from node.home.data_directory import TOR_ENTRANCES_VARIABLE
from node.home.mounts import REMOVABLE_MEDIA

NAME: Final = "lucid-node.service"
FIREWALL: Final = "lucid-firewall.service"
"""The unit that loads the firewall (firewall.py). It is installed only for a dedicated user."""
CLOCK: Final = "lucid-clock.service"
CLOCK_WAIT_S: Final = 180
CLOCK_UNIT: Final = f"""\
# Written by `lucid-node service install`.
# time-sync.target waits for the clock only if systemd-time-wait-sync.service is enabled, which has no timeout.
[Unit]
Description=Wait for a synchronised clock before the Lucid node starts
After=systemd-timesyncd.service
ConditionVirtualization=!container
ConditionPathExists=/run/systemd/timesync

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-/usr/bin/timeout {CLOCK_WAIT_S} /lib/systemd/systemd-time-wait-sync
"""
"""A Raspberry Pi has no battery for its clock, and boots with the time at which it was switched off."""
CREDENTIAL: Final = "passphrase"
WATCHDOG_S: Final = 60
_UNIT_NAME_MAX: Final = 255

EMPTIED: Final = (Path("/tmp"), Path("/var/tmp"))  # noqa: S108 - nothing is written there
_HIDDEN: Final = (Path("/home"), Path("/root"), Path("/run/user"), *EMPTIED)
"""The paths that ProtectHome= and PrivateTmp= hide. The parts that the service needs are bind-mounted back."""


class Reach(Enum):
    """The network access that a daemon needs."""

    NONE = "none"
    """Unix sockets only: the control and SOCKS sockets of the system's tor."""
    LOOPBACK = "loopback"
    """127.0.0.1 only: a devnet, or a tor with TCP ports."""
    INTERNET = "internet"
    """Any address, for a managed tor, which is a child of the daemon."""


@dataclass(frozen=True, slots=True)
class Service:
    """The parameters of a node's systemd unit. All paths are absolute, and `home` contains no symbolic link."""

    home: Path
    user: str
    group: str
    command: tuple[str, ...]
    """The program and arguments that start lucid-node."""
    needs: tuple[Path, ...]
    """The directories that the program is loaded from."""
    reach: Reach
    credential: Path | None
    """The vault's encrypted passphrase; None if the keys are unencrypted."""
    groups: tuple[str, ...] = ()
    """Supplementary groups, such as that of the system's tor."""
    writes: tuple[Path, ...] = ()
    """The disks and directories outside the data directory that the node writes to. It also starts without them."""
    reads: tuple[Path, ...] = ()
    """Configured files with keys and passwords."""
    parts: tuple[Path, ...] = ()
    """Required parts of the data directory that are on another disk or behind a symbolic link."""
    is_standalone: bool = False
    """Whether the node may run without a network."""
    awaited: tuple[Path, ...] = ()
    """The directories in `writes` whose disks the start waits for."""
    tor_group: str = ""
    """The group of a tor that connects to the node from another account."""


def quote_value(text: str) -> str:
    """Quote a value for a unit file. Raises UsageError for unprintable characters."""
    if not text.isprintable():
        raise UsageError(f"{text!r} contains a character that a systemd unit cannot hold: use another path")
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'


def unit(service: Service) -> str:
    """Return the text of the unit. Raises UsageError for a data directory that a service cannot use."""
    home = service.home
    if any(home.is_relative_to(folder) for folder in EMPTIED):
        raise UsageError(
            f"{home} is in a temporary directory, which is cleaned up regularly and hidden from services: "
            "move the data directory"
        )
    command = [*service.command, "run", "--home", str(home), *(["--standalone"] if service.is_standalone else [])]
    words = " ".join(map(quote_value, command))
    if service.credential is not None:
        words += f" --passphrase-file %d/{CREDENTIAL}"
    sections = {
        "Unit": [
            "Description=Lucid node",
            "# Both Tor and recordings need a correct clock.",
            f"After=network.target time-sync.target tor.service tor@default.service {FIREWALL} {CLOCK}",
            f"Wants={FIREWALL} {CLOCK}",
            *_mounts(service),
        ],
        "Service": [
            "Type=notify",
            "# The colon turns off the expansion of environment variables.",
            f"ExecStart=:{words}",
            f"User={service.user}",
            f"Group={service.group}",
            *[f"SupplementaryGroups={name}" for name in service.groups],
            *([f"LoadCredentialEncrypted={CREDENTIAL}:{service.credential}"] if service.credential else []),
            "Restart=on-failure",
            "RestartSec=5",
            "# Exit code 2 means invalid settings, which a restart cannot fix.",
            "RestartPreventExitStatus=2",
            "# A busy machine can be slow to load the program.",
            "TimeoutStartSec=300",
            f"WatchdogSec={WATCHDOG_S}",
            "# SIGTERM goes to the daemon, which stops its own tor. Remaining processes are then killed.",
            "KillMode=mixed",
            "TimeoutStopSec=15",
            *alert_memory(service),
            *_entrances(service),
            "",
            *_files(service),
            "",
            *network(service.reach),
            "",
            *_CONFINED,
        ],
        "Install": ["WantedBy=multi-user.target"],
    }
    made = "\n\n".join("\n".join([f"[{name}]", *lines]) for name, lines in sections.items())
    return f"# Generated and overwritten by `lucid-node service install`. Put local changes into a drop-in.\n{made}\n"


def alert_memory(service: Service) -> list[str]:
    """Return the lines that create the directory for waiting alerts, which all services of a user share."""
    return [
        "# Alerts wait here while the disk cannot be written. A logout would remove them from /dev/shm.",
        f"RuntimeDirectory={quote_value(runtime_name(service.user))}",
        "RuntimeDirectoryMode=0700",
        "RuntimeDirectoryPreserve=yes",
    ]


def _entrances(service: Service) -> list[str]:
    """Return the lines that create the directory in which the system's tor finds the node's sockets."""
    if not service.tor_group:
        return []
    owner = f"--owner={quote_value(service.user)} --group={quote_value(service.tor_group)}"
    return [
        "# Only tor's group can enter this directory, and the sockets in it inherit that group.",
        f"ExecStartPre=+:/usr/bin/install --directory --mode=2710 {owner} {ENTRANCES}",
        f'ReadWritePaths="-{ENTRANCES}"',
        f"Environment={TOR_ENTRANCES_VARIABLE}={ENTRANCES}",
    ]


def _mounts(service: Service) -> list[str]:
    """Return the lines that delay the start until the disks are mounted, so that no empty mount point is used."""
    required = dict.fromkeys([service.home, *service.parts, *service.needs])
    lines = [f"RequiresMountsFor={quote_value(str(path))}" for path in required]
    mounts = [point for path in (*service.awaited, *service.reads) for point in (path, *path.parents)]
    if optional := " ".join(dict.fromkeys(name for point in mounts if (name := unit_name(point, "mount")))):
        # This is what WantsMountsFor= does from systemd 256 on. Units that do not exist are ignored.
        lines += ["# The node also runs without these disks.", f"Wants={optional}", f"After={optional}"]
    return lines


def unit_name(path: Path, kind: str) -> str:
    """Return the name of a path's mount or device unit (see systemd.unit(5)); empty for / and overlong names."""
    escaped = re.sub(rb"^\.|[^A-Za-z0-9:_./]", lambda match: rb"\x%02x" % match[0][0], os.fsencode(path).strip(b"/"))
    name = f"{escaped.decode().replace('/', '-')}.{kind}"
    return name if escaped and len(name) <= _UNIT_NAME_MAX else ""


def _files(service: Service) -> list[str]:
    """Return the lines that allow writing only to the data directory and configured paths, and hide users' homes."""
    home = service.home
    needs = service.needs
    lines = ["UMask=0077", "ProtectSystem=strict", "PrivateTmp=yes", "PrivateDevices=yes", "ProtectHome=tmpfs"]
    lines += ["# The links that identify a backup disk. The devices stay hidden.", 'BindReadOnlyPaths="-/dev/disk"']
    lines += ["# The program, and the files that the settings name."]
    lines += [f"BindReadOnlyPaths={quote_value(str(path))}" for path in needs if is_hidden(path) and path != home]
    hidden = [path for path in service.reads if is_hidden(path) and not path.is_relative_to(home)]
    lines += [f"BindReadOnlyPaths={quote_value(f'-{path}')}" for path in hidden]
    lines += ["# The user's removable disks, the places for backups, recordings and alerts, and the data directory."]
    writes = dict.fromkeys([*(media / service.user for media in REMOVABLE_MEDIA), *service.writes])
    lines += [_writable(path, "-") for path in writes if not path.is_relative_to(home)]
    lines += [_writable(path) for path in service.parts if not path.is_relative_to(home)]
    return [*lines, _writable(home)]


def _writable(path: Path, optional: str = "") -> str:
    return f"{'BindPaths' if is_hidden(path) else 'ReadWritePaths'}={quote_value(f'{optional}{path}')}"


def is_hidden(path: Path) -> bool:
    """Return whether the sandbox hides a path unless it is granted."""
    return any(path.is_relative_to(folder) for folder in _HIDDEN)


def network(reach: Reach) -> list[str]:
    """Return the lines that restrict a unit to the given network access."""
    match reach:
        case Reach.NONE:
            return [
                "# Tor is reached through Unix sockets, so the service has no network that could leak.",
                "PrivateNetwork=yes",
                "RestrictAddressFamilies=AF_UNIX",
                "IPAddressDeny=any",
            ]
        case Reach.LOOPBACK:
            return [
                "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6",
                "IPAddressDeny=any",
                "IPAddressAllow=localhost",
            ]
        case Reach.INTERNET:
            return [
                "# tor is a child of the daemon and must reach its relays, so no address is denied here. The daemon's",
                (
                    '# own audit hook blocks its other connections. With tor.mode = "system" this becomes '
                    "PrivateNetwork=yes."
                ),
                "# Snowflake lists the network interfaces through netlink.",
                "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
            ]


_CONFINED: Final = """\
# No ProtectProc=: the control socket reads its callers' command lines, to refuse the programs of a fresh desktop.
NoNewPrivileges=yes
CapabilityBoundingSet=
AmbientCapabilities=
PrivateUsers=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
KeyringMode=private
LockPersonality=yes
MemoryDenyWriteExecute=yes
# No ProcSubset=: a backup recognises the lock of a dead process by the boot ID in /proc/sys.
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged @resources
# For setpriv, which starts child processes so that they die with the daemon. No capability can be gained.
SystemCallFilter=capset
SystemCallErrorNumber=EPERM
LimitCORE=0
LimitNOFILE=8192""".splitlines()
