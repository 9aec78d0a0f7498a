"""The sandbox's chain: blocks are mined on a timer or on demand, become solid some blocks later, and are logged to a
file.

    broadcast ──→ pool ──→ `mine` executes each transaction ──→ head ── `lag` blocks later ──→ solid

Every event is appended to the file before any client sees it. A restart replays the file, which yields the same blocks.
A killed process loses its pool, as any TRON node does.

Long runs of empty blocks are not stored but computed when asked for, so a chain can be as high as the mainnet's.
"""

import errno
import json
import os
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.ids import Address
from consensus.time_units import DAY_MS
from node.ethereum.secp256k1 import address_of
from node.exits import UnavailableError
from node.files.file_lock import try_lock
from node.testbed.sandbox.ledger import (
    RULES,
    BlockMoment,
    SandboxWorld,
    TransactionInfo,
    TransactionRefusedError,
    count_signers,
    execute,
)
from node.testbed.sandbox.wire import HEADER, TRANSACTION, long, sha256

FAUCET: Final = sha256(b"the faucet of a TRON sandbox")
"""The publicly known key of the account that holds all TRX at genesis."""
FAUCET_ADDRESS: Final = address_of(FAUCET)
SOLID_AFTER: Final = 19
"""The number of later blocks after which a block is solid (final), as on the TRON mainnet."""
TRANSACTION_BYTES_MAX: Final = 500 << 10
REFERRED_MAX: Final = 1 << 16
"""The maximum age of a transaction's reference block, in blocks."""
VERSION: Final = 32
BLOCK_MS: Final = 3_000
MAINNET_HEIGHT: Final = 88_000_000
"""Roughly the height of the TRON mainnet at the end of 2026."""
_CYCLE_BLOCKS: Final = 7_198
"""The blocks of six hours. TRON then leaves two slots empty for maintenance."""
_NUMBER: Final = attrgetter("number")


class SandboxBlock(NamedTuple):
    """A block with its transactions and their receipts."""

    number: int
    id: bytes
    ms: int
    parent: bytes
    trie_root: bytes
    transactions: tuple[Any, ...] = ()
    receipts: tuple[TransactionInfo, ...] = ()
    energy_price: int = 0


class _NextBlock(NamedTuple):
    """The context in which the whole pool was executed on arrival, and its receipts."""

    at: BlockMoment
    receipts: list[TransactionInfo]


def txid(transaction: Any) -> bytes:
    """Return a transaction's ID."""
    return sha256(transaction.raw_data.SerializeToString())


class Sandbox:
    """One sandbox's chain, stored in a file. `now` returns the time in ms. A new chain starts at `height`.

    Raises UnavailableError if the file is locked, or if its chain is lower than `height`.
    """

    def __init__(self, path: Path, now: Callable[[], int], lag: int = SOLID_AFTER, height: int = 0) -> None:
        self._lag = lag
        self._now = now
        self._ahead_ms = 0
        self._version = 1
        self.blocks: list[SandboxBlock] = []
        """The stored blocks, in order. The ones between them are empty: see `block`."""
        self.locations: dict[bytes, tuple[int, int]] = {}
        """The block number and index of each transaction."""
        self._worlds = deque[SandboxWorld](maxlen=lag + 1)
        """The state after the newest solid block and after each later block."""
        self.pool: dict[bytes, Any] = {}
        """The pending transactions, by ID."""
        self._pending: SandboxWorld | None = None
        """The latest state with the pending transactions applied; None if there are none."""
        self._next: _NextBlock | None = None
        self.is_held = False
        """Whether pending transactions are kept out of new blocks."""
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        if not try_lock(self._file):
            raise UnavailableError(f"another sandbox is using {path}: stop it, or choose another directory")
        for line in (kept := _lines(self._file)):
            what, *arguments = json.loads(line)
            getattr(self, f"_{what}")(*arguments)
        if not kept:
            self._do("begin", now(), *([height] if height else []))
        if self.head.number < height:
            self.close()
            raise UnavailableError(f"the chain in {path} did not start at height {height:,}: choose another directory")
        if self._version < RULES:
            self._do("rules", RULES)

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
    def pending_world(self) -> SandboxWorld:
        """The state of all accounts after the pending transactions."""
        return self._pending or self.world

    @property
    def solid_world(self) -> SandboxWorld:
        """The state of all accounts at the newest solid (final) block."""
        return self._worlds[0]

    @property
    def ms(self) -> int:
        """The sandbox's time in ms."""
        return self._now() + self._ahead_ms

    def block(self, number: int) -> SandboxBlock:
        """Return the block with a number from 0 to that of the head."""
        at = bisect_left(self.blocks, number, key=_NUMBER)
        after = self.blocks[at]
        if after.number == number:
            return after
        before = self.blocks[at - 1]
        slots = after.number - number
        if before.ms == 0:  # the history before a high start is as uneven as the mainnet's
            slots += 2 * (slots // _CYCLE_BLOCKS)
        ms = after.ms - slots * BLOCK_MS
        return SandboxBlock(number, _id_after(before, number), ms, _id_after(before, number - 1), bytes(32))

    def stored(self, first: int, last: int) -> list[SandboxBlock]:
        """Return the stored blocks of a range. They include all that have transactions."""
        begin, end = (bisect_left(self.blocks, number, key=_NUMBER) for number in (first, last + 1))
        return self.blocks[begin:end]

    def moment(self, ms: int | None = None) -> BlockMoment:
        """Return the context of the next block, if it were mined now."""
        chain = int.from_bytes(self.blocks[0].id[-4:], "big")
        ms = max(self.head.ms + 1, ms or self.ms)
        parent_ms = max(self.head.ms, ms - BLOCK_MS)  # without timed mining the head may be old
        return BlockMoment(self.head.number + 1, ms, chain, FAUCET_ADDRESS, parent_ms, self._version)

    # ------------------------------------------------------------------ events

    def broadcast(self, transaction: Any) -> None:
        """Validate a transaction and queue it for the next block. Raises TransactionRefusedError."""
        name = txid(transaction)
        if transaction.raw_data.expiration < self.head.ms + BLOCK_MS:
            raise _expired()
        self._next = self._current_next() if self.pool else _NextBlock(self.moment(), [])
        at = self._next.at if self._next else self.moment()
        self._pending, receipt = self._execute(self.pending_world, at, transaction, is_new=True)
        self.pool[name] = transaction
        if self._next:
            self._next.receipts.append(receipt)

    def _current_next(self) -> _NextBlock | None:
        """Return the pool's results if the next block can still have their context, which saves executing it twice."""
        known = self._next
        if known and known.at.number == self.head.number + 1 and self.ms - known.at.ms < BLOCK_MS:
            return known
        return None

    def _execute(
        self, world: SandboxWorld, at: BlockMoment, transaction: Any, *, is_new: bool = False
    ) -> tuple[SandboxWorld, TransactionInfo]:
        """Check a transaction in java-tron's order, in which a duplicate comes last, and execute it."""
        raw = transaction.raw_data
        if len(raw.contract) != 1:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", "a transaction must have exactly one contract")
        signers = count_signers(world, transaction)
        if transaction.ByteSize() > TRANSACTION_BYTES_MAX:
            raise TransactionRefusedError("TOO_BIG_TRANSACTION_ERROR", "a transaction may have at most 500 KiB")
        number = self.head.number - (self.head.number - int.from_bytes(raw.ref_block_bytes, "big")) % REFERRED_MAX
        if number < 0 or self.block(number).id[8:16] != raw.ref_block_hash:
            raise TransactionRefusedError("TAPOS_ERROR", "Tapos check error.")
        if not self.head.ms < raw.expiration <= at.ms + DAY_MS:  # without timed mining the head may be old
            raise _expired()
        if is_new and (txid(transaction) in self.locations or txid(transaction) in self.pool):
            raise TransactionRefusedError("DUP_TRANSACTION_ERROR", "Dup transaction.")
        return execute(world, at, transaction, signers, is_new=is_new)

    def mine(self) -> SandboxBlock:
        """Mine the next block, with every valid transaction of the pool."""
        pool = [] if self.is_held else [transaction.SerializeToString().hex() for transaction in self.pool.values()]
        self._next = self._current_next() if pool else None
        self._do("block", (self._next.at if self._next else self.moment()).ms, pool)
        if not self.is_held:
            self.pool = {}
            self._pending = None
        return self.head

    def _rules(self, version: int) -> None:
        self._version = version

    def _begin(self, ms: int, height: int = 0) -> None:
        self._worlds.append(SandboxWorld(FAUCET_ADDRESS, ms))
        if not height:
            self._seal(0, ms, bytes(32))
            return
        # the mainnet's block 0 has no time, so here its parent makes each chain unique
        self._seal(0, 0, sha256(ms.to_bytes(8, "big")))
        self._empty_blocks(height, ms)

    def _block(self, ms: int, offered: list[str]) -> None:
        at = self.moment(ms)
        taken = [TRANSACTION.FromString(bytes.fromhex(text)) for text in offered]
        if self._next:
            world, receipts = self.pending_world, self._next.receipts
        else:
            world, taken, receipts = self._execute_all(at, taken)
        self._next = None
        self._worlds.append(world)
        placed = [receipt | {"blockNumber": at.number, "blockTimeStamp": ms} for receipt in receipts]
        self._seal(at.number, ms, self.head.id, taken, placed)

    def _execute_all(
        self, at: BlockMoment, offered: list[Any]
    ) -> tuple[SandboxWorld, list[Any], list[TransactionInfo]]:
        """Return the state after the valid ones of some transactions, those transactions, and their receipts."""
        world = self.world
        taken = list[Any]()
        receipts = list[TransactionInfo]()
        for transaction in offered:
            try:
                world, receipt = self._execute(world, at, transaction)
            except TransactionRefusedError:
                continue  # it has expired, or an earlier transaction invalidated it
            taken.append(transaction)
            receipts.append(receipt)
        return world, taken, receipts

    def skip(self, blocks: int) -> None:
        """Mine the pool, then add empty blocks three seconds apart, and advance the clock to the last of them."""
        if not 0 < blocks <= MAINNET_HEIGHT:
            raise ValueError(f"cannot skip {blocks} blocks: choose 1 to {MAINNET_HEIGHT}")
        if self.pool and not self.is_held:
            self.mine()
        self._do("skip", blocks, self.moment().ms + blocks * BLOCK_MS)

    def _skip(self, blocks: int, last_ms: int) -> None:
        self._ahead(blocks * BLOCK_MS)
        self._empty_blocks(blocks, last_ms)

    def _empty_blocks(self, blocks: int, last_ms: int) -> None:
        """Add empty blocks, of which only the solid one and those after it are stored."""
        last = self.head.number + blocks
        for back in reversed(range(min(blocks, self._lag + 1))):
            self._worlds.append(self.world)
            self._seal(last - back, last_ms - back * BLOCK_MS, _id_after(self.head, last - back - 1))

    def _seal(
        self,
        number: int,
        ms: int,
        parent: bytes,
        transactions: Sequence[Any] = (),
        receipts: Sequence[TransactionInfo] = (),
    ) -> None:
        names = [*map(txid, transactions)]
        self.locations.update({name: (number, at) for at, name in enumerate(names)})
        while len(names) > 1:
            pairs = [names[at : at + 2] for at in range(0, len(names), 2)]
            names = [sha256(b"".join(pair)) if len(pair) > 1 else pair[0] for pair in pairs]
        root = names[0] if names else bytes(32)
        header = HEADER(timestamp=ms, txTrieRoot=root, parentHash=parent, number=number, version=VERSION)
        header.witness_address = long(FAUCET_ADDRESS)
        name = number.to_bytes(8, "big") + sha256(header.SerializeToString())[8:]
        price = self.world.parameters["getEnergyFee"]
        self.blocks.append(SandboxBlock(number, name, ms, parent, root, tuple(transactions), tuple(receipts), price))

    def fork(self, blocks: int) -> None:
        """Simulate a fork by reverting the last blocks and their transactions. Raises ValueError for a final one."""
        if not 0 < blocks <= (most := self.head.number - self.solid.number):
            raise ValueError(f"cannot revert {blocks} blocks: only {most} are not solid yet")
        self._do("undo", blocks)

    def _undo(self, blocks: int) -> None:
        for _ in range(blocks):
            self._worlds.pop()
            for transaction in self.blocks.pop().transactions:
                del self.locations[txid(transaction)]
        self.pool = {}
        self._pending = None

    def warp(self, ms: int) -> None:
        """Advance the sandbox's clock and mine a block."""
        self._do("ahead", ms)
        self.mine()

    def _ahead(self, ms: int) -> None:
        self._ahead_ms += ms
        self._next = None

    def set_factor(self, contract: Address, factor: int) -> None:
        """Set the surcharge on a busy contract's energy cost, in units of 1/10,000. USDT's is at most 34,000."""
        self._do("factor", contract.hex(), factor)

    def _factor(self, contract: str, factor: int) -> None:
        self._changed_world().factors[bytes.fromhex(contract)] = factor

    def set_speed(self, steps_per_ms: int) -> None:
        """Set the speed of the block producer, which decides whether a call exceeds the CPU limit."""
        self._do("speed", steps_per_ms)

    def _speed(self, steps_per_ms: int) -> None:
        self._changed_world().steps_per_ms = steps_per_ms

    def set_parameter(self, name: str, value: int) -> None:
        """Change a chain parameter, as TRON's committee can. Raises ValueError."""
        if name not in self.world.parameters:
            raise ValueError(f"unknown chain parameter {name}: see getchainparameters")
        if value < (1 if name in {"getEnergyFee", "getTotalNetLimit", "getTotalEnergyCurrentLimit"} else 0):
            raise ValueError(f"{value} is too low for {name}")
        self._do("parameter", name, value)

    def _parameter(self, name: str, value: int) -> None:
        world = self._changed_world()
        world.parameters = {**world.parameters, name: value}

    def _changed_world(self) -> SandboxWorld:
        """Replace the newest state by a copy, and return it for a change outside any transaction."""
        self._worlds[-1] = self.world.copy()
        self._pending = None
        self._next = None
        return self.world


def _expired() -> TransactionRefusedError:
    return TransactionRefusedError("TRANSACTION_EXPIRATION_ERROR", "Transaction expired")


def _id_after(stored: SandboxBlock, number: int) -> bytes:
    """Return the ID of a stored block, or of one of the computed blocks that follow it."""
    if number == stored.number:
        return stored.id
    prefix = number.to_bytes(8, "big")
    return prefix + sha256(stored.id + prefix)[8:]


def _lines(file: int) -> list[bytes]:
    """Return a file's complete lines, and truncate an unfinished last line."""
    held = os.pread(file, os.fstat(file).st_size, 0)
    whole = held[: held.rfind(b"\n") + 1]
    os.truncate(file, len(whole))
    return whole.splitlines()
