"""Measuring circuits to a temporary onion service of our own. They have six relays, like those of a guest."""

import os
import statistics
from contextlib import suppress
from typing import Final

import trio

from node.exits import UnavailableError
from node.net.endpoints import acknowledge_now
from node.runtime.nursery import bare_nursery
from node.tor.interface import Tor
from node.tor.onion import Onion
from node.tor.socks import DialFailedError

PORT: Final = 80
CIRCUITS: Final = 3
"""Sharing uses the fastest of several circuits, so a single one would be a poor sample."""
STRAGGLERS_S: Final = 5.0
"""How long the other circuits may take after the first."""
ECHOES: Final = 5
TRANSFER_BYTES: Final = 2_000_000
TRANSFER_S: Final = 15.0
_ECHO: Final = b"e"
_TRANSFER: Final = b"t"


async def answer_measurements(stream: trio.SocketStream) -> None:
    """Serve one connection: any number of echoes, and then one transfer of random bytes."""
    with suppress(trio.BrokenResourceError):
        while (request := await stream.receive_some(1)) == _ECHO:
            await stream.send_all(_ECHO)
        if request == _TRANSFER:
            await stream.send_all(os.urandom(TRANSFER_BYTES))
            await stream.receive_some(1)  # the client closes first


async def dial_circuits(tor: Tor, onion: Onion, streams: list[trio.abc.Stream]) -> None:
    """Add a stream for each circuit that connects in time. Raises DialFailedError if none does."""
    failures = list[DialFailedError]()

    async def dial(number: int) -> None:
        try:
            streams.append(await tor.dial(onion, PORT, f"check {number}"))
        except DialFailedError as error:
            failures.append(error)
        else:
            _allow_stragglers(nursery)

    async with bare_nursery() as nursery:
        for number in range(CIRCUITS):
            nursery.start_soon(dial, number)
    if not streams:
        raise failures[0]


async def fastest_circuit(streams: list[trio.abc.Stream]) -> tuple[trio.abc.Stream, int]:
    """Return the stream with the lowest median round trip, and that time in ms. Raises UnavailableError."""
    medians = dict[trio.abc.Stream, float]()

    async def measure(stream: trio.abc.Stream) -> None:
        with suppress(UnavailableError):
            medians[stream] = statistics.median([await _echo_s(stream) for _ in range(ECHOES)])
            _allow_stragglers(nursery)

    async with bare_nursery() as nursery:
        for stream in streams:
            nursery.start_soon(measure, stream)
    if not medians:
        raise UnavailableError("every circuit was closed")
    fastest = min(medians, key=medians.__getitem__)
    return fastest, round(medians[fastest] * 1000)


async def measure_throughput(stream: trio.abc.Stream) -> int:
    """Return the kbit/s of a transfer, from its first byte to its last or to TRANSFER_S. Raises UnavailableError."""
    received = len(await _exchange(stream, _TRANSFER, 1))
    began = trio.current_time()
    with trio.move_on_after(TRANSFER_S):
        while received < TRANSFER_BYTES:
            received += len(await _exchange(stream, b"", TRANSFER_BYTES))
    return round(received * 8 / 1000 / max(trio.current_time() - began, 0.001))


def _allow_stragglers(nursery: trio.Nursery) -> None:
    nursery.cancel_scope.deadline = min(nursery.cancel_scope.deadline, trio.current_time() + STRAGGLERS_S)


async def _echo_s(stream: trio.abc.Stream) -> float:
    began = trio.current_time()
    await _exchange(stream, _ECHO, 1)
    return trio.current_time() - began


async def _exchange(stream: trio.abc.Stream, request: bytes, max_bytes: int) -> bytes:
    with suppress(trio.BrokenResourceError):
        await stream.send_all(request)
        if data := await stream.receive_some(max_bytes):
            acknowledge_now(stream)
            return bytes(data)
    raise UnavailableError("the circuit was closed")
