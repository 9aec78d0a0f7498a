"""The account at the other end of a loopback connection. Source: proc_net(5), /proc/net/tcp."""

from pathlib import Path
from typing import Final

import trio

SOCKETS: Final = Path("/proc/net/tcp")


def peer_user(stream: trio.SocketStream) -> int | None:
    """Return the user ID of a connection's peer, or None if it has gone. Raises OSError."""
    return owner_of(stream.socket.getpeername(), stream.socket.getsockname(), SOCKETS.read_text(encoding="utf-8"))


def has_sockets(user: int) -> bool:
    """Return whether a user has a TCP socket in our network namespace."""
    tables = (table.read_text(encoding="utf-8") for table in (SOCKETS, SOCKETS.with_name("tcp6")) if table.exists())
    return any(row.split()[7] == str(user) for table in tables for row in table.splitlines()[1:])


def owner_of(there: tuple[str, int], here: tuple[str, int], sockets: str) -> int | None:
    """Return the user ID of the peer of a local connection, according to the kernel's socket table."""
    wanted = [f"{int.from_bytes(trio.socket.inet_aton(host), 'little'):08X}:{port:04X}" for host, port in (there, here)]
    for row in sockets.splitlines():
        if (fields := row.split())[1:3] == wanted:
            return int(fields[7])
    return None
