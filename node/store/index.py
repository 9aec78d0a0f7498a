"""The owner's session index: a CRDT of session annotations, merged in any order and encrypted outside the process.

    body = 02 ‖ key id 8 ‖ nonce 24 ‖ XChaCha20-Poly1305(key, nonce, plain, ad = label ‖ head)
    plain = CBOR [heads, covers, Yjs update]
    key id ‖ key ‖ nonce key = Expand(Extract(label, master key), label)
    nonce = BLAKE3-keyed(nonce key, plain)

A body is one transaction of one device, or the whole document. Untrusted peers store bodies for the owner and cannot
read them. Yjs updates are not authenticated (a fifth of 20,000 mutated ones were accepted), so only updates sealed
under one of the owner's master keys reach pycrdt. A body names its key by a derived ID, so older bodies still decrypt
after a rotation.

Bodies arrive in any order and are merged in causal order. Each names, by 8 bytes of BLAKE3, the `heads` that its device
had merged, and waits until those are present. A whole document names everything that it `covers` and waits for nothing.
Without this ordering, Yjs and yrs lose map keys when an update precedes its dependencies (yjs #461, y-crdt #413). With
pycrdt 0.14.13 that happened in 6 % of 20,000 random histories, and in none of 40,000 with causal order.

Each Index instance writes under a new client ID, which costs about 15 bytes. A persistent ID would produce two
conflicting histories after a disk is restored from a backup.

    root        key          value (canonical CBOR)
    labels      session      text                 of concurrent labels, any one wins
    started     session      ms
    dossiers    session      opaque bytes         Whereabouts (index_entry.py), which its recorder writes
    notes       session/id   [ms, text]           concurrent notes are all kept
                             [ms, text, "label"]  a paired device's copy of a label, shown only if another label wins
    holds       session/id   [ms, reason]         a release removes the holds that its device knew of
    bookmarks   session/id   [position, ms, author, text]
    released    session/id   [ms, reason, ms, actor, reason]   a former hold and its release
    deletions   session      opaque bytes         signed; removed only if it is not the owner's
    devices     node         [ms, name, offer]    the pairing offer is optional (node/wallet/pairing)

The roots are flat, because if two devices concurrently created a nested map for a session, only one would survive.
Holds are a set, so that a hold survives the concurrent release of an older one. See docs/internals/architecture.md.

A deletion removes the label, notes, bookmarks and released holds. Yjs then keeps their keys, but not their values.
"""

import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, NewType, TypeAlias

from blake3 import blake3

from consensus.encoding import MalformedError, Value, decode, encode
from consensus.ids import Millis, NodeId, SessionId
from node.exits import ErrorId, IdentifiedError
from node.store.index_entry import KEY_ID_BYTES, Bookmark, ReleasedHold, derive_key
from node.store.index_entry import LABEL as LABEL  # noqa: PLC0414 - released under this module
from node.store.index_entry import IndexEntry as IndexEntry  # noqa: PLC0414
from node.store.index_entry import Remark as Remark  # noqa: PLC0414
from node.text.ordinary_text import validate_text
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

if TYPE_CHECKING:
    from pycrdt import Map, MapEvent, TransactionEvent

KIND: Final = b"\x02"
TEXT_MAX: Final = 2000
"""The maximum number of characters in a label, a note or a reason."""
BOOKMARKS_MAX: Final = 200
DOSSIER_BYTES_MAX: Final = 2048
DELETION_BYTES_MAX: Final = 4096
NAME_MAX: Final = 64
ID_BYTES: Final = 32
_NAME: Final = 8
_HEAD: Final = len(KIND) + KEY_ID_BYTES
_ROOTS: Final = ("labels", "started", "dossiers", "notes", "holds", "devices", "deletions", "bookmarks", "released")

Body = NewType("Body", bytes)
_LABEL_COPY: Final = "label"
_REMARKS: Final = ("notes", "holds")
_SETS: Final = (*_REMARKS, "bookmarks", "released")
"""The roots with any number of keys per session."""
_TEXT_KEY: Final = re.compile(rb"(?s)(?:\x06labels|\x05notes|\x05holds|\x09bookmarks|\x08released).([0-9a-f]{64})")
_OTHER_KEY: Final = re.compile(rb"\x07started|\x08dossiers|\x07devices|\x09deletions")
"""A Yjs update has the root and the key, each after its length, of every item that does not overwrite another."""
_Values: TypeAlias = "Map[bytes]"


class Device(NamedTuple):
    """One of the owner's devices. `offer` is empty for a device that was not added by pairing."""

    at: Millis
    node: NodeId
    name: str
    offer: bytes = b""


class HoldRelease(NamedTuple):
    """When, by whom and why legal holds are released."""

    at: Millis
    actor: str
    reason: str


class _DeletedSessionError(IdentifiedError, ValueError):
    """An edit concerns a deleted session."""


class Index:
    """One device's replica of the index. An edit returns the body to send to the others, or None if nothing changed."""

    def __init__(
        self, masters: Sequence[bytes], client: int | None = None, one_use: Callable[[], bytes] = lambda: os.urandom(8)
    ) -> None:
        from pycrdt import Doc, Map  # an idle daemon reads only the view, and saves the memory

        self._keys = dict(derive_key(master) for master in masters)
        self._newest = derive_key(masters[-1])
        self._one_use = one_use
        self._doc = Doc[_Values](client_id=int.from_bytes(os.urandom(6), "big") if client is None else client)
        self._roots: dict[str, _Values] = {name: self._doc.get(name, type=Map) for name in _ROOTS}
        self._updates: list[bytes] = []
        self._merged = dict[bytes, None]()
        self._heads = dict[bytes, None]()
        self._waiting: dict[bytes, _BodyContent] = {}
        self._blocked: dict[bytes, list[bytes]] = {}
        """The waiting bodies, by one body that each of them still needs."""
        self._changed = dict[SessionId, None]()
        self._remarks: dict[tuple[str, SessionId], dict[str, None]] = {}
        """The keys of each session's notes, holds and bookmarks, including removed ones."""
        self._key_events = 0
        self.opaque_merges = 0
        """The number of merged updates that may hold overruled values, which `take_changed` does not show."""
        self._observed = [
            self._doc.observe(self._note_update),
            *(root.observe(partial(self._note_keys, name)) for name, root in self._roots.items() if name != "devices"),
        ]

    def _note_keys(self, root: str, event: "MapEvent") -> None:
        for key in event.keys:  # type: ignore[attr-defined]
            self._key_events += 1
            parts = _parse_key(key, 2 if root in _SETS else 1)
            if parts is not None:
                self._changed[SessionId(parts[0])] = None
                if root in _SETS:
                    self._remarks.setdefault((root, SessionId(parts[0])), {})[key] = None

    def take_changed(self) -> list[SessionId]:
        """Return the sessions whose entries may have changed since the last call."""
        changed = [*self._changed]
        self._changed = {}
        return changed

    def _note_update(self, event: "TransactionEvent") -> None:
        self._updates.append(bytes(event.update))

    # Merging

    def merge(self, body: bytes) -> bool:
        """Merge an encrypted update, once its dependencies have arrived. Return False for another kind or unknown key.

        Raises MalformedError for a body that the owner's devices did not seal, or that was modified.
        """
        if body[:1] != KIND:
            return False
        name = body_name(body)
        if name in self._merged or name in self._waiting:
            return True
        said = self._open(body)
        if said is None:
            return False
        self._waiting[name] = said
        candidates = [name]
        while candidates:
            candidate = candidates.pop()
            if candidate not in self._waiting:
                continue
            said = self._waiting[candidate]
            missing = None if said.covers is not None else min(self._unmerged(said.heads), default=None)
            if missing is not None:
                self._blocked.setdefault(missing, []).append(candidate)
                continue
            self._merge(candidate, self._waiting.pop(candidate))
            for merged in (candidate, *sorted(said.covers or ())):
                candidates += self._blocked.pop(merged, ())
        return True

    def _open(self, body: bytes) -> "_BodyContent | None":
        head = body[:_HEAD]
        if len(body) < _HEAD + RecordKey.OVERHEAD:
            raise MalformedError("a session index update is truncated")
        key = self._keys.get(head[1:])
        try:
            return None if key is None else _BodyContent.read(key.open(body[_HEAD:], LABEL + head))
        except ChunkAuthenticationError:
            raise MalformedError("a session index update was modified") from None

    def is_redundant(self, body: bytes) -> bool:
        """Return whether an update was received before, or is a full copy of the index with nothing new."""
        if body_name(body) in self._merged or body_name(body) in self._waiting:
            return True
        try:
            said = self._open(body)
        except MalformedError:
            return False
        return said is not None and said.covers is not None and not self._unmerged(said.heads)

    def _merge(self, name: bytes, said: "_BodyContent") -> None:
        events = self._key_events
        try:
            self._doc.apply_update(said.update)
        except ValueError as error:
            raise MalformedError(f"a session index update cannot be read by this version: {error}") from error
        self.opaque_merges += said.covers is not None or events == self._key_events
        if said.covers is not None:
            left = [head for head in self._heads if head not in said.covers or head in said.heads]
            self._heads = dict.fromkeys([*left, *sorted(self._unmerged(said.heads))])
            self._merged |= dict.fromkeys(sorted(said.covers))
            self._merged[name] = None
        else:
            self._follow(name, said.heads)

    def _unmerged(self, names: frozenset[bytes]) -> list[bytes]:
        return [name for name in names if name not in self._merged]

    def _follow(self, name: bytes, heads: frozenset[bytes]) -> None:
        for head in heads:
            self._heads.pop(head, None)
        self._merged[name] = self._heads[name] = None

    def is_merged(self, body: bytes) -> bool:
        """Return whether an update has been merged. One that is waiting for its dependencies has not."""
        return body_name(body) in self._merged

    def is_waiting(self, body: bytes) -> bool:
        """Return whether an update has been received, and is waiting for its dependencies."""
        return bool(self._waiting) and body_name(body) in self._waiting

    @property
    def waiting(self) -> int:
        """The number of updates that cannot be merged until earlier ones arrive."""
        return len(self._waiting)

    # Erasure

    def covers(self, body: bytes) -> bool:
        """Return whether the whole document has every change in a body, so that it can replace the body."""
        return body[:1] == KIND and body_name(body) not in self._waiting and self.is_redundant(body)

    def is_whole(self, body: bytes) -> bool:
        """Return whether a covered body is a whole document."""
        content = self._open(body)
        return content is not None and content.covers is not None

    def may_reveal(self, body: bytes, sessions: Collection[SessionId]) -> bool:
        """Return whether a covered body may contain text about one of the sessions."""
        content = self._open(body)
        if content is None or content.update.startswith(b"\0"):  # it only removes items
            return False
        named = _annotated(content.update)
        if content.covers is None and not named:
            return not _OTHER_KEY.search(content.update)  # a changed label does not name its session
        wanted = {session.hex() for session in named if session in sessions}
        if content.covers is None or not wanted:
            return bool(wanted)
        from pycrdt import Doc, Map  # as in __init__

        document = Doc[_Values]()
        document.apply_update(content.update)
        roots = [document.get(root, type=Map).keys() for root in ("labels", *_SETS)]
        return any(key.partition("/")[0] in wanted for root in roots for key in root)

    def erased_sessions(self) -> set[SessionId]:
        """Return the deleted sessions that were ever annotated and are not on hold. This reads the whole document."""
        return {
            session
            for session in _annotated(self._doc.get_update())
            if session.hex() in self._roots["deletions"] and not self._is_held(session)
        }

    def erase_deleted(self) -> Body | None:
        """Remove the annotations that deleted sessions still have, from a concurrent edit or an earlier release."""
        sessions = self.erased_sessions()
        with self._transaction() as said:
            for session in sessions:
                self._remove_annotations(session)
        return said()

    def discard(self, sessions: Iterable[SessionId]) -> None:
        """Remove annotations and holds without an update, from an old copy of an index that has removed them since."""
        with self._doc.transaction():
            for session in sessions:
                self._remove_annotations(session)

    def _is_held(self, session: SessionId) -> bool:
        return any(key in self._roots["holds"] for key in self._remarks.get(("holds", session), ()))

    def _remove_annotations(self, session: SessionId) -> None:
        self._put("labels", session.hex(), None)
        for root in _SETS:
            for key in self._remarks.get((root, session), ()):
                self._put(root, key, None)

    # Queries

    def entries(self) -> dict[SessionId, IndexEntry]:
        """Return the entries of all sessions, ordered by ID. Data in a newer, unknown format is omitted."""
        keys = (
            _parse_key(key, 2 if root in _SETS else 1)
            for root in _ROOTS
            if root != "devices"
            for key in self._keys_of(root)
        )
        entries = map(self.entry, sorted({SessionId(parts[0]) for parts in keys if parts is not None}))
        return {entry.session: entry for entry in entries if entry is not None}

    def entry(self, session: SessionId) -> IndexEntry | None:
        """Return the entry of one session, or None."""
        fields: dict[str, object] = {}
        single = (("labels", "label", str), ("started", "started", int), ("dossiers", "dossier", bytes))
        for root, name, kind in (*single, ("deletions", "deletion", bytes)):
            if type(value := self._value(root, session.hex())) is kind:
                fields[name] = value
        for root in _REMARKS:
            keys = self._remarks.get((root, session), ())
            remarks = [(one.at, key, one.text) for key in keys if (one := self._remark(root, session, key))]
            if remarks:
                fields[root] = tuple([Remark(Millis(at), text) for at, _, text in sorted(remarks)])
        # A released version deletes a session without removing its bookmarks.
        if "deletion" not in fields and (bookmarks := self._bookmarks(session)):
            fields["bookmarks"] = bookmarks
        values = (self._value("released", key) for key in self._remarks.get(("released", session), ()))
        if released := sorted(filter(None, map(ReleasedHold.read, values))):
            fields["released_holds"] = tuple(released)
        return IndexEntry(session, **fields) if fields else None  # type: ignore[arg-type]

    def _remark(self, root: str, session: SessionId, key: str) -> Remark | None:
        match self._value(root, key):
            case [int(at), str(text)]:
                return Remark(Millis(at), text)
            case [int(at), str(text), kind] if kind == _LABEL_COPY and text != self._value("labels", session.hex()):
                return Remark(Millis(at), f"Another label, from an edit on two devices at once: {text}")
            case _:
                return None

    def _bookmarks(self, session: SessionId) -> tuple[Bookmark, ...]:
        bookmarks = []
        for key in self._remarks.get(("bookmarks", session), ()):
            match _parse_key(key, 2), self._value("bookmarks", key):
                case [_, bytes(name)], [int(position), int(at), str(author), str(text)]:
                    bookmarks.append(Bookmark(position, Millis(at), name, author, text))
                case _:
                    pass
        return tuple(sorted(bookmarks))

    def _keys_of(self, root: str) -> Iterable[str]:
        return self._roots[root].keys()

    def _value(self, root: str, key: str) -> Value:
        stored = self._roots[root].get(key)
        try:
            return None if stored is None else decode(bytes(stored))
        except (ValueError, MalformedError):
            return None

    def devices(self) -> list[Device]:
        """Return the owner's devices in the order in which they were added; empty if none was ever paired."""
        devices = []
        for key in self._keys_of("devices"):
            match _parse_key(key, 1), self._value("devices", key):
                case [bytes(node)], [int(at), str(name)]:
                    devices.append(Device(Millis(at), NodeId(node), name))
                case [bytes(node)], [int(at), str(name), bytes(offer)]:
                    devices.append(Device(Millis(at), NodeId(node), name, offer))
                case _:
                    pass
        return sorted(devices)

    # Edits

    def whole(self, *, as_merged: bool = False) -> Body:
        """Return the whole merged index as one encrypted update.

        With `as_merged` that body counts as merged, so the next whole document replaces it.
        """
        body = self._seal(_BodyContent(frozenset(self._heads), frozenset(self._merged), self._doc.get_update()))
        if as_merged:
            self._merged[body_name(body)] = None
        return body

    def label(self, session: SessionId, text: str, at: Millis | None = None) -> Body | None:
        """Set a session's label, or remove it with an empty text. Raises ValueError for a text that is too long.

        With `at`, the label becomes a note of that time if another device's concurrent label wins.
        """
        text, former = validate_text(text, most=TEXT_MAX), self._value("labels", session.hex())
        if text == (former or ""):
            return None
        with self._transaction() as said:
            for key in self._remarks.get(("notes", session), ()):
                if isinstance(note := self._value("notes", key), list) and note[1:] == [former, _LABEL_COPY]:
                    self._put("notes", key, None)
            self._put("labels", session.hex(), text or None)
            if text and at is not None and len(self._roots["devices"]):
                self._put("notes", self._fresh(session), [int(at), text, _LABEL_COPY])
        return said()

    def start(self, session: SessionId, started: Millis, dossier: bytes | None = None) -> Body | None:
        """Record a session's start time and its whereabouts. Raises ValueError if those exceed 2 KiB."""
        if dossier is not None and len(dossier) > DOSSIER_BYTES_MAX:
            raise ValueError(f"the whereabouts of a session have at most {DOSSIER_BYTES_MAX} bytes")
        with self._transaction() as said:
            self._put("started", session.hex(), int(started))
            if dossier is not None:
                self._put("dossiers", session.hex(), dossier)
        return said()

    def note(self, session: SessionId, at: Millis, text: str) -> Body | None:
        """Add a note; raises ValueError for a text that is too long or empty."""
        return self._set("notes", self._fresh(session), [int(at), validate_text(text, least=1, most=TEXT_MAX)])

    def remove_note(self, session: SessionId, note: Remark) -> Body | None:
        """Remove one note with this time and text, if there is any."""
        for key in self._remarks.get(("notes", session), ()):
            if self._remark("notes", session, key) == note:
                return self._set("notes", key, None)
        return None

    def hold(self, session: SessionId, at: Millis, reason: str) -> Body | None:
        """Put a legal hold on a session; raises ValueError for a reason that is too long."""
        return self._set("holds", self._fresh(session), [int(at), validate_text(reason, most=TEXT_MAX)])

    def release(self, session: SessionId, release: HoldRelease | None = None) -> Body | None:
        """Remove all holds on a session that this device knows of, and with `release`, keep them as released holds.

        Raises ValueError for a reason that is too long.
        """
        texts = [validate_text(text, most=TEXT_MAX) for text in (release.actor, release.reason)] if release else []
        with self._transaction() as said:
            for key in self._remarks.get(("holds", session), ()):
                if release is not None and isinstance(hold := self._value("holds", key), list):
                    self._put("released", key, [*hold, int(release.at), *texts])
                self._put("holds", key, None)
        return said()

    def add_bookmark(self, session: SessionId, position: int, at: Millis, author: str, text: str) -> Body | None:
        """Bookmark a position in ms. Raises ValueError for a deleted session, too long a text or too many bookmarks."""
        if self._value("deletions", session.hex()) is not None:
            raise _DeletedSessionError("this session was deleted, so it cannot be bookmarked", ErrorId.SESSION_DELETED)
        if not 0 <= position < 1 << 53:
            raise ValueError("the position of a bookmark must be within the recording")
        if len(self._bookmarks(session)) >= BOOKMARKS_MAX:
            raise ValueError(f"a session has at most {BOOKMARKS_MAX} bookmarks: remove one first")
        value: list[Value] = [
            position,
            int(at),
            validate_text(author, most=NAME_MAX),
            validate_text(text, most=TEXT_MAX),
        ]
        return self._set("bookmarks", self._fresh(session), value)

    def remove_bookmark(self, session: SessionId, name: bytes) -> Body | None:
        """Remove the bookmark with an ID, if it exists."""
        return self._set("bookmarks", f"{session.hex()}/{name.hex()}", None)

    def delete(self, session: SessionId, deletion: bytes) -> Body | None:
        """Record a signed deletion, and remove the annotations unless on hold. Raises ValueError above 4 KiB."""
        if len(deletion) > DELETION_BYTES_MAX:
            raise ValueError(f"a deletion has {DELETION_BYTES_MAX} bytes at most")
        with self._transaction() as said:
            self._put("deletions", session.hex(), deletion)
            if not self._is_held(session):
                self._remove_annotations(session)
        return said()

    def withdraw_deletion(self, session: SessionId) -> Body | None:
        """Remove a deletion that is not the owner's (node/sessions/deletions/authority)."""
        return self._set("deletions", session.hex(), None)

    def add_device(self, node: NodeId, at: Millis, name: str, offer: bytes = b"") -> Body | None:
        """Add one of the owner's devices, with its pairing offer. Raises ValueError for a name that is too long."""
        value: list[Value] = [int(at), validate_text(name, most=NAME_MAX)]
        return self._set("devices", node.hex(), [*value, offer] if offer else value)

    def _fresh(self, session: SessionId) -> str:
        return f"{session.hex()}/{self._one_use().hex()}"

    def _set(self, root: str, key: str, value: "Value | None") -> Body | None:
        with self._transaction() as said:
            self._put(root, key, value)
        return said()

    def _put(self, root: str, key: str, value: "Value | None") -> None:
        values = self._roots[root]
        held = values.get(key)
        if value is None:
            if held is not None:
                del values[key]
        elif held is None or bytes(held) != encode(value):
            values[key] = encode(value)

    @contextmanager
    def _transaction(self) -> Iterator[Callable[[], Body | None]]:
        self._updates.clear()  # discard the updates caused by merged bodies
        with self._doc.transaction():
            yield self._transaction_body

    def _transaction_body(self) -> Body | None:
        """Return the body of the transaction that has just ended, or None if it changed nothing."""
        if not self._updates:
            return None
        heads = frozenset(self._heads)
        body = self._seal(_BodyContent(heads, None, self._updates.pop()))
        self._follow(body_name(body), heads)
        return body

    def _seal(self, said: "_BodyContent") -> Body:
        head = KIND + self._newest[0]
        return Body(head + self._newest[1].seal(said.to_bytes(), LABEL + head))


def read(masters: Sequence[bytes], bodies: Iterable[bytes]) -> Index:
    """Build an index from encrypted updates, ignoring those that are not from one of the owner's devices."""
    index = Index(masters)
    for body in bodies:
        try_merge(index, body)
    return index


def try_merge(index: Index, body: bytes) -> bool:
    """Merge an encrypted update if it is from one of the owner's devices, and return whether it is."""
    try:
        return index.merge(body)
    except MalformedError:
        return False


@dataclass(frozen=True, slots=True)
class _BodyContent:
    """The plaintext of an index update. `covers` is None unless the update contains the whole index."""

    heads: frozenset[bytes]
    covers: frozenset[bytes] | None
    update: bytes

    def to_bytes(self) -> bytes:
        return encode([_listed(self.heads), None if self.covers is None else _listed(self.covers), self.update])

    @classmethod
    def read(cls, plain: bytes) -> "_BodyContent":
        match decode(plain):
            case [list(heads), list() | None as covers, bytes(update)]:
                return cls(_names(heads), None if covers is None else _names(covers), update)
            case _:
                raise MalformedError("a session index update was written by a newer version")


def _annotated(update: bytes) -> set[SessionId]:
    """Return the sessions for which a Yjs update has the key of an annotation, present or removed."""
    return {SessionId(bytes.fromhex(digits.decode())) for digits in _TEXT_KEY.findall(update)}


def _parse_key(key: str, parts: int) -> list[bytes] | None:
    """Parse a key of the document; None for one that a newer program has written differently."""
    try:
        decoded = [bytes.fromhex(part) for part in key.split("/")]
    except ValueError:
        return None
    return decoded if len(decoded) == parts and len(decoded[0]) == ID_BYTES else None


def _listed(names: frozenset[bytes]) -> list[Value]:
    return [*sorted(names)]


def _names(values: list[Value]) -> frozenset[bytes]:
    names = [value for value in values if isinstance(value, bytes) and len(value) == _NAME]
    if len(names) < len(values):
        raise MalformedError("a session index update was written by a newer version")
    return frozenset(names)


def body_name(body: bytes) -> bytes:
    """Return the ID by which other index updates refer to this one: 8 bytes of its BLAKE3."""
    return blake3(body).digest(length=_NAME)
