"""An in-process leak guard that allows only Unix sockets and loopback, and forbids name resolution.

All of a node's traffic must go through tor, which is a separate process. A library that connects directly, checks for
updates or resolves a name would reveal the node's IP address. Python calls an audit hook before each such operation,
and the hook raises. It cannot be removed, so only the two programs and `pipeline.programs.enter` install it.

This is not a sandbox. C code can bypass it, and other processes are unaffected. A host name passed directly to
`socket.connect` is resolved before the hook runs (trio, asyncio and http.client use getaddrinfo, which it does catch).
Real isolation needs a network namespace without interfaces. This guard identifies the offending code.

Source: PEP 578.
"""

import ipaddress
import socket
import sys
from collections.abc import Collection
from typing import Any, Final

from consensus.errors import LucidError

_TO_ADDRESS: Final = {"socket.connect", "socket.bind", "socket.sendto", "socket.sendmsg"}
_LOOK_UP: Final = {"socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr", "socket.getnameinfo"}

_installed: list[bool] = []


class NetworkLeakError(LucidError, RuntimeError):
    """Code in this process tried to reach the network without tor. The message names the call and its target."""


def forbid_leaks() -> None:
    """Make every non-local socket operation raise NetworkLeakError for the rest of the process's life."""
    if not _installed:
        _installed.append(True)
        sys.addaudithook(_hook)


def _hook(
    event: str, arguments: tuple[Any, ...], _to: Collection[str] = _TO_ADDRESS, _look_up: Collection[str] = _LOOK_UP
) -> None:
    # Default arguments remain available during interpreter shutdown, after this module has been cleared.
    if event in _to:
        _check_address(event, *arguments)
    elif event in _look_up and not _is_here(arguments[0]):
        raise NetworkLeakError(
            f"{event} of {arguments[0]!r} would query a name server, bypassing tor: "
            "use a literal address or an onion address"
        )


def _check_address(event: str, sock: socket.socket, address: Any) -> None:
    if address is None or sock.family == getattr(socket, "AF_UNIX", None):  # Windows has no AF_UNIX
        return
    if sock.family not in {socket.AF_INET, socket.AF_INET6} or not _is_here(address):
        raise NetworkLeakError(
            f"{event} to {address!r} would leave this machine, bypassing tor: dial an onion service instead"
        )


def _is_here(target: Any) -> bool:
    """Return whether a host or an address tuple is None, a loopback address or localhost, as in ssh's X displays."""
    host = target[0] if isinstance(target, tuple) else target
    text = host.decode("ascii", "replace") if isinstance(host, (bytes, bytearray)) else str(host)
    try:
        return host is None or text.lower() == "localhost" or ipaddress.ip_address(text.partition("%")[0]).is_loopback
    except ValueError:
        return False
