"""Entries of per-author logs: their canonical encoding and their merge rule.

    SignedEntry { entry: LogEntry { author, log, epoch, seq, base, part, rest, previous, expiry, body }, signature }

An author numbers its entries by generation (the field `epoch`) and `seq`. `base` is the seq from which the log is
self-contained, and everything before it is discarded. A snapshot is an entry that is its own base, and a peer directory
log consists only of snapshots. The quota needs no counting: an entry that violates seq < base + WINDOW is invalid on
its own, whatever the arrival order. A long body is split over several entries, with `part` counting up from 0 and
`rest` counting down to 0.

**Merge rule.** A node's copy of a log depends only on the set of entries it has received. It keeps the highest
generation, from the highest base onwards. Among entries with the same seq it keeps the one with the highest base, and
then the lowest hash. This is a join (commutative, associative and idempotent). The base must be compared before the
hash, or a fork with a lower base could displace the entry that caused others to be discarded. `previous` is used only
to prove forks, because any decision based on it would depend on arrival order.

Source: docs/internals/architecture.md.
"""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, ClassVar, Final, NamedTuple, TypeAlias

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.records import Between, Most, Size, pack, unpack
from consensus.signing import KeyPair, domain
from consensus.time_units import DAY_MS

DOMAIN: Final = "entry"
"""The domain in which entries are signed and hashed."""

DIRECTORY_BODY_MAX: Final = 512
"""The size limit for a peer directory entry's body. With 10,000 nodes the directory is 8 MB."""

BODY_MAX: Final = 4096
"""The size limit for an index entry's body. Longer bodies are split."""

WINDOW: Final = 512
"""The maximum entries from an index log's base onwards: a snapshot of ≤ 1 MiB plus as much again in updates."""

PARTS_MAX: Final = 256
"""The maximum entries per body, which gives 1 MiB."""

LIFETIME: Final = 400 * DAY_MS
"""The maximum lifetime of an entry, in ms. It is not configurable, because nodes that differ would not converge."""

ENTRY_BYTES_MAX: Final = BODY_MAX + 512
"""The size limit for a signed entry: its body plus at most 301 bytes."""

MARK: Final = 16
"""The length of the truncated hashes ("marks") that nodes compare. Finding a collision takes 2⁶⁴ hashes."""

_COUNT_MAX: Final = (1 << 62) - 1


class LogName(IntEnum):
    """The kinds of signed log that each node writes: its peer directory entry and its session index."""

    DIRECTORY = 1
    """The node's advert. Only the latest entry matters, and every node stores it."""
    INDEX = 2
    """Encrypted, append-only updates to an owner's session index, which some nodes store for the owner."""


@dataclass(frozen=True, slots=True)
class LogEntry:
    """An entry in one of a node's signed logs. The module docstring explains the fields."""

    VERSION: ClassVar = 1
    author: Annotated[NodeId, Size(32)]
    log: LogName
    epoch: Annotated[int, Between(0, _COUNT_MAX)]
    """The log's generation. The author raises it if it may have lost entries, as after restoring a backup."""
    seq: Annotated[int, Between(0, _COUNT_MAX)]
    base: Annotated[int, Between(0, _COUNT_MAX)]
    part: Annotated[int, Between(0, PARTS_MAX - 1)]
    rest: Annotated[int, Between(0, PARTS_MAX - 1)]
    previous: Annotated[Digest, Size(32)]
    """The hash of the author's previous entry, or zeros for the first."""
    expiry: Millis
    body: Annotated[bytes, Most(BODY_MAX)]


@dataclass(frozen=True, slots=True)
class SignedEntry:
    """An encoded LogEntry and its author's signature in the domain "entry"."""

    VERSION: ClassVar = 1
    entry: Annotated[bytes, Most(ENTRY_BYTES_MAX)]
    signature: Annotated[bytes, Size(64)]


class LogItem(NamedTuple):
    """A well-formed entry in memory: the fields needed for merging, the raw bytes and their 32-byte digest."""

    digest: Digest
    author: NodeId
    log: LogName
    epoch: int
    seq: int
    base: int
    previous: Digest
    expiry: Millis
    raw: bytes


class LogBodies(NamedTuple):
    """The reassembled contents of a log in order, snapshot first. `gapless` means no entry is missing or expired."""

    bodies: tuple[bytes, ...]
    gapless: bool


Chain: TypeAlias = tuple[LogItem, ...]
"""The stored entries of one author's log, ordered by seq and all from one generation."""

EntryParser: TypeAlias = Callable[[bytes], Chain]
"""Parses a signed entry into a one-item chain without checking the signature. Raises MalformedError.

The peer directory stores a one-item chain per author. If many nodes in one process share a memoised parser
(`functools.lru_cache`), each row therefore costs only pointers.
"""


def entry_parser(network: Network) -> EntryParser:
    """Return a function that parses the signed log entries of a network."""
    prefix = domain(DOMAIN, network)

    def open_entry(data: bytes) -> Chain:
        if len(data) > ENTRY_BYTES_MAX:
            raise MalformedError(f"a log entry of {len(data)} bytes exceeds the limit of {ENTRY_BYTES_MAX}")
        entry = unpack(LogEntry, unpack(SignedEntry, data).entry)
        check_form(entry)
        digest = Digest(blake3(prefix + data).digest())
        author = entry.author
        log = entry.log
        epoch = entry.epoch
        seq = entry.seq
        base = entry.base
        return (LogItem(digest, author, log, epoch, seq, base, entry.previous, entry.expiry, data),)

    return open_entry


def entry_digest(network: Network, data: bytes) -> Digest:
    """Return the BLAKE3 hash of a signed entry, including its signature, as used in `previous` and in roots."""
    return Digest(blake3(domain(DOMAIN, network) + data).digest())


def check_form(entry: LogEntry) -> None:
    """Raise MalformedError if an entry breaks the stateless rules of its log."""
    if entry.log is LogName.DIRECTORY:
        if entry.base != entry.seq or entry.part or entry.rest:
            raise MalformedError("a peer directory entry must replace all earlier ones and cannot be split into parts")
        if len(entry.body) > DIRECTORY_BODY_MAX:
            raise MalformedError(f"a peer directory entry's body is limited to {DIRECTORY_BODY_MAX} bytes")
    elif not entry.base <= entry.seq < entry.base + WINDOW:
        raise MalformedError(f"a log entry's number must be among the {WINDOW} that start at the log's last snapshot")


def sign_entry(entry: LogEntry, keys: KeyPair, network: Network) -> bytes:
    """Sign and encode an entry. Raises MalformedError if it is invalid."""
    check_form(entry)
    body = pack(entry)
    return pack(SignedEntry(body, keys.sign(DOMAIN, network, body)))


def signed_parts(item: LogItem) -> tuple[bytes, bytes]:
    """Return a log entry's signature and the signed bytes, without the domain prefix.

    Slicing by position costs a tenth of decoding again. It is safe because the encoding is canonical: map of 3 ‖ "v" 1
    ‖ "entry" head bytes ‖ "signature" head bytes, where the entry is over 100 bytes and so has a 2- or 3-byte head.
    """
    raw = item.raw
    return raw[-64:], raw[12 if raw[10] == 0x58 else 13 : -76]


def decode_item(item: LogItem) -> LogEntry:
    """Decode all fields of a log entry, including its body."""
    return unpack(LogEntry, unpack(SignedEntry, item.raw).entry)


def floor(chain: Chain) -> int:
    """Return the sequence number from which a non-empty log is self-contained. Earlier entries are obsolete."""
    return chain[0].base if len(chain) == 1 else max(item.base for item in chain)


def find(chain: Chain, seq: int) -> LogItem | None:
    """Return the log entry with this sequence number, or None."""
    at = bisect_left(chain, seq, key=_seq)
    return chain[at] if at < len(chain) and chain[at].seq == seq else None


def merge(chain: Chain, alone: Chain) -> Chain:
    """Merge one entry (`alone`) into an author's stored entries. Return the same object if nothing changes."""
    item = alone[0]
    if not chain or item.epoch > chain[0].epoch:
        return alone
    if item.epoch < chain[0].epoch:
        return chain
    cut = floor(chain)
    if item.seq < cut:
        return chain
    at = bisect_left(chain, item.seq, key=_seq)
    taken = at < len(chain) and chain[at].seq == item.seq
    if taken and not _beats(item, chain[at]):
        return chain
    below = chain[:at] if item.base <= cut else chain[bisect_left(chain, item.base, key=_seq) : at]
    above = chain[at + taken :]
    return (*below, item, *above) if below or above else alone


def fork(chain: Chain, item: LogItem) -> LogItem | None:
    """Return a stored entry that conflicts with `item`, proving that the author forked the log, or None."""
    if not chain or item.epoch != chain[0].epoch:
        return None
    rival = find(chain, item.seq)
    if rival is not None:
        return rival if rival.digest != item.digest else None
    before = find(chain, item.seq - 1)
    if before is not None and before.digest != item.previous:
        return before
    after = find(chain, item.seq + 1)
    if after is not None and after.previous != item.digest:
        return after
    return None


def bodies(chain: Chain, now: Millis) -> LogBodies:
    """Reassemble a log's contents, which may be split over several entries, omitting those expired at `now`."""
    whole: list[bytes] = []
    parts: list[bytes] = []
    gapless = True
    expected = floor(chain) if chain else 0
    for item in chain:
        entry = decode_item(item)
        if item.seq != expected or item.expiry <= now:
            gapless = False
            parts = []
        expected = item.seq + 1
        if item.expiry <= now or entry.part != len(parts):
            parts = []
            continue
        parts.append(entry.body)
        if entry.rest == 0:
            whole.append(b"".join(parts))
            parts = []
    return LogBodies(tuple(whole), gapless and not parts)


def mark(chain: Chain) -> bytes:
    """Return the 16-byte fingerprint by which nodes compare their copies of a log."""
    if len(chain) == 1:
        return chain[0].digest[:MARK]
    return blake3(b"".join([item.digest for item in chain])).digest()[:MARK]


def _seq(item: LogItem) -> int:
    return item.seq


def _beats(item: LogItem, rival: LogItem) -> bool:
    if item.base != rival.base:
        return item.base > rival.base
    return item.digest < rival.digest
