"""The TRON client of the daemon and the commands. It forwards requests to the worker process (worker.py).

    async with tron(endpoints, socks, may_be_plain) as t:
        await t.view(contract, data, caller)

The worker compares the responses of two nodes. If only one is configured (`alone`), code that signs must warn the user.
"""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import trio

from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError, UsageError
from node.net.endpoints import Endpoint, format_endpoint
from node.net.nursery import run_concurrently
from node.tron.quorum import BroadcastRefusedError
from node.tron.responses import (
    BlockAt,
    Outcome,
    OutcomeState,
    Prices,
    SimulationResult,
    TronAccount,
    TronLog,
    permission_from,
)
from node.tron.transactions import BlockRef, SignedTransaction
from node.worker_rpc import VerbFault, WorkerClient

DIRECTLY: Final = "-"
"""Passed to the worker instead of a SOCKS port, to reach a sandbox on loopback."""
_ONION: Final = re.compile(r"https?://(?:[\w-]+\.)*[a-z2-7]{56}\.onion(?::\d{1,5})?(?:/[\w./~-]*)?")
_OUTSIDE: Final = re.compile(r"https://[\w-]+(?:\.[\w-]+)+(?::\d{1,5})?(?:/[\w./~-]*)?")
_PLAIN: Final = re.compile(r"http://127\.0\.0\.1:\d{1,5}(?:/[\w./~-]*)?")


class Tron(WorkerClient):
    """Queries TRON; every method can raise UnavailableError. The worker starts with the first request."""

    def __init__(self, endpoints: Sequence[str], socks: Endpoint | None, genesis: Digest | None = None) -> None:
        words = [DIRECTLY if socks is None else format_endpoint(socks), *endpoints]
        super().__init__("node.tron.worker", words, "talks to TRON", "see the log")
        self.endpoints = tuple(endpoints)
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
                self._handle_response([number, VerbFault.UNAVAILABLE, str(error)])
            raise

    async def _ask(self, verb: str, *arguments: Any) -> Any:
        self._wanted.set()
        if (expected := self._genesis) is not None:  # a concurrent call may clear it during the request
            if (found := await self._request("genesis")) != expected:
                raise UsageError(
                    "the nodes in tron.nodes belong to another TRON network, "
                    f"whose genesis block is {found.hex()[:24]}…"
                )
            self._genesis = None
        return await self._request(verb, *arguments)

    async def _request(self, verb: str, *arguments: Any) -> Any:
        fault, result = await self.put(verb, *arguments)
        match fault:
            case VerbFault.NONE:
                return result
            case VerbFault.INVALID:
                raise BroadcastRefusedError(result)
            case _:
                raise UnavailableError(result)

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
        *plain, unfreezing, total, staked, owner, actives = await self._ask("account", address)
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
        )

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> SimulationResult:
        """Simulate a contract call without sending a transaction, or a deployment if `contract` is None."""
        return SimulationResult(*await self._ask("view", contract, data, caller, value))

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """Return all of a contract's events in final blocks between two times."""
        return list(map(_log, await self._ask("logs", contract, list(topics), since_ms, until_ms)))

    async def prices(self) -> Prices:
        """Return TRON's current fee rates, such as the prices of energy and bandwidth."""
        return Prices(*await self._ask("prices"))

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast a transaction that the caller has stored; repeating this is harmless. Raises
        BroadcastRefusedError.
        """
        await self._ask("send", *signed)

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """Return whether the transaction with the ID `name` is pending, has succeeded, has failed or has expired."""
        state, block, energy, fee, output, logs, reason = await self._ask("outcome", name, expires_ms)
        return Outcome(OutcomeState(state), block, energy, fee, output, tuple(map(_log, logs)), reason)


def _block(fields: Sequence[Any]) -> BlockAt:
    (number, name), time = fields
    return BlockAt(BlockRef(number, Digest(name)), Millis(time))


def _log(fields: Sequence[Any]) -> TronLog:
    contract, topics, data, name, block, index = fields
    return TronLog(Address(contract), tuple(topics), data, Digest(name), block, index)


def check_urls(endpoints: Sequence[str], may_be_plain: bool) -> None:
    """Raise UsageError if there is no URL, or one that is invalid, duplicate or would bypass Tor."""
    if not endpoints:
        raise UsageError(
            "no TRON node is configured: add two, run by different operators, to tron.nodes in config.toml"
        )
    for url in endpoints:
        if _PLAIN.fullmatch(url) and not may_be_plain:
            raise UsageError(f"{url} would bypass Tor: a network with real money needs https://… or http://….onion")
        if not any(form.fullmatch(url) for form in (_ONION, _OUTSIDE, _PLAIN)):
            raise UsageError(f"{url!r} is not a valid URL for a TRON node: use https://HOST or http://ADDRESS.onion")
    if len(set(endpoints)) < len(endpoints):
        raise UsageError("a TRON node is listed twice, so it would be compared with itself: list a different one")


def create_client(
    endpoints: Sequence[str], socks: Endpoint | None, may_be_plain: bool = False, genesis: Digest | None = None
) -> Tron:
    """Create a TRON client, not yet running, that accepts only TRON nodes with the given genesis block.

    Raises UsageError.
    """
    check_urls(endpoints, may_be_plain)
    is_plain = all(_PLAIN.fullmatch(url) for url in endpoints)
    if not is_plain and socks is None:
        raise UsageError("TRON nodes are reached through Tor, but this node has no tor: check tor.mode in config.toml")
    return Tron(endpoints, None if is_plain else socks, genesis)


@asynccontextmanager
async def tron(endpoints: Sequence[str], socks: Endpoint | None, may_be_plain: bool = False) -> AsyncIterator[Tron]:
    """Run the TRON client for the duration of the block. Raises UsageError for invalid URLs."""
    made = create_client(endpoints, socks, may_be_plain)
    async with trio.open_nursery() as nursery:
        await nursery.start(made.run)
        yield made
        nursery.cancel_scope.cancel()
