"""Keeps the programs of a desktop that has the owner's files from the sockets among those files.

The owner's agents, multiplexers and editors may listen anywhere and start at any time, so mounts cannot hide their
sockets. Instead, the kernel holds each `bind` and `connect` until this process has looked at it. A connection to a
socket file continues only if the desktop's own programs have bound that socket, or the rules name it. Any other fails
with EACCES: after ECONNREFUSED, programs would take the owner's socket for stale and remove it.

A hostile program can change the address after the check. It can also edit ~/.bashrc, so nothing is lost by that.
Source: seccomp_unotify(2), sock_diag(7), openat2(2).
"""

import ctypes
import errno
import os
import re
import select
import socket
import stat
import struct
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, TypedDict

from node.virtual_desktops.sandbox import seccomp
from pipeline.linux_calls import call_libc, pidfd_open

_PTRACE_SCOPE: Final = Path("/proc/sys/kernel/yama/ptrace_scope")
_ADDRESS_BYTES: Final = 110
_PIDFD_GETFD: Final = 438
_OPENAT2: Final = 437
_RESOLVE_IN_ROOT: Final = 0x10
_NETLINK_SOCK_DIAG: Final = 4
_BY_FAMILY: Final = 20
_REQUEST_DUMP: Final = 0x301
_LISTENING_OR_DATAGRAM: Final = 1 << 10 | 1 << 7
_SHOW_FILE: Final = 2
_FILE_ATTRIBUTE: Final = 1
_HEADER: Final = struct.Struct("=IHHII")
_SOCKET: Final = struct.Struct("=4xI8x")
_ATTRIBUTE: Final = struct.Struct("=HHI")
_PRUNE_ABOVE: Final = 4096


class SocketRules(TypedDict):
    """The sockets that a desktop may connect to besides those that it has bound."""

    servers: list[str]
    """The sockets of its display and its sound server, by their paths outside."""
    own_folders: list[str]
    """The sandbox's own file systems in memory, in which even a stale socket is its own."""
    allows_services: bool
    """Whether the sockets of other users, such as a database's, are within reach."""


def can_guard_sockets() -> bool:
    """Return whether a process may read the memory of its descendants, which Yama can forbid."""
    try:
        return _PTRACE_SCOPE.read_bytes().strip() != b"3"
    except OSError:
        return True


def run_guarded(command: Sequence[str], rules: SocketRules) -> int:
    """Run a command, and decide on its connections until it exits. Return a status as a shell does. Raises OSError."""
    calls, guard = seccomp.hold_calls("bind", "connect"), _Guard(rules)
    process = subprocess.Popen(command, restore_signals=False, close_fds=False)
    events, ended = select.poll(), pidfd_open(process.pid)
    for descriptor in (calls, ended):
        events.register(descriptor, select.POLLIN)
    while ended not in dict(events.poll()):
        if held := seccomp.next_call(calls):
            seccomp.answer(calls, held, guard.decide(held))
    status = process.wait()
    return status if status >= 0 else 128 - status


class _Guard:
    def __init__(self, rules: SocketRules) -> None:
        self._rules = rules
        self._servers = [os.stat(path) for path in rules["servers"] if os.path.exists(path)]
        self._bind = seccomp.call_number("bind")
        self._bound = set[int]()
        """The sockets that the desktop has bound, by their own inode numbers, which Linux does not reuse."""
        self._prune_above = _PRUNE_ABOVE

    def decide(self, held: seccomp.HeldCall) -> int:
        """Return the error number with which a call fails, or 0."""
        descriptor, address, length = held.arguments[:3]
        try:
            if not (path := _socket_path(held.thread, address, length)):
                return 0
            if held.number == self._bind:
                self._remember(_socket_inode(held.thread, descriptor))
                return 0
            return 0 if self._may_connect(held.thread, path) else errno.EACCES
        except OSError as error:
            return error.errno or errno.EACCES

    def _remember(self, inode: int) -> None:
        if len(self._bound) > self._prune_above:
            self._bound &= {inode for inode, _ in _bound_sockets()}
            self._prune_above = _PRUNE_ABOVE + len(self._bound)
        self._bound.add(inode)

    def _may_connect(self, thread: int, path: bytes) -> bool:
        file = _find_file(thread, path)
        if not stat.S_ISSOCK(file.st_mode):
            return True  # the kernel refuses it
        if any(os.path.samestat(file, server) for server in self._servers):
            return True
        if any(file.st_dev == os.stat(f"/proc/{thread}/root{folder}").st_dev for folder in self._rules["own_folders"]):
            return True
        if file.st_uid != os.geteuid():
            return self._rules["allows_services"]
        return any(inode in self._bound for inode, number in _bound_sockets() if number == file.st_ino & 0xFFFFFFFF)


def _socket_path(thread: int, address: int, length: int) -> bytes:
    """Return the path in another process's socket address, or nothing if that names no file."""
    buffer = ctypes.create_string_buffer(min(length & 0xFFFFFFFF, _ADDRESS_BYTES))
    local, remote = (struct.pack("PN", start, len(buffer)) for start in (ctypes.addressof(buffer), address))
    call_libc("process_vm_readv", thread, local, 1, remote, 1, 0)
    is_unix = int.from_bytes(buffer.raw[:2], sys.byteorder) == socket.AF_UNIX
    return buffer.raw[2:].partition(b"\0")[0] if is_unix else b""


def _socket_inode(thread: int, descriptor: int) -> int:
    """Return the inode number of another process's socket. /proc would not show that of an agent, which hides there."""
    status = Path(f"/proc/{thread}/status").read_bytes()
    with ExitStack() as stack:
        process = pidfd_open(int(status.partition(b"\nTgid:")[2].split()[0]))
        stack.callback(os.close, process)
        copy = call_libc("syscall", _PIDFD_GETFD, process, descriptor & 0x7FFFFFFF, 0)
        stack.callback(os.close, copy)
        return os.fstat(copy).st_ino


def _find_file(thread: int, path: bytes) -> os.stat_result:
    """Return the file that a path names for another process."""
    with ExitStack() as stack:
        if own := re.match(rb"/proc/self(/fd/.*)", path):  # how programs get around the length limit of an address
            file = os.open(b"/proc/%d%b" % (thread, own[1]), os.O_PATH)
        else:
            root = os.open(f"/proc/{thread}/root", os.O_PATH)
            stack.callback(os.close, root)
            absolute = os.path.join(os.readlink(b"/proc/%d/cwd" % thread), path)
            how = struct.pack("QQQ", os.O_PATH, 0, _RESOLVE_IN_ROOT)
            file = call_libc("syscall", _OPENAT2, root, absolute, how, len(how))
        stack.callback(os.close, file)
        return os.fstat(file)


def _bound_sockets() -> Iterator[tuple[int, int]]:
    """Yield the inode number of each socket that waits at a file, and that of its file."""
    request = struct.pack("=BBHIII8x", socket.AF_UNIX, 0, 0, _LISTENING_OR_DATAGRAM, 0, _SHOW_FILE)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _BY_FAMILY, _REQUEST_DUMP, 0, 0) + request)
        while replies := kernel.recv(1 << 16):
            at = 0
            while at < len(replies):
                length, kind, *_ = _HEADER.unpack_from(replies, at)
                if kind != _BY_FAMILY:
                    return
                (inode,) = _SOCKET.unpack_from(replies, at + _HEADER.size)
                _, attribute, file = _ATTRIBUTE.unpack_from(replies, at + _HEADER.size + _SOCKET.size)
                if attribute == _FILE_ATTRIBUTE:
                    yield inode, file
                at += length
