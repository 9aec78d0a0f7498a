"""Sending on a memory channel without a round of trio's scheduler, which is a measurable cost for every frame."""

from typing import TypeVar

import trio

T = TypeVar("T")


async def send_promptly(channel: trio.MemorySendChannel[T], value: T) -> None:
    """Send a value, and wait only if the channel is full. The caller's loop needs a checkpoint of its own."""
    try:
        channel.send_nowait(value)
    except trio.WouldBlock:
        await channel.send(value)
