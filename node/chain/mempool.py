"""The pool of pending transactions: ordering by account and nonce, replacement and eviction.

    gossip, RPC, outbox ──→ by account and nonce ── `best` ──→ a block        new head ── `settle` ──→ drop included

Stateless checks run before a transaction is gossiped (`transactions`), and the sender's balance is looked up
afterwards. An unfunded sender therefore cannot fill a block, and can send no more than gossip's rate limit for one
node.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from heapq import heapify, heappop, heappush
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Address
from node.chain.block_space import SUSTAINED_GAS, RecentBlocks, is_anchor, is_claim
from node.chain.execution.genesis import GAS_LIMIT
from node.chain.execution.transactions import Transaction

MOST: Final = 4_096
MOST_BYTES: Final = 8 << 20
ACCOUNT_MOST: Final = 64
"""The limit per account. Sixty-four session heads cover two hours."""
AHEAD_MOST: Final = 64
"""How far a nonce may be ahead of its account's."""
BUMP_PERCENT: Final = 10
"""The fee increase required to replace a pending transaction."""
BLOCK_BYTES: Final = 250_000
"""Transaction bytes per block. A payload holds 400,000 bytes (consensus/blocks/block), and its session events add at
most half the size of the transactions.
"""
ROUND_GAS: Final = 500_000
"""At equal tips, each account gets this much of a block before any gets more."""
REMEMBERED_HEADS: Final = 8
"""For so many heads, an included transaction is pending again if its block is orphaned. Competing blocks are resolved
within a slot or two. After a longer fork, such as a partition, only its sender can send it again.
"""


class _Turn(NamedTuple):
    """A transaction's place in a block. The lowest comes first."""

    negated_tip: int
    round: int
    calls_before_anchor: int
    """0 for an anchor. The calls with earlier nonces inherit its urgency, because it cannot pass them."""
    arrival: int
    """When it arrived, or its account last took more than a round's gas. A long queue thus gains nothing by age."""
    sender: Address
    nonce: int


class _Standing(NamedTuple):
    """How much an account's last transaction deserves its place in a full pool. The lowest is evicted."""

    is_known: bool
    tip: int
    negated_count: int
    is_anchor: bool
    hash: bytes
    sender: Address
    nonce: int


class DuplicateTransactionError(LucidError):
    """The transaction is already in the mempool."""


class Mempool:
    """Pending transactions, and their senders' accounts at the head."""

    def __init__(self) -> None:
        self._waiting: dict[Address, dict[int, tuple[Transaction, bytes]]] = {}
        self._hashes: dict[bytes, bytes] = {}
        self._accounts: dict[Address, tuple[int, int]] = {}
        """Each known sender's nonce and balance."""
        self._bytes = 0
        self._arrivals: dict[bytes, int] = {}
        self._standings: dict[Address, _Standing] = {}
        """Kept until an account changes, because a full pool evicts for every transaction that arrives."""
        self._included = deque[list[tuple[Transaction, bytes]]](maxlen=REMEMBERED_HEADS)
        """What each of the latest heads has taken from the pool."""
        self._taken_back = set[bytes]()
        """The hashes of pending transactions from orphaned blocks. Whatever their sender sends next replaces them.

        That includes the same transaction, so that it is gossiped again to the peers that have dropped it.
        """
        self.recent = RecentBlocks()
        self.taken = 0
        """The total number of transactions ever added."""
        self._last: deque[bytes] = deque(maxlen=MOST)

    def __len__(self) -> int:
        return len(self._hashes)

    def __contains__(self, transaction: bytes) -> bool:
        return transaction in self._hashes

    def is_circulating(self, transaction: bytes) -> bool:
        """Return whether a transaction is pending, and no block can have made the peers drop it."""
        return transaction in self._hashes and transaction not in self._taken_back

    def get(self, transaction: bytes) -> bytes | None:
        """Return a pending transaction's bytes by its hash, or None."""
        return self._hashes.get(transaction)

    def since(self, count: int) -> list[bytes]:
        """Return the hashes added after the first `count`, pending or not. Only the latest MOST are remembered."""
        return [*self._last][max(0, len(self._last) - (self.taken - count)) :]

    @property
    def senders(self) -> tuple[Address, ...]:
        """The senders of pending transactions."""
        return tuple(self._waiting)

    @property
    def watched(self) -> set[Address]:
        """The accounts that `settle` needs: the senders of pending and of recently included transactions."""
        return {*self._waiting, *(transaction.sender for taken in self._included for transaction, _ in taken)}

    def knows(self, sender: Address) -> bool:
        """Return whether an account's state at the head is known."""
        return sender in self._accounts

    @property
    def unknown(self) -> tuple[Address, ...]:
        """The senders whose accounts have not been looked up yet."""
        return tuple(sender for sender in self._waiting if sender not in self._accounts)

    def add(self, transaction: Transaction, data: bytes) -> None:
        """Add a transaction. Raises DuplicateTransactionError, or MalformedError with the reason for rejecting it."""
        if self.is_circulating(transaction.hash):
            raise DuplicateTransactionError
        nonce, wei = self._accounts.get(transaction.sender, (0, 0))
        if transaction.sender in self._accounts:
            if transaction.nonce < nonce:
                raise MalformedError(f"nonce too low: next nonce {nonce}, tx nonce {transaction.nonce}")
            if transaction.nonce > nonce + AHEAD_MOST:
                raise MalformedError(
                    f"nonce too high: next nonce {nonce}, tx nonce {transaction.nonce}, which is too far ahead"
                )
            if transaction.cost > wei:
                raise MalformedError(
                    f"insufficient funds for gas * price + value: balance {wei}, tx cost {transaction.cost}"
                )
        mine = self._waiting.get(transaction.sender, {})
        before = mine.get(transaction.nonce)
        if before is not None and before[0].hash not in self._taken_back and not _is_better(transaction, before[0]):
            raise MalformedError(f"replacement transaction underpriced: raise both fees by at least {BUMP_PERCENT} %")
        if before is None and len(mine) >= ACCOUNT_MOST:
            last = max(mine)
            if transaction.nonce > last:
                raise MalformedError(
                    f"account limit exceeded: this account already has {ACCOUNT_MOST} pending transactions"
                )
            self._drop(transaction.sender, last)
        if before is not None:
            self._drop(transaction.sender, transaction.nonce)
        self._waiting.setdefault(transaction.sender, {})[transaction.nonce] = transaction, data
        self._standings.pop(transaction.sender, None)
        self._hashes[transaction.hash] = data
        self._bytes += len(data)
        self._arrivals[transaction.hash] = self.taken
        self.taken += 1
        self._last.append(transaction.hash)
        self._make_room()

    def _make_room(self) -> None:
        """While the pool is over its limits, evict the highest nonce of the account that pays least, or has most."""
        while len(self._hashes) > MOST or self._bytes > MOST_BYTES:
            for sender in self._waiting.keys() - self._standings.keys():
                self._standings[sender] = self._standing(sender)
            worst = min(self._standings.values())
            self._drop(worst.sender, worst.nonce)

    def _standing(self, sender: Address) -> _Standing:
        mine = self._waiting[sender]
        last, _ = mine[max(mine)]
        return _Standing(sender in self._accounts, last.tip, -len(mine), is_anchor(last), last.hash, sender, last.nonce)

    def _drop(self, sender: Address, nonce: int) -> None:
        transaction, data = self._waiting[sender].pop(nonce)
        del self._hashes[transaction.hash], self._arrivals[transaction.hash]
        self._taken_back.discard(transaction.hash)
        self._bytes -= len(data)
        self._standings.pop(sender, None)
        if not self._waiting[sender]:
            del self._waiting[sender]

    def settle(self, accounts: Mapping[Address, tuple[int, int]], slot: int = 0) -> int:
        """Set each account's nonce and balance at a new head, and drop included or unaffordable transactions.

        Take back the transactions of orphaned blocks, and return their number.
        """
        self._accounts = dict(accounts)
        self._standings.clear()
        taken = [
            (transaction, data)
            for sender, (following, _) in accounts.items()
            for transaction, data in self._waiting.get(sender, {}).values()
            if transaction.nonce < following
        ]
        included = [transaction for transaction, _ in taken]
        self.recent.add(slot, included)
        for sender in {transaction.sender for transaction in included if transaction.gas > ROUND_GAS}:
            self._arrivals |= {pending.hash: self.taken for pending, _ in self._waiting[sender].values()}
        for sender in self.senders:
            self._drop_stale(sender)
        orphaned = self._take_back_orphaned()
        self._included.append(taken)
        return orphaned

    def _take_back_orphaned(self) -> int:
        """Add the remembered transactions whose nonces are unused again, and return their number.

        Gossip delivers a transaction once. If every node dropped it for a block that then lost to a smaller one, it
        would never be included, and nor would any later transaction of its account.
        """

        def is_orphaned(transaction: Transaction) -> bool:
            return self.knows(transaction.sender) and transaction.nonce >= self._accounts[transaction.sender][0]

        orphaned = [entry for taken in self._included for entry in taken if is_orphaned(entry[0])]
        for taken in self._included:
            taken[:] = [entry for entry in taken if not is_orphaned(entry[0])]
        for transaction, data in orphaned:
            if transaction.nonce not in self._waiting.get(transaction.sender, {}):
                with suppress(MalformedError):  # its account is full, or cannot pay on this branch
                    self.add(transaction, data)
                if transaction.hash in self:
                    self._taken_back.add(transaction.hash)
        return len(orphaned)

    def _drop_stale(self, sender: Address) -> None:
        """Drop a known account's transactions that have a used nonce or that it cannot afford."""
        if sender in self._accounts:
            nonce, wei = self._accounts[sender]
            for at, (pending, _) in [*self._waiting.get(sender, {}).items()]:
                if at < nonce or pending.cost > wei:
                    self._drop(sender, at)

    def learn(self, sender: Address, nonce: int, wei: int) -> None:
        """Record a new sender's account at the current head."""
        self._accounts[sender] = nonce, wei
        self._standings.pop(sender, None)
        self._drop_stale(sender)

    def split(self) -> tuple[list[bytes], list[bytes]]:
        """Return the executable transactions, and those queued behind a nonce gap."""
        ready = list[bytes]()
        queued = list[bytes]()
        for sender, mine in self._waiting.items():
            following = self.next_nonce(sender, self._accounts.get(sender, (0, 0))[0])
            for nonce in sorted(mine):
                (ready if nonce < following else queued).append(mine[nonce][1])
        return ready, queued

    def next_nonce(self, sender: Address, nonce: int) -> int:
        """Return the first nonce from `nonce` onwards that has no pending transaction."""
        mine = self._waiting.get(sender, {})
        while nonce in mine:
            nonce += 1
        return nonce

    def has_room_for_claim(self, sender: Address) -> bool:
        """Return whether an account can give a storage claim a nonce without holding up its next anchor."""
        return len(self._waiting.get(sender, ())) < (1 if self.recent.is_full else ACCOUNT_MOST // 2)

    def best(self, base_fee: int, without: Iterable[Address] = ()) -> list[bytes]:
        """Select transactions for the next block, by their turns and in nonce order, excluding senders `without`.

        This merges the accounts' queues with a heap. The heap holds at most one turn of each account, its lowest nonce
        that is not yet chosen, so nonces stay in order whatever their priorities are. An account whose transaction does
        not fit drops out of this block, and the others go on filling it.

        A claim of rewards can wait, unless an anchor is queued behind it. It fills a block only up to SUSTAINED_GAS,
        except as the first transaction, since a large claim could otherwise never be included.
        """
        chosen: list[bytes] = []
        room = BLOCK_BYTES
        gas = GAS_LIMIT
        skipped = set(without)
        turns = {sender: self._turns(sender, base_fee) for sender in self._accounts if sender not in skipped}
        first_turns = (next(of_sender, None) for of_sender in turns.values())
        ready = [turn for turn in first_turns if turn is not None]
        heapify(ready)
        while ready:
            turn = heappop(ready)
            transaction, data = self._waiting[turn.sender][turn.nonce]
            can_wait = is_claim(transaction) and turn.calls_before_anchor >= ACCOUNT_MOST
            kept_free = GAS_LIMIT - SUSTAINED_GAS if can_wait and chosen else 0
            if transaction.fee < base_fee or len(data) > room or transaction.gas > gas - kept_free:
                continue  # this account's later nonces must wait too
            chosen.append(data)
            room = room - len(data)
            gas = gas - transaction.gas
            following = next(turns[turn.sender], None)
            if following is not None:
                heappush(ready, following)
        return chosen

    def best_after(self, base_fee: int, proposer: Address, calls: int) -> list[bytes]:
        """Select transactions for a block that starts with so many calls of its proposer, which use its next nonces.

        The proposer's other transactions must keep their order, so they wait unless only no-ops have those nonces.
        """
        first, mine = self._accounts.get(proposer, (0, 0))[0], self._waiting.get(proposer, {})
        displaced = [mine[nonce][0] for nonce in range(first, first + calls) if nonce in mine]
        is_harmless = all(one.to == proposer and not one.value and not one.data for one in displaced)
        return self.best(base_fee, [] if is_harmless else [proposer])  # the builder skips the displaced ones

    def _turns(self, sender: Address, base_fee: int) -> Iterator[_Turn]:
        """Yield the turns of a known account's executable transactions, in nonce order."""
        mine = self._waiting.get(sender, {})
        first = self._accounts[sender][0]
        executable = [mine[nonce][0] for nonce in range(first, self.next_nonce(sender, first))]
        anchors = [transaction.nonce for transaction in executable if is_anchor(transaction)]
        gas = 0
        for transaction in executable:
            nonce = transaction.nonce
            distance = next((anchor - nonce for anchor in anchors if anchor >= nonce), ACCOUNT_MOST)
            if transaction.gas > ROUND_GAS:  # an anchor must not carry a call that fills the block
                distance = ACCOUNT_MOST
            tip = _effective_tip(transaction, base_fee)
            yield _Turn(-tip, gas // ROUND_GAS, distance, self._arrivals[transaction.hash], sender, nonce)
            gas += transaction.gas


def _effective_tip(transaction: Transaction, base_fee: int) -> int:
    """Return the effective tip per gas."""
    return min(transaction.tip, transaction.fee - base_fee)


def _is_better(transaction: Transaction, than: Transaction) -> bool:
    return all(
        100 * new >= (100 + BUMP_PERCENT) * old
        for new, old in ((transaction.tip, than.tip), (transaction.fee, than.fee))
    )
