"""The files of an exhibit. Export writes them, and verification derives them again to compare their hashes."""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from consensus.records import unpack
from pipeline.exhibits import texts, texts_v2
from pipeline.exhibits.names import (
    DEFAULT_VERSION,
    FACTS,
    PROOF,
    READABLE_TRAIL,
    SUMS,
    TRAIL,
    VERSION_NAME,
    VIDEO,
    part_names,
)
from pipeline.exhibits.texts import ExhibitContent, StampedRecord
from pipeline.exhibits.video import ExhibitVideo
from pipeline.proofs.bundle import Verdict
from pipeline.proofs.timestamps import SignedRecords, Subject, Timestamps
from pipeline.sealing.cut_points import unpadded_trail
from pipeline.stream import Stream

_HASHES_IN_FACTS: Final = (VIDEO, READABLE_TRAIL, TRAIL, PROOF)


class Exhibit:
    """An exhibit whose files can be streamed."""

    def __init__(
        self,
        content: ExhibitContent,
        stamps: Sequence[StampedRecord],
        on_measured: Callable[[int], None],
        version: int = DEFAULT_VERSION,
    ) -> None:
        """Read the video and the sound once. Raises MalformedVideoError if the recording has no exhibit."""
        self._content = content
        self._stamps = stamps
        self.video = ExhibitVideo(content.read, on_measured)
        self.version = version
        self.part_names = part_names(self.video.resizes + 1) if version > 1 else []
        """The paths of the videos that have one picture size each."""
        self.lost = texts_v2.describe_loss(content.manifest) if version > 1 else None
        """What the texts say first, if the recording lost bytes before it was sealed."""
        self.digests = dict[str, str]()
        """The SHA-256 in hex of each file that `files` has produced."""

    def files(self, proof: Iterable[bytes]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield each file's path and parts. Read a file to its end before the next, which may state its hash."""
        content = self._content
        readable_trail = (
            texts.readable_trail if self.version == 1 else partial(texts_v2.readable_trail, version=self.version)
        )
        facts_page = texts.facts_page if self.version == 1 else partial(texts_v2.facts_page, version=self.version)
        yield self._hashed(VERSION_NAME, [b"%d\n" % self.version])
        yield self._hashed(VIDEO, self.video.parts())
        for name, parts in zip(self.part_names, self.video.stretch_files(), strict=False):
            yield self._hashed(name, parts)
        yield self._hashed(READABLE_TRAIL, readable_trail(content, self.video))
        yield self._hashed(TRAIL, unpadded_trail(content.read(Stream.AUDIT)))
        yield self._hashed(PROOF, proof)
        for name, data in timestamp_files(self._stamps).items():
            yield self._hashed(name, [data])
        on_page = {name: self.digests[name] for name in _HASHES_IN_FACTS}
        yield self._hashed(FACTS, [facts_page(content, self.video, on_page, self._stamps)])
        yield self._hashed(SUMS, [f"{digest}  {name}\n".encode() for name, digest in sorted(self.digests.items())])

    def _hashed(self, name: str, parts: Iterable[bytes]) -> tuple[str, Iterator[bytes]]:
        def passed_on() -> Iterator[bytes]:
            digest = hashlib.sha256()
            for part in parts:
                digest.update(part)
                yield part
            self.digests[name] = digest.hexdigest()

        return name, passed_on()


def stamped_records(records: Verdict) -> list[StampedRecord]:
    """Return the timestamps of a valid proof, each with the record that it covers."""
    signed = SignedRecords(records.signed[0], records.heads, records.signed[1])
    stamps = []
    for number, token in enumerate(unpack(Timestamps, records.timestamps).tokens if records.timestamps else (), 1):
        subject = Subject(token.kind, token.number)
        stem = f"timestamps/{number}-{subject.name.replace(' ', '-')}"
        stamps.append(StampedRecord(stem, token.response, signed.of(subject)))
    return stamps


def timestamp_files(stamps: Sequence[StampedRecord]) -> dict[str, bytes]:
    """Return the two files of each timestamp, by path."""
    return {
        f"{stamp.stem}.{extension}": data
        for stamp in stamps
        for extension, data in (("tsr", stamp.response), ("cbor", stamp.record))
    }
