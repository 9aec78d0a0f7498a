"""Verification of an exhibit: its proof is verified, and every other file is derived from it again and compared."""

import hashlib
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.proofs.excerpt_reading import coverage_of
from node.proofs.exhibit_input import GivenExhibit, GivenFile, open_exhibit
from node.proofs.exhibits import excerpt_content, session_content
from node.proofs.progress import StageProgress
from node.proofs.recordings import bundle_secret
from node.sessions.export.coverage import ExcerptCoverage
from node.sessions.export.verification import VerificationResult
from pipeline.excerpts.container import SealedExcerpt, is_excerpt, read_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.exhibits.files import Exhibit, stamped_records, timestamp_files
from pipeline.exhibits.names import (
    DEFAULT_VERSION,
    PARTS_MAX,
    PROOF,
    REQUIRED_FILES,
    VERSION_NAME,
    VERSIONS,
    VIDEO,
    is_enclosure,
    part_names,
)
from pipeline.exhibits.texts import ExhibitContent
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.bundle import Fault, Verdict, verify_bundle
from pipeline.proofs.manifest import Chunk
from pipeline.proofs.mapped_files import release_pages
from pipeline.proofs.repacked import PackagingCause, PackagingError
from pipeline.proofs.unsealed_loss import describe_unsealed_loss
from pipeline.sealing.restore import DamagedChunkError
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError

_PIECE: Final = 1 << 20
_PARTS: Final = frozenset(part_names(PARTS_MAX))
"""The paths that parts can have. Only the decrypted video shows which of them belong to an exhibit."""
_DIFFERS: Final = "it is not the one that follows from the proof: it was changed or swapped"
_FOREIGN: Final = "it does not belong to the exhibit, whose own files were not compared: move it out, and verify again"
_ENCLOSED: Final = "it does not belong to the exhibit, whose own files match: move it out, and verify again"
_NO_PART: Final = "it does not belong to the exhibit: the proof's video has no such part"
_REPEATED: Final = "the exhibit has two files of this name, so it is unclear which one counts: ask for the original"
_PACKED: Final = "the exhibit is packed in another archive: unpack that, and verify the exhibit's ZIP file or directory"


@dataclass(frozen=True, slots=True)
class ExhibitVerdict:
    """What became of the files beside an exhibit's proof. Their faults are among those of the proof."""

    video_sha256: str | None = None
    """The video's hash in hex, only if every file is that of the proof."""
    not_compared: str | None = None
    """Why nothing was compared, if the proof could not be decrypted or the exhibit is in another archive."""
    problem: str | None = None
    """Why the exhibit cannot be read."""
    is_excerpt: bool = False
    not_covered: tuple[str, ...] = ()
    """The added documents, if the exhibit's own files match."""
    lost: str | None = None
    """What is known of the bytes that were lost before sealing, if the exhibit's own files match."""

    def to_json(self) -> dict[str, object]:
        """Return the field `exhibit` of `verify --json`."""
        covered = {"not_covered": self.not_covered} if self.not_covered else {}
        matches = self.video_sha256 is not None
        return {"matches": matches, "video_sha256": self.video_sha256, "not_compared": self.not_compared, **covered}


class ExhibitCheck(NamedTuple):
    """The exhibit to verify, and what opens it."""

    name: str
    passphrase_file: str | None
    accepts_excerpt: bool


def verify_exhibit(
    request: ExhibitCheck, home: Home, check_times: Callable[[Verdict], VerificationResult], progress: StageProgress
) -> tuple[VerificationResult, ExhibitVerdict]:
    """Verify an exhibit, which is valid only if all its files were compared. Blocks; raises CommandError."""
    try:
        with open_exhibit(request.name) as given:
            checks, verdict = _verify(given, request, home, check_times, progress)
            return checks, replace(verdict, is_excerpt=is_excerpt(given.proof))
    except PackagingError as error:
        return check_times(Verdict((Fault("packaging", str(error)),))), ExhibitVerdict(problem=str(error))


def refuse_packed_exhibit(
    check_times: Callable[[Verdict], VerificationResult],
) -> tuple[VerificationResult, ExhibitVerdict]:
    """Return the result for an exhibit in another archive, which a verdict on its proof would seem to cover."""
    return check_times(Verdict((_not_compared(_PACKED),))), ExhibitVerdict(not_compared=_PACKED)


def _not_compared(reason: str) -> Fault:
    return Fault("exhibit", f"the video, the trail and the page of facts were NOT compared: {reason}")


def version_of(given: GivenExhibit) -> int:
    """Return the version of the format, or raise PackagingError. The comparison reports a missing or garbled file."""
    if VERSION_NAME not in given.files:
        return DEFAULT_VERSION
    with given.files[VERSION_NAME].open() as file:
        stated = file.read(16)
    if not re.fullmatch(rb"[1-9][0-9]*\n", stated):
        return DEFAULT_VERSION
    if int(stated) not in VERSIONS:
        raise PackagingError(
            f"it is an exhibit of version {int(stated)}: use a newer version of Lucid", PackagingCause.NEWER
        )
    return int(stated)


def _verify(
    given: GivenExhibit,
    request: ExhibitCheck,
    home: Home,
    check_times: Callable[[Verdict], VerificationResult],
    progress: StageProgress,
) -> tuple[VerificationResult, ExhibitVerdict]:
    def refused(*faults: Fault) -> VerificationResult:
        return replace(checks, verdict=replace(checks.verdict, faults=faults))

    version = version_of(given)
    sealed = read_excerpt(given.proof) if request.accepts_excerpt and is_excerpt(given.proof) else None
    proof = sealed.records if sealed else _verify_proof(given)
    lost = describe_unsealed_loss(proof) if version > 1 and not sealed else None
    checks = check_times(replace(proof, faults=()) if lost else proof)
    records = checks.verdict
    if faults := records.faults or _faults_in_names(given, records) or _faults_in_content(proof, sealed):
        return refused(*faults), ExhibitVerdict()
    try:
        secret = bundle_secret(records, request.name, home, request.passphrase_file)
    except (UsageError, UnavailableError) as error:
        return refused(_not_compared(str(error))), ExhibitVerdict(not_compared=str(error))
    comparison = _compare(given, records, sealed, secret, progress)
    if comparison.faults:
        return refused(*comparison.faults), ExhibitVerdict()
    if added := _added_files(given, records):
        enclosed = (Fault(repr(name), _ENCLOSED) for name in added)
        return refused(*proof.faults, *enclosed), ExhibitVerdict(not_covered=(*added,), lost=lost)
    checks = replace(checks, excerpt=comparison.excerpt)
    return refused(*proof.faults), ExhibitVerdict(comparison.video_sha256, lost=lost)


def faults_beside_proof(
    given: GivenExhibit, records: Verdict, secret: bytes, progress: StageProgress
) -> tuple[Fault, ...]:
    """Return how an exhibit's other files differ from its verified, whole proof. Added documents do not count.

    Raises PackagingError.
    """
    return _faults_in_names(given, records) or _compare(given, records, None, secret, progress).faults


class _Comparison(NamedTuple):
    faults: tuple[Fault, ...]
    video_sha256: str | None = None
    excerpt: ExcerptCoverage | None = None


def _compare(
    given: GivenExhibit, records: Verdict, sealed: SealedExcerpt | None, secret: bytes, progress: StageProgress
) -> _Comparison:
    """Derive every file from the proof, and compare it with the given one."""
    try:
        excerpt = open_excerpt(sealed, secret) if sealed else None
        content = excerpt_content(excerpt) if excerpt else _bundle_content(given.proof, records, secret)
        expected = _derive_digests(given, content, records, version_of(given), progress)
    except (MalformedError, DamagedChunkError) as error:
        return _Comparison((Fault(PROOF, str(error)),))
    except MalformedVideoError as error:
        return _Comparison((Fault(VIDEO, f"it does not follow from the proof: {error}"),))
    return _Comparison((*_differences(given, expected),), expected[VIDEO], coverage_of(excerpt) if excerpt else None)


def _faults_in_content(records: Verdict, excerpt: SealedExcerpt | None) -> tuple[Fault, ...]:
    if records.handover is None or not (excerpt or records.with_chunks):
        return (Fault(PROOF, "it does not contain the recording and its key"),)
    return ()


def _verify_proof(given: GivenExhibit) -> Verdict:
    def in_turn(check: Callable[[Chunk], Fault | None], chunks: Iterable[Chunk]) -> Iterator[Fault | None]:
        for chunk in chunks:
            release_pages(given.proof)
            yield check(chunk)

    if PROOF not in given.files:
        return Verdict((Fault(PROOF, "it is missing"),))
    return verify_bundle(given.proof, in_turn)


def _differences(given: GivenExhibit, digests: dict[str, str]) -> list[Fault]:
    faults = [Fault(repr(name), _NO_PART) for name in sorted(_PARTS & given.files.keys() - digests.keys())]
    for name, digest in digests.items():
        if name not in given.files:
            faults.append(Fault(name, "it is missing"))
        elif _digest(given.files[name]) != digest:
            faults.append(Fault(name, _DIFFERS))
    return faults


def _own_files(records: Verdict) -> set[str]:
    return {*REQUIRED_FILES, *timestamp_files(stamped_records(records))}


def _added_files(given: GivenExhibit, records: Verdict) -> list[str]:
    return sorted([*given.others, *(given.files.keys() - _own_files(records) - _PARTS)])


def _faults_in_names(given: GivenExhibit, records: Verdict) -> tuple[Fault, ...]:
    """Return the faults that make a comparison pointless. Enclosed documents alone do not."""
    missing = [Fault(name, "it is missing") for name in sorted(_own_files(records) - given.files.keys())]
    added = _added_files(given, records)
    if not missing and all(map(is_enclosure, added)):
        return ()
    repeated = {name for name in given.others if name.rpartition("/")[2] in given.files}
    return (*missing, *(Fault(repr(name), _REPEATED if name in repeated else _FOREIGN) for name in added))


def _bundle_content(proof: memoryview, records: Verdict, secret: bytes) -> ExhibitContent:
    sealed = {entry.name: entry.data for entry in entries(proof)}
    return session_content(records, lambda chunk: sealed[chunk_name(chunk)], secret)


def _derive_digests(
    given: GivenExhibit, content: ExhibitContent, records: Verdict, version: int, progress: StageProgress
) -> dict[str, str]:
    """Return the SHA-256 that each file must have."""
    video_bytes = given.files[VIDEO].size

    def on_measured(done: int) -> None:
        if done > video_bytes + _PIECE:  # a few signed bytes can stand for weeks of silence
            raise MalformedVideoError("the proof's video is larger")
        progress("read", min(done, video_bytes), video_bytes)

    def read(stream: Stream) -> Iterator[bytes]:
        for part in content.read(stream):
            release_pages(given.proof)
            yield part

    exhibit = Exhibit(replace(content, read=read), stamped_records(records), on_measured, version)
    proof = (bytes(given.proof[at : at + _PIECE]) for at in range(0, len(given.proof), _PIECE))
    done, total = 0, sum(file.size for file in given.files.values())
    for _, parts in exhibit.files(proof):
        for part in parts:
            done += len(part)
            release_pages(given.proof)
            progress("compared", min(done, total), total)
    return exhibit.digests


def _digest(file: GivenFile) -> str:
    digest = hashlib.sha256()
    with file.open() as opened:
        while piece := opened.read(_PIECE):
            digest.update(piece)
    return digest.hexdigest()
