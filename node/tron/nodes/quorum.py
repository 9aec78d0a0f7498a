"""Queries several independently operated TRON nodes, and trusts a result only if two agree.

A single response is enough only if a single node is configured; signers are warned of that.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from consensus.errors import LucidError
from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError
from node.runtime.nursery import run_concurrently
from node.tron.nodes.requirements import NodeCheck, TronProblem
from node.tron.nodes.scan_progress import ScanProgress, name_scan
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
)
from node.tron.transactions import SignedTransaction

if TYPE_CHECKING:
    from node.tron.nodes.client import TronNode  # imports httpcore, which the daemon does not need

COMPARED: Final = 2
TRIES: Final = 4
"""How often to query a changing value before reporting a disagreement. One node may be a block ahead."""
AGAIN_S: Final = 1.0
SPREAD_S: Final = 5.0
"""How long the other nodes get to accept a transaction after the first one has."""
SHOWN_MAX: Final = 120
STEP_BLOCKS: Final = 5000
"""A scan compares the nodes, samples their log indexes and records its progress once per this many blocks."""
Result = TypeVar("Result")


class BroadcastRefusedError(LucidError):
    """Every node rejected a transaction; the message gives the reasons."""


class TronNodes:
    """Sends each query to all configured nodes and compares the first two responses."""

    def __init__(self, nodes: "Sequence[TronNode]", progress: ScanProgress | None = None) -> None:
        self._nodes = nodes
        self._progress = progress or ScanProgress(None)
        self._expected: Digest | None = None
        self._chains = dict["TronNode", Digest]()
        """The genesis block of each node that has been asked for it."""

    async def _check_chain(self, node: "TronNode") -> None:
        """Refuse a node of another chain. Of more than two, the check at the start may not have included it."""
        if self._expected is None or len(self._nodes) <= COMPARED:
            return
        if node not in self._chains:
            self._chains[node] = (await node.chain.block(0)).ref.id
        if self._chains[node] != self._expected:
            raise UnavailableError(f"{node.name} belongs to another TRON network: remove it from tron.nodes")

    async def _collect(self, ask: "Callable[[TronNode], Awaitable[Result]]") -> "list[tuple[TronNode, Result]]":
        """Return the first responses, as many as are compared. Raises UnavailableError with the other nodes' errors."""
        replies: list[tuple[TronNode, Result]] = []
        failed: list[UnavailableError] = []
        wanted = min(COMPARED, len(self._nodes))
        async with trio.open_nursery() as nursery:

            async def one(node: "TronNode") -> None:
                try:
                    await self._check_chain(node)
                    replies.append((node, await ask(node)))
                except UnavailableError as error:
                    failed.append(error)
                if len(replies) == wanted or len(failed) > len(self._nodes) - wanted:
                    nursery.cancel_scope.cancel()

            for node in self._nodes:
                nursery.start_soon(one, node)
        if len(replies) < wanted:
            is_slow = any(isinstance(error, OutOfTimeError) for error in failed)
            raise (OutOfTimeError if is_slow else UnavailableError)("; ".join(map(str, failed)))
        return replies[:wanted]

    async def _require_agreement(
        self,
        what: str,
        ask: "Callable[[TronNode], Awaitable[Result]]",
        compared: Callable[[Result], Any] = lambda reply: reply,
        tries: int = TRIES,
    ) -> Result:
        """Return the result on which two nodes agree. Raises UnavailableError, naming both, if they never do."""
        while True:
            (first, one), *others = await self._collect(ask)
            differing = [(node, other) for node, other in others if compared(other) != compared(one)]
            if not differing:
                return one
            tries -= 1
            if not tries:
                second, other = differing[0]
                raise UnavailableError(_disagreement(what, first, compared(one), second, compared(other)))
            await trio.sleep(AGAIN_S)

    async def check(self, genesis: Digest | None, token: Address | None) -> list[TronProblem]:
        """Check every node on its own against the requirements."""
        checks = await run_concurrently(*[NodeCheck(node, genesis, token).run for node in self._nodes])
        return [problem for problems in checks for problem in problems]

    async def head(self) -> BlockAt:
        """Return the newest block that both TRON nodes consider solid (final)."""
        solid = [block for _, block in await self._collect(lambda node: node.chain.solid())]
        if len(solid) == 1:
            return solid[0]
        number = min(block.ref.number for block in solid)
        return await self.block(number)

    async def block(self, number: int) -> BlockAt:
        """Return the TRON block at the given height, once two nodes agree on it."""
        return await self._require_agreement(f"block {number}", lambda node: node.chain.block(number), tries=1)

    async def genesis(self, expected: Digest | None = None) -> Digest:
        """Return the ID of the first block, which identifies the TRON network.

        From then on, only the nodes whose first block is `expected` are trusted.
        """
        self._expected = expected or self._expected
        return (await self.block(0)).ref.id

    async def account(self, address: Address) -> TronAccount:
        """Return an account's state. Remaining resources change every second, so they come from one node only."""
        return await self._require_agreement(
            "an account",
            lambda node: node.account(address),
            lambda account: (
                account.sun,
                account.staked,
                account.lent,
                account.unfreezing,
                account.owner_permission,
                account.actives,
            ),
        )

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> SimulationResult:
        """Simulate a contract call without sending a transaction, and return the result on which two nodes agree."""
        return await self._require_agreement("a contract", lambda node: node.view(contract, data, caller, value))

    async def solid_views(self, contract: Address, data: bytes, caller: Address) -> list[SolidView]:
        """Simulate a call on the final state of two nodes. They may be at different blocks, so both are returned."""
        return [block for _, block in await self._collect(lambda node: node.solid_view(contract, data, caller))]

    async def prices(self) -> Prices:
        """Return TRON's current fee rates, such as the prices of energy and bandwidth."""
        return await self._require_agreement("prices", lambda node: node.prices())

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since: Millis, until: Millis
    ) -> list[TronLog]:
        """Return all of a contract's events in final blocks between two times.

        After a failure, a scan for the same events from the same time continues where this one stopped.
        """

        async def span(node: "TronNode") -> tuple[int, int]:
            solid = await node.chain.solid()
            end = await node.chain.first_since(until, solid)
            return await node.chain.first_since(since, solid), end

        first, end = await self._require_agreement("the blocks of a period", span, tries=1)

        async def step(node: "TronNode", blocks: range) -> list[TronLog]:
            if blocks.start == first:
                await node.events.check_edge(blocks)
            else:
                await node.events.check_inside(blocks.start)
            logs = await node.events.logs(contract, topics, blocks.start, blocks[-1])
            if blocks.stop == end:
                await node.events.check_edge(blocks[::-1])
            return logs

        name = name_scan([[list(node.settings.urls) for node in self._nodes], contract, list(topics), since, first])
        saved = await trio.to_thread.run_sync(self._progress.load, name)
        following, logs = saved or (first, [])
        for start in range(following, end, STEP_BLOCKS):
            blocks = range(start, min(end, start + STEP_BLOCKS))
            logs = logs + await self._require_agreement("events", partial(step, blocks=blocks), tries=1)
            if blocks.stop < end:
                await trio.to_thread.run_sync(self._progress.save, name, blocks.stop, logs)
        await trio.to_thread.run_sync(self._progress.forget, name)
        return [log for log in logs if log.block < end]

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast to all nodes. Raises BroadcastRefusedError or UnavailableError if none accepts the transaction."""
        refused: list[str] = []
        failed: list[str] = []
        taken = 0
        async with trio.open_nursery() as nursery:

            async def one(node: "TronNode") -> None:
                nonlocal taken
                try:
                    why = await node.send(signed)
                except UnavailableError as error:
                    failed.append(str(error))
                    return
                if why is None:
                    taken += 1
                    nursery.cancel_scope.deadline = min(nursery.cancel_scope.deadline, trio.current_time() + SPREAD_S)
                else:
                    refused.append(f"{node.name}: {why}")

            for node in self._nodes:
                nursery.start_soon(one, node)
        if not taken:
            if refused:
                raise BroadcastRefusedError("; ".join(refused))
            raise UnavailableError("; ".join(failed))

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """Return a transaction's outcome, which is WAITING until both nodes report a final one.

        Raises UnavailableError if the outcome cannot be proven.
        """
        (outcome,) = await self.outcomes([(name, expires_ms)])
        if outcome.state is OutcomeState.WAITING and outcome.reason:
            raise UnavailableError(outcome.reason)
        return outcome

    async def outcomes(self, asked: Sequence[tuple[Digest, int]], *, locate: bool = False) -> list[Outcome]:
        """Return the outcomes of transactions, given by ID and expiry.

        One that cannot be proven does not hold up the others: it is WAITING and has a reason. With `locate`, a waiting
        one is in a block only if both nodes say so, and pending if either has it.
        """
        answers = await self._collect(lambda node: node.receipts.outcomes(asked, locate=locate))
        (first, ones), (second, others) = answers[0], answers[-1]
        outcomes = []
        for (name, _), one, other in zip(asked, ones, others, strict=True):
            if waiting := [outcome for outcome in (one, other) if outcome.state is OutcomeState.WAITING]:
                undecided = max(waiting, key=lambda outcome: outcome.reason)
                outcomes.append(undecided._replace(whereabouts=_whereabouts(one, other)) if locate else undecided)
                continue
            for node in self._nodes:
                node.receipts.forget(name)
            if _is_same_outcome(one, other):
                outcomes.append(min(one, other, key=lambda outcome: (outcome.is_partial, not outcome.block)))
            else:
                outcomes.append(
                    Outcome(OutcomeState.WAITING, reason=_disagreement("a transaction", first, one, second, other))
                )
        return outcomes


def _whereabouts(one: Outcome, other: Outcome) -> Whereabouts:
    if one.is_included and other.is_included:
        return Whereabouts.BLOCK
    return Whereabouts.POOL if one.is_accepted or other.is_accepted else Whereabouts.UNSEEN


def _is_same_outcome(one: Outcome, other: Outcome) -> bool:
    """Compare two outcomes in the fields that both nodes know."""
    if one.is_partial or other.is_partial:
        return one.state is other.state and (one.block == other.block or not one.block or not other.block)
    return one == other


def _disagreement(what: str, first: "TronNode", one: Any, second: "TronNode", other: Any) -> str:
    return (
        f"two TRON nodes disagree about {what}: {first.name} reports {_abbreviate(one)}, but {second.name} reports "
        f"{_abbreviate(other)}. Nothing is signed until they agree: choose another node in tron.nodes"
    )


def _abbreviate(what: Any) -> str:
    text = str(
        [bytes(part).hex() if isinstance(part, bytes) else part for part in what] if isinstance(what, tuple) else what
    )
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "…"
