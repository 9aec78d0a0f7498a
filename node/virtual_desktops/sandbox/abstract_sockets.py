"""The program with which a desktop of 0.7.0 or earlier restarts its session: `abstract_sockets BARRIER COMMAND...`.

Such a desktop keeps running during an upgrade. The barrier, `landlock`, `network` or `none`, keeps the command from
this machine's abstract Unix sockets. Source: network_namespaces(7), slirp4netns(1).
"""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from node.virtual_desktops.sandbox.kernel import scope_sockets
from pipeline.linux_calls import call_libc
from pipeline.programs import enter

_NEW_USER_AND_NETWORK: Final = 0x10000000 | 0x40000000
_SLIRP: Final = 'read _ && exec setpriv --pdeathsig KILL slirp4netns --configure --ready-fd 3 "$0" tap0 3>&1 >/dev/null'


def _enter_own_network() -> None:
    """Enter a new network namespace. slirp4netns stays outside, and makes its connections until this process ends."""
    user, group = os.geteuid(), os.getegid()
    command = ["sh", "-c", _SLIRP, str(os.getpid())]
    slirp = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert slirp.stdin is not None
    assert slirp.stdout is not None
    call_libc("unshare", _NEW_USER_AND_NETWORK)
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
        Path("/proc/self", name).write_text(text, encoding="ascii")
    os.write(slirp.stdin.fileno(), b"\n")
    if not slirp.stdout.read(1):
        sys.exit("slirp4netns cannot connect the sandbox to the network")


def _main(barrier: str, *command: str) -> None:
    # Python also ignores SIGXFSZ. That stays, so that a program gets an error at the storage limit and is not killed.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        if barrier == "landlock":
            scope_sockets()
        elif barrier == "network":
            _enter_own_network()
        os.execvp(command[0], command)  # noqa: S606
    except OSError as error:
        sys.exit(f"{command[0]}: {error.strerror}")


if __name__ == "__main__":
    enter(_main, *sys.argv[1:])
