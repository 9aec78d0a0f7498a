"""What the node's service shares with the system's tor, which has an account and an AppArmor profile of its own.

The service's sandbox knows no other account, so it cannot give a socket to tor. Root therefore prepares a directory
whose sockets inherit tor's group (node/tor/entrances).

Source: Debian's tor package, for tor-service-defaults-torrc and the profile system_tor; apparmor.d(5).
"""

import grp
import pwd
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.exits import UnavailableError
from pipeline import durable

ENTRANCES: Final = Path("/run/lucid-node-tor")
_PROFILE: Final = "apparmor.d/system_tor"
_LOADED: Final = Path("/sys/kernel/security/apparmor/profiles")
_RULE: Final = f"{ENTRANCES}/*.socket rw,  # written by `lucid-node service install`"
_ACCOUNTS: Final = ("debian-tor", "toranon", "tor")
"""The accounts of tor in Debian and Ubuntu, in Fedora, and in Arch."""
_DEFAULT_SOCKETS: Final = Path("/run/tor")


def socket_group(socket: Path | None) -> str:
    """Return the group that may use one of tor's sockets, or an empty string. It is never root's."""
    if socket is None:
        return ""
    with suppress(OSError, KeyError):
        group = socket.stat().st_gid
        return grp.getgrgid(group).gr_name if group else ""
    return tor_group(None) if socket.is_relative_to(_DEFAULT_SOCKETS) else ""  # tor may be stopped


def tor_group(socket: Path | None) -> str:
    """Return the group of the tor that owns a socket, else that of the system's tor, else an empty string."""
    with suppress(OSError, KeyError):
        if socket is not None and (owner := socket.stat().st_uid):
            return grp.getgrgid(pwd.getpwuid(owner).pw_gid).gr_name
    for name in _ACCOUNTS:
        with suppress(KeyError):
            return grp.getgrgid(pwd.getpwnam(name).pw_gid).gr_name
    return ""


def set_apparmor_rule(etc: Path, *, is_wanted: bool) -> None:
    """Let tor's profile below `etc`, if any, open the entrances, or withdraw that. Other rules stay.

    Raises OSError, or UnavailableError if tor is confined and its profile cannot be loaded with the rule.
    """
    if not (profile := etc / _PROFILE).exists():
        return
    local = profile.parent / "local" / profile.name
    lines = local.read_text(encoding="utf-8", errors="surrogateescape").splitlines() if local.exists() else []
    if (_RULE in lines) != is_wanted:
        lines = [*lines, _RULE] if is_wanted else [line for line in lines if line != _RULE]
        local.parent.mkdir(exist_ok=True)
        durable.replace(local, "".join(f"{line}\n" for line in lines).encode(errors="surrogateescape"), 0o644)
    elif not is_wanted:
        return
    # Also if the rule was there, because the last attempt to load it may have failed.
    with suppress(FileNotFoundError):  # without a parser, no profile is loaded that could refuse tor
        done = subprocess.run(["/usr/sbin/apparmor_parser", "--replace", profile], capture_output=True, check=False)
        if done.returncode and is_wanted and _is_confined():
            raise UnavailableError(
                f"AppArmor would keep tor from reaching this node, because {profile} does not load "
                f"({done.stderr.decode(errors='replace').strip()}): correct that, and run `lucid-node service install`"
            )


def _is_confined() -> bool:
    with suppress(OSError):
        return b"system_tor (enforce)" in _LOADED.read_bytes()
    return False
