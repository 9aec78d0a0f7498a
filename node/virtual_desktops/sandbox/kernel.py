"""What the kernel offers and allows a sandbox. Source: landlock(7)."""

import struct
from pathlib import Path
from typing import Final

from pipeline.linux_calls import call_libc

_APPARMOR: Final = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
_CREATE_RULESET: Final = 444
_RESTRICT_SELF: Final = 446
_ASK_VERSION: Final = 1
_SCOPES_SINCE: Final = 6
"""The version of Landlock in Linux 6.12."""
_SCOPE_ABSTRACT_SOCKETS: Final = 1
_NO_NEW_PRIVILEGES: Final = 38


def can_scope_sockets() -> bool:
    """Return whether `scope_sockets` works on this kernel."""
    try:
        return call_libc("syscall", _CREATE_RULESET, None, 0, _ASK_VERSION) >= _SCOPES_SINCE
    except OSError:
        return False


def scope_sockets() -> None:
    """Keep this process and its descendants from the abstract Unix sockets of all others. Raises OSError.

    These sockets have no file that a sandbox could hide. The owner's X server listens on one, and usually admits every
    process with the owner's user ID.
    """
    attributes = struct.pack("QQQ", 0, 0, _SCOPE_ABSTRACT_SOCKETS)
    ruleset = call_libc("syscall", _CREATE_RULESET, attributes, len(attributes), 0)
    call_libc("prctl", _NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    call_libc("syscall", _RESTRICT_SELF, ruleset, 0)


def is_restricted_by_apparmor() -> bool:
    """Return whether only programs with an AppArmor profile may use user namespaces, as on Ubuntu."""
    try:
        return _APPARMOR.read_bytes().strip() == b"1"
    except OSError:
        return False
