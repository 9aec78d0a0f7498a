"""Runs a command that cannot reach this machine's abstract Unix sockets: `abstract_sockets BARRIER COMMAND...`.

These sockets have no file that a sandbox could hide. The owner's X server listens on one, and usually admits every
process with the owner's user ID. Source: landlock(7), network_namespaces(7), slirp4netns(1).
"""

import ctypes
import os
import shutil
import signal
import struct
import subprocess
import sys
from enum import StrEnum
from pathlib import Path
from typing import Final

from pipeline.programs import enter

SLIRP_RESOLVER: Final = "10.0.2.3"
_APPARMOR: Final = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
_CREATE_RULESET: Final = 444
_RESTRICT_SELF: Final = 446
_ASK_VERSION: Final = 1
_SCOPES_SINCE: Final = 6
"""The version of Landlock in Linux 6.12."""
_SCOPE_ABSTRACT_SOCKETS: Final = 1
_NO_NEW_PRIVILEGES: Final = 38
_NEW_USER_AND_NETWORK: Final = 0x10000000 | 0x40000000
_SLIRP: Final = 'read _ && exec setpriv --pdeathsig KILL slirp4netns --configure --ready-fd 3 "$0" tap0 3>&1 >/dev/null'


class SocketBarrier(StrEnum):
    """What keeps a sandbox from the abstract sockets."""

    LANDLOCK = "landlock"
    OWN_NETWORK = "network"
    NONE = "none"


def available_barrier() -> SocketBarrier:
    """Return the best barrier that this system has."""
    if ctypes.CDLL(None).syscall(_CREATE_RULESET, None, ctypes.c_size_t(0), _ASK_VERSION) >= _SCOPES_SINCE:
        return SocketBarrier.LANDLOCK
    if shutil.which("slirp4netns") and os.access("/dev/net/tun", os.W_OK) and not is_restricted_by_apparmor():
        return SocketBarrier.OWN_NETWORK
    return SocketBarrier.NONE


def is_restricted_by_apparmor() -> bool:
    """Return whether only programs with an AppArmor profile may use user namespaces, as on Ubuntu."""
    try:
        return _APPARMOR.read_bytes().strip() == b"1"
    except OSError:
        return False


def _call(function: str, *arguments: int | bytes) -> int:
    words = (ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments)
    result: int = ctypes.CDLL(None, use_errno=True)[function](*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _enter_landlock() -> None:
    attributes = struct.pack("QQQ", 0, 0, _SCOPE_ABSTRACT_SOCKETS)
    ruleset = _call("syscall", _CREATE_RULESET, attributes, len(attributes), 0)
    _call("prctl", _NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    _call("syscall", _RESTRICT_SELF, ruleset, 0)


def _enter_own_network() -> None:
    """Enter a new network namespace. slirp4netns stays outside, and makes its connections until this process ends."""
    user, group = os.geteuid(), os.getegid()
    command = ["sh", "-c", _SLIRP, str(os.getpid())]
    slirp = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert slirp.stdin is not None
    assert slirp.stdout is not None
    _call("unshare", _NEW_USER_AND_NETWORK)
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
        Path("/proc/self", name).write_text(text, encoding="ascii")
    os.write(slirp.stdin.fileno(), b"\n")
    if not slirp.stdout.read(1):
        sys.exit("slirp4netns cannot connect the sandbox to the network")


def _main(barrier: str, *command: str) -> None:
    # Python also ignores SIGXFSZ. That stays, so that a program gets an error at the storage limit and is not killed.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        if barrier == SocketBarrier.LANDLOCK:
            _enter_landlock()
        elif barrier == SocketBarrier.OWN_NETWORK:
            _enter_own_network()
        os.execvp(command[0], command)  # noqa: S606
    except OSError as error:
        sys.exit(f"{command[0]}: {error.strerror}")


if __name__ == "__main__":
    enter(_main, *sys.argv[1:])
