"""The enclosure of one desktop: the namespaces in which its servers and its programs run.

    recorder ── holder: user, PID, IPC and network namespaces
                ├─ X server       the system's files, no network
                ├─ other servers  the same, each in a PID namespace of its own
                └─ session        the bus and the guest's programs, with what contents.py names

Each branch is a bubblewrap sandbox that starts from nothing. They share IPC objects, as X requires. The programs can
neither see nor signal the servers, so they cannot stop or alter the picture that is recorded. When the holder ends, as
it does with this process, the kernel ends them all.

A server could replace its socket with a link to one of the owner's. The recorder therefore connects only to a hard
link that it has made before the first program starts, in a directory that nothing inside can write to.
"""

import json
import os
import shutil
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from node.exits import UnavailableError, reason
from node.virtual_desktops.locked_directory import locked_directory
from node.virtual_desktops.sandbox.bubblewrap import namespace_remedy
from node.virtual_desktops.sandbox.budget import Budget, budget_cgroup, guest_budget
from node.virtual_desktops.sandbox.contents import (
    COOKIE_FILE,
    SERVER_FILES,
    SOUND_VARIABLES,
    X_SOCKETS,
    DesktopNetwork,
)
from node.virtual_desktops.sandbox.entry import EntryOrder
from node.virtual_desktops.sandbox.mounts import (
    SandboxPlan,
    empty_folders,
    program_options,
    server_options,
    variable_options,
)
from node.virtual_desktops.sandbox.network import connected, network_problem, shares_network
from node.virtual_desktops.sandbox.socket_guard import SocketRules, can_guard_sockets
from node.virtual_desktops.sandbox.storage_limit import SMALL_FILE_BYTES
from node.virtual_desktops.sandbox.system_files import MountOption, system_options
from pipeline.child import child
from pipeline.linux_calls import memfd_create
from pipeline.patience import move_on_when_stalled
from pipeline.programs import python_command
from pipeline.sources.x11.display import COOKIE, FAMILY_WILD, AuthEntry
from pipeline.system_packages import missing_packages, not_installed

START_S: Final = 15.0
PACKAGES: Final = "bubblewrap libseccomp2"
_PROGRAM_OOM_SCORE: Final = 1000
_SERVER_OOM_SCORE: Final = 500
"""When memory runs out, the kernel ends the guest's programs first, and the recorder last."""
_READ_ONLY_ROOT: Final = ("--remount-ro", "/")
_UNGUARDED: Final = (
    "This desktop's programs can connect to sockets among your files, such as an agent's, because "
    "kernel.yama.ptrace_scope is 3. Use --isolated to prevent that."
)


class NoSandboxError(UnavailableError):
    """An enclosure cannot be built. The message gives the cause and a fix."""


class NoNetworkError(NoSandboxError):
    """An enclosure cannot get the network that was asked for."""


class Enclosure:
    """A running enclosure. Its commands are prefixes, which run what follows them inside."""

    def __init__(self, plan: SandboxPlan, holder: int, scratch: Path, budget: Budget, cgroup: Path | None) -> None:
        """Find out what the sandboxes may show. Blocks. Raises OSError."""
        self.plan = plan
        self.budget = budget
        self.cookie_file = scratch / "xauthority"
        """The file that its programs, and only they, see as COOKIE_FILE."""
        self._holder = holder
        self._cgroup = cgroup
        self._system = [*system_options(plan.secrets)]
        self._programs = [*program_options(plan, self._system, scratch)]
        self._display = ""
        self._sockets = dict[str, Path]()
        """The servers' sockets, by their paths in the programs' sandbox."""

    def show_display(self, number: int, file: Path, cookie: bytes) -> None:
        """Give the programs a display, by its socket. Raises OSError."""
        self.cookie_file.write_bytes(AuthEntry(FAMILY_WILD, b"", b"%d" % number, COOKIE, cookie).pack())
        self._sockets[f"{X_SOCKETS}/X{number}"] = file
        self._display = f":{number}"
        variables = {"DISPLAY": self._display, "XAUTHORITY": COOKIE_FILE, "XDG_SESSION_TYPE": "x11"}
        self._programs += [("--ro-bind", str(self.cookie_file), COOKIE_FILE), *variable_options(variables)]

    def show_sound(self, folder: Path) -> None:
        """Give the programs the sound server whose sockets are in a directory."""
        for name, address in SOUND_VARIABLES.items():
            if (file := folder / os.path.basename(address)).exists():
                self._sockets[f"{SERVER_FILES}/{file.name}"] = file
                self._programs += variable_options({name: address.format(SERVER_FILES)})

    def server_command(self, *options: MountOption, sees_programs: bool = False) -> list[str]:
        """Return the prefix for a server. One that `sees_programs` can name the process behind each connection."""
        limits = {
            "RLIMIT_NPROC": self.budget.processes * 3 // 2,  # it includes the programs' processes
            "RLIMIT_DATA": self.budget.memory_bytes,
            "RLIMIT_FSIZE": SMALL_FILE_BYTES,
        }
        joining = ["nsenter", f"--target={self._holder}", "--pid"]
        mounts = [*server_options(self._system), *options, _READ_ONLY_ROOT]
        sandbox = _sandbox_command(mounts, has_own_pids=not sees_programs)
        return [*_entry_command(self._order(limits, _SERVER_OOM_SCORE)), *joining, *sandbox]

    def program_command(self, tracer: Sequence[str] = ()) -> list[str]:
        """Return the prefix for a session. `tracer` is a prefix that runs where the programs cannot see it."""
        limits = {"RLIMIT_NPROC": self.budget.processes, "RLIMIT_DATA": self.budget.memory_bytes}
        order = self._order(limits, _PROGRAM_OOM_SCORE)
        order["scopes_sockets"] = shares_network(self.plan.network)
        if self._cgroup:
            order["cgroup"] = str(self._cgroup)
        if self.plan.contents.has_owners_files and can_guard_sockets():
            order["guard"] = SocketRules(
                servers=[*map(str, self._sockets.values())],
                own_folders=empty_folders(self.plan.contents),
                allows_services=self.plan.network is DesktopNetwork.HOST,
            )
        order["pid_namespace_at"] = 9
        joining = ["nsenter", "--pid=/proc/self/fd/9", "sh", "-c", 'exec "$@" 9<&-', "sh"]
        mounts = [*self._programs, *(("--ro-bind", str(file), inside) for inside, file in self._sockets.items())]
        mounts += [] if self.plan.contents.has_owners_files else [_READ_ONLY_ROOT]
        # The audit trail finds a program's display in its ancestors, and bubblewrap adopts the orphans.
        sandbox = _sandbox_command(mounts, f"DISPLAY={self._display}", has_own_pids=True)
        return [*_entry_command(order), *tracer, *joining, *sandbox]

    def _order(self, limits: dict[str, int], oom_score: int) -> EntryOrder:
        namespaces = [name for name in _namespaces(self.plan) if name != "pid"]
        return EntryOrder(holder=self._holder, namespaces=namespaces, limits=limits, oom_score=oom_score)


def check_enclosure(network: DesktopNetwork) -> None:
    """Raise NoSandboxError if a requirement of an enclosure is missing. It starts nothing."""
    if missing := missing_packages(PACKAGES):
        raise NoSandboxError(not_installed(missing.split()[0], missing))
    if problem := network_problem(network):
        raise NoNetworkError(problem)


@asynccontextmanager
async def open_enclosure(plan: SandboxPlan, warn: Callable[[str], None]) -> AsyncIterator[Enclosure]:
    """Run an empty enclosure in which a program has proved to start. Raises NoSandboxError."""
    check_enclosure(plan.network)
    async with AsyncExitStack() as stack:
        try:
            budget = guest_budget()
            cgroup = stack.enter_context(budget_cgroup(budget))
            scratch = stack.enter_context(locked_directory("lucid-sandbox-"))
            holder = await _start_holder(plan, stack)
            try:
                await stack.enter_async_context(connected(holder, plan.network, warn))
            except UnavailableError as error:
                raise NoNetworkError(str(error)) from error
            enclosure = await trio.to_thread.run_sync(Enclosure, plan, holder, scratch, budget, cgroup)
            if failure := await start_failure(enclosure.program_command()):
                raise _bubblewrap_error(failure)
            # Root's programs need no user namespace, but the servers do.
            if plan.stays_root and (failure := await start_failure(enclosure.server_command())):
                raise _bubblewrap_error(failure)
        except OSError as error:
            raise NoSandboxError(f"its files cannot be prepared ({reason(error)})") from error
        if plan.contents.has_owners_files and not can_guard_sockets():
            warn(_UNGUARDED)
        yield enclosure


async def start_failure(prefix: Sequence[str]) -> str:
    """Return why a command prefix cannot start a program, or an empty string if it can."""
    with os.fdopen(memfd_create("errors"), "rb") as errors:
        async with child([*prefix, "true"], stderr=errors.fileno()) as trial:
            return _last_line(errors.fileno()) if await trial.wait() else ""


async def _start_holder(plan: SandboxPlan, stack: AsyncExitStack) -> int:
    """Create the namespaces, which last until a stack closes, and return their first process.

    bubblewrap creates them because Ubuntu allows that to no other program. The owner is root in them, so that the
    commands that join them keep the capabilities with which they mount /proc and set routes.
    """
    errors = stack.enter_context(os.fdopen(memfd_create("errors"), "rb")).fileno()
    ours, theirs = socket.socketpair()
    line = await stack.enter_async_context(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
    options = [f"--unshare-{name}" for name in _namespaces(plan)]
    options += [] if plan.stays_root else ["--uid", "0", "--gid", "0"]
    options += ["--die-with-parent", "--dev-bind", "/", "/", "--chdir", "/"]
    with theirs, theirs.dup() as info:
        # It reads until this process has gone, which also covers the start, when `--die-with-parent` has no effect.
        command = [*_bubblewrap(), *options, "--info-fd", str(info.fileno()), "/bin/sh", "-c", "echo ready; read _ <&1"]
        await stack.enter_async_context(child(command, stdout=theirs.fileno(), stderr=errors, pass_fds=[info.fileno()]))
    output = b""
    with move_on_when_stalled(START_S):
        async for data in line:
            output += data
            if output.endswith(b"ready\n"):
                holder: int = json.loads(output.removesuffix(b"ready\n"))["child-pid"]
                return holder
    raise _bubblewrap_error(_last_line(errors))


def _namespaces(plan: SandboxPlan) -> list[str]:
    """Return an enclosure's namespaces. The user namespace comes first, because it gives the right to the others."""
    return [*(() if plan.stays_root else ("user",)), "ipc", "pid", *(() if shares_network(plan.network) else ("net",))]


def _sandbox_command(options: Iterable[MountOption], *variables: str, has_own_pids: bool) -> list[str]:
    """Return the command that starts bubblewrap in an enclosure's PID namespace.

    bubblewrap looks its child up in /proc, which must therefore be that namespace's. Its `--die-with-parent` has no
    effect while it is starting, so it is the first process of a namespace that the kernel empties when it ends.
    """
    nesting = ["setpriv", "--pdeathsig", "KILL", "unshare", "--mount-proc", "--propagation=slave"]
    words = [*(word for group in options for word in group), "--remount-ro", "/dev", "--"]
    if has_own_pids:
        return [*nesting, "--pid", "--kill-child", *_bubblewrap(*variables), "--unshare-pid", *words]
    return [*nesting, *_bubblewrap(*variables), *words]


def _bubblewrap(*variables: str) -> list[str]:
    """Return the start of its command. `--clearenv` would leave the environment of its first process readable."""
    return ["env", "-i", *variables, shutil.which("bwrap") or "bwrap"]


def _entry_command(order: EntryOrder) -> list[str]:
    return python_command("node.virtual_desktops.sandbox.entry", json.dumps(order))


def _bubblewrap_error(failure: str) -> NoSandboxError:
    return NoSandboxError(f"bubblewrap has failed ({failure}). {namespace_remedy()}")


def _last_line(errors: int) -> str:
    text = os.pread(errors, os.fstat(errors).st_size, 0).decode(errors="replace")
    return text.strip().rpartition("\n")[2] or "no error output"
