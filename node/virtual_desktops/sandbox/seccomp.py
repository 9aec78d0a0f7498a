"""Filters of system calls, through libseccomp. Source: seccomp_init(3), seccomp_unotify(2)."""

import ctypes
import errno
import os
import platform
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import Any, ClassVar, Final, NamedTuple

LIBRARY: Final = "libseccomp.so.2"
_ALLOW: Final = 0x7FFF0000
_NOTIFY: Final = 0x7FC00000
_FAIL_WITH: Final = 0x00050000
_OTHER_ARCHITECTURE_ACTION: Final = 2
_CONTINUE: Final = 1
_OTHER_ARCHITECTURES: Final = {"x86_64": (b"x86", b"x32"), "aarch64": (b"arm",)}
"""A program can also make the calls of these."""


class _Notification(ctypes.Structure):
    _fields_: ClassVar[Any] = (
        *(("id", ctypes.c_uint64), ("thread", ctypes.c_uint32), ("flags", ctypes.c_uint32)),
        *(("number", ctypes.c_int), ("architecture", ctypes.c_uint32), ("instruction", ctypes.c_uint64)),
        ("arguments", ctypes.c_uint64 * 6),
    )


class _Response(ctypes.Structure):
    _fields_: ClassVar[Any] = (
        ("id", ctypes.c_uint64),
        ("value", ctypes.c_int64),
        ("error", ctypes.c_int),
        ("flags", ctypes.c_uint32),
    )


class HeldCall(NamedTuple):
    """A system call that waits for `answer`."""

    id: int
    thread: int
    number: int
    arguments: tuple[int, ...]


@cache
def _library() -> ctypes.CDLL:
    library = ctypes.CDLL(LIBRARY)
    library.seccomp_init.restype = ctypes.c_void_p
    return library


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(-result, f"seccomp: {os.strerror(-result)}")
    return result


def call_number(name: str) -> int:
    """Return the number of a system call on this machine."""
    number: int = _library().seccomp_syscall_resolve_name(name.encode())
    return number


def _load(calls: Sequence[str], action: int, architectures: Sequence[bytes]) -> ctypes.c_void_p:
    library = _library()
    rules = ctypes.c_void_p(library.seccomp_init(_ALLOW))
    if architectures:
        for name in architectures:
            _checked(library.seccomp_arch_add(rules, library.seccomp_arch_resolve_name(name)))
    elif action == _NOTIFY:
        _checked(library.seccomp_attr_set(rules, _OTHER_ARCHITECTURE_ACTION, _ALLOW))
    for call in calls:
        _checked(library.seccomp_rule_add(rules, action, call_number(call), 0))
    _checked(library.seccomp_load(rules))
    return rules


def remove_calls(*calls: str) -> None:
    """Make system calls fail as on a kernel without them, for this process and its descendants. Raises OSError."""
    _load(calls, _FAIL_WITH | errno.ENOSYS, _OTHER_ARCHITECTURES.get(platform.machine(), ()))


def hold_calls(*calls: str) -> int:
    """Make native system calls of this process and its descendants wait, and return the descriptor that reports them.

    Raises OSError.
    """
    return _checked(_library().seccomp_notify_fd(_load(calls, _NOTIFY, ())))


def next_call(descriptor: int) -> HeldCall | None:
    """Return the call that has made a descriptor readable, or None if a signal has interrupted it since."""
    call = _Notification()
    with suppress(OSError):
        _checked(_library().seccomp_notify_receive(descriptor, ctypes.byref(call)))
        return HeldCall(call.id, call.thread, call.number, tuple(call.arguments))
    return None


def answer(descriptor: int, call: HeldCall, error: int) -> None:
    """Let a call fail with an error number, or continue if that is 0. Its caller may have gone."""
    _library().seccomp_notify_respond(
        descriptor, ctypes.byref(_Response(call.id, 0, -error, 0 if error else _CONTINUE))
    )
