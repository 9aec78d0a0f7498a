"""Removes a delay of up to 40 ms from the TCP connection between tor and this process.

tor leaves Nagle's algorithm on, so it holds a small message back until its previous one is acknowledged, and Linux
delays that acknowledgement in the hope of a reply. Source: tcp(7), TCP_QUICKACK.
"""

import socket
from contextlib import suppress

import trio


def acknowledge_now(stream: trio.abc.Stream) -> None:
    """Acknowledge what a TCP stream has received. The setting does not last, so call this after every read."""
    if isinstance(stream, trio.SocketStream) and stream.socket.family != socket.AF_UNIX:
        with suppress(OSError):  # another task has closed it
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, True)
