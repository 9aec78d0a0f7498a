"""The snapshots of one node at one destination: object names and encryption.

    series key    RecordKey(identity seed ‖ newest master key)
    piece name    BLAKE3 of the content, keyed with the name key

The storage provider sees the number of objects, their sizes and their upload times. `keys rotate` starts a new series,
so the former keys cannot read later backups.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final, TypeVar

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis
from consensus.records import Most, Size, pack, unpack
from node.exits import CheckFailedError, UnavailableError
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import ObjectNotFoundError, ObjectUnreadableError
from node.wallet.vault import Secrets
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey, expand, extract

_SALT: Final = b"lucid/backup"
OVERHEAD: Final = RecordKey.OVERHEAD
READ_ATTEMPTS: Final = 3
"""An object counts as damaged only after this many bad reads, since a proxy or a cable can garble one."""
_PROVISIONAL: Final = re.compile(r"[0-9a-f]{32}/provisional/[0-9a-f]{16}/[0-9a-f]{16}")
_OBJECT: Final = re.compile(
    r"[0-9a-f]{32}/(?:copies/[0-9a-f]{16}|(?:pieces|chunks|deletions)/([0-9a-f]{2})/\1[0-9a-f]{62})"
)
_Plain = TypeVar("_Plain")


class ObjectChangedError(CheckFailedError):
    """An object is missing or differs from the one that was stored."""

    def __init__(self, name: str, location: str, what: str = "was changed or damaged") -> None:
        super().__init__(f"{name} at {location} {what}")
        self.name = name


@dataclass(frozen=True, slots=True)
class HomeCopy:
    """A snapshot of a data directory."""

    VERSION: ClassVar = 1
    at: Millis
    sessions: int
    chunks: int
    """The number of sealed chunks at the destination when the snapshot was taken."""
    size: int
    """The size in bytes of its records and files."""
    pieces: Annotated[tuple[Annotated[Digest, Size(32)], ...], Most(1 << 20)]


@dataclass(frozen=True, slots=True)
class SnapshotSeries:
    """The snapshots of one node under one master key."""

    name: str
    key: RecordKey = field(repr=False)
    name_key: bytes = field(repr=False)

    @classmethod
    def of(cls, secrets: Secrets, generation: int = -1) -> "SnapshotSeries":
        """Derive the backup's name and keys from the master key numbered `generation` (default: the newest)."""
        secret = secrets.identity_seed + secrets.masters[generation]
        names = expand(extract(_SALT, secret), b"lucid/backup names/v1", 48)
        return cls(names[:16].hex(), RecordKey.derive(_SALT, secret, b"lucid/backup/v1"), names[16:])

    @classmethod
    def all_of(cls, secrets: Secrets) -> list["SnapshotSeries"]:
        """Return one series of snapshots for each of the node's master keys, the newest first."""
        return [cls.of(secrets, generation) for generation in reversed(range(len(secrets.masters)))]

    @property
    def rotated(self) -> str:
        """The object whose presence shows that the backups continue under a newer master key."""
        return f"{self.name}/rotated"

    @property
    def vault(self) -> str:
        """The name of the object that holds the vault."""
        return f"keys/{self.name}"

    def prefix(self, kind: str) -> str:
        """Return the common prefix of the names of this series' objects of one kind, such as `chunks`."""
        return f"{self.name}/{kind}/"

    def piece(self, content: bytes) -> Digest:
        """Return the keyed digest that identifies a piece, a batch of snapshot rows that is stored as one object."""
        return Digest(blake3(content, key=self.name_key).digest())

    def object_of(self, piece: Digest) -> str:
        """Return the name at the destination of the piece (a batch of snapshot rows) with this digest."""
        return f"{self.prefix('pieces')}{piece.hex()[:2]}/{piece.hex()}"

    def chunk_id(self, file: Digest) -> bytes:
        """Return the digest that names the object of a sealed chunk."""
        return blake3(b"chunk" + file, key=self.name_key).digest()

    def chunk(self, file: Digest) -> str:
        """Return the object name of a sealed chunk, given the BLAKE3 of its file."""
        name = self.chunk_id(file).hex()
        return f"{self.prefix('chunks')}{name[:2]}/{name}"

    def objects(self, store: ObjectStore, kind: str, shard: str = "") -> dict[str, int]:
        """List the objects of one kind, such as `chunks`, with their sizes. Foreign files are omitted, and so kept."""
        names = store.names(self.prefix(kind) + (f"{shard}/" if shard else ""))
        return {name: size for name, size in names.items() if is_object(name)}

    def put(self, store: ObjectStore, name: str, plain: bytes) -> int:
        """Encrypt and upload an object, and return its stored size."""
        sealed = self.key.seal(plain, name.encode())
        store.put(name, sealed)
        return len(sealed)

    def get(self, store: ObjectStore, name: str) -> bytes:
        """Fetch and decrypt an object. Raises ObjectNotFoundError, ObjectChangedError, UnavailableError."""
        return read_sealed(store, name, lambda sealed: self.key.open(sealed, name.encode()))

    def get_into(self, store: ObjectStore, name: str, room: memoryview) -> memoryview:
        """Fetch and decrypt an object into the start of a buffer. An object that does not fit counts as damaged."""

        def decrypt(sealed: bytes) -> memoryview:
            if len(sealed) > OVERHEAD + len(room):
                raise ChunkAuthenticationError
            return self.key.open_into(sealed, name.encode(), room)

        return read_sealed(store, name, decrypt)

    def list_snapshots(self, store: ObjectStore) -> list[str]:
        """Return the names of the snapshots, oldest first."""
        return sorted(self.objects(store, "copies"))

    def read(self, store: ObjectStore, name: str) -> HomeCopy:
        """Fetch a snapshot by name. Raises ObjectChangedError, UnavailableError."""
        try:
            return unpack(HomeCopy, self.get(store, name))
        except ObjectNotFoundError:
            raise UnavailableError(f"the snapshot {name} was removed from {store.title} meanwhile: try again") from None
        except MalformedError as error:
            raise UnavailableError(
                f"{name} was written by a newer lucid-node ({error}): update this program"
            ) from error

    def next_name(self, at: int, last: str) -> str:
        """Return the name of a new snapshot, which sorts after `last` even if the clock has gone backwards."""
        return f"{self.prefix('copies')}{max(at, int(last.rpartition('/')[2] or '0', 16) + 1):016x}"

    def write(self, store: ObjectStore, copy: HomeCopy, last: str = "") -> str:
        """Store a snapshot whose pieces have all been uploaded, and return its name."""
        name = self.next_name(copy.at, last)
        self.put(store, name, pack(copy))
        if self.read(store, name) != copy:  # older snapshots are deleted on the strength of this one
            raise ObjectChangedError(name, store.title)
        return name


def is_object(name: str) -> bool:
    """Return whether a name is that of a snapshot, a piece, a chunk or a list of deletions."""
    return _OBJECT.fullmatch(name) is not None


def is_provisional_list(name: str) -> bool:
    """Return whether a name is that of a list of provisional deletions."""
    return _PROVISIONAL.fullmatch(name) is not None


def read_sealed(store: ObjectStore, name: str, decrypt: Callable[[bytes], _Plain]) -> _Plain:
    """Fetch and decrypt an object, retrying if it fails authentication. Raises ObjectNotFoundError, ObjectChangedError,
    UnavailableError.
    """
    for _ in range(READ_ATTEMPTS):
        with suppress(ChunkAuthenticationError, ObjectUnreadableError):
            if len(sealed := store.get(name)) >= OVERHEAD:
                return decrypt(sealed)
    raise ObjectChangedError(name, store.title)


def fetch_piece(series: SnapshotSeries, store: ObjectStore, name: str) -> bytes:
    """Fetch a piece (a batch of snapshot rows). Raises ObjectChangedError if it is damaged or missing."""
    try:
        return series.get(store, name)
    except ObjectNotFoundError:
        raise ObjectChangedError(name, store.title, "is missing") from None
