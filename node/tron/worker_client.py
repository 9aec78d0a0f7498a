"""TRON as the daemon and commands see it: questions to a process of its own, which alone talks to TRON's nodes.

    async with tron(endpoints, socks, may_be_plain) as t:
        await t.view(contract, data, caller)

What two nodes say is compared there. Whoever signs says so himself where there is one node alone (`alone`).
"""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import trio

from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError, UsageError
from node.net.endpoints import Endpoint, spelled
from node.net.nursery import together
from node.tron.quorum import BroadcastRefusedError
from node.tron.responses import BlockAt, Outcome, OutcomeState, Prices, TronAccount, TronLog, Viewed, permission_from
from node.tron.transactions import BlockRef, SignedTransaction
from node.worker_rpc import Questions, VerbFault

DIRECTLY: Final = "-"
"""In the place of tor's SOCKS port, for the process that asks: a sandbox is on loopback."""
_ONION: Final = re.compile(r"https?://(?:[\w-]+\.)*[a-z2-7]{56}\.onion(?::\d{1,5})?(?:/[\w./~-]*)?")
_OUTSIDE: Final = re.compile(r"https://[\w-]+(?:\.[\w-]+)+(?::\d{1,5})?(?:/[\w./~-]*)?")
_PLAIN: Final = re.compile(r"http://127\.0\.0\.1:\d{1,5}(?:/[\w./~-]*)?")


class Tron(Questions):
    """What TRON says; each question raises Unavailable with a sentence. The process begins with the first one."""

    def __init__(self, endpoints: Sequence[str], socks: Endpoint | None, genesis: Digest | None = None) -> None:
        words = [DIRECTLY if socks is None else spelled(socks), *endpoints]
        super().__init__("node.tron.worker", words, "talks to TRON", "see the log")
        self.endpoints = tuple(endpoints)
        self._genesis = genesis
        """That of the TRON which is meant, until the nodes have told theirs."""
        self._wanted = trio.Event()

    @property
    def alone(self) -> bool:
        """Whether nobody contradicts the one node that is asked."""
        return len(self.endpoints) == 1

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """As `Questions.run`, from the first question on; whoever waits when no process comes up is told why."""
        task_status.started()
        await self._wanted.wait()
        try:
            await super().run()
        except UnavailableError as error:
            for number in tuple(self._waiting):
                self._take([number, VerbFault.UNAVAILABLE, str(error)])
            raise

    async def _ask(self, verb: str, *arguments: Any) -> Any:
        self._wanted.set()
        if self._genesis is not None:
            if (found := await self._told("genesis")) != self._genesis:
                raise UsageError(f"the nodes in tron.nodes are of another TRON: it begins with {found.hex()[:24]}…")
            self._genesis = None
        return await self._told(verb, *arguments)

    async def _told(self, verb: str, *arguments: Any) -> Any:
        fault, result = await self.put(verb, *arguments)
        match fault:
            case VerbFault.NONE:
                return result
            case VerbFault.INVALID:
                raise BroadcastRefusedError(result)
            case _:
                raise UnavailableError(result)

    async def newest(self) -> BlockAt:
        """The newest block that stays, with TRON's time: expiries are counted from it."""
        return _block(await self._ask("head"))

    async def block(self, number: int) -> BlockAt:
        """A block by its number, with TRON's time."""
        return _block(await self._ask("block", number))

    async def standing(self, address: Address) -> tuple[TronAccount, Prices, BlockAt]:
        """What a transaction of an account is made by: what it has, what TRON takes, the block to refer to. Asked at once."""
        account, prices, newest = await together(partial(self.account, address), self.prices, self.newest)
        return account, prices, newest

    async def head(self) -> BlockRef:
        """The newest block that stays."""
        return (await self.newest()).ref

    async def genesis(self) -> Digest:
        """The first block's id, which tells TRON's networks apart."""
        return Digest(await self._ask("genesis"))

    async def account(self, address: Address) -> TronAccount:
        """What an account has."""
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
            tuple([one for one in map(permission_from, actives) if one is not None]),
        )

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> Viewed:
        """What would come of a call, without making it; without a contract, of deploying code."""
        return Viewed(*await self._ask("view", contract, data, caller, value))

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """A contract's events from one time up to another: solid ones, and all of them."""
        return list(map(_log, await self._ask("logs", contract, list(topics), since_ms, until_ms)))

    async def prices(self) -> Prices:
        """What TRON takes."""
        return Prices(*await self._ask("prices"))

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast a transaction that its sender has written down; again is harmless. Raises BroadcastRefused, too."""
        await self._ask("send", *signed)

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """What has become of a transaction with that expiry."""
        state, block, energy, fee, output, logs, reason = await self._ask("outcome", name, expires_ms)
        return Outcome(OutcomeState(state), block, energy, fee, output, tuple(map(_log, logs)), reason)


def _block(said: Sequence[Any]) -> BlockAt:
    (number, name), time = said
    return BlockAt(BlockRef(number, Digest(name)), Millis(time))


def _log(said: Sequence[Any]) -> TronLog:
    contract, topics, data, name, block, index = said
    return TronLog(Address(contract), tuple(topics), data, Digest(name), block, index)


def checked_nodes(endpoints: Sequence[str], may_be_plain: bool) -> None:
    """Raises Usage for a place that would be asked past tor, and for none."""
    if not endpoints:
        raise UsageError("no node of TRON is known: name two of different operators in tron.nodes of config.toml")
    for url in endpoints:
        if _PLAIN.fullmatch(url) and not may_be_plain:
            raise UsageError(f"{url} is not reached through tor: networks with value ask https://… or http://….onion")
        if not any(form.fullmatch(url) for form in (_ONION, _OUTSIDE, _PLAIN)):
            raise UsageError(f"{url!r} is no place of a TRON node: write https://HOST or http://ADDRESS.onion")
    if len(set(endpoints)) < len(endpoints):
        raise UsageError("a node of TRON is named twice, and would be compared with itself: name another one")


def asked_at(
    endpoints: Sequence[str], socks: Endpoint | None, may_be_plain: bool = False, genesis: Digest | None = None
) -> Tron:
    """What asks these nodes once it runs, and only those of a TRON with that genesis; raises Usage for endpoints past tor."""
    checked_nodes(endpoints, may_be_plain)
    is_plain = all(_PLAIN.fullmatch(url) for url in endpoints)
    if not is_plain and socks is None:
        raise UsageError("TRON's nodes are asked through tor, and this node has none: see tor.mode in config.toml")
    return Tron(endpoints, None if is_plain else socks, genesis)


@asynccontextmanager
async def tron(endpoints: Sequence[str], socks: Endpoint | None, may_be_plain: bool = False) -> AsyncIterator[Tron]:
    """The process that talks to TRON, for as long as the block runs; raises Usage for endpoints past tor."""
    made = asked_at(endpoints, socks, may_be_plain)
    async with trio.open_nursery() as nursery:
        await nursery.start(made.run)
        yield made
        nursery.cancel_scope.cancel()
