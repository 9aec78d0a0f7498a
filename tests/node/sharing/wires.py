"""Circuits on trio's clock, which can be frozen and closed."""

from math import inf

import trio


class WireEnd(trio.abc.Stream):
    def __init__(self, wire, outgoing, incoming):
        self._wire, self._outgoing, self._incoming = wire, outgoing, incoming
        self._free_at = 0.0
        self.sent = 0

    async def send_all(self, data):
        await trio.lowlevel.checkpoint()
        if self._wire.is_cut:
            raise trio.BrokenResourceError
        self.sent += len(data)
        for at in range(0, len(data), 1_000):
            part = bytes(data[at : at + 1_000])
            self._free_at = max(self._free_at, trio.current_time()) + len(part) / self._wire.rate
            self._outgoing.send_nowait((self._free_at + self._wire.round_trip_s / 2, part))

    async def receive_some(self, _max_bytes=None):
        async for due, data in self._incoming:
            while (at := max(due, self._wire.frozen_until)) > trio.current_time():
                await trio.sleep_until(at)
            return b"" if self._wire.is_cut else data
        await trio.sleep_until(self._wire.frozen_until)
        return b""

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def aclose(self):
        self._wire.is_open = False
        self._outgoing.close()
        await trio.lowlevel.checkpoint()


class Wire:
    """One circuit, with a `guest` and an `owner` end."""

    def __init__(self, round_trip_s, rate=500_000):
        self.round_trip_s, self.rate = round_trip_s, rate
        self.frozen_until = -inf
        self.is_open, self.is_cut = True, False
        self._up, self._down = trio.open_memory_channel(inf), trio.open_memory_channel(inf)
        self.guest = WireEnd(self, self._up[0], self._down[1])
        self.owner = WireEnd(self, self._down[0], self._up[1])

    def freeze(self, seconds):
        self.frozen_until = trio.current_time() + seconds

    def cut(self):
        """Close both ends, and lose what is on its way."""
        self.is_open, self.is_cut = False, True
        for sender, _ in (self._up, self._down):
            sender.close()
