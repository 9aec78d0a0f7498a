"""The systemd units of unattended access.

    lucid-access.service ── lucid-display.socket ── lucid-display@.service: one desktop's X server, and any sandbox
                                                     └─ lucid-desktop-ACCOUNT.socket ── its programs' login session

The listener has a unit of its own, because the node's sandbox hides displays, namespaces and home directories.
Each connection to a socket starts a new unit, which a restart of the listener does not affect. Only the recorder's
account can connect, so no sudo rule is needed.
"""

import pwd
import re
import shlex
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.appliance import service, tpm_binding
from node.appliance.installed_versions import Versions
from node.appliance.unit import CLOCK, CREDENTIAL, FIREWALL, Service, alert_memory, quote_value
from node.exits import UnavailableError, UsageError, explain_os_errors
from node.home.data_directory import Home
from pipeline import durable
from pipeline.programs import python_command

ACCESS: Final = "lucid-access.service"
ACCESS_UNIT: Final = service.UNIT.with_name(ACCESS)
SEALED: Final = service.SEALED.with_name("lucid-access.passphrase")
SOCKETS: Final = Path("/run/lucid-desktops")
DISPLAY_SOCKET: Final = SOCKETS / ".display"
"""Starts a desktop's process. No account has this name."""
AWAKE_SOCKET: Final = SOCKETS / ".awake"
"""Keeps the machine awake while it is connected."""
INHIBITOR: Final = ("systemd-inhibit", "--what=sleep", "--who=Lucid", "--why=A device is visiting this machine")
DESKTOP_PROCESS: Final = "node.access.desktop_process"
"""The module's released name, with which an installed unit also works after a rollback."""
_TRANSFERS: Final = Path("/var/lib/lucid-transfers")
NEEDRESTART: Final = Path("/etc/needrestart/conf.d/lucid-desktops.conf")
_NO_RESTART: Final = "$nrconf{override_rc}{qr(^lucid-(display|desktop-.+)\\@)} = 0;\n"
POLKIT_RULE: Final = Path("/etc/polkit-1/rules.d/50-lucid-access.rules")
"""Written by earlier releases, which kept the machine awake as the owner."""
_HEADER: Final = "# Generated and overwritten by `lucid-node access on`. Put local changes into a drop-in.\n"
_ACCOUNT: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,31}")

# Root runs these scripts around a login session. Each becomes one line of a unit.
_REFUSE_LOCKED: Final = """! getent shadow "$1" | grep -qE '^[^:]*:!+[^!:]'"""
"""PAM notices a locked password only when it asks for one. An account that never had one, with `!`, is not locked."""
_STOP_ON_HANG_UP: Final = r"""
trap '' PIPE;
{
    while sleep 3 && printf '\0'; do :; done;
    systemctl --no-block stop "$1";
} &
"""
"""The account's shell exits by itself when the connection is closed, but the account could suspend it."""
_END_SESSION: Final = """
exec >/dev/null 2>&1;
for session in $(loginctl show-user --value -p Sessions "$1"); do
    [ "$(loginctl show-session --value -p Desktop "$session")" = "$2" ] || continue;
    systemctl --no-block stop "session-$session.scope";
    sleep 1;
    systemctl kill --signal=KILL "session-$session.scope";
done
"""
"""logind moves the programs out of the unit into a session's scope, and by default lets them outlive the login."""


def account_socket(account: str) -> Path:
    """Return the socket that starts a shell as an account."""
    return SOCKETS / account


def account_transfers(account: str) -> Path:
    """Return the directory that an account shares with the recorder. The account cannot replace it with a link."""
    return _TRANSFERS / account


def check_desktop_account(account: str, recorder: int) -> None:
    """Raise UsageError unless an account exists and is separate from the recorder's, whose user ID is given."""
    try:
        uid = pwd.getpwnam(account).pw_uid if _ACCOUNT.fullmatch(account) else None
    except KeyError:
        uid = None
    if uid is None:
        raise UsageError(f"there is no account {account[:40]!r} on this machine: create it with `sudo adduser`")
    if uid in {0, recorder}:
        raise UsageError(
            f"{account} can read the keys and recordings: choose another account, or accept that with --no-sandbox"
        )


def listener_unit(node: Service) -> str:
    """Return the text of the listener's unit, for the data directory and program of a node's service."""
    words = " ".join(map(quote_value, [*node.command, "access", "serve", "--home", str(node.home)]))
    if node.credential is not None:
        words += f" --passphrase-file %d/{CREDENTIAL}"
    lines = [
        "[Unit]",
        "Description=Lucid unattended access",
        f"After=network.target time-sync.target tor.service tor@default.service {FIREWALL} {CLOCK} lucid-node.service",
        *(f"RequiresMountsFor={quote_value(str(path))}" for path in (node.home, *node.parts, *node.needs)),
        "",
        "[Service]",
        "Type=exec",
        f"ExecStart=:{words}",
        f"User={node.user}",
        f"Group={node.group}",
        *(f"SupplementaryGroups={name}" for name in node.groups),
        *([f"LoadCredentialEncrypted={CREDENTIAL}:{SEALED}"] if node.credential else []),
        "Restart=always",
        "RestartSec=10",
        "# SIGTERM goes to the listener, which seals the visits before it ends their recorders.",
        "KillMode=mixed",
        "TimeoutStopSec=60",
        "# A program of a desktop that runs out of memory must not end access.",
        "OOMPolicy=continue",
        "LimitCORE=0",
        *alert_memory(node),
        "",
        "[Install]",
        "WantedBy=multi-user.target",
    ]
    return _HEADER + "\n".join([*lines, ""])


def _socket_unit(description: str, path: Path, recorder: str) -> str:
    return f"""{_HEADER}\
[Unit]
Description={description}
Before={ACCESS}

[Socket]
ListenStream={path}
SocketUser={recorder}
SocketMode=0600
Accept=yes
MaxConnections=256
RemoveOnStop=yes

[Install]
WantedBy=multi-user.target
"""


def _desktop_unit(description: str, settings: Iterable[str]) -> str:
    lines = [
        "[Unit]",
        f"Description={description}",
        "CollectMode=inactive-or-failed",
        "# A restart would close the programs, and could not start them again.",
        "RefuseManualStart=yes",
        "# At shutdown, the visits are sealed first.",
        f"Before={ACCESS}",
        "",
        "[Service]",
        *settings,
        "StandardInput=socket",
        "RuntimeDirectory=%p-%i",
        "RuntimeDirectoryMode=0700",
        "OOMPolicy=continue",
        "TimeoutStopSec=15",
    ]
    return _HEADER + "\n".join([*lines, ""])


def _as_root(script: str, *arguments: str) -> str:
    return " ".join(["+:/bin/sh -c", quote_value(" ".join(script.split())), "sh", *arguments])


def display_units(python: Path, home: Path, recorder: str) -> dict[str, str]:
    """Return the texts of the units that run the desktops' processes, by file name."""
    command = [*service.launcher_for(python), str(python), *python_command(DESKTOP_PROCESS, home, 0)[1:]]
    settings = [
        f"ExecStart=-:{' '.join(map(quote_value, command))}",
        f"User={recorder}",
        "StandardOutput=journal",
        "KillMode=mixed",
        "LimitCORE=0",
        "# The programs of a sandbox get a cgroup with their budget.",
        "Delegate=memory pids",
    ]
    return {
        "lucid-display.socket": _socket_unit("Virtual desktops of Lucid", DISPLAY_SOCKET, recorder),
        "lucid-display@.service": _desktop_unit("Virtual desktop of Lucid", settings),
    }


def awake_units(recorder: str) -> dict[str, str]:
    """Return the texts of the units that keep the machine awake during a visit, by file name.

    Root holds the lock, because logind before 257 ignores a lock of the user who asks to suspend, as GNOME does.
    """
    settings = [
        f"ExecStart=-:{' '.join(map(quote_value, INHIBITOR))} cat",
        "StandardOutput=null",
        "StandardError=journal",
        "CapabilityBoundingSet=",
        "NoNewPrivileges=yes",
    ]
    description = "Sleep inhibitor of Lucid"
    return {
        "lucid-awake.socket": _socket_unit(description, AWAKE_SOCKET, recorder),
        "lucid-awake@.service": _desktop_unit(description, settings),
    }


def account_units(account: str, recorder: str) -> dict[str, str]:
    """Return the texts of an account's units, by file name."""
    settings = [
        *([] if account == recorder else [f"ExecStartPre={_as_root(_REFUSE_LOCKED, account)}"]),
        "ExecStart=-/bin/sh",
        f"ExecStartPost={_as_root(_STOP_ON_HANG_UP, '%n')}",
        f"ExecStopPost=-{_as_root(_END_SESSION, account, 'lucid-%i')}",
        f"User={account}",
        "PAMName=login",
        "Environment=XDG_SESSION_CLASS=user XDG_SESSION_DESKTOP=lucid-%i",
        "IgnoreSIGPIPE=no",
    ]
    description = f"Login of {account} on a virtual desktop of Lucid"
    return {
        f"lucid-desktop-{account}.socket": _socket_unit(description, account_socket(account), recorder),
        f"lucid-desktop-{account}@.service": _desktop_unit(description, settings),
    }


def install_listener(node: Service, passphrase: bytes | None) -> None:
    """Start the listener now and at boot. One that runs unchanged keeps its visits. Raises UnavailableError."""
    text = listener_unit(node).encode()
    with explain_os_errors(f"cannot write {ACCESS_UNIT}"):
        is_changed = not ACCESS_UNIT.exists() or ACCESS_UNIT.read_bytes() != text
        if passphrase is not None:
            service.seal_credential(SEALED, passphrase, Home(node.home))
        durable.replace(ACCESS_UNIT, text, 0o644)
    refresh_desktop_units()
    service.run("systemctl", "enable", ACCESS)
    service.run("systemctl", "--no-block", "restart" if is_changed else "start", ACCESS)


def install_accounts(accounts: Iterable[str], recorder: service.Account) -> None:
    """Let the recorder's account start desktops as these accounts, now and after each boot. Raises CommandError."""
    for account in accounts:
        check_desktop_account(account, pwd.getpwnam(recorder.user).pw_uid)
        _create_transfers(account, recorder.user)
        _install_units(account_units(account, recorder.user))


def refresh_desktop_units() -> None:
    """Write the desktops' units for the installed listener. Running desktops stay. Raises UnavailableError."""
    with explain_os_errors(f"cannot read {ACCESS_UNIT}"):
        text = ACCESS_UNIT.read_text(encoding="utf-8")
    listener = re.search(r"^ExecStart=:(.+)$(?s:.*)^User=(.+)$", text, re.MULTILINE)
    if listener is None or (home := service.served_home(ACCESS_UNIT)) is None:
        raise UnavailableError(f"{ACCESS_UNIT} has been edited: replace it with `sudo lucid-node access on`")
    first = next(word for word in shlex.split(listener[1]) if word != service.LAUNCHER)
    program, recorder = Path(first.replace("%%", "%")), listener[2]
    python = program.with_name("python") if program.name == "lucid-node" else program
    units = display_units(python, home, recorder) | awake_units(recorder)
    sockets = ACCESS_UNIT.parent.glob("lucid-desktop-*.socket")
    for account in {path.stem.removeprefix("lucid-desktop-") for path in sockets} - {recorder}:
        units |= account_units(account, recorder)
        with suppress(KeyError):  # the account has been deleted
            _create_transfers(account, recorder)
    if _ACCOUNT.fullmatch(recorder):
        units |= account_units(recorder, recorder)
    _install_units(units)


def has_outdated_units(home: Home) -> bool:
    """Return whether a data directory's service still ends its desktops when it restarts, and bypasses PAM."""
    is_served = service.served_home(ACCESS_UNIT) == home.path.resolve()
    return is_served and not ACCESS_UNIT.with_name("lucid-display.socket").exists()


def _install_units(units: dict[str, str]) -> None:
    with explain_os_errors("cannot install the units of the virtual desktops"):
        for name, text in units.items():
            durable.replace(ACCESS_UNIT.with_name(name), text.encode(), 0o644)
        if NEEDRESTART.parent.is_dir():
            durable.replace(NEEDRESTART, _NO_RESTART.encode(), 0o644)
    service.run("systemctl", "daemon-reload")
    service.run("systemctl", "enable", "--now", *(name for name in units if name.endswith(".socket")))


def _create_transfers(account: str, recorder: str) -> None:
    """Create an account's directory for transfers. Raises UnavailableError, or KeyError if there is no such account."""
    entries = [*(f"user:{pwd.getpwnam(name).pw_uid}:rwx" for name in (account, recorder)), "mask::rwx"]
    permissions = ",".join([*entries, *(f"default:{entry}" for entry in entries)])
    lines = [
        f"d {_TRANSFERS} 0755 root root",
        f"d {account_transfers(account)} 0770 {recorder} root",
        f"a {account_transfers(account)} - - - - {permissions}",
    ]
    service.run("systemd-tmpfiles", "--create", "-", typed="\n".join([*lines, ""]).encode())


def follow_versions(home: Home, versions: Versions) -> None:
    """Make a data directory's listener run the version that updates install. Raises CommandError."""
    if service.served_home(ACCESS_UNIT) == home.path.resolve():
        install_listener(service.describe_service(home, None, closed=SEALED.exists(), versions=versions), None)


def restart_listener() -> None:
    """Restart a running listener, so that it runs the version that an update has installed."""
    if ACCESS_UNIT.exists():
        service.run("systemctl", "--no-block", "try-restart", ACCESS)


def uninstall() -> bool:
    """Stop and remove all of these units, and return whether there were any. Raises UnavailableError."""
    patterns = (ACCESS, "lucid-awake*.s*", "lucid-display*.s*", "lucid-desktop-*.s*")
    units = [path for pattern in patterns for path in ACCESS_UNIT.parent.glob(pattern)]
    for path in units:
        if "@" in path.name:
            service.run("systemctl", "stop", path.name.replace("@", "@*"))
        else:
            service.run("systemctl", "disable", "--now", path.name)
    for path in (*units, SEALED, POLKIT_RULE, NEEDRESTART):
        durable.remove(path)
    tpm_binding.note_binding(SEALED, is_bound=False)
    if units:
        service.run("systemctl", "daemon-reload")
    return bool(units)
