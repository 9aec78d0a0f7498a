"""The link between consensus and execution: validates and builds payloads, follows the head and gossips transactions.

    participant: ExecutePayload, BuildPayload ──→ executor ──→ PayloadJudged, PayloadBuilt ──→ participant
    participant: NewBlock, votes               ──→ head    ──→ executor.follow, mempool.settle, waiting tasks
    gossip topic "transactions" ──→ mempool            submit ──→ mempool, gossip

Payloads missing from the executor, for example after its directory was lost, are replayed from the node's blocks.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import trio

from consensus.blocks.actions import BuildPayload, EmptyEpochs, ExecutePayload, NewBlock
from consensus.blocks.block import GENESIS_PAYLOAD, read_block
from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.state_cache import EMPTY_PAUSE_MS
from consensus.reasons import Acceptance
from node.chain import oracle_updates
from node.chain.contract_calls import Order, mint
from node.chain.execution.genesis import BASE_FEE
from node.chain.execution.transactions import Transaction, read, sign
from node.chain.execution.worker_protocol import Verbs
from node.chain.executor import Executor, PayloadRefusedError, TransactionAt, WorkerCrashedError
from node.chain.mempool import DuplicateTransactionError, Mempool
from node.ethereum.secp256k1 import address_of
from node.exits import UnavailableError
from node.files.failures import FailureStreak
from node.net.host import Host
from node.overlay.consensus.agreement import MempoolChanged, PayloadBuilt, PayloadJudged
from node.overlay.pubsub.topics import Delivered, Publish, Subscribe
from node.runtime.log import EventLog

TOPIC: Final = "transactions"
MINT_FEE_WEI: Final = 1_000_000 * BASE_FEE
"""The maximum fee per gas that a proposer pays for the mint call, without which its block is invalid."""
BUILD_SHARE: Final = 3
"""A proposer executes transactions for a third of the time until the vote. The block must also travel, and be executed
by the voters.

A payload is useless after its slot. Without a limit, a backlog that takes longer than a slot to execute would be tried
again in every slot, and the chain would never get another block.
"""
HEAD_POLL_S: Final = 1.0
"""How often to check whether votes have moved the head without a new block."""
REBROADCAST_SLOTS: Final = 32
"""Pending local transactions are rebroadcast after 2, 4, 8 … slots, and then at this interval."""
REBROADCAST_MAX: Final = 64
"""The maximum transactions per rebroadcast. This node's votes share the same send queue."""


class MissingStateError(UnavailableError):
    """The account state cannot be rebuilt from the stored blocks."""


class AccountBalance(NamedTuple):
    """An account's balances at the head."""

    address: Address
    wei: int
    lucid: int
    """In base units, 10¹⁸ per LUCID."""


class OldBlocks(Protocol):
    """The source of the blocks before a node's starting checkpoint."""

    async def fetch(self, *, height: float = math.inf, since_s: float = math.inf) -> bool:
        """Fetch the blocks from a height and since a time. Return False if no connected peer has them."""

    def is_pending(self, since_s: int) -> bool:
        """Request the blocks since a time in the background, and return whether they are still to come."""


async def _at_once(_slot: int | None) -> None:
    """Delay nothing."""


class Chain:
    """A node's execution layer. `participant` is its consensus state machine, which runs in `host`."""

    def __init__(
        self,
        host: Host,
        participant: ConsensusParticipant,
        executor: Executor,
        secret: bytes,
        log: EventLog,
        root: Path,
        former: Sequence[bytes] = (),
    ) -> None:
        self._host = host
        self.participant = participant
        self.executor = executor
        self._log = log
        self._unchecked = FailureStreak(root, "payloads.check")
        self._unbuilt = FailureStreak(root, "payloads.build")
        self._account = address_of(secret)
        """The account whose balance is refreshed whenever the head moves."""
        self._keys = {address_of(key): key for key in (*former, secret)}
        """Current and former keys. Minting uses the registered account, and a new one waits for the next era."""
        self.mempool = Mempool()
        self._reported_empty = True
        self.balance: AccountBalance | None = None
        self._began = 0
        self.head_slot = 0
        self.head: Digest = GENESIS_PAYLOAD
        """The head's payload, once it has been executed."""
        self.head_number = 0
        """The block number of `head`. The executor's "latest" block moves first, so it can be a later one."""
        self.final_number = 0
        self._final = GENESIS_PAYLOAD
        """The last final ancestor of `head`. The participant's may be on a branch not yet followed by the executor."""
        self._submitted: dict[bytes, int] = {}
        """The age in slots of each pending local transaction, by hash."""
        self._asked, self._asks = trio.open_memory_channel[ExecutePayload | BuildPayload](float("inf"))
        self._stirred = trio.Event()
        self._moved = trio.Event()
        self._arrived = trio.Event()
        self.replay_max = math.inf
        """With more blocks than this to execute, a checkpoint is preferred."""
        self.wait_for_turn: Callable[[int | None], Awaitable[None]] = _at_once
        """Awaited with a block's slot before it is executed, and with None before a long rebuild of the accounts."""
        self.on_empty_epochs: Callable[[EmptyEpochs], None] = lambda _step: None
        """Called with the progress of `load`."""
        self.load_steps = 0
        self.lacks_state = False
        """Whether the node is up without its account state, and executes no new blocks."""
        self.can_rebuild = True
        self.loaded = trio.Event()
        host.on_fact(ExecutePayload, self._asked.send_nowait)
        host.on_fact(BuildPayload, self._asked.send_nowait)
        host.on_fact(NewBlock, lambda _fact: self._stirred.set())
        host.on_fact(Delivered, self._on_delivered)

    async def load(self) -> None:
        """Replay the stored blocks without blocking other tasks. Call this before the host starts."""
        for step in self.participant.load(self._host.clock.now()):
            self.load_steps += 1
            if step is not None:
                self.on_empty_epochs(step)
            await trio.sleep(0 if step is None else EMPTY_PAUSE_MS / 1000)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled, reporting startup once the executor has caught up. The host must already be running."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self.executor.run)
            self._host.submit(Subscribe(TOPIC))
            self._began = self.participant.head().height
            _, executed, _, _ = await self.executor.ask(Verbs.BLOCKS_BETWEEN, 0, 1 << 62)
            if self._began - executed > self.replay_max or not await self._rebuild():
                self.lacks_state = True
                task_status.started()
                task_status = trio.TASK_STATUS_IGNORED
                await self.wait_for_turn(None)
                if not (self.can_rebuild and await self._rebuild()):
                    await trio.sleep_forever()  # the next daemon starts from a checkpoint
                self.lacks_state = False
            await self._settle()
            self.loaded.set()
            task_status.started()
            nursery.start_soon(self._answer)
            nursery.start_soon(self._follow)
            nursery.start_soon(self._load_senders)
            nursery.start_soon(self._rebroadcast)

    async def _rebuild(self) -> bool:
        """Execute the stored blocks that the executor lacks. Return False if some of them are gone."""
        head = self.participant.head()
        with suppress(MissingStateError):
            await self._catch_up(head.id)
        self.can_rebuild = await self.executor.knows(head.payload)
        return self.can_rebuild

    async def moved(self) -> None:
        """Wait until the head changes."""
        await self._moved.wait()

    # ------------------------------------------------------------------ payloads

    async def _answer(self) -> None:
        """Handle consensus requests to build or validate payloads, one at a time: the executor is single-threaded."""
        async for asked in self._asks:
            if isinstance(asked, ExecutePayload):
                await self.wait_for_turn(asked.block.header.slot)
                await self._validate_payload(asked)
            elif self.participant.awaits_payload(asked.call):  # late ones would keep a slow node from catching up
                await self._build(asked)

    async def _validate_payload(self, asked: ExecutePayload) -> None:
        header = asked.block.header
        payload = asked.block.body.payload
        try:
            try:
                await self.executor.validate(asked.terms, header.payload, payload)
            except KeyError:
                await self._catch_up(header.parent)
                await self.executor.validate(asked.terms, header.payload, payload)
        except KeyError:
            # An ancestor was not stored here. That is not the proposer's fault, and a restart fetches it again.
            remedy = "restart the node to fetch the missing blocks from its peers"
            self._log.error("payload.parent_unknown", slot=header.slot, parent=header.parent, mend=remedy)
            self._unchecked.add(f"new blocks cannot be checked, because earlier ones are missing: {remedy}")
            return
        except WorkerCrashedError as error:
            remedy = "check the free memory; the node fetches the block again if others build on it"
            self._log.error("payload.unchecked", slot=header.slot, reason=str(error), mend=remedy)
            self._unchecked.add(f"new blocks cannot be checked ({error}): check the free memory")
            self._host.submit(PayloadJudged(asked.call, None))
            return
        except PayloadRefusedError as error:
            self._log.warning("payload.refused", slot=header.slot, proposer=header.entity, reason=str(error))
            self._host.submit(PayloadJudged(asked.call, False))
            return
        self._unchecked.reset()
        self._host.submit(PayloadJudged(asked.call, True))

    async def _build(self, asked: BuildPayload) -> None:
        terms = asked.terms
        own = (
            [] if terms.payout is None else [mint(terms.payout, self.executor.spec.time_of(terms.slot), terms.siblings)]
        )
        own += await oracle_updates.orders(self.executor, terms, asked.state)
        account = terms.recipient if terms.recipient in self._keys else self._account
        signed = await self._sign_calls(terms.parent, own, account)
        waiting = self.mempool.best_after(BASE_FEE, account, len(signed))
        limit_ms = self.participant.params.vote_ms // BUILD_SHARE
        try:
            # The first pending transaction is never left out, so a backlog shrinks however slow the machine is.
            name, payload = await self.executor.build(terms, [*signed, *waiting[:1]], waiting[1:], limit_ms)
        except (PayloadRefusedError, WorkerCrashedError) as error:
            self._log.error(
                "payload.unbuilt", slot=terms.slot, reason=str(error), mend="the pending transactions have been dropped"
            )
            self._unbuilt.add(f"this node cannot build its blocks ({error}): check the free memory, and update it")
            self.mempool = Mempool()
            self._notify_mempool_state()
            return
        self._unbuilt.reset()
        self._host.submit(PayloadBuilt(asked.call, name, payload))

    async def _sign_calls(self, parent: Digest, own: Sequence[Order], payer: Address) -> list[bytes]:
        """Sign the calls that start this node's payload. The first one mints the previous block's reward."""
        spec, account = self.executor.spec, await self.executor.account(parent, payer)
        fee = min(MINT_FEE_WEI, account.wei // max(1, sum(call.gas for call in own)))
        return [
            sign(self._keys[payer], spec.chain_id, account.nonce + at, call.to, call.data, call.gas, tip=0, fee=fee)
            for at, call in enumerate(own)
        ]

    async def _catch_up(self, block: Digest) -> None:
        """Replay the payloads that the executor is missing, up to `block`."""
        missing: list[bytes] = []
        at = block
        while at != self.participant.finalised.past.genesis:
            data = self.participant.block(at)
            if data is None:  # before the checkpoint this node started from
                break
            kept = read_block(data)
            if await self.executor.knows(kept.header.payload):
                break
            missing.append(kept.body.payload)
            at = kept.header.parent
        if missing:
            self._log.info("chain.replayed", blocks=len(missing))
        for payload in reversed(missing):
            try:
                await self.executor.replay(payload)
            except KeyError:
                raise MissingStateError(
                    "the chain's account state is missing, and this node no longer has the blocks to rebuild it: "
                    "keep it running, so that it fetches a checkpoint"
                ) from None

    # ------------------------------------------------------------------ the head

    async def _follow(self) -> None:
        while True:
            self._stirred = trio.Event()
            if self.participant.head().payload != self.head:
                await self._settle()
            else:
                self.final_number, self._final = self._last_final()
            with trio.move_on_after(HEAD_POLL_S):
                await self._stirred.wait()

    async def _settle(self) -> None:
        """Move the executor to the head chosen by the consensus, and drop included transactions from the mempool."""
        head = self.participant.head()
        final = self._last_final()
        name = head.payload
        try:
            await self.executor.follow(name)
        except KeyError:  # its branch was not canonical when the chain was pruned
            await self._catch_up(head.id)
            await self.executor.follow(name)
        whose = [*{*self.mempool.watched, self._account}]
        accounts = dict(zip(whose, await self.executor.accounts(name, whose), strict=True))
        if orphaned := self.mempool.settle(accounts, head.slot):
            self._log.info("transactions.orphaned", slot=head.slot, count=orphaned)
        lucid = await self.executor.lucid(name, self._account)
        self.balance = AccountBalance(self._account, accounts[self._account].wei, lucid)
        self._notify_mempool_state()
        self.head = name
        self.head_number = head.height
        self.head_slot = head.slot
        self.final_number, self._final = final
        moved, self._moved = self._moved, trio.Event()
        moved.set()

    def _last_final(self) -> tuple[int, Digest]:
        return self.participant.finalised.past.height, self.tags["finalized"]

    # ------------------------------------------------------------------ transactions

    def validate_gossip(self, topic: str, author: NodeId, data: bytes) -> Acceptance:
        """Validate a gossiped transaction."""
        del topic, author
        try:
            read(data, self.executor.spec.chain_id)
        except MalformedError:
            return Acceptance.REJECT
        return Acceptance.ACCEPT

    def _on_delivered(self, fact: Delivered) -> None:
        if fact.topic != TOPIC:
            return
        try:
            self.mempool.add(read(fact.data, self.executor.spec.chain_id), fact.data)
        except (DuplicateTransactionError, MalformedError) as error:
            self._log.debug("transaction.left", reason=str(error) or "known")
        self._arrived.set()
        self._notify_mempool_state()

    def _notify_mempool_state(self) -> None:
        """Notify the consensus when the mempool becomes empty or non-empty, so that a proposer publishes if needed."""
        is_empty = not len(self.mempool)
        if is_empty != self._reported_empty:
            self._reported_empty = is_empty
            self._host.submit(MempoolChanged(is_empty))

    async def _load_senders(self) -> None:
        """Look up the accounts of senders that are new since the last head."""
        while True:
            await self._arrived.wait()
            self._arrived = trio.Event()
            whose = self.mempool.unknown
            for sender, known in zip(whose, await self.executor.accounts(self.head, whose), strict=True):
                self.mempool.learn(sender, *known)

    async def _rebroadcast(self) -> None:
        """Rebroadcast pending local transactions.

        Gossip sends a message once. No peer may have received it, or all may have dropped it for a block that was later
        orphaned.
        """
        while True:
            await trio.sleep(self.executor.spec.slot_s)
            self._submitted = {
                submission: slots + 1 for submission, slots in self._submitted.items() if submission in self.mempool
            }
            due = {
                self.mempool.get(submission)
                for submission, slots in self._submitted.items()
                if slots > 1 and (slots.bit_count() == 1 or slots % REBROADCAST_SLOTS == 0)
            }
            if not due:
                continue
            for data in [transaction for transaction in self.mempool.best(BASE_FEE) if transaction in due][
                :REBROADCAST_MAX
            ]:
                self._host.submit(Publish(TOPIC, data))

    @property
    def tags(self) -> dict[str, Digest]:
        """The payloads of the latest justified and final checkpoints, as Ethereum's "safe" and "finalized" tags."""
        tree = self.participant.tree
        final = tree.state(tree.root)
        justified = tree.state(tree.justified.block)
        known = final if justified is None else justified
        return {} if final is None or known is None else {"finalized": final.payload, "safe": known.payload}

    @property
    def catching_up(self) -> tuple[int, int, int] | None:
        """The starting, current and highest possible block numbers while syncing, and otherwise None."""
        if not self.participant.is_approaching:
            return None
        head = self.participant.head()
        return self._began, head.height, head.height + self.participant.slot_at(self._host.clock.now()) - head.slot

    async def rpc(self, method: str, params: str) -> list[Any]:
        """Run a JSON-RPC method. Return [0, result as JSON, None], or [error code, message, data or None]."""
        return list(await self.executor.ask(Verbs.RPC, method, params, dict(self.tags)))

    async def final_nonce(self, address: Address) -> int:
        """Return an account's nonce as of the latest final payload."""
        return (await self.executor.account(self._final, address)).nonce

    async def has_since(self, time: Millis) -> bool:
        """Return whether all payloads since `time` are stored. A node started from a checkpoint has none before it."""
        slot_began = time // 1000 - self.executor.spec.slot_s
        first, _, _, whole = await self.executor.ask(Verbs.BLOCKS_BETWEEN, slot_began, slot_began)
        return whole <= 1 or whole < first

    async def account_of(self, address: Address) -> tuple[int, int]:
        """Return an account's nonce and balance at the head."""
        return await self.executor.account(self.head, address)

    async def locations_of(self, transactions: Sequence[bytes]) -> list[TransactionAt | None]:
        """Return each transaction's block on the canonical branch, or None if it is not included."""
        return await self.executor.locations(transactions)

    def waits(self, transaction: bytes) -> bool:
        """Return whether a transaction is in the mempool, and need not be submitted again."""
        return self.mempool.is_circulating(transaction)

    async def submit(self, data: bytes) -> Transaction:
        """Add a transaction to the mempool and gossip it. Raises MalformedError or DuplicateTransactionError."""
        transaction = read(data, self.executor.spec.chain_id)
        if not self.mempool.knows(transaction.sender):
            self.mempool.learn(transaction.sender, *await self.account_of(transaction.sender))
        self.mempool.add(transaction, data)
        self._submitted[transaction.hash] = 0
        self._notify_mempool_state()
        self._host.submit(Publish(TOPIC, data))
        return transaction
