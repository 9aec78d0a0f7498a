"""The program that takes a command into an enclosure: `entry ORDER COMMAND...`.

It leaves behind what namespaces do not separate, and takes on the budget. The command then joins the enclosure's PID
namespace, and bubblewrap gives it its files. A desktop outlives upgrades, so later releases must accept this order.
Source: setns(2), keyrings(7), proc_pid_oom_score_adj(5).
"""

import json
import os
import resource
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, NotRequired, TypedDict

from node.virtual_desktops.sandbox import seccomp
from node.virtual_desktops.sandbox.kernel import scope_sockets
from node.virtual_desktops.sandbox.socket_guard import SocketRules, run_guarded
from pipeline.linux_calls import call_libc
from pipeline.programs import enter

_JOIN_SESSION_KEYRING: Final = 1


class EntryOrder(TypedDict):
    """How a command enters an enclosure."""

    holder: int
    """The process whose namespaces it joins."""
    namespaces: list[str]
    limits: dict[str, int]
    """Resource limits, by the names that Python has for them."""
    oom_score: int
    pid_namespace_at: NotRequired[int]
    """The descriptor as which the command gets the PID namespace. Under Landlock it could not open that itself."""
    cgroup: NotRequired[str]
    scopes_sockets: NotRequired[bool]
    guard: NotRequired[SocketRules]


def _take_budget(order: EntryOrder) -> None:
    if cgroup := order.get("cgroup"):
        Path(cgroup, "cgroup.procs").write_text("0", encoding="ascii")
    with suppress(PermissionError):  # it is higher already
        Path("/proc/self/oom_score_adj").write_text(str(order["oom_score"]), encoding="ascii")
    for name, wanted in order["limits"].items():
        kind = getattr(resource, name)
        soft, _ = resource.getrlimit(kind)
        limit = wanted if soft == resource.RLIM_INFINITY else min(wanted, soft)
        resource.setrlimit(kind, (limit, limit))


def _leave_keyrings() -> None:
    """Drop the session's keys. The calls go too, because any process of the owner may open the owner's user keyring."""
    with suppress(OSError):  # a container forbids it, or the owner's quota of keys is used up
        call_libc("syscall", seccomp.call_number("keyctl"), _JOIN_SESSION_KEYRING, None)
    seccomp.remove_calls("keyctl", "add_key", "request_key")


def _join_namespaces(order: EntryOrder) -> None:
    descriptors = [os.open(f"/proc/{order['holder']}/ns/{name}", os.O_RDONLY) for name in order["namespaces"]]
    for descriptor in descriptors:
        call_libc("setns", descriptor, 0)
    if number := order.get("pid_namespace_at"):
        os.dup2(os.open(f"/proc/{order['holder']}/ns/pid", os.O_RDONLY), number)


def _main(text: str, *command: str) -> int:
    order: EntryOrder = json.loads(text)
    # Python also ignores SIGXFSZ. That stays, so that a program gets an error at the storage limit and is not killed.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        _take_budget(order)
        _leave_keyrings()
        _join_namespaces(order)
        if order.get("scopes_sockets"):
            scope_sockets()
        if "guard" in order:
            return run_guarded(command, order["guard"])
        os.execvp(command[0], command)  # noqa: S606
    except OSError as error:
        sys.exit(f"cannot enter the sandbox: {error}")


if __name__ == "__main__":
    enter(_main, *sys.argv[1:])
