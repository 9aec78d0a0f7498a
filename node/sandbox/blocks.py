"""The blocks of a sandbox: made every few milliseconds or on demand, solid some blocks later, and kept in one file.

    broadcast ──→ pool ──→ `mine`: each transaction executed, in this block ──→ head ── `lag` blocks later ──→ solid

The file has a line for whatever happened, written before anybody is told of it. To start anew is to do all of it again, which
comes to the same blocks. A process that is killed loses its pool, as any TRON node does.
"""

import errno
import fcntl
import json
import os
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.ids import Address
from node.exits import UnavailableError
from node.sandbox.ledger import DAY_MS, BlockMoment, SandboxWorld, TransactionRefusedError, execute
from node.sandbox.wire import HEADER, TRANSACTION, long, sha256
from node.secp256k1 import address_of

FAUCET: Final = sha256(b"the faucet of a TRON sandbox")
"""Everybody knows this key: it has all TRX of the genesis, and none of them is worth anything."""
FAUCET_ADDRESS: Final = address_of(FAUCET)
SOLID_AFTER: Final = 19
"""Blocks, as on TRON's mainnet."""
TRANSACTION_BYTES_MAX: Final = 500 << 10
REFERRED_MAX: Final = 1 << 16
"""How far back the block may be that a transaction refers to."""
VERSION: Final = 32


class SandboxBlock(NamedTuple):
    """A block with its transactions and what came of them."""

    number: int
    id: bytes
    ms: int
    parent: bytes
    trie_root: bytes
    transactions: tuple[Any, ...] = ()
    receipts: tuple[dict[str, Any], ...] = ()


def txid(transaction: Any) -> bytes:
    """A transaction's id."""
    return sha256(transaction.raw_data.SerializeToString())


class Sandbox:
    """The chain of one sandbox, in a file; `now` is the time in milliseconds. Raises Unavailable where another one writes to it."""

    def __init__(self, path: Path, now: Callable[[], int], lag: int = SOLID_AFTER) -> None:
        self._now, self._ahead_ms = now, 0
        self.blocks: list[SandboxBlock] = []
        self.places: dict[bytes, tuple[int, int]] = {}
        """Of each transaction: its block, and its place there."""
        self._worlds = deque[SandboxWorld](maxlen=lag + 1)
        """After each block that is not solid, and after the last that is."""
        self._pool: dict[bytes, Any] = {}
        self._pending: SandboxWorld | None = None
        """The head's world after the pool; None where it is the same."""
        self.is_held = False
        """Whether blocks leave the pool alone."""
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise UnavailableError(f"another sandbox writes to {path}: end it, or name another folder") from error
        for line in (kept := _lines(self._file)):
            what, *arguments = json.loads(line)
            getattr(self, f"_{what}")(*arguments)
        if not kept:
            self._do("begin", now())

    def _do(self, what: str, *arguments: Any) -> None:
        """Write down what happens, and have it happen: the methods whose names stand in the file."""
        size, line = os.fstat(self._file).st_size, json.dumps([what, *arguments]).encode() + b"\n"
        if os.write(self._file, line) < len(line):
            os.truncate(self._file, size)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        getattr(self, f"_{what}")(*arguments)

    def close(self) -> None:
        """Let another one have the file."""
        os.close(self._file)

    # ------------------------------------------------------------------ what is there

    @property
    def head(self) -> SandboxBlock:
        """The youngest block."""
        return self.blocks[-1]

    @property
    def solid(self) -> SandboxBlock:
        """The youngest block that no fork takes back."""
        return self.blocks[len(self.blocks) - len(self._worlds)]

    @property
    def world(self) -> SandboxWorld:
        """What the accounts have at the head."""
        return self._worlds[-1]

    @property
    def solid_world(self) -> SandboxWorld:
        """What they had at the solid block."""
        return self._worlds[0]

    @property
    def ms(self) -> int:
        """The sandbox's time."""
        return self._now() + self._ahead_ms

    def moment(self, ms: int | None = None) -> BlockMoment:
        """The next block, if it were made now."""
        chain = int.from_bytes(self.blocks[0].id[-4:], "big")
        return BlockMoment(self.head.number + 1, max(self.head.ms + 1, ms or self.ms), chain, FAUCET_ADDRESS)

    # ------------------------------------------------------------------ what happens

    def broadcast(self, transaction: Any) -> None:
        """Take a transaction into the pool; raises TransactionRefused."""
        name = txid(transaction)
        if name in self.places or name in self._pool:
            raise TransactionRefusedError("DUP_TRANSACTION_ERROR", "Dup transaction.")
        self._pending, _ = self._execute(self._pending or self.world, self.moment(), transaction)
        self._pool[name] = transaction

    def _execute(self, world: SandboxWorld, at: BlockMoment, transaction: Any) -> tuple[SandboxWorld, dict[str, Any]]:
        raw = transaction.raw_data
        if len(raw.contract) != 1:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", "a transaction has exactly one contract")
        if transaction.ByteSize() > TRANSACTION_BYTES_MAX:
            raise TransactionRefusedError("TOO_BIG_TRANSACTION_ERROR", "a transaction has 500 KiB at most")
        number = self.head.number - (self.head.number - int.from_bytes(raw.ref_block_bytes, "big")) % REFERRED_MAX
        if number < 0 or self.blocks[number].id[8:16] != raw.ref_block_hash:
            raise TransactionRefusedError("TAPOS_ERROR", "the block that it refers to is not on this chain")
        if not self.head.ms < raw.expiration <= at.ms + DAY_MS:  # without a clock's blocks the head may be old
            raise TransactionRefusedError(
                "TRANSACTION_EXPIRATION_ERROR", "it has expired, or lives for more than a day"
            )
        return execute(world, at, transaction)

    def mine(self) -> SandboxBlock:
        """Make the next block, with all of the pool that can be in it."""
        pool = [] if self.is_held else [one.SerializeToString().hex() for one in self._pool.values()]
        self._do("block", self.moment().ms, pool)
        if not self.is_held:
            self._pool, self._pending = {}, None
        return self.head

    def _begin(self, ms: int) -> None:
        self._worlds.append(SandboxWorld(FAUCET_ADDRESS, ms))
        self._seal(ms, [], [])

    def _block(self, ms: int, offered: list[str]) -> None:
        at, world, taken, receipts = self.moment(ms), self.world, list[Any](), list[dict[str, Any]]()
        for one in [TRANSACTION.FromString(bytes.fromhex(text)) for text in offered]:
            try:
                world, receipt = self._execute(world, at, one)
            except TransactionRefusedError:
                continue  # time, or those before it, have made it impossible
            taken.append(one)
            receipts.append(receipt | {"blockNumber": at.number, "blockTimeStamp": ms})
        self._worlds.append(world)
        self._seal(ms, taken, receipts)

    def _seal(self, ms: int, transactions: list[Any], receipts: list[dict[str, Any]]) -> None:
        number, names = len(self.blocks), [*map(txid, transactions)]
        self.places.update({name: (number, at) for at, name in enumerate(names)})
        while len(names) > 1:
            pairs = [names[at : at + 2] for at in range(0, len(names), 2)]
            names = [sha256(b"".join(pair)) if len(pair) > 1 else pair[0] for pair in pairs]
        root, parent = names[0] if names else bytes(32), self.head.id if self.blocks else bytes(32)
        header = HEADER(timestamp=ms, txTrieRoot=root, parentHash=parent, number=number, version=VERSION)
        header.witness_address = long(FAUCET_ADDRESS)
        name = number.to_bytes(8, "big") + sha256(header.SerializeToString())[8:]
        self.blocks.append(SandboxBlock(number, name, ms, parent, root, tuple(transactions), tuple(receipts)))

    def fork(self, blocks: int) -> None:
        """Take the last blocks back, with their transactions; raises ValueError where one of them is solid."""
        if not 0 < blocks <= (most := self.head.number - self.solid.number):
            raise ValueError(f"{blocks} blocks cannot be taken back: {most} are not solid yet")
        self._do("undo", blocks)

    def _undo(self, blocks: int) -> None:
        for _ in range(blocks):
            self._worlds.pop()
            for one in self.blocks.pop().transactions:
                del self.places[txid(one)]
        self._pool, self._pending = {}, None

    def warp(self, ms: int) -> None:
        """Have the sandbox's clock go ahead by so much more, and make a block then."""
        self._do("ahead", ms)
        self.mine()

    def _ahead(self, ms: int) -> None:
        self._ahead_ms += ms

    def set_factor(self, contract: Address, factor: int) -> None:
        """What a busy contract's energy is multiplied by: 34,000 is as much as USDT has."""
        self._do("factor", contract.hex(), factor)

    def _factor(self, contract: str, factor: int) -> None:
        self._worlds[-1] = self.world.copied()
        self.world.factors[bytes.fromhex(contract)] = factor
        self._pending = None


def _lines(file: int) -> list[bytes]:
    """The whole lines of a file; one that its writer did not finish is cut off."""
    held = os.pread(file, os.fstat(file).st_size, 0)
    whole = held[: held.rfind(b"\n") + 1]
    os.truncate(file, len(whole))
    return whole.splitlines()
