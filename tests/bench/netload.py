"""The messages of the gossip benchmarks, and the request loop and helpers that their nodes share."""

import json
import os
import struct
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import trio

TOPIC: Final = "bench"
MESSAGE_BYTES: Final = 200
HEAD: Final = struct.Struct("!dI")
"""A message's publication time on CLOCK_MONOTONIC, and its number."""
DEGREE_LOW: Final = 4


def make_message(number: int, size: int = MESSAGE_BYTES) -> bytes:
    """Return a message stamped with the current time."""
    return HEAD.pack(time.monotonic(), number) + os.urandom(size - HEAD.size)


async def publish_on_schedule(
    plan: Sequence[tuple[int, float]], publish: Callable[[bytes], Awaitable[None]], size: int = MESSAGE_BYTES
) -> None:
    """Publish each numbered message at its planned time."""
    for number, at in plan:
        await trio.sleep(max(0.0, at - time.monotonic()))
        await publish(make_message(number, size))


async def serve_requests(node: object) -> None:
    """Dispatch each request on stdin to the node's method of the same name, until EOF."""
    rest, requests = b"", trio.lowlevel.FdStream(os.dup(0))
    async for data in requests:
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            request = json.loads(line)
            write_response(await getattr(node, request["do"])(request))


def write_response(answer: object) -> None:
    """Write a JSON line to stdout."""
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()
