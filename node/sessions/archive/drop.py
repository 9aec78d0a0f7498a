"""The drop: the objects through which one workstation and one archive talk. Nobody else can read or make any.

    secret = Extract(label, X25519(identity of one, identity of the other))
    prefix ‖ name key ‖ record key = Expand(secret, label ‖ writer ‖ reader ‖ the writer's side)
    object = nonce 24 ‖ XChaCha20-Poly1305(record key, nonce, content, ad = its name)

    workstation's prefix   chunks/NAME     a sealed chunk, whose header would otherwise show its session
                           parcels/NAME    Parcel, written after its chunks
    archive's prefix       receipts/NAME   Signed{DeliveryReceipt} for the parcel of that name
                           notices/NAME    Notice
                           tally           DropTally
    workstation's prefix   notices/NAME    empty: it has stored the notice of that name
    both                   report          DropReport
    a restored archive's   restored        Signed{RestoreNotice}, for every node that knows the archive's key

Names are keyed hashes. Each side writes and removes only below its own prefix, so two users can share a directory, and
a program that copies it in both directions meets no conflict. An object that is cut short or missing has not arrived.
"""

import re
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, ClassVar, Final, NamedTuple, TypeVar

from blake3 import blake3

from consensus.encoding import MalformedError, encode
from consensus.ids import NO_NETWORK, Digest, Millis, SessionId
from consensus.records import Added, Most, Size, pack, unpack
from consensus.signing import KeyPair, verify
from node.home import disks
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore, ObjectStore, store_at
from node.objectstore.errors import ObjectNotFoundError, ObjectUnreadableError
from node.sessions.archive.links import Counterpart, Side
from node.wallet.handover import shared_secret
from pipeline.proofs.manifest import Signed
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey, expand, extract

LABEL: Final = b"lucid/drop/v1"
RECEIPT_DOMAIN: Final = "delivery-receipt"
CHUNKS: Final = "chunks"
PARCELS: Final = "parcels"
RECEIPTS: Final = "receipts"
NOTICES: Final = "notices"
RESTORED: Final = "restored"
RESTORE_DOMAIN: Final = "archive-restore"
REPORT: Final = "report"
TALLY: Final = "tally"
PARCEL_BYTES_MAX: Final = 256 << 20
"""The size of a session's records and proofs in the drop. A larger object is not read."""
_SMALL_BYTES: Final = 64 << 10
"""The same for receipts and reports."""
_LISTED: Final = 100
_PROBLEM_CHARACTERS: Final = 2000
_NAME: Final = re.compile(r"report|tally|(?:chunks|parcels|receipts|notices)/[0-9a-f]{32}")
_Record = TypeVar("_Record")


@dataclass(frozen=True, slots=True)
class Parcel:
    """A session as a workstation delivers it."""

    VERSION: ClassVar = 1
    bundle: Annotated[bytes, Most(PARCEL_BYTES_MAX)]
    """A proof bundle without chunks, which is playable for the archive's key."""
    network_file: Annotated[bytes, Most(4 << 20)]
    label: Annotated[str, Most(8000)]
    has_recording: bool
    """Whether its chunks are in the drop. Otherwise it brings only new proofs, or a deletion."""
    request: int
    """A number that distinguishes this delivery of the recording from an earlier one, or 0."""
    proofs: Annotated[Digest, Size(32)]
    """Changes with its anchors, timestamps, deletion and label."""
    erasure: Annotated[bytes, Most(8192), Added()] = b""
    """That of the archive's notice, if it has deleted the session."""


@dataclass(frozen=True, slots=True)
class DeliveryReceipt:
    """An archive's statement that it has verified a parcel, and what it has of that session."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    request: int
    proofs: Annotated[Digest, Size(32)]
    has_recording: bool
    """Whether the archive can play the session."""
    is_deleted: bool = False
    """Whether the archive has only the records, because it or the recorder has deleted the session."""


@dataclass(frozen=True, slots=True)
class Notice:
    """An archive's news of a session. It confirms nothing: it makes the workstation ask."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    has_recording: bool
    erasure: Annotated[bytes, Most(8192)]
    """The archive's signed deletion, sealed so that only the archive can read its reason, or empty."""
    source_deletion: Annotated[bytes, Most(4096)]
    """The workstation's own signed deletion, or empty."""


@dataclass(frozen=True, slots=True)
class DropTally:
    """A count that only grows. An archive whose data directory has a lower one has lost what it has confirmed since."""

    VERSION: ClassVar = 1
    rounds: int


@dataclass(frozen=True, slots=True)
class DropReport:
    """A side's sign of life, and why its work is not done."""

    VERSION: ClassVar = 1
    at: Millis
    problem: Annotated[str, Most(4 * _PROBLEM_CHARACTERS)]
    damaged: Annotated[tuple[Annotated[str, Most(64)], ...], Most(_LISTED)] = ()
    """The objects that the other side should write again."""
    installation: int = 0
    """Changes when an archive is restored from a backup, and may lack what it has confirmed."""


@dataclass(frozen=True, slots=True)
class RestoreNotice:
    """An archive's word to the sources that it has forgotten, because its backup is older than their links."""

    VERSION: ClassVar = 1
    installation: int


class _Direction(NamedTuple):
    prefix: str
    name_key: bytes
    key: RecordKey

    @classmethod
    def derive(cls, secret: bytes, writer: bytes, reader: bytes, side: Side) -> "_Direction":
        purpose = LABEL + writer + reader + side.encode()
        names = expand(secret, purpose, 40)
        return cls(names[:8].hex(), names[8:], RecordKey.derive(purpose, secret, LABEL))


class DropAccess:
    """One side's access to a drop. Names are relative to a prefix. Methods raise the errors of `ObjectStore`."""

    def __init__(self, store: ObjectStore, identity: KeyPair, side: Side, other: bytes) -> None:
        secret = extract(LABEL, shared_secret(identity, other))
        self._store = store
        archive = other if side == "to" else identity.public
        self._archive, self._is_archive = archive, side == "from"
        self._public = _Direction.derive(extract(LABEL, archive), archive, b"", "from")
        self._ours = _Direction.derive(secret, identity.public, other, side)
        self._theirs = _Direction.derive(secret, other, identity.public, "from" if side == "to" else "to")
        self._name_key = (self._ours if side == "to" else self._theirs).name_key
        self.prefix = self._ours.prefix
        self.ours = self._list(self._ours)
        """The size of the content of each object that this side has written."""
        self.theirs = self._list(self._theirs)

    def _list(self, direction: _Direction) -> dict[str, int]:
        listed = self._store.names(f"{direction.prefix}/")
        sizes = {name.removeprefix(f"{direction.prefix}/"): size for name, size in listed.items()}
        return {name: size - RecordKey.OVERHEAD for name, size in sizes.items() if _NAME.fullmatch(name)}

    def name(self, kind: str, subject: bytes) -> str:
        """Return the name of the workstation's object about something."""
        return f"{kind}/{blake3(subject, key=self._name_key).hexdigest(length=16)}"

    def parcel_name(self, session: SessionId, request: int, proofs: Digest, question: int) -> str:
        """Return a parcel's name. A new `question` changes it, so that no earlier receipt passes for the answer."""
        return self.name(PARCELS, encode([session, request, proofs, *([question] if question else [])]))

    def put(self, name: str, content: bytes) -> None:
        """Write an object durably."""
        self._store.put(f"{self._ours.prefix}/{name}", self._ours.key.seal(content, name.encode()))
        self.ours[name] = len(content)

    def remove(self, name: str) -> None:
        """Remove one of this side's objects, if it is there."""
        if name in self.ours:
            self._store.remove(f"{self._ours.prefix}/{name}")
            del self.ours[name]

    def repair(self) -> None:
        """Remove or complete what an interrupted write has left. The caller makes sure that no other round runs."""
        if isinstance(self._store, DirectoryObjectStore):
            self._store.remove_leftovers(self._ours.prefix)
            self._store.share_again(self._ours.prefix)
            if self._is_archive:
                self._store.share_again(self._public.prefix)

    def names(self, kind: str, *, own: bool = False) -> list[str]:
        """Return the names of the other side's objects of one kind, or with `own`, of this side's."""
        return sorted(name for name in (self.ours if own else self.theirs) if name.startswith(f"{kind}/"))

    def get(self, name: str, most: int, *, own: bool = False) -> bytes | None:
        """Return an object of the other side, or None if it is absent, too large, cut short or changed."""
        direction, sizes = (self._ours, self.ours) if own else (self._theirs, self.theirs)
        if not 0 <= sizes.get(name, -1) <= most:
            return None
        try:
            sealed = self._store.get(f"{direction.prefix}/{name}")
            return direction.key.open(sealed, name.encode()) if len(sealed) >= RecordKey.OVERHEAD else None
        except (ObjectNotFoundError, ObjectUnreadableError, ChunkAuthenticationError):
            return None

    def record(self, kind: type[_Record], name: str, *, own: bool = False) -> _Record | None:
        """Return the record in an object, like `get`. Raises MalformedError for one of a newer release."""
        content = self.get(name, PARCEL_BYTES_MAX if kind is Parcel else _SMALL_BYTES, own=own)
        return None if content is None else unpack(kind, content)

    def announce_restore(self, identity: KeyPair, installation: int) -> None:
        """On an archive, tell every workstation that knows its key of the present installation."""
        if self.announced_restore() != installation:
            body = pack(RestoreNotice(installation))
            signed = pack(Signed(body, identity.sign(RESTORE_DOMAIN, NO_NETWORK, body)))
            self._store.put(f"{self._public.prefix}/{RESTORED}", self._public.key.seal(signed, RESTORED.encode()))

    def announced_restore(self) -> int:
        """Return the installation that the archive has announced, or 0."""
        name = f"{self._public.prefix}/{RESTORED}"
        if not RecordKey.OVERHEAD <= self._store.names(name).get(name, 0) <= _SMALL_BYTES:
            return 0
        with suppress(ObjectNotFoundError, ObjectUnreadableError, ChunkAuthenticationError, MalformedError):
            signed = unpack(Signed, self._public.key.open(self._store.get(name), RESTORED.encode()))
            if verify(self._archive, signed.signature, RESTORE_DOMAIN, NO_NETWORK, signed.body):
                return unpack(RestoreNotice, signed.body).installation
        return 0

    def report(self, now: Millis, problem: str, damaged: list[str], repeat_ms: int, installation: int = 0) -> None:
        """Write this side's report, if it differs from the one in the drop or that is older than `repeat_ms`."""
        report = DropReport(now, problem[:_PROBLEM_CHARACTERS], tuple(damaged[:_LISTED]), installation)
        try:
            old = self.record(DropReport, REPORT, own=True)
        except MalformedError:
            old = None
        if old is None or replace(old, at=now) != report or not 0 <= now - old.at < repeat_ms:
            self.put(REPORT, pack(report))


def receipt_name(parcel: str) -> str:
    """Return the name of the receipt for a parcel."""
    return RECEIPTS + parcel.removeprefix(PARCELS)


def is_separate(home: Home, store: ObjectStore) -> bool:
    """Return whether a drop is a directory on a disk or share that could be absent from its mount point."""
    return isinstance(store, DirectoryObjectStore) and not any(
        disks.is_same_disk(store.root, path) for path in (home.path, Path("/"))
    )


@contextmanager
def open_store(home: Home, link: Counterpart) -> Iterator[ObjectStore]:
    """Open the place of a link's drop. A remote bucket is reached through tor, like a backup. Raises CommandError."""
    from node.transport.setup import open_exit_socks  # slow to import

    with ExitStack() as stack:
        store = store_at(
            link.location,
            link.keys_file,
            lambda: stack.enter_context(open_exit_socks(home, home.config(), lambda _progress: None)),
            region=link.region,
            addressing=link.addressing,
            object_bytes_max=PARCEL_BYTES_MAX + RecordKey.OVERHEAD,
        )
        if isinstance(store, DirectoryObjectStore):
            store = DirectoryObjectStore(store.root, is_shared=True)
        with closing(store):
            yield store
