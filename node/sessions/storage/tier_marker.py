"""The identity of the `store.chunks_to` destination, and which of the data directories sharing it may remove an object.

    DESTINATION/chunk-homes/ID   a marker per data directory: JSON, `uses` lists the IDs whose objects it needs
    HOME/moved/instance          random bytes; the ID is their hash together with this file's inode and mtime
    HOME/moved/destination       JSON: the marker that was written last, and the setting it was written for

An empty mount point or the wrong bucket has no marker, so nothing is moved there, removed there or reported as lost.

Object names depend on the ID, so data directories do not share objects by accident. A copy of a data directory, such as
a restored backup, gets a new ID because its files are new, but its notes still point to the original's objects. Its
marker records this, and neither removes those objects while the other's marker exists.
"""

import json
import os
import re
from collections.abc import Callable
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.ids import Digest
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.sessions.storage.offload_destination import OffloadSettings
from node.store.chunks.tiers import ChunksUnavailableError, TieredChunks
from pipeline import durable

MARKERS: Final = "chunk-homes/"
SAMPLE_CHUNKS: Final = 16
"""How many chunks are tried to recognise a destination that has no marker."""
_NAME_KEY_CONTEXT: Final = "lucid/chunks elsewhere/v1"
_ID: Final = re.compile(r"[0-9a-f]{32}")


class TierMarker(NamedTuple):
    """A data directory's marker. `uses` starts with its own ID and ends with the ID for objects named without one."""

    uses: tuple[str, ...]
    destination: str = ""
    """The setting that the marker was written for, which is only stored locally."""

    @property
    def name(self) -> str:
        """The name of the marker's object at the destination."""
        return MARKERS + self.uses[0]

    def to_bytes(self) -> bytes:
        """Encode the marker for storage at the destination."""
        return json.dumps({"format": 1, "uses": self.uses}).encode()


def identify(marker_file: Path, destination: Callable[[], str], chunks: TieredChunks) -> None:
    """Raise ChunksUnavailableError unless the destination has this data directory's marker or one of its chunks.

    `destination` returns its name for the error message. Writes nothing.
    """
    if not _is_recognised(TIER_MARKER.read(marker_file), chunks):
        raise _unrecognised(destination())


def _is_recognised(marker: TierMarker | None, chunks: TieredChunks) -> bool:
    if marker is not None and _has_marker(marker, chunks):
        return True
    sample = chain(islice(chunks.offloaded_digests(), SAMPLE_CHUNKS), islice(chunks.awaiting_removal(), SAMPLE_CHUNKS))
    return any((name := chunks.object_name(digest)) and chunks.is_stored_as(digest, name) for digest in sample)


def _has_marker(marker: TierMarker, chunks: TieredChunks) -> bool:
    try:
        return chunks.elsewhere().get(marker.name) == marker.to_bytes()
    except KeyError:
        return False


def _unrecognised(destination: str) -> ChunksUnavailableError:
    return ChunksUnavailableError(
        f"{destination} has neither this node's marker nor its recordings: mount its disk, or "
        "correct store.chunks_to. If you replaced or emptied it permanently, "
        "run `lucid-node store claim-chunks --empty`"
    )


def _parse_marker(data: bytes) -> TierMarker:
    match json.loads(data):
        case {"format": 1, "uses": [_, *_] as uses, **rest} if all(_ID.fullmatch(str(used)) for used in uses):
            return TierMarker(tuple(map(str, uses)), str(rest.get("destination", "")))
        case _:
            raise ValueError("the marker has an unknown format")


TIER_MARKER: Final = StateFile(
    "moved/destination", _parse_marker, OnDamage.REBUILD, "offloading depends on its copy at store.chunks_to"
)
TIER_INSTANCE: Final = StateFile("moved/instance", bytes, OnDamage.REFUSE, "no recordings are offloaded")


class TierRegistration:
    """A data directory's registration as a writer at its destination.

    The methods block, and raise ChunksUnavailableError, DamagedFileError and OSError.
    """

    def __init__(self, settings: OffloadSettings, identity_seed: bytes, chunks: TieredChunks) -> None:
        self._instance_file = settings.instance_file
        self._marker_file = settings.marker_file
        self._chunks = chunks
        self._destination = settings.destination
        self._key = blake3(identity_seed, derive_key_context=_NAME_KEY_CONTEXT).digest()
        self._legacy_id = blake3(b"legacy", key=self._key).hexdigest(16)
        """Stands for each data directory of this identity that named objects without an ID (release 7bd35fb)."""

    def home_id(self) -> str:
        """Return the ID of this copy of the data directory."""
        file = self._instance_file
        if not file.exists():
            file.parent.mkdir(mode=0o700, exist_ok=True)
            with suppress(FileExistsError):
                durable.create(file, os.urandom(16))
        status = file.stat()
        content = TIER_INSTANCE.read(file) or b""
        return blake3(content + f"{status.st_ino}:{status.st_mtime_ns}".encode()).hexdigest(16)

    def register(self, *, accept_empty: bool = False) -> TierMarker:
        """Check that the destination is the right one, and write this data directory's marker if it is missing."""
        saved = self._last_marker()
        uses = dict.fromkeys([self.home_id(), *(saved.uses if saved else ()), self._legacy_id])
        marker = TierMarker(tuple(uses), self._destination)
        if marker == saved and _has_marker(marker, self._chunks):
            return marker
        if not accept_empty and not _is_recognised(saved, self._chunks):
            is_new = saved is None or saved.destination != self._destination
            if not is_new or not all(map(self._chunks.is_local, self._chunks.offloaded_digests())):
                raise _unrecognised(self._destination)
        self._chunks.elsewhere().put(marker.name, marker.to_bytes())
        if not _has_marker(marker, self._chunks):
            raise ChunksUnavailableError(
                f"{self._destination} does not return what is written to it: check that server or disk"
            )
        durable.replace(self._marker_file, json.dumps({"format": 1, **marker._asdict()}).encode())
        return marker

    def _last_marker(self) -> TierMarker | None:
        """Fall back on the destination's copy: a marker with fewer IDs would let others remove objects in use."""
        try:
            saved = TIER_MARKER.read_strictly(self._marker_file)
        except DamagedFileError:
            if (saved := self._fetch_marker(MARKERS + self.home_id())) is None:
                raise
        if saved is None and any(self._chunks.offloaded_digests()):
            return self._fetch_marker(MARKERS + self.home_id())
        return saved

    def _fetch_marker(self, name: str) -> TierMarker | None:
        try:
            return _parse_marker(self._chunks.elsewhere().get(name))
        except (KeyError, ValueError):
            return None

    def find_object(self, digest: Digest) -> tuple[str, bytes] | None:
        """Return the name and content of a chunk's intact object, without relying on the chunk's note."""
        marker = self._last_marker()
        for home_id in marker.uses if marker else [self._legacy_id]:
            name = self._name(home_id, digest)
            with suppress(KeyError):
                if blake3(data := self._chunks.elsewhere().get(name)).digest() == digest:
                    return name, data
        return None

    def confirm(self, marker: TierMarker) -> None:
        """Raise unless the destination still has the marker; a disk can be unmounted at any moment."""
        if not _has_marker(marker, self._chunks):
            raise _unrecognised(self._destination)

    def name_for(self, marker: TierMarker, digest: Digest) -> str:
        """Return the name to store a chunk under: the one it already has, or a new one of this data directory."""
        name = self._chunks.object_name(digest)
        return name if name and self._writer(marker, digest, name) else self._name(marker.uses[0], digest)

    def copies(self, marker: TierMarker) -> list[TierMarker]:
        """Return the markers of the other data directories that may need some of this data directory's objects."""
        store = self._chunks.elsewhere()
        markers = list[TierMarker]()
        names = {name for name in store.names(MARKERS) if _ID.fullmatch(name.removeprefix(MARKERS))}
        if marker.name not in names:
            raise ChunksUnavailableError(
                f"this node's marker is missing from the listing of {self._destination}, so the listing is incomplete"
            )
        for name in sorted(names - {marker.name}):
            other = self._fetch_marker(name)
            if other is None or other.name != name:  # unreadable, so it may need anything
                other = TierMarker((name.removeprefix(MARKERS), *marker.uses))
            if set(other.uses) & set(marker.uses):
                markers.append(other)
        return markers

    def may_remove(self, marker: TierMarker, copies: list[TierMarker], digest: Digest, name: str) -> bool:
        """Return whether an object is certain to hold this chunk, and no other data directory may need it."""
        if (writer := self._writer(marker, digest, name)) is None:
            return not copies and self._chunks.is_stored_as(digest, name)
        return not any(writer in other.uses for other in copies)

    def claim(self, *, accept_empty: bool) -> int:
        """Declare that no other copy of this data directory uses the destination; count the markers removed."""
        marker = self.register(accept_empty=accept_empty)
        copies = self.copies(marker)
        for other in copies:
            self._chunks.elsewhere().remove(other.name)
        self._marker_file.touch()  # a running daemon then retries its deferred removals
        return len(copies)

    def _writer(self, marker: TierMarker, digest: Digest, name: str) -> str | None:
        return next((home_id for home_id in marker.uses if self._name(home_id, digest) == name), None)

    def _name(self, home_id: str, digest: Digest) -> str:
        """The name is keyed, so the destination's operator cannot find the chunk on the chain."""
        salt = b"" if home_id == self._legacy_id else bytes.fromhex(home_id)
        name = blake3(digest + salt, key=self._key).hexdigest()
        return f"chunks/{name[:2]}/{name}"
