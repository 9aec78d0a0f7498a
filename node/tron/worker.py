"""The process that connects to TRON nodes: python -P -m node.tron.worker FD SOCKS URL …

No other process connects to them, and it does so only through tor's SOCKS port; `-` instead means a sandbox on
loopback. It exits with its parent, stores nothing and has no keys.

Source: docs/architecture.md, "Processes".
"""

import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from typing import Any

import trio

from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError
from node.net.endpoints import parse_endpoint
from node.net.leaks import forbid_leaks
from node.tron.client import open_node
from node.tron.quorum import BroadcastRefusedError, TronNodes
from node.tron.transactions import SignedTransaction
from node.tron.worker_client import DIRECTLY
from node.worker_rpc import READY, MessageReader, VerbFault, frame

Verb = Callable[..., Awaitable[Any]]


def verbs(nodes: TronNodes) -> Mapping[str, Verb]:
    """Return the request handlers by name. Their arguments are plain values."""
    return {
        "head": nodes.head,
        "genesis": nodes.genesis,
        "block": nodes.block,
        "prices": nodes.prices,
        "account": lambda address: nodes.account(Address(address)),
        "view": lambda contract, data, caller, value: nodes.view(
            Address(contract) if contract else None, data, Address(caller), value
        ),
        "logs": lambda contract, topics, since, until: nodes.logs(
            Address(contract), topics, Millis(since), Millis(until)
        ),
        "send": lambda raw, signatures: nodes.send(SignedTransaction(raw, tuple(signatures))),
        "outcome": lambda name, expires_ms: nodes.outcome(Digest(name), expires_ms),
    }


async def answer(known: Mapping[str, Verb], question: list[Any]) -> list[Any]:
    """Handle one request from the parent and return the response."""
    number, verb, *arguments = question
    try:
        return [number, VerbFault.NONE, await known[verb](*arguments)]
    except BroadcastRefusedError as error:
        return [number, VerbFault.INVALID, str(error)]
    except UnavailableError as error:
        return [number, VerbFault.UNAVAILABLE, str(error)]


async def serve(stream: trio.SocketStream, socks: str, urls: list[str]) -> None:
    """Handle requests concurrently until the parent closes the stream."""
    through = None if socks == DIRECTLY else parse_endpoint(socks)
    async with AsyncExitStack() as stack, stream:
        known = verbs(TronNodes([await stack.enter_async_context(open_node(url, through)) for url in urls]))
        sending = trio.Lock()

        async def one(question: list[Any]) -> None:
            data = frame(await answer(known, question))
            async with sending:
                await stream.send_all(data)

        await stream.send_all(frame([READY, VerbFault.NONE]))
        async with trio.open_nursery() as nursery:
            async for question in MessageReader(stream):
                nursery.start_soon(one, question)
            nursery.cancel_scope.cancel()


def main(fd: str, socks: str, *urls: str) -> None:
    """Serve on an inherited socket."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process handles Ctrl-C
    forbid_leaks()
    with socket.socket(fileno=int(fd)) as connection:
        connection.setblocking(False)

        async def run() -> None:
            await serve(trio.SocketStream(trio.socket.from_stdlib_socket(connection)), socks, list(urls))

        trio.run(run)


if __name__ == "__main__":
    main(*sys.argv[1:])
