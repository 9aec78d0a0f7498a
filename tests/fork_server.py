"""Starts Lucid's programs by forking a process that has already imported them, which saves most of their CPU time.

After `start`, `subprocess` passes each `python -m MODULE` of Lucid to the server. The fork is the caller's own child,
with its own command line, environment, files and session, and it starts its children in the same way. A command that
a fork cannot imitate, for example one with other limits, namespaces or Python settings, starts as usual.

Forks share their hash seed, skip the teardown of their modules, and have one extra child: their own server. Tests that
depend on any of this, or on start-up, have the marker `real_start` or `long`.

The server runs this file, so it must not import pytest, or anything else that would change a program's behaviour.
"""

import atexit
import ctypes
import fcntl
import gc
import importlib
import io
import os
import pickle
import resource
import runpy
import select
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

from pipeline.linux_calls import pidfd_open

ROOT = Path(__file__).resolve().parent.parent
PYTHON = sys.executable
"""Read once, because a test may put a stand-in there."""
PACKAGES = ("consensus", "pipeline", "node", "netsim")
NEVER_FORKED = (
    *(f"node.virtual_desktops.{name}" for name in ("sandbox.entry", "sandbox.abstract_sockets", "processes")),
)
"""A sandbox must hold nothing of another program, and a desktop's supervisor would wait for the extra child."""
STAND_INS = ("tests.system.liar",)
"""The tests' own programs that are forked too. They may alter classes, but not what other modules import by name."""
START_UP_VARIABLES = (b"PYTHON", b"LANG", b"LC_", b"LD_")
"""The prefixes of the variables that take effect before a program's first line."""
_INHERITED = ("Uid", "Gid", "Groups", "NSpgid", "NSsid", "CapEff", "NoNewPrivs", "Seccomp", "Cpus_allowed")
_LIMITS = [value for name, value in vars(resource).items() if name.startswith("RLIMIT_") and name != "RLIMIT_CORE"]
"""Every program that holds keys lowers RLIMIT_CORE, so a fork adjusts that one."""
_PR_SET_PDEATHSIG, _PR_SET_MM, _PR_SET_MM_MAP, _PR_SET_CHILD_SUBREAPER, _PR_GET_CHILD_SUBREAPER = 1, 35, 14, 36, 37
_REQUEST_BYTES = 1 << 20
_FILES_MAX = 64

_libc = ctypes.CDLL(None, use_errno=True)
_libc.sbrk.restype = ctypes.c_void_p
_libc.malloc.restype = ctypes.c_void_p
_fork_exec = subprocess._fork_exec
_server = None


class Program(NamedTuple):
    """What a command line asks for."""

    words: list
    environment: dict
    death_signal: int


def prctl(option, *arguments):
    if _libc.prctl(option, *map(ctypes.c_ulong, (*arguments, 0, 0, 0, 0)[:4])):
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def adopt_orphans(is_wanted=True):
    """Choose whether orphaned descendants become children of this process."""
    prctl(_PR_SET_CHILD_SUBREAPER, is_wanted)


def end_with_parent(number):
    prctl(_PR_SET_PDEATHSIG, number)


def parse_command(words, environment, directory):
    """Return the Program that a command runs, or None unless it is one of Lucid's behind known prefixes."""
    death_signal = 0
    while True:
        match words:
            case ["setpriv", "--pdeathsig", name, "--", *words]:
                death_signal = signal.Signals[f"SIG{name}"]
            case ["env", assignment, *rest] if "=" in assignment and not assignment.startswith("-"):
                environment = environment | dict([os.fsencode(assignment).split(b"=", 1)])
                words = ["env", *rest]
            case ["env", *words]:
                pass
            case [python, "-P", "-m", module, *_]:
                break
            case [python, "-m", module, *_] if Path(directory) == ROOT:  # elsewhere it would import other files
                break
            case _:
                return None
    is_ours = module in STAND_INS or (module.partition(".")[0] in PACKAGES and module not in NEVER_FORKED)
    return Program(words, environment, death_signal) if python == PYTHON and is_ours else None


def _status():
    with open("/proc/thread-self/status", encoding="utf-8") as file:
        return dict(line.split(":", 1) for line in file)


def _heritage(environment):
    """Return what a child of this thread would inherit, and a fork of the server cannot adjust."""
    status = _status()
    return (
        os.getpid(),
        [status.get(name) for name in _INHERITED],
        [resource.getrlimit(limit) for limit in _LIMITS],
        [os.readlink(f"/proc/thread-self/ns/{name}") for name in ("mnt", "net", "user", "pid_for_children")],
        os.getpriority(os.PRIO_PROCESS, 0),
        {name: value for name, value in environment.items() if name.startswith(START_UP_VARIABLES)},
    )


class Server:
    """This process's connection to its server."""

    def __init__(self, pid, connection, environment):
        self.pid, self._connection = pid, connection
        self.heritage = _heritage(environment)
        self.is_paused = False
        self._lock = threading.Lock()

    def fork(self, request, files):
        """Return the ID of a new child, or None if the server has failed. A real start then shows the cause.

        The server's fork becomes a child of this process by being orphaned while this process adopts orphans.
        """
        ours, theirs = socket.socketpair()
        was_adopting = ctypes.c_int()
        with self._lock, ours, theirs:
            prctl(_PR_GET_CHILD_SUBREAPER, ctypes.addressof(was_adopting))
            try:
                socket.send_fds(self._connection, [pickle.dumps(request)], [theirs.fileno(), *files])
                theirs.close()
                if not ours.recv(1):  # the first request waits here for the imports
                    return None
                adopt_orphans()
                ours.sendall(b"\0")
                return int(ours.recv(32) or 0) or None
            except OSError:
                return None
            finally:
                adopt_orphans(was_adopting.value)

    def stop(self):
        self._connection.shutdown(socket.SHUT_RDWR)  # a fork of this process may still have the socket
        self._connection.close()
        with suppress(ChildProcessError):
            os.waitpid(self.pid, 0)


def _fork_or_exec(*arguments):
    """Replace `subprocess._fork_exec`, whose arguments are the same from Python 3.11 to 3.14."""
    words, _, closes_files, kept, directory, variables, stdin, _, _, stdout, _, stderr, _, report = arguments[:14]
    _, has_new_session, group, *credentials, umask, preexec = arguments[14:22]
    if _server is None or _server.is_paused or not closes_files or preexec or credentials != [None] * 3:
        return _fork_exec(*arguments)
    environment = dict(os.environb if variables is None else (entry.split(b"=", 1) for entry in variables))
    with suppress(OSError):  # for example without a working directory, or without /proc
        directory = os.path.abspath(os.fsdecode(directory or "."))
        program = parse_command([os.fsdecode(word) for word in words], environment, directory)
        if program and _heritage(program.environment) == _server.heritage:
            files = {number: number for number in kept if number != report}
            files |= {number: number if given < 0 else given for number, given in enumerate((stdin, stdout, stderr))}
            request = program._asdict() | {
                "numbers": list(files),
                "directory": directory,
                "umask": int(_status()["Umask"], 8) if umask < 0 else umask,
                "core_limit": resource.getrlimit(resource.RLIMIT_CORE),
                "blocked_signals": signal.pthread_sigmask(signal.SIG_BLOCK, ()),
                "ignored_signals": int(_status()["SigIgn"], 16),
                "has_new_session": has_new_session,
                "group": group,
            }
            if pid := _server.fork(request, files.values()):
                return pid
    return _fork_exec(*arguments)


def _connect(pid, connection, environment):
    global _server
    _server = Server(pid, connection, environment)
    subprocess._fork_exec = _fork_or_exec
    return _server


def start(**variables):
    """Start and return this process's server. It imports Lucid at the first request, and ends with this process."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        streams = {"stdin": theirs, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        environment = os.environb | {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}
        process = subprocess.Popen([sys.executable, "-P", __file__], env=environment, **streams)
    process.returncode = 0  # `Server.stop` waits for it instead
    return _connect(process.pid, ours, environment)


@contextmanager
def serving(**variables):
    """During the block, fork only the programs that have these start-up variables, such as a PYTHONPATH.

    Their server has to import Lucid again, which pays off after about five starts.
    """
    global _server
    usual, server = _server, start(**variables)
    try:
        yield
    finally:
        _server = usual
        server.stop()


@contextmanager
def real_starts():
    """Start every program as usual during the block."""
    server = _server
    if server is None or server.is_paused:
        yield
        return
    server.is_paused = True
    try:
        yield
    finally:
        server.is_paused = False


# The rest runs in the server and its forks.


def _import_lucid():
    from tests.derived_keys import remember_derived_keys
    from tests.library_caches import cache_libraries

    gc.disable()
    remember_derived_keys()
    os.environ["OPENBLAS_NUM_THREADS"] = "1"  # a process that forks must have no other thread
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            parts = path.relative_to(ROOT).with_suffix("").parts
            importlib.import_module(".".join(parts).removesuffix(".__init__"))
    cache_libraries()
    gc.freeze()
    gc.enable()


def _serve():
    """Fork for each request on standard input. Return only in a fork: its request, files and connection."""
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            data, files, _, _ = socket.recv_fds(requests, _REQUEST_BYTES, _FILES_MAX)
            if not data:
                os._exit(0)
            if not (go_between := os.fork()):
                break
            for number in files:
                os.close(number)
            os.waitpid(go_between, 0)
    caller = socket.socket(fileno=files[0])
    parent = pidfd_open(os.getpid())
    if os.fork():
        caller.sendall(b"\0")
        caller.recv(1)
        os._exit(0)
    select.select([parent], [], [])
    return SimpleNamespace(**pickle.loads(data)), files[1:], caller


def _place_files(files):
    """Give each file its number in the mapping, and close all others."""
    copies = {number: fcntl.fcntl(file, fcntl.F_DUPFD, max(files) + 1) for number, file in files.items()}
    for number, copy in copies.items():
        os.dup2(copy, number)
    for name in os.listdir("/proc/self/fd"):
        if int(name) not in files:
            with suppress(OSError):  # the listing's own
                os.close(int(name))


def _show_in_proc(words, environment):
    """Make /proc show this command line and environment, as after exec. See PR_SET_MM_MAP in prctl(2)."""
    command = b"".join(os.fsencode(word) + b"\0" for word in words)
    text = command + b"".join(name + b"=" + value + b"\0" for name, value in environment.items())
    start = _libc.malloc(len(text) + 1)
    ctypes.memmove(start, text, len(text))
    stat = dict(enumerate(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split(), 3))
    unchanged = *(int(stat[field]) for field in (26, 27, 45, 46, 47)), _libc.sbrk(0), int(stat[28])
    middle = start + len(command)
    layout = struct.pack("11QPIi", *unchanged, start, middle, middle, start + len(text), 0, 0, -1)
    buffer = ctypes.create_string_buffer(layout)
    prctl(_PR_SET_MM, _PR_SET_MM_MAP, ctypes.addressof(buffer), len(layout))


def _open_streams():
    """Replace the standard streams, which remember whether their files were terminals or seekable."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        old = getattr(sys, name)
        is_unbuffered = number > 0 and old.write_through
        file = open(number, "wb" if number else "rb", 0 if is_unbuffered else -1, closefd=False)  # noqa: SIM115
        getattr(file, "raw", file).name = f"<{name}>"
        has_lines = not is_unbuffered and (number == 2 or file.isatty())
        stream = io.TextIOWrapper(file, old.encoding, old.errors, "\n", has_lines, old.write_through)
        stream.mode = old.mode
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def _ignore_signals(mask):
    """Ignore the same signals as a new interpreter whose parent ignores those in the mask.

    A run in the background or under nohup ignores some that a daemon then handles, so the server's may differ.
    """
    for number in signal.valid_signals() - {signal.SIGPIPE, signal.SIGXFSZ}:  # Python always ignores these
        if mask >> (number - 1) & 1:
            signal.signal(number, signal.SIG_IGN)
        elif signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)


def _become_program(request, files, caller):
    """Prepare a fork as exec would. Return its command line, or None in the server that it forks for its children."""
    if request.has_new_session:
        os.setsid()
    if request.group >= 0:
        os.setpgid(0, request.group)
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    if not (server := os.fork()):
        ours.close()
        caller.close()
        _place_files({0: theirs.detach(), 1: 1, 2: 2})
        _show_in_proc([sys.executable, "-P", __file__], {})
        return None
    theirs.close()
    os.chdir(request.directory)
    os.umask(request.umask)
    _ignore_signals(request.ignored_signals)
    resource.setrlimit(resource.RLIMIT_CORE, request.core_limit)
    os.environb.clear()
    os.environb.update(request.environment)
    time.tzset()
    tempfile.tempdir = None
    _show_in_proc(request.words, request.environment)
    end_with_parent(request.death_signal)
    caller.sendall(b"%d" % os.getpid())
    caller.close()
    connection = max(request.numbers) + 1
    _place_files(dict(zip(request.numbers, files, strict=True)) | {connection: ours.detach()})
    os.set_inheritable(connection, False)
    _connect(server, socket.socket(fileno=connection), request.environment)
    _open_streams()
    signal.pthread_sigmask(signal.SIG_SETMASK, request.blocked_signals)
    return request.words


def _run_module(words):
    """Do what `python -m` does, and return the exit status."""
    module, *arguments = words[words.index("-m") + 1 :]
    sys.argv, sys.orig_argv = ["-m", *arguments], words
    path = ROOT.joinpath(*module.split("."))
    sys.modules.pop(f"{module}.__main__" if path.is_dir() else module, None)  # runpy would warn about it
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as ending:
        if ending.code is None or isinstance(ending.code, int):
            return ending.code or 0
        print(ending.code, file=sys.stderr)
        return 1
    except BaseException as error:
        sys.excepthook(type(error), error, error.__traceback__)
        return -signal.SIGINT if isinstance(error, KeyboardInterrupt) else 1
    return 0


def _exit(status):
    """End like the interpreter, but leave the modules alone: freeing them would copy all of the server's memory."""
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream and not stream.closed:
                stream.flush()
        except OSError:
            status = 120
    if status == -signal.SIGINT:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGINT)
    os._exit(status & 0xFF)


def main():
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())  # those for the process group are not for it
    with socket.socket(fileno=os.dup(0)) as requests:
        if not requests.recv(1, socket.MSG_PEEK):
            return
    _import_lucid()
    words = None
    while words is None:
        words = _become_program(*_serve())
    _exit(_run_module(words))


if __name__ == "__main__":
    main()
