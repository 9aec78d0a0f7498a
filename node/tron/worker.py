"""The process that connects to TRON nodes: python -P -m node.tron.worker FD SOCKS

No other process connects to them, and it does so only through tor's SOCKS port or over loopback; `-` means that there
is no tor. The entries of `tron.nodes` may contain API keys, so they arrive in the first message, not as arguments. The
process exits with its parent, has no signing keys, and stores only the progress of unfinished scans.

Source: docs/internals/architecture.md, "Processes".
"""

import os
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from node.runtime.startup import permanent_imports

with permanent_imports():
    import trio

    from consensus.ids import Address, Digest, Millis
    from node.exits import UnavailableError
    from node.net.endpoints import parse_endpoint
    from node.runtime.worker_frames import READY, VerbFault, WorkerCall, WorkerReply
    from node.tron.nodes.client import open_node
    from node.tron.nodes.quorum import BroadcastRefusedError, TronNodes
    from node.tron.nodes.scan_progress import ScanProgress
    from node.tron.responses import OutOfTimeError, SimulationResult
    from node.tron.transactions import SignedTransaction
    from node.tron.worker_client import DIRECTLY, REFUSED, TronGreeting
    from pipeline.child_channel import ChildChannel
    from pipeline.programs import enter

Verb = Callable[..., Awaitable[Any]]


def verbs(nodes: TronNodes) -> Mapping[str, Verb]:
    """Return the request handlers by name. Their arguments are plain values."""

    async def view(contract: bytes | None, data: bytes, caller: bytes, value: int) -> SimulationResult | str:
        """Return a simulation's result, or the message if it ran out of time. No `VerbFault` tells that apart."""
        try:
            return await nodes.view(Address(contract) if contract else None, data, Address(caller), value)
        except OutOfTimeError as error:
            return str(error)

    # A running daemon of release 0.7.0 can start this worker. It knows these three verbs, and no whereabouts.
    async def outcome(name: bytes, expires_ms: int) -> Sequence[object]:
        return (await nodes.outcome(Digest(name), expires_ms))[:-1]

    async def outcomes(asked: Sequence[tuple[bytes, int]]) -> list[Sequence[object]]:
        return [one[:-1] for one in await nodes.outcomes([(Digest(name), expires_ms) for name, expires_ms in asked])]

    async def is_included(name: bytes) -> bool:
        return (await nodes.outcomes([(Digest(name), sys.maxsize)], locate=True))[0].is_included

    return {
        "check": nodes.check,
        "head": nodes.head,
        "genesis": nodes.genesis,
        "block": nodes.block,
        "prices": nodes.prices,
        "account": lambda address: nodes.account(Address(address)),
        "view": view,
        "solid_views": lambda contract, data, caller: nodes.solid_views(Address(contract), data, Address(caller)),
        "logs": lambda contract, topics, since, until: nodes.logs(
            Address(contract), topics, Millis(since), Millis(until)
        ),
        "send": lambda raw, signatures: nodes.send(SignedTransaction(raw, tuple(signatures))),
        "locate": lambda asked: nodes.outcomes([(Digest(name), expires_ms) for name, expires_ms in asked], locate=True),
        "outcome": outcome,
        "outcomes": outcomes,
        "is_included": is_included,
    }


async def _answer(channel: ChildChannel, known: Mapping[str, Verb], call: WorkerCall) -> None:
    try:
        reply = WorkerReply(call.number, VerbFault.NONE, await known[call.verb](*call.arguments))
    except BroadcastRefusedError as error:
        reply = WorkerReply(call.number, REFUSED, str(error))
    except UnavailableError as error:
        reply = WorkerReply(call.number, VerbFault.UNAVAILABLE, str(error))
    await channel.send(reply)


async def serve(connection: socket.socket, socks: str) -> None:
    """Handle requests concurrently until the parent closes the connection."""
    through = None if socks == DIRECTLY else parse_endpoint(socks)
    channel = ChildChannel(connection, is_binary=True)
    async with AsyncExitStack() as stack, channel.stream:
        if (greeting := await channel.receive(TronGreeting)) is None:
            return
        directory, scans = (Path(os.fsdecode(path)) if path else None for path in (greeting.directory, greeting.scans))
        nodes = [await stack.enter_async_context(open_node(entry, through, directory)) for entry in greeting.endpoints]
        known = verbs(TronNodes(nodes, ScanProgress(scans)))
        await channel.send(READY)
        async with trio.open_nursery() as nursery:
            while call := await channel.receive(WorkerCall):
                nursery.start_soon(_answer, channel, known, call)
            nursery.cancel_scope.cancel()


def main(fd: str, socks: str) -> None:
    """Serve on an inherited socket."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process handles Ctrl-C
    trio.run(serve, socket.socket(fileno=int(fd)), socks)


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
