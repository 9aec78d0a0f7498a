"""A chain with the governance contracts, and the governance API served over it."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import trio
import trio.testing

from consensus.encoding import decode, encode
from consensus.ids import Address, Digest
from consensus.rewards.facts import (
    REWARD,
    VOTERS,
    BlockReward,
    Facts,
    ListCommitment,
    facts_proof,
    facts_root,
    list_proofs,
    list_root,
    voters_entries,
)
from node.chain.contract_calls import Order, VoterEntry, enrol_voters, mint
from node.chain.engine import Engine
from node.chain.execution.evm import Attributes, Grant
from node.chain.execution.transactions import sign
from node.chain.executor import Executor
from node.chain.outbox import Outbox
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import named
from tests.node.chain.branches import LEADER, SPEC, Branches
from tests.system.waiting import PATIENCE_S

OTHER = b"\2" * 32
NOTHING = BlockReward(0, Address(bytes(20)), 0)
NOBODY_LISTED = ListCommitment(0, Digest(bytes(32)), 0)


class Direct(Executor):
    """An executor that calls an engine in process."""

    def __init__(self, engine: Engine) -> None:
        self._engine, self.spec = engine, SPEC

    async def ask(self, verb: str, *arguments: Any) -> Any:
        spoken: Any = decode(encode([*arguments]))  # round-trip, as between two processes
        return decode(encode(self._engine.verbs[verb](*spoken)))


class Hall(Branches):
    """A chain with the given eligible voters."""

    def __init__(self, *eligible: Address) -> None:
        super().__init__()
        self.executor = Direct(Engine(self.evm, SPEC))
        self.grant(Grant(address_of(OTHER), 10**8))
        if eligible:
            self.enrol(eligible)
            self.block()

    def enrol(self, accounts: Sequence[Address]) -> None:
        entries = voters_entries(dict.fromkeys(accounts, True))
        listed = ListCommitment(1, list_root(entries), len(entries))
        summary = Facts(named(1), NOTHING, NOBODY_LISTED, listed)
        said = [VoterEntry(index, account, True) for index, account in enumerate(sorted(accounts))]
        self.show(
            summary, lambda at: enrol_voters(listed, at, facts_proof(summary, VOTERS), said, list_proofs(entries))
        )

    def earn(self, slot: int, account: Address, amount: int) -> None:
        """Mint a slot's reward to an account."""
        payout = BlockReward(slot, account, amount)
        summary = Facts(named(1), payout, NOBODY_LISTED, NOBODY_LISTED)
        self.show(summary, lambda at: mint(payout, at, facts_proof(summary, REWARD)))

    def show(self, summary: Facts, order_at: Callable[[int], Order]) -> None:
        """Append a block that commits to `summary` and contains a call with a proof against them."""
        self.slot += 1
        time_s = SPEC.began_s + 5 * self.slot
        order = order_at(time_s)
        nonce = self.evm.at(self.head).nonce(address_of(OTHER))
        call = sign(OTHER, SPEC.chain_id, nonce, order.to, order.data, order.gas)
        says = Attributes(time_s, named(self.slot), LEADER, facts_root(summary), ())
        name, payload = self.evm.build(self.head, says, [call])
        self.evm.execute(self.head, says, payload)
        self.move(name)

    async def rpc(self, method: str, params: str) -> list[Any]:
        return list(await self.executor.ask("rpc", method, params, {}))


async def served(
    hall: Hall, outboxes: Sequence[Outbox], call: Callable[[], Awaitable[Mapping[str, Any]]]
) -> Mapping[str, Any]:
    """Return the result of `call`, running the outboxes and producing a block whenever all tasks are blocked."""
    replies: list[Mapping[str, Any]] = []

    async def ask() -> None:
        replies.append(await call())
        nursery.cancel_scope.cancel()

    async def follow() -> None:
        while True:
            await trio.testing.wait_all_tasks_blocked()
            hall.block()
            await trio.testing.wait_all_tasks_blocked()
            hall.finalise()

    with trio.fail_after(PATIENCE_S):
        try:
            async with trio.open_nursery() as nursery:
                for one in outboxes:
                    nursery.start_soon(one.run)
                nursery.start_soon(follow)
                nursery.start_soon(ask)
        except BaseExceptionGroup as group:
            raise group.exceptions[0] from None
    return replies[0]
