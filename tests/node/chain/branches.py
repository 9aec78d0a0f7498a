"""A chain that can fork, and an outbox that sends transactions to it."""

from collections.abc import Sequence
from random import Random

import trio

from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Address, Digest, Millis
from node.chain.contract_calls import HeadAnchoredLog, SessionClosedLog, SessionOpenedLog, decode_anchor_event
from node.chain.execution.evm import Attributes, Evm, Grant
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import Transaction, read, sign
from node.chain.executor import TransactionAt
from node.chain.mempool import Mempool
from node.chain.outbox import Outbox
from node.ethereum.secp256k1 import address_of
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from tests.consensus.worlds import named

SPEC = ChainSpec(1_280, 1_800_000_000, (), 5)
SECRET, OTHER = b"\1" * 32, b"\2" * 32
ME = address_of(SECRET)
LEADER = Address(b"\x99" * 20)


def terms(parent: Digest, slot: int, *grants: Address, recipient: Address = LEADER) -> PayloadAttributes:
    """Return the attributes of a payload that pays no reward."""
    return PayloadAttributes(parent, slot, named(slot), recipient, named(100 + slot), grants, None, ())


class Branches:
    """A stand-in for Chain on a real EVM whose head is controlled by the test."""

    def __init__(self, grant: bool = True) -> None:
        self.evm = Evm(MemoryRows(), SPEC)
        self.mempool = Mempool()
        self.head = self.evm.genesis
        self.head_number = self.final_number = 0
        self.slot = 0
        self.spread = list[bytes]()
        self.is_whole = True
        self._moved = trio.Event()
        self.grant(Grant(ME, 10**8)) if grant else self.grant()

    def grant(self, *grants: Grant) -> None:
        self._grow([], grants)

    def _grow(self, transactions: list[bytes], grants: tuple[Grant, ...] = ()) -> None:
        self.slot += 1
        says = Attributes(SPEC.began_s + 5 * self.slot, named(self.slot), LEADER, named(self.slot), grants)
        name, payload = self.evm.build(self.head, says, transactions)
        self.evm.execute(self.head, says, payload)
        self.move(name)

    def block(self, *own: bytes, empty: bool = False) -> None:
        """Append a block with the given transactions and, unless `empty`, those in the mempool."""
        self._grow([*own, *([] if empty else self.mempool.best(7))])

    def move(self, name: Digest) -> None:
        """Switch to another head."""
        self.evm.follow(name)
        self.head, self.head_number = name, self.evm.header(name).block_number
        view = self.evm.at(name)
        self.mempool.settle({one: (view.nonce(one), view.balance(one)) for one in self.mempool.watched})
        moved, self._moved = self._moved, trio.Event()
        moved.set()

    def finalise(self) -> None:
        self.final_number = self.evm.header(self.head).block_number

    async def account_of(self, address: Address) -> tuple[int, int]:
        view = self.evm.at(self.head)
        return view.nonce(address), view.balance(address)

    async def final_nonce(self, address: Address) -> int:
        return self.evm.at(self.evm.canonical_hash(self.final_number)).nonce(address)

    async def has_since(self, _time: Millis) -> bool:
        return self.is_whole

    async def locations_of(self, transactions: Sequence[bytes]) -> list[TransactionAt | None]:
        return [*map(self._locate, transactions)]

    def _locate(self, transaction: bytes) -> TransactionAt | None:
        location = self.evm.locate(transaction)
        if location is None:
            return None
        header = self.evm.header(location.name)
        ok = self.evm.receipts(location.name)[location.at].ok
        return TransactionAt(location.name, header.block_number, header.timestamp, ok)

    def waits(self, transaction: bytes) -> bool:
        return self.mempool.is_circulating(transaction)

    async def submit(self, data: bytes) -> Transaction:
        one = read(data, SPEC.chain_id)
        self.mempool.learn(one.sender, *await self.account_of(one.sender))
        self.mempool.add(one, data)
        self.spread.append(data)
        return one

    def mint(self) -> None:
        """Append a block of our own whose first call uses the account's next nonce."""
        nonce = self.evm.at(self.head).nonce(ME)
        self.block(sign(SECRET, SPEC.chain_id, nonce, Address(b"\x66" * 20), b"", 21_000), empty=True)

    def remember(self, dice: Random) -> None:
        """Append a block from a node that retained every broadcast transaction and picks valid ones at random."""
        nonce, taken = self.evm.at(self.head).nonce(ME), []
        while fitting := [one for one in self.spread if read(one, SPEC.chain_id).nonce == nonce + len(taken)]:
            taken.append(dice.choice(fitting))
        self.block(*taken, empty=True)

    async def moved(self) -> None:
        await self._moved.wait()

    def events(self) -> list[SessionOpenedLog | HeadAnchoredLog | SessionClosedLog]:
        """Return the anchor events on the head's branch, in order."""
        logs, number = [], 0
        while (name := self.evm.canonical_hash(number)) is not None:
            logs += [told for one in self.evm.receipts(name) for log in one.logs if (told := decode_anchor_event(log))]
            number += 1
        return logs


def outbox(store: MemoryStore, chain: Branches) -> Outbox:
    return Outbox(store, chain, SECRET, SPEC.chain_id, EventLog(level="error"))
