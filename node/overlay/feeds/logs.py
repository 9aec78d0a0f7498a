"""A node's store of all authors' logs: validation, storage, expiry and announcements.

Every entry from gossip or anti-entropy passes through `check`, which has no side effects, and then `admit`. The stored
state depends only on the set of entries seen (see entries.py), unless a local limit is reached: the number of peer
directory authors, or disk space for indexes. These limits only reject new authors.

Time matters in two ways. An entry that expires beyond LIFETIME is ignored. Expired entries are deleted on the hour, so
that nodes with different clocks compare equal in between, but they are hidden from readers immediately. An author never
lowers its expiry, so a replaced entry always expires first and no tombstones are needed: appending an empty body
deletes. An index entry lives until its expiry, and the author advances its base before the oldest entry expires.

After a restore from backup, our next entry starts a new generation (own_log), which replaces the old one completely. A
restoring owner therefore first reads its log back from its peers and appends it as a snapshot.

Source: docs/internals/architecture.md.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.reasons import Acceptance
from consensus.signing import KeyPair, domain
from consensus.time_units import DAY_MS, HOUR_MS
from node.overlay import machine
from node.overlay.feeds.entries import (
    DOMAIN,
    LIFETIME,
    MARK,
    Chain,
    EntryParser,
    LogItem,
    LogName,
    bodies,
    decode_item,
    entry_parser,
    fork,
    merge,
    signed_parts,
)
from node.overlay.feeds.log_set import LogSet
from node.overlay.feeds.own_log import Append, AppendRefused, OwnLogWriter
from node.overlay.feeds.stored_log_set import StoredLogSet
from node.overlay.rows import RowAccess, RowKey, walk

TABLE: Final = "logs"
SWEEP: machine.TimerKey = ("logs", "sweep")

INDEX_SHARE: Final = 20
AUTHOR_BYTES: Final = 64 << 10
"""The minimum size charged per index, so that the disk limit also bounds the memory used for authors."""

_UNADMITTED = "author not admitted"
_UNWANTED = "not kept here"
_FULL = "no room"
_FORKS = "loses to its fork"


@dataclass(frozen=True, slots=True)
class LogsLimits:
    """One node's storage and admission limits for logs."""

    directory_authors: int = 10_000
    """New nodes beyond this number are not listed."""
    index_bytes: int = 128 << 20
    """Disk space always allowed for other owners' indexes. Beyond it they may use 1/INDEX_SHARE of the free space."""
    sweep_ms: int = HOUR_MS
    """Expired entries are deleted at multiples of this. It must be the same on all nodes."""
    slack_ms: int = DAY_MS
    """How far an author's clock may be ahead of ours before its expiry is considered beyond LIFETIME."""
    declined: int = 1024
    """How many entries from unadmitted authors are remembered, so that they are not resent in every exchange."""
    changes_window_ms: int = 600_000
    changes: int = 64
    """Entries accepted from gossip per author and window. This stops fork floods, and the latest arrives by sync."""
    snapshot_bytes: int = 1 << 20
    """The size of our own index log at which a snapshot is due."""


class ReadDirectory(NamedTuple):
    """Command: read an author's latest peer directory entry. The result is a LogEntry or None."""

    author: NodeId


class ReadLog(NamedTuple):
    """Command: read the stored part of a log. The result is LogBodies."""

    author: NodeId
    log: LogName


class Announce(NamedTuple):
    """Request to spread a new log entry: by gossip for the peer directory, by a sync for a session index."""

    topic: str
    data: bytes


class Learned(NamedTuple):
    """Event: a new log entry has been stored."""

    item: LogItem


class Forked(NamedTuple):
    """Event, once per author and log: two conflicting signed entries prove that the author forked the log."""

    author: NodeId
    log: LogName
    first: bytes
    second: bytes


class Unadmitted(NamedTuple):
    """Event, once per log entry: it was declined because this node does not accept its author."""

    peer: NodeId
    author: NodeId


class Outrun(NamedTuple):
    """Event: an unknown entry signed with our key has appeared, so we continue in a new generation."""

    log: LogName
    epoch: int


class SnapshotDue(NamedTuple):
    """Event: our own log has grown large enough to need a snapshot."""

    log: LogName
    size: int


class EntryCheck(NamedTuple):
    """The result of validating a log entry, with the reason if it is not ACCEPT."""

    acceptance: Acceptance
    chain: Chain = ()
    reason: str = ""


_NEVER: Final = Millis((1 << 64) - 1)

Out: TypeAlias = machine.Action | Announce
Records: TypeAlias = Iterable[tuple[tuple[int | str | bytes, ...], bytes]]


def _nobody(_author: NodeId) -> bool:
    return False


class Logs:
    """The signed logs that one node stores, its own and others'. `records` are its persisted rows, in any order."""

    def __init__(
        self,
        me: NodeId,
        keys: KeyPair,
        network: Network,
        verify: machine.Verify,
        admitted: Callable[[NodeId], bool],
        *,
        keeps: Callable[[NodeId], bool] = _nobody,
        limits: LogsLimits | None = None,
        records: Records = (),
        restored: bool = False,
        first_epoch: int = 0,
        open_entry: EntryParser | None = None,
        rows: RowAccess | None = None,
        has_room: Callable[[int], bool] = lambda _size: True,
    ) -> None:
        """Load the logs. With `rows`, records are read from there, and session indexes stay on disk until needed."""
        self.me = me
        self._rows = rows
        self._has_room = has_room
        self._prefix = domain(DOMAIN, network)
        self._verify = verify
        self._admitted = admitted
        self._keeps = keeps
        self._limits = limits or LogsLimits()
        self._open = open_entry or entry_parser(network)
        self.directory = LogSet()
        self.index = LogSet() if rows is None else StoredLogSet(rows, TABLE, self._open, network)
        self._pen = OwnLogWriter(me, keys, network, TABLE, first_epoch)
        self._forks: dict[tuple[LogName, NodeId], tuple[bytes, bytes]] = {}
        self._declined: dict[Digest, tuple[LogName, NodeId]] = {}
        self._changes: dict[NodeId, int] = {}
        self._window = 0
        self._sweep_at = 0
        self._unreadable = 0
        if rows is not None:
            kinds: list[RowKey] = [("entry", int(LogName.DIRECTORY)), ("fork",), ("own",)]
            records = [row for kind in kinds for row in walk(rows, TABLE, kind)]
        for key, value in records:
            self._load(key, value)
        self._resumed: list[machine.Persist] = []
        for log in LogName:
            self._resumed += self._pen.resume(log, self.shelf(log).chain(me), restored=restored)

    def shelf(self, log: LogName) -> LogSet:
        """Return the stored logs of one kind, for reading only."""
        return self.directory if log is LogName.DIRECTORY else self.index

    def is_wanted(self, log: LogName, author: NodeId) -> bool:
        """Return whether this node stores that author's log."""
        if author == self.me:
            return True
        return self._admitted(author) and (log is LogName.DIRECTORY or self._keeps(author))

    def next_epoch(self, log: LogName) -> int:
        """Return the generation of our next entry. If it is higher than the stored one, the entry replaces that log."""
        return self._pen.epoch(log)

    def expiry_after(self, now: Millis, log: LogName, life_ms: int) -> Millis:
        """Return the expiry for our next entry: after `life_ms`, or later if the clock has been set back."""
        return Millis(max(now + life_ms, self._pen.lowest_expiry(now, log)))

    @property
    def keeps_others(self) -> bool:
        """Whether this node stores any other owner's session index."""
        return self._keeps is not _nobody

    def fork_proof(self, log: LogName, author: NodeId) -> tuple[bytes, bytes] | None:
        """Return the two signed entries that prove an author's fork, or None."""
        return self._forks.get((log, author))

    def declined_marks(self, log: LogName, low: bytes, high: bytes | None) -> list[bytes]:
        """Return the short hashes of declined entries in an author range, forgetting those of authors now admitted."""
        marks: list[bytes] = []
        for digest, (name, author) in list(self._declined.items()) if self._declined else ():
            if self._admitted(author):
                del self._declined[digest]
            elif name is log and author >= low and (high is None or author < high):
                marks.append(digest[:MARK])
        return marks

    # Called by the parent

    def start(self, now: Millis) -> list[Out]:
        """Return the initial actions, deleting entries that expired while the node was offline."""
        out: list[Out] = [*self._resumed]
        if self._unreadable:
            out.append(machine.Noted(machine.Unreadable(self._unreadable)))
        return out + self._sweep(now, revising=True)

    def on_timer(self, now: Millis, key: machine.TimerKey) -> list[Out]:
        """Delete expired entries."""
        return self._sweep(now) if key == SWEEP else []

    def on_clock(self, _now: Millis, _delta: int) -> list[Out]:
        """Do nothing: `now` is monotonic, and every rule here tolerates an hour's difference."""
        return []

    def on_command(self, now: Millis, call: int, order: object) -> list[Out]:
        """Handle Append, ReadDirectory or ReadLog. Raises TypeError for any other command."""
        match order:
            case Append():
                return self._append(now, call, order)
            case ReadDirectory(author):
                chain = self.directory.chain(author)
                live = chain and chain[0].expiry > now
                return [machine.Finished(call, decode_item(chain[0]) if live else None)]
            case ReadLog(author, log):
                return [machine.Finished(call, bodies(self.shelf(log).chain(author), now))]
            case _:
                raise TypeError(f"{type(order).__name__} is not a log command")

    def on_gossip(self, now: Millis, author_peer: NodeId, data: bytes) -> tuple[Acceptance, list[Out]]:
        """Validate a gossip message on the "directory" topic. Return the verdict and any actions."""
        checked = self.check(now, data)
        if checked.acceptance is Acceptance.REJECT:
            return Acceptance.REJECT, [machine.Noted(machine.Rejected(author_peer, checked.reason))]
        if checked.acceptance is Acceptance.ACCEPT:
            author = checked.chain[0].author
            window = now // self._limits.changes_window_ms
            if window != self._window:
                self._window = window
                self._changes.clear()
            changes = self._changes.get(author, 0)
            if changes >= self._limits.changes:
                return Acceptance.IGNORE, []
            self._changes[author] = changes + 1
        return checked.acceptance, self.admit(author_peer, checked)

    def revise(self, now: Millis) -> list[Out]:
        """Delete the logs of authors that are no longer admitted. Call this when the registry changes."""
        return self._sweep(now, revising=True)

    # Admission

    def check(self, now: Millis, data: bytes) -> EntryCheck:
        """Validate a signed entry without side effects. The signature is checked last, because that is slow."""
        try:
            alone = self._open(data)
        except MalformedError as error:
            return EntryCheck(Acceptance.REJECT, (), f"malformed entry: {error}")
        item = alone[0]
        log = item.log
        author = item.author
        shelf = self.shelf(log)
        held = shelf.chain(author)
        acceptance = Acceptance.ACCEPT
        reason = ""
        if merge(held, alone) is held:
            if (log, author) in self._forks or fork(held, item) is None:
                return EntryCheck(Acceptance.IGNORE, alone, "known or replaced")
            acceptance = Acceptance.IGNORE
            reason = _FORKS
        if item.expiry <= now - now % self._limits.sweep_ms:
            return EntryCheck(Acceptance.IGNORE, alone, "expired")
        if item.expiry > now + LIFETIME + self._limits.slack_ms:
            # No penalty: either clock may be wrong, and a ban would outlast its correction.
            return EntryCheck(Acceptance.IGNORE, alone, "the expiry is too far in the future")
        if author != self.me:
            if not self._admitted(author):
                return EntryCheck(Acceptance.IGNORE, alone, _UNADMITTED)
            if log is LogName.INDEX and not self._keeps(author):
                return EntryCheck(Acceptance.IGNORE, alone, _UNWANTED)
            if self._full(log, held):
                return EntryCheck(Acceptance.IGNORE, alone, _FULL)
        signature, body = signed_parts(item)
        if not self._verify(author, signature, self._prefix + body):
            return EntryCheck(Acceptance.REJECT, alone, "the entry's signature is invalid")
        return EntryCheck(acceptance, alone, reason)

    def admit(self, peer: NodeId, checked: EntryCheck) -> list[Out]:
        """Store an entry that passed `check`. Entries that were checked together still take effect in order."""
        if checked.acceptance is not Acceptance.ACCEPT and checked.reason is not _FORKS:
            return self._decline(peer, checked.chain[0]) if checked.reason is _UNADMITTED else []
        item = checked.chain[0]
        shelf = self.shelf(item.log)
        held = shelf.chain(item.author)
        if item.author != self.me and self._full(item.log, held):
            return []
        rival = fork(held, item)
        out = self._flag(rival, item) if rival is not None else []
        out += self._take(shelf, held, checked.chain)
        if item.author == self.me and (moved := self._pen.on_own_entry(item, rival=rival is not None)):
            out += [moved, machine.Noted(Outrun(item.log, self._pen.epoch(item.log)))]
        return out

    def _full(self, log: LogName, held: Chain) -> bool:
        if held:
            return False
        if log is LogName.DIRECTORY:
            return len(self.directory.authors) >= self._limits.directory_authors
        taken = max(self.index.size, len(self.index.authors) * AUTHOR_BYTES)
        return taken >= self._limits.index_bytes and not self._has_room(taken * INDEX_SHARE)

    def _store(self, item: LogItem, value: bytes | None) -> list[Out]:
        """Write an entry's row, or delete it if `value` is None."""
        if self._rows is None or item.log is not LogName.INDEX:
            return [machine.Persist(TABLE, _key(item), value)]
        return [*self._rows.put(TABLE, _key(item), value)]

    def _decline(self, peer: NodeId, item: LogItem) -> list[Out]:
        if item.digest in self._declined:
            return []
        if len(self._declined) >= self._limits.declined:
            del self._declined[next(iter(self._declined))]
        self._declined[item.digest] = (item.log, item.author)
        return [machine.Noted(Unadmitted(peer, item.author))]

    def _flag(self, rival: LogItem, item: LogItem) -> list[Out]:
        key = (item.log, item.author)
        if key in self._forks:
            return []
        self._forks[key] = (rival.raw, item.raw)
        proof = encode([rival.raw, item.raw])
        fact = Forked(item.author, item.log, rival.raw, item.raw)
        return [machine.Persist(TABLE, ("fork", int(item.log), item.author), proof), machine.Noted(fact)]

    def _take(self, shelf: LogSet, held: Chain, alone: Chain) -> list[Out]:
        merged = merge(held, alone)
        if merged is held:
            return []
        item = alone[0]
        shelf.put(merged, item.author)
        out = self._store(item, item.raw)
        if item.log is LogName.INDEX and len(merged) != len(held) + 1:
            kept = {left.seq for left in merged}
            out += [write for gone in held if gone.seq not in kept for write in self._store(gone, None)]
        out.append(machine.Noted(Learned(item)))
        return out + self._schedule(item.expiry)

    # Expiry

    def _schedule(self, expiry: Millis) -> list[Out]:
        step = self._limits.sweep_ms
        at = -(-expiry // step) * step
        if self._sweep_at and at >= self._sweep_at:
            return []
        self._sweep_at = at
        return [machine.SetTimer(SWEEP, Millis(at))]

    def _sweep(self, now: Millis, *, revising: bool = False) -> list[Out]:
        tick = now - now % self._limits.sweep_ms
        out: list[Out] = []
        earliest = _NEVER
        for log in LogName:
            shelf = self.shelf(log)
            strangers = (
                [author for author in shelf.authors if author != self.me and not self._admitted(author)]
                if revising
                else []
            )
            for author in strangers:
                out += self._forget(shelf, log, author, _NEVER)
            soonest = shelf.earliest_expiries()
            if min(soonest, default=_NEVER) <= tick:
                due = [author for author, first in zip(shelf.authors, soonest, strict=True) if first <= tick]
                for author in due:
                    out += self._forget(shelf, log, author, tick)
                soonest = shelf.earliest_expiries()
            earliest = min([earliest, *soonest])
        self._sweep_at = 0
        return out if earliest == _NEVER else out + self._schedule(earliest)

    def _forget(self, shelf: LogSet, log: LogName, author: NodeId, tick: int) -> list[Out]:
        chain = shelf.chain(author)
        left = tuple(item for item in chain if item.expiry > tick)
        shelf.put(left, author)
        out = [write for item in chain if item.expiry <= tick for write in self._store(item, None)]
        if not left and (log, author) in self._forks:
            del self._forks[log, author]
            out.append(machine.Persist(TABLE, ("fork", int(log), author), None))
        return out

    # Our own entries

    def _append(self, now: Millis, call: int, order: Append) -> list[Out]:
        log = order.log
        shelf = self.shelf(log)
        if reason := self._pen.refusal(now, shelf.chain(self.me), order):
            return [machine.Finished(call, AppendRefused(reason))]
        out: list[Out] = []
        notices: list[Out] = []
        entries, position = self._pen.write(shelf.chain(self.me), order)
        for data in entries:
            alone = self._open(data)
            out += self._take(shelf, shelf.chain(self.me), alone)
            notices.append(Announce(log.name.lower(), data))
        out.append(self._pen.move(log, position))
        size = sum([len(item.raw) for item in shelf.chain(self.me)])
        if log is LogName.INDEX and size > self._limits.snapshot_bytes:
            notices.append(machine.Noted(SnapshotDue(log, size)))
        return [*out, *notices, machine.Finished(call, position.previous)]

    # Loading from the store

    def _load(self, key: tuple[int | str | bytes, ...], value: bytes) -> None:
        try:
            match key:
                case ("entry", int(), bytes(), int()):
                    alone = self._open(value)
                    shelf = self.shelf(alone[0].log)
                    shelf.put(merge(shelf.chain(alone[0].author), alone), alone[0].author)
                case ("fork", int(number), bytes(author)):
                    self._forks[LogName(number), NodeId(author)] = _pair(value)
                case ("own", int(number)):
                    self._pen.load(LogName(number), value)
                case _:
                    self._unreadable += 1
        except (ValueError, MalformedError):
            self._unreadable += 1


def _key(item: LogItem) -> tuple[str | int | bytes, ...]:
    """Return an entry's row key: one per author for the peer directory, one per entry for a session index."""
    return ("entry", int(item.log), item.author, item.seq if item.log is LogName.INDEX else 0)


def _pair(value: bytes) -> tuple[bytes, bytes]:
    match decode(value):
        case [bytes(first), bytes(second)]:
            return first, second
        case _:
            raise MalformedError("the stored proof of a forked log does not consist of two entries")
