"""What Lucid can do on systems other than Linux: verify and extract proof bundles, without a data directory.

The modules that those two commands import must load without Unix-only modules; tests/node/test_portability.py checks.
"""

import sys
from typing import Final

from node.exits import UnavailableError

IS_LINUX: Final = bool(sys.platform == "linux")
IS_WINDOWS: Final = bool(sys.platform == "win32")
PORTABLE_COMMANDS: Final = ("verify", "extract")
_STD_ERROR_HANDLE: Final = -12
_ENABLE_VIRTUAL_TERMINAL_PROCESSING: Final = 4


def require_linux(feature: str) -> None:
    """Raise UnavailableError unless this is Linux. `feature` is the subject of the message."""
    if not IS_LINUX:
        system = {"win32": "Windows", "darwin": "macOS"}.get(sys.platform, sys.platform)
        raise UnavailableError(
            f"{feature} needs Linux: on {system} you can only verify and extract (play) proof bundle files"
        )


def enable_escape_sequences() -> None:
    """Make a Windows console interpret the escape sequences of the progress line, which it would otherwise print."""
    if not IS_WINDOWS or not sys.stderr.isatty():
        return
    import ctypes

    kernel = ctypes.WinDLL("kernel32")  # type: ignore[attr-defined]
    kernel.GetStdHandle.restype = ctypes.c_void_p
    handle = ctypes.c_void_p(kernel.GetStdHandle(_STD_ERROR_HANDLE))
    mode = ctypes.c_uint32()
    if kernel.GetConsoleMode(handle, ctypes.byref(mode)):
        kernel.SetConsoleMode(handle, mode.value | _ENABLE_VIRTUAL_TERMINAL_PROCESSING)
