"""Connects two streams, for stand-ins of tor and of a second TRON node."""

from contextlib import suppress

import trio


async def relay(one: trio.SocketStream, other: trio.SocketStream) -> None:
    """Copy data in both directions until either side closes."""
    async with trio.open_nursery() as nursery:

        async def onwards(source: trio.SocketStream, to: trio.SocketStream) -> None:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await source.receive_some():
                    await to.send_all(data)
            nursery.cancel_scope.cancel()

        nursery.start_soon(onwards, one, other)
        nursery.start_soon(onwards, other, one)
