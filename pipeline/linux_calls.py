"""Linux's anonymous files and process descriptors, for every build of Python.

These calls are missing from a Python that was built against old headers, such as conda's, even on a new kernel.
They then go through the C library.

Source: memfd_create(2), pidfd_open(2), pidfd_send_signal(2), fcntl(2).
"""

import os
import signal
from functools import cache
from typing import Any, Final

# Calls that were added since Linux 5.1 have the same number on x86-64 and arm64.
_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434
_MFD_CLOEXEC: Final = 1
_MFD_ALLOW_SEALING: Final = 2
_F_ADD_SEALS: Final = 1033
_F_SEAL_SHRINK: Final = 2


@cache
def _libc() -> Any:
    import ctypes  # slow to import, and most commands never get here

    return ctypes.CDLL(None, use_errno=True)


def call_libc(function: str, *arguments: object) -> int:
    """Call a function of the C library, and return its result. Raises OSError."""
    import ctypes

    words = (ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments)
    result: int = _libc()[function](*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def memfd_create(name: str, *, is_sealable: bool = False) -> int:
    """Return the descriptor of a new file in memory, which no child inherits. Raises OSError."""
    flags = _MFD_CLOEXEC | (_MFD_ALLOW_SEALING if is_sealable else 0)
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, flags)
    return call_libc("memfd_create", name.encode(), flags)


def forbid_shrinking(memfd: int) -> None:
    """Keep everyone who has a sealable file from shortening it. Raises OSError."""
    import fcntl  # not available on Windows

    fcntl.fcntl(memfd, _F_ADD_SEALS, _F_SEAL_SHRINK)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when a process exits. Raises OSError, such as ProcessLookupError."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return call_libc("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: signal.Signals) -> None:
    """Signal the process of a descriptor, and never a later one with the same ID. Raises OSError."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        call_libc("syscall", _PIDFD_SEND_SIGNAL, pidfd, number, None, 0)
