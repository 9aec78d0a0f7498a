"""Dialling through tor's SOCKS port. Only tor resolves names, and each peer gets its own circuits.

With `IsolateSOCKSAuth` (tor's default), streams with different credentials never share a circuit. The user name is
random for each process, because counters that restart would otherwise reuse the circuits of the previous run.

The method list and the credentials must be sent separately. If they arrive in one read, tor 0.4.9.11 overwrites its
first reply with the second, and two bytes are lost.

Source: RFC 1928, RFC 1929; Tor socks-extensions, proposal 304 (`ExtendedErrors`).
"""

import secrets
import socket
from functools import cache, partial
from typing import Final

import trio

from consensus.errors import LucidError
from node.net.endpoints import Endpoint, connect, format_endpoint
from node.tor.onion import SUFFIX, Onion

DIAL_S: Final = 120.0
"""Dial timeout, equal to tor's SocksTimeout. A new tor waits 60 s for a circuit before it tries another."""

_EXIT_DIAL_S: Final = DIAL_S - 5
"""Shorter than tor's timeout, after which its reply would be the same as for a refused connection."""

BACKEND_REFUSED: Final = 0x01
GENERAL_FAILURE: Final = 0x01
NAME_UNKNOWN: Final = 0x04

MEANINGS: Final = {
    BACKEND_REFUSED: ("the onion service is up, but nothing is listening behind it", True),
    0x02: ("tor's SOCKS port does not allow this connection", False),
    0x03: ("the network is unreachable", True),
    0x04: ("the host is unreachable", True),
    0x05: ("the onion service does not offer that port, or accepts no more streams on this circuit", False),
    0x06: ("tor timed out", True),
    0x07: ("tor does not support the request", False),
    0x08: ("tor does not support that address type", False),
    0xF0: ("no descriptor was found: the onion service is offline or was only just published", True),
    0xF1: ("the onion service's descriptor is invalid", False),
    0xF2: ("introduction to the onion service failed", True),
    0xF3: ("the rendezvous with the onion service failed", True),
    0xF4: ("the onion service requires client authorisation, and tor has no key for it", False),
    0xF5: ("the onion service requires client authorisation, and our key is not authorised", False),
    0xF6: ("the onion address is invalid", False),
    0xF7: ("introduction to the onion service timed out", True),
}
"""For each SOCKS reply code, its description and whether a retry may succeed."""
_EXIT_MEANINGS: Final = MEANINGS | {
    GENERAL_FAILURE: ("it refuses connections to port {port}, or is not on the public internet", True),
    0x02: ("tor's SOCKS port or Tor's exits do not allow connections to it", False),
    NAME_UNKNOWN: ("Tor's exits cannot resolve that name, or have no route to it", True),
    0x05: ("it refuses connections to port {port}", True),
    0x06: ("connecting to port {port} timed out, so it is down or its firewall blocks Tor", True),
}
"""The same for a host that is reached through an exit."""


class DialFailedError(LucidError):
    """A dial failed. `code` is the SOCKS reply code, if any, and `retry` is whether another attempt may succeed."""

    def __init__(self, host: str, why: str, *, code: int | None, retry: bool) -> None:
        shown = f"{host[:8]}….onion" if host.endswith(SUFFIX) else host
        super().__init__(f"{shown} was not reached: {why}")
        self.code = code
        self.retry = retry


async def dial_onion(
    socks: Endpoint, onion: Onion, port: int, isolation: str, *, deadline_s: float = DIAL_S
) -> trio.SocketStream:
    """Open a stream to a virtual port of an onion service through a SOCKS port. Raises DialFailedError."""
    return await dial(socks, onion + SUFFIX, port, isolation, deadline_s=deadline_s)


async def dial(
    socks: Endpoint, host: str, port: int, isolation: str, *, deadline_s: float = DIAL_S
) -> trio.SocketStream:
    """Open a stream to an onion service, or to another host if the SOCKS port allows it. Raises DialFailedError.

    `isolation` is a label of at most 255 bytes, usually the peer ID. Only dials with the same label may share a
    circuit.
    """
    if not 0 < len(isolation.encode()) < 256:
        raise ValueError("a Tor circuit isolation label must be 1 to 255 bytes long")
    with trio.move_on_after(deadline_s):
        try:
            stream = await connect(socks)
        except OSError as error:
            why = f"cannot connect to tor's SOCKS port {format_endpoint(socks)} ({error.strerror}): is tor running?"
            raise DialFailedError(host, why, code=None, retry=True) from error
        try:
            await _request(stream, host, port, isolation.encode())
        except BaseException:
            with trio.CancelScope(shield=True):
                await trio.aclose_forcefully(stream)
            raise
        return stream
    raise DialFailedError(host, f"no response within {deadline_s:g} s", code=None, retry=True)


@cache
def _user_name() -> bytes:
    """Return the name that keeps this process's circuits apart from those of other users of the same tor."""
    return secrets.token_hex(8).encode()


async def _request(stream: trio.SocketStream, host: str, port: int, isolation: bytes) -> None:
    def cut(why: str) -> DialFailedError:
        return DialFailedError(host, why, code=None, retry=True)

    user = _user_name()
    name = host.encode()
    try:
        await stream.send_all(b"\x05\x01\x02")
        if await _read_exactly(stream, 2) != b"\x05\x02":
            raise cut("the process at tor's SOCKS port does not support SOCKS5 with a user name and password")
        credentials = b"\x01" + bytes([len(user)]) + user + bytes([len(isolation)]) + isolation
        await stream.send_all(credentials + b"\x05\x01\x00\x03" + bytes([len(name)]) + name + port.to_bytes(2, "big"))
        if await _read_exactly(stream, 2) != b"\x01\x00":
            raise cut("tor's SOCKS port rejected the user name and password")
        version, code, _, kind = await _read_exactly(stream, 4)
        size = {1: 4, 3: -1, 4: 16}.get(kind)
        if version != 5 or size is None:
            raise cut("the process at tor's SOCKS port did not send a SOCKS5 reply")
        await _read_exactly(stream, (size if size > 0 else (await _read_exactly(stream, 1))[0]) + 2)
    except (EOFError, trio.BrokenResourceError) as error:
        raise cut("tor closed the SOCKS connection") from error
    if code:
        meanings = MEANINGS if host.endswith(SUFFIX) else _EXIT_MEANINGS
        why, retry = meanings.get(code, (f"tor returned the unknown SOCKS error {code:#04x}", True))
        raise DialFailedError(host, why.format(port=port), code=code, retry=retry)


async def _read_exactly(stream: trio.SocketStream, count: int) -> bytes:
    """Read exactly `count` bytes, since anything after the reply is the peer's data. Raises EOFError."""
    data = b""
    while len(data) < count:
        more = await stream.receive_some(count - len(data))
        if not more:
            raise EOFError
        data += more
    return data


def plain_socket(socks: Endpoint, host: str, port: int, isolation: str, silence_s: float) -> socket.socket:
    """Dial like `dial`, but return a blocking socket with a timeout of `silence_s`. Raises DialFailedError."""
    deadline_s = DIAL_S if host.endswith(SUFFIX) else _EXIT_DIAL_S
    stream = trio.run(partial(dial, socks, host, port, isolation, deadline_s=deadline_s))
    made = socket.socket(fileno=stream.socket.detach())
    made.settimeout(silence_s)
    return made


def has_exit_for(socks: Endpoint, port: int, isolation: str) -> bool:
    """Return False if no exit allows a port, which tor reports with the same code as a refused connection. Blocks.

    It dials a name that cannot exist (RFC 6761). Only an exit can answer that the name is unknown.
    """
    try:
        plain_socket(socks, f"{secrets.token_hex(8)}.invalid", port, isolation, DIAL_S).close()
    except DialFailedError as error:
        return error.code != GENERAL_FAILURE
    return True
