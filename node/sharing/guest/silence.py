"""Notices that a circuit has gone silent, which tor may not report for many minutes.

An invitation's first circuit is not watched, because the daemons' connection has its own keepalive.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio
from trio_websocket import ConnectionClosed, WebSocketConnection

from node.net.endpoints import acknowledge_now
from node.net.http import PrefixedStream
from node.sharing.protocol import DIALOG_S

SILENCE_S: Final = 60.0
"""How long a circuit may deliver no byte at all. The viewer has the same value, in link/silence.ts."""
PING_S: Final = 10.0


class SilenceLimit:
    """How long the circuits of one visit may be silent."""

    def __init__(self) -> None:
        self.is_paused = False

    def seconds(self) -> float:
        """Wait longer during a pause, because a `share` that is suspended with Ctrl-Z answers nothing."""
        return DIALOG_S if self.is_paused else SILENCE_S


class WatchedStream(PrefixedStream):
    """A stream that closes itself when a read has waited `patience_s()` seconds for its first byte."""

    def __init__(self, stream: trio.abc.Stream, patience_s: Callable[[], float]) -> None:
        super().__init__(stream, b"")
        self._patience_s = patience_s
        self._quiet = trio.Event()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        """Receive data. Raises trio.BrokenResourceError."""
        silent_s = 0.0  # counted in steps, so that the time for which this process is suspended is left out
        while silent_s < self._patience_s():
            with trio.move_on_after(PING_S):
                data = await super().receive_some(max_bytes)
                acknowledge_now(self._stream)
                return data
            silent_s += PING_S
            self._quiet.set()
        await self.aclose()  # this also wakes a blocked sender
        raise trio.BrokenResourceError("the circuit is silent")

    async def ping_when_quiet(self, connection: WebSocketConnection) -> None:
        """Make a peer answer that has nothing to send, as during the consent dialog, until the connection closes."""
        with suppress(ConnectionClosed):
            while True:
                await self._quiet.wait()
                await connection.ping()
                self._quiet = trio.Event()
