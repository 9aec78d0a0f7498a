"""The drop: the objects through which one workstation and one archive talk. Nobody else can read or make any.

    secret = Extract(label, X25519(identity of one, identity of the other))
    prefix ‖ name key ‖ record key = Expand(secret, label ‖ writer ‖ reader ‖ the writer's side)
    object = nonce 24 ‖ XChaCha20-Poly1305(record key, nonce, content, ad = its name)

    workstation's prefix   chunks/NAME     a sealed chunk, whose header would otherwise show its session
                           parcels/NAME    Parcel, written after its chunks
    archive's prefix       receipts/NAME   Signed{DeliveryReceipt} for the parcel of that name
    both                   report          DropReport

Names are keyed hashes. Each side writes and removes only below its own prefix, so two users can share a directory, and
a program that copies it in both directions meets no conflict. An object that is cut short or missing has not arrived.
"""

import re
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, Final, NamedTuple, TypeVar

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, SessionId
from consensus.records import Most, Size, pack, unpack
from consensus.signing import KeyPair
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore, ObjectStore, store_at
from node.objectstore.errors import ObjectNotFoundError, ObjectUnreadableError
from node.sessions.archive.links import Counterpart, Side
from node.wallet.handover import shared_secret
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey, expand, extract

LABEL: Final = b"lucid/drop/v1"
RECEIPT_DOMAIN: Final = "delivery-receipt"
CHUNKS: Final = "chunks"
PARCELS: Final = "parcels"
RECEIPTS: Final = "receipts"
REPORT: Final = "report"
PARCEL_BYTES_MAX: Final = 256 << 20
"""The size of a session's records and proofs in the drop. A larger object is not read."""
_SMALL_BYTES: Final = 64 << 10
"""The same for receipts and reports."""
_LISTED: Final = 100
_PROBLEM_CHARACTERS: Final = 2000
_NAME: Final = re.compile(r"report|(?:chunks|parcels|receipts)/[0-9a-f]{32}")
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
    """Changes with its anchors, timestamps and deletion."""


@dataclass(frozen=True, slots=True)
class DeliveryReceipt:
    """An archive's statement that it has verified a parcel, and has it on disk."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    request: int
    proofs: Annotated[Digest, Size(32)]
    has_recording: bool
    is_deleted: bool = False
    """Whether the archive has the session as deleted, and so does not take it again."""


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

    def put(self, name: str, content: bytes) -> None:
        """Write an object durably."""
        self._store.put(f"{self._ours.prefix}/{name}", self._ours.key.seal(content, name.encode()))
        self.ours[name] = len(content)

    def remove(self, name: str) -> None:
        """Remove one of this side's objects."""
        self._store.remove(f"{self._ours.prefix}/{name}")
        del self.ours[name]

    def remove_leftovers(self) -> None:
        """Remove what an interrupted write has left. The caller makes sure that no other round runs."""
        if isinstance(self._store, DirectoryObjectStore):
            self._store.remove_leftovers(self._ours.prefix)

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
        )
        if isinstance(store, DirectoryObjectStore):
            store = DirectoryObjectStore(store.root, is_shared=True)
        with closing(store):
            yield store
