"""The sandbox's chain: blocks are mined on a timer or on demand, become solid some blocks later, and are logged to a
file.

    broadcast ──→ pool ──→ `mine` executes each transaction ──→ head ── `lag` blocks later ──→ solid

Every event is appended to the file before any client sees it. A restart replays the file, which yields the same blocks.
A killed process loses its pool, as any TRON node does.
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
"""The publicly known key of the account that holds all TRX at genesis."""
FAUCET_ADDRESS: Final = address_of(FAUCET)
SOLID_AFTER: Final = 19
"""The number of later blocks after which a block is solid (final), as on the TRON mainnet."""
TRANSACTION_BYTES_MAX: Final = 500 << 10
REFERRED_MAX: Final = 1 << 16
"""The maximum age of a transaction's reference block, in blocks."""
VERSION: Final = 32


class SandboxBlock(NamedTuple):
    """A block with its transactions and their receipts."""

    number: int
    id: bytes
    ms: int
    parent: bytes
    trie_root: bytes
    transactions: tuple[Any, ...] = ()
    receipts: tuple[dict[str, Any], ...] = ()


def txid(transaction: Any) -> bytes:
    """Return a transaction's ID."""
    return sha256(transaction.raw_data.SerializeToString())


class Sandbox:
    """One sandbox's chain, stored in a file. `now` returns the time in ms. Raises UnavailableError if the file is
    locked.
    """

    def __init__(self, path: Path, now: Callable[[], int], lag: int = SOLID_AFTER) -> None:
        self._now = now
        self._ahead_ms = 0
        self.blocks: list[SandboxBlock] = []
        self.places: dict[bytes, tuple[int, int]] = {}
        """The block number and index of each transaction."""
        self._worlds = deque[SandboxWorld](maxlen=lag + 1)
        """The state after the newest solid block and after each later block."""
        self._pool: dict[bytes, Any] = {}
        self._pending: SandboxWorld | None = None
        """The latest state with the pending transactions applied; None if there are none."""
        self.is_held = False
        """Whether pending transactions are kept out of new blocks."""
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise UnavailableError(f"another sandbox is using {path}: stop it, or choose another directory") from error
        for line in (kept := _lines(self._file)):
            what, *arguments = json.loads(line)
            getattr(self, f"_{what}")(*arguments)
        if not kept:
            self._do("begin", now())

    def _do(self, what: str, *arguments: Any) -> None:
        """Append an event to the chain's file, then apply it by calling the method `_<what>`."""
        size = os.fstat(self._file).st_size
        line = json.dumps([what, *arguments]).encode() + b"\n"
        if os.write(self._file, line) < len(line):
            os.truncate(self._file, size)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        getattr(self, f"_{what}")(*arguments)

    def close(self) -> None:
        """Close and unlock the file."""
        os.close(self._file)

    # ------------------------------------------------------------------ state

    @property
    def head(self) -> SandboxBlock:
        """The newest block."""
        return self.blocks[-1]

    @property
    def solid(self) -> SandboxBlock:
        """The newest block that a fork cannot revert."""
        return self.blocks[len(self.blocks) - len(self._worlds)]

    @property
    def world(self) -> SandboxWorld:
        """The state of all accounts at the newest block."""
        return self._worlds[-1]

    @property
    def solid_world(self) -> SandboxWorld:
        """The state of all accounts at the newest solid (final) block."""
        return self._worlds[0]

    @property
    def ms(self) -> int:
        """The sandbox's time in ms."""
        return self._now() + self._ahead_ms

    def moment(self, ms: int | None = None) -> BlockMoment:
        """Return the context of the next block, if it were mined now."""
        chain = int.from_bytes(self.blocks[0].id[-4:], "big")
        return BlockMoment(self.head.number + 1, max(self.head.ms + 1, ms or self.ms), chain, FAUCET_ADDRESS)

    # ------------------------------------------------------------------ events

    def broadcast(self, transaction: Any) -> None:
        """Validate a transaction and queue it for the next block. Raises TransactionRefusedError."""
        name = txid(transaction)
        if name in self.places or name in self._pool:
            raise TransactionRefusedError("DUP_TRANSACTION_ERROR", "Dup transaction.")
        self._pending, _ = self._execute(self._pending or self.world, self.moment(), transaction)
        self._pool[name] = transaction

    def _execute(self, world: SandboxWorld, at: BlockMoment, transaction: Any) -> tuple[SandboxWorld, dict[str, Any]]:
        raw = transaction.raw_data
        if len(raw.contract) != 1:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", "a transaction must have exactly one contract")
        if transaction.ByteSize() > TRANSACTION_BYTES_MAX:
            raise TransactionRefusedError("TOO_BIG_TRANSACTION_ERROR", "a transaction may have at most 500 KiB")
        number = self.head.number - (self.head.number - int.from_bytes(raw.ref_block_bytes, "big")) % REFERRED_MAX
        if number < 0 or self.blocks[number].id[8:16] != raw.ref_block_hash:
            raise TransactionRefusedError("TAPOS_ERROR", "the reference block is not on this chain")
        if not self.head.ms < raw.expiration <= at.ms + DAY_MS:  # without timed mining the head may be old
            raise TransactionRefusedError(
                "TRANSACTION_EXPIRATION_ERROR", "the transaction has expired, or expires in more than a day"
            )
        return execute(world, at, transaction)

    def mine(self) -> SandboxBlock:
        """Mine the next block, with every valid transaction of the pool."""
        pool = [] if self.is_held else [transaction.SerializeToString().hex() for transaction in self._pool.values()]
        self._do("block", self.moment().ms, pool)
        if not self.is_held:
            self._pool = {}
            self._pending = None
        return self.head

    def _begin(self, ms: int) -> None:
        self._worlds.append(SandboxWorld(FAUCET_ADDRESS, ms))
        self._seal(ms, [], [])

    def _block(self, ms: int, offered: list[str]) -> None:
        at = self.moment(ms)
        world = self.world
        taken = list[Any]()
        receipts = list[dict[str, Any]]()
        for transaction in [TRANSACTION.FromString(bytes.fromhex(text)) for text in offered]:
            try:
                world, receipt = self._execute(world, at, transaction)
            except TransactionRefusedError:
                continue  # it has expired, or an earlier transaction invalidated it
            taken.append(transaction)
            receipts.append(receipt | {"blockNumber": at.number, "blockTimeStamp": ms})
        self._worlds.append(world)
        self._seal(ms, taken, receipts)

    def _seal(self, ms: int, transactions: list[Any], receipts: list[dict[str, Any]]) -> None:
        number = len(self.blocks)
        names = [*map(txid, transactions)]
        self.places.update({name: (number, at) for at, name in enumerate(names)})
        while len(names) > 1:
            pairs = [names[at : at + 2] for at in range(0, len(names), 2)]
            names = [sha256(b"".join(pair)) if len(pair) > 1 else pair[0] for pair in pairs]
        root = names[0] if names else bytes(32)
        parent = self.head.id if self.blocks else bytes(32)
        header = HEADER(timestamp=ms, txTrieRoot=root, parentHash=parent, number=number, version=VERSION)
        header.witness_address = long(FAUCET_ADDRESS)
        name = number.to_bytes(8, "big") + sha256(header.SerializeToString())[8:]
        self.blocks.append(SandboxBlock(number, name, ms, parent, root, tuple(transactions), tuple(receipts)))

    def fork(self, blocks: int) -> None:
        """Simulate a fork by reverting the last blocks and their transactions. Raises ValueError if one of them is
        final.
        """
        if not 0 < blocks <= (most := self.head.number - self.solid.number):
            raise ValueError(f"cannot revert {blocks} blocks: only {most} are not solid yet")
        self._do("undo", blocks)

    def _undo(self, blocks: int) -> None:
        for _ in range(blocks):
            self._worlds.pop()
            for transaction in self.blocks.pop().transactions:
                del self.places[txid(transaction)]
        self._pool = {}
        self._pending = None

    def warp(self, ms: int) -> None:
        """Advance the sandbox's clock and mine a block."""
        self._do("ahead", ms)
        self.mine()

    def _ahead(self, ms: int) -> None:
        self._ahead_ms += ms

    def set_factor(self, contract: Address, factor: int) -> None:
        """Set the surcharge on a heavily used contract's energy cost, in units of 1/10,000. USDT's is at most
        34,000.
        """
        self._do("factor", contract.hex(), factor)

    def _factor(self, contract: str, factor: int) -> None:
        self._worlds[-1] = self.world.copy()
        self.world.factors[bytes.fromhex(contract)] = factor
        self._pending = None


def _lines(file: int) -> list[bytes]:
    """Return a file's complete lines, and truncate an unfinished last line."""
    held = os.pread(file, os.fstat(file).st_size, 0)
    whole = held[: held.rfind(b"\n") + 1]
    os.truncate(file, len(whole))
    return whole.splitlines()
