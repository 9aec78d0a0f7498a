"""The TRON client of the daemon and the commands. It forwards requests to the worker process (worker.py).

    async with tron(endpoints, socks, may_be_plain) as t:
        await t.view(contract, data, caller)

The worker compares the responses of two nodes. If only one is configured (`alone`), code that signs must warn the user.
"""

import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError, UsageError
from node.net.endpoints import Endpoint, format_endpoint
from node.runtime.nursery import run_concurrently
from node.runtime.worker_frames import VerbFault, WorkerReply
from node.runtime.worker_rpc import WorkerClient
from node.tron.node_settings import is_loopback, parse_nodes
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.nodes.requirements import TronProblem
from node.tron.responses import (
    BlockAt,
    Outcome,
    OutcomeState,
    OutOfTimeError,
    Prices,
    SimulationResult,
    SolidView,
    TronAccount,
    TronLog,
    Whereabouts,
    log_from,
    permission_from,
)
from node.tron.transactions import BlockRef, SignedTransaction

DIRECTLY: Final = "-"
"""Passed to the worker instead of a SOCKS port if all nodes are on loopback."""
REFUSED: Final = VerbFault.UNKNOWN
"""Marks a refused broadcast. INVALID would not do: it also reports a crash, after which nothing is known."""


class TronGreeting(NamedTuple):
    """The worker's first message, with the arguments of `Tron`. An empty path stands for none."""

    endpoints: tuple[str, ...]
    directory: bytes
    scans: bytes


class Tron(WorkerClient):
    """Queries TRON; every method can raise UnavailableError. The worker starts with the first request.

    `endpoints` are the entries of `tron.nodes`. Their relative key files start at `directory`, and unfinished scans
    are kept in `scans`. A request can take minutes, because the worker waits out a node's bans.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        socks: Endpoint | None,
        genesis: Digest | None = None,
        *,
        directory: Path | None = None,
        scans: Path | None = None,
    ) -> None:
        words = [DIRECTLY if socks is None else format_endpoint(socks)]
        super().__init__("node.tron.worker", words, "talks to TRON", "see the log")
        self.greeting = TronGreeting(tuple(endpoints), os.fsencode(directory or ""), os.fsencode(scans or ""))
        self.endpoints = tuple(endpoints)
        self._expected = genesis
        self._genesis = genesis
        """The expected genesis block ID, until the nodes have confirmed it."""
        self._wanted = trio.Event()

    @property
    def alone(self) -> bool:
        """Whether only one node is configured, so that its responses cannot be cross-checked."""
        return len(self.endpoints) == 1

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the worker from the first request on. If it cannot start, pending requests fail with the reason."""
        task_status.started()
        await self._wanted.wait()
        try:
            await super().run()
        except UnavailableError as error:
            for number in tuple(self._waiting):
                self._handle_response(WorkerReply(number, VerbFault.UNAVAILABLE, str(error)))
            raise
        finally:
            self._genesis = self._expected  # the next worker has to learn it again

    async def _ask(self, verb: str, *arguments: Any) -> Any:
        self._wanted.set()
        if (expected := self._genesis) is not None:  # a concurrent call may clear it during the request
            if (reply := await self._request("genesis", expected)) != expected:
                raise UsageError(
                    "the nodes in tron.nodes belong to another TRON network, "
                    f"whose genesis block is {reply.hex()[:24]}…, but the payouts now use {expected.hex()[:24]}…: "
                    "set tron.nodes in config.toml to nodes of that network, and restart the node"
                )
            self._genesis = None
        return await self._request(verb, *arguments)

    async def _request(self, verb: str, *arguments: Any) -> Any:
        fault, result = await self.put(verb, *arguments)
        if fault is VerbFault.NONE:
            return result
        raise BroadcastRefusedError(result) if fault is REFUSED else UnavailableError(result)

    async def check(self, genesis: Digest | None = None, token: Address | None = None) -> list[TronProblem]:
        """Check each node against the requirements, including the genesis block and USDT contract if given."""
        self._wanted.set()
        return [TronProblem(*problem) for problem in await self._request("check", genesis, token)]

    async def newest(self) -> BlockAt:
        """Return TRON's newest solid (final) block and its time, from which transaction expiries are counted."""
        return _block(await self._ask("head"))

    async def block(self, number: int) -> BlockAt:
        """Return the TRON block at the given height, and its time."""
        return _block(await self._ask("block", number))

    async def fetch_context(self, address: Address) -> tuple[TronAccount, Prices, BlockAt]:
        """Fetch the inputs for building a transaction concurrently: the account, the prices and the reference block."""
        account, prices, newest = await run_concurrently(partial(self.account, address), self.prices, self.newest)
        return account, prices, newest

    async def head(self) -> BlockRef:
        """Return the number and ID of TRON's newest solid (final) block."""
        return (await self.newest()).ref

    async def genesis(self) -> Digest:
        """Return the ID of the first block, which identifies the TRON network."""
        return Digest(await self._ask("genesis"))

    async def account(self, address: Address) -> TronAccount:
        """Return a TRON account's balance, resources and permissions."""
        *plain, unfreezing, total, staked, owner, actives, created, last_used = await self._ask("account", address)
        exists, sun, energy, bandwidth, free, own, lent = plain
        return TronAccount(
            exists,
            sun,
            energy,
            bandwidth,
            free,
            (own[0], own[1]),
            (lent[0], lent[1]),
            tuple([(amount, at) for amount, at in unfreezing]),
            total,
            staked,
            permission_from(owner),
            tuple([permission for permission in map(permission_from, actives) if permission is not None]),
            created,
            last_used,
        )

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> SimulationResult:
        """Simulate a contract call without sending a transaction, or a deployment if `contract` is None.

        Raises OutOfTimeError if a node needs longer than TRON allows.
        """
        reply = await self._ask("view", contract, data, caller, value)
        if isinstance(reply, str):
            raise OutOfTimeError(reply)
        return SimulationResult(*reply)

    async def solid_views(self, contract: Address, data: bytes, caller: Address) -> list[SolidView]:
        """Simulate a call on the final state of each compared node. The results are not compared."""
        outputs = await self._ask("solid_views", contract, data, caller)
        return [SolidView(output, _block(first), _block(last)) for output, first, last in outputs]

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """Return all of a contract's events in final blocks between two times. An interrupted scan is resumed."""
        return list(map(log_from, await self._ask("logs", contract, list(topics), since_ms, until_ms)))

    async def prices(self) -> Prices:
        """Return TRON's current fee rates, such as the prices of energy and bandwidth."""
        return Prices(*await self._ask("prices"))

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast a transaction that the caller has stored; repeating is harmless. Raises BroadcastRefusedError."""
        await self._ask("send", *signed)

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """Return whether the transaction with the ID `name` is pending, has succeeded, has failed or has expired."""
        return _outcome(await self._ask("outcome", name, expires_ms))

    async def outcomes(self, asked: Sequence[tuple[Digest, int]]) -> list[Outcome]:
        """Return the outcomes of transactions, given by ID and expiry, with fewer requests than `outcome` needs.

        One that cannot be proven is WAITING and has a reason.
        """
        return list(map(_outcome, await self._ask("outcomes", list(asked))))

    async def locate(self, asked: Sequence[tuple[Digest, int]]) -> list[Outcome]:
        """Like `outcomes`, and add the whereabouts of the transactions that are waiting."""
        return list(map(_outcome, await self._ask("locate", list(asked))))


def _block(fields: Sequence[Any]) -> BlockAt:
    (number, name), time = fields
    return BlockAt(BlockRef(number, Digest(name)), Millis(time))


def _outcome(fields: Sequence[Any]) -> Outcome:
    state, block, energy, fee, output, logs, reason, is_partial, *whereabouts = fields
    events = tuple(map(log_from, logs))
    place = Whereabouts(whereabouts[0]) if whereabouts else Whereabouts.UNSEEN
    return Outcome(OutcomeState(state), block, energy, fee, output, events, reason, is_partial, place)


def check_urls(endpoints: Sequence[str], may_be_plain: bool) -> None:
    """Raise UsageError if there is no entry, or one that is invalid, duplicate or, unless allowed, on loopback."""
    for node in parse_nodes(endpoints):
        if not may_be_plain and any(map(is_loopback, node.urls)):
            raise UsageError(f"{node.name} would bypass Tor: use https://… or http://….onion")


def create_client(
    endpoints: Sequence[str],
    socks: Endpoint | None,
    may_be_plain: bool = False,
    genesis: Digest | None = None,
    *,
    directory: Path | None = None,
    scans: Path | None = None,
) -> Tron:
    """Create a TRON client, not yet running, that accepts only TRON nodes with the given genesis block.

    Raises UsageError.
    """
    check_urls(endpoints, may_be_plain)
    needs_tor = any(node.needs_tor for node in parse_nodes(endpoints))
    if needs_tor and socks is None:
        raise UsageError("TRON nodes are reached through Tor, but this node has no tor: check tor.mode in config.toml")
    return Tron(endpoints, socks if needs_tor else None, genesis, directory=directory, scans=scans)


@asynccontextmanager
async def tron(endpoints: Sequence[str], socks: Endpoint | None, may_be_plain: bool = False) -> AsyncIterator[Tron]:
    """Run the TRON client for the duration of the block. Raises UsageError for invalid URLs."""
    made = create_client(endpoints, socks, may_be_plain)
    async with trio.open_nursery() as nursery:
        await nursery.start(made.run)
        yield made
        nursery.cancel_scope.cancel()
