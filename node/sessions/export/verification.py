"""Offline verification of a local session or a proof bundle: its integrity and its times. It needs no secret."""

import os
import threading
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from node.exits import CommandError
from node.network_spec.membership import network_in
from node.network_spec.network_file import NetworkTerms
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.coverage import ExcerptCoverage
from node.sessions.local import LocalSessions
from node.sessions.onchain.verdict import NEVER_CLOSED, AnchorLevel, anchored_level, anchoring_network, anchors_of
from node.sessions.read_home import closed_session, open_for_reading
from node.sessions.timestamps.files import StoredTimestamps
from node.sessions.timestamps.roots import load_roots
from node.store.chunks.files import ChunkFiles
from node.store.reading import StoreDamagedError
from pipeline.proofs.bundle import NO_SIGNER, NO_TIME, Fault, Read, Verdict, verify, verify_bundle, with_deletion
from pipeline.proofs.deletion import deletion_to_json
from pipeline.proofs.fingerprint import is_signer
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Chunk
from pipeline.proofs.packaging import Unpacked
from pipeline.proofs.released_pages import PageCheck
from pipeline.proofs.times import TimeBound, TimeVerdict, compare_times
from pipeline.proofs.timestamps import (
    MANIFEST,
    OPENING,
    RecordKind,
    SignedRecords,
    Subject,
    TimestampVerdict,
    verify_timestamps,
)
from pipeline.sealing.sealed_file import OVERHEAD, PLAIN_BYTES_MAX

WORKERS: Final = 2
_QUEUED: Final = 1024
"""How many chunks are handed to the threads at once. A waiting task is far larger than its chunk's record."""
READ_BYTES_MAX: Final = PLAIN_BYTES_MAX + OVERHEAD
_EXCERPT_PROVEN: Final = "that the disclosed parts and their times are as they were signed during the recording"

Progress = Callable[[int, int], None]
"""A progress callback: bytes checked, and bytes in total."""


@dataclass(frozen=True, slots=True)
class VerificationResult:
    """The result of a verification."""

    verdict: Verdict
    anchored: AnchorLevel
    is_trusted: bool
    """Whether the signer is the one that the caller trusts."""
    required: str | None
    """The additional requirement, if any: "signer", "chunks", "timestamped", "witnessed", "final" or "page"."""
    timestamps: TimestampVerdict = field(default_factory=TimestampVerdict)
    warnings: tuple[str, ...] = ()
    """Problems in the data directory that do not affect the verdict."""
    times: TimeVerdict = field(default_factory=TimeVerdict)
    members: tuple[str, ...] = ()
    """The path of the file that was checked in each archive around the bundle, from the outside."""
    excerpt: ExcerptCoverage | None = None
    """The times that were proved, if the file is an excerpt."""
    page: PageCheck | None = None
    """The page that came with the bundle, if any. Of several, it is one that is not released."""

    @property
    def is_met(self) -> bool:
        """Whether the caller's extra requirement is met."""
        match self.required:
            case None:
                return True
            case "signer":
                return self.is_trusted
            case "chunks":
                return self.verdict.with_chunks
            case "page":
                return self.page is not None and self.page.is_released
            case _ if self.times.contradictions:
                return False
            case "timestamped":
                return self.timestamps.covers_manifest
            case level:
                return self.anchored.level in {level, "final"}

    @property
    def is_good(self) -> bool:
        """Whether the session is intact, the additional requirement is met and its proof starts at trusted voters."""
        return self.verdict.valid and self.is_met and not self.anchored.is_untrusted

    @property
    def proven(self) -> tuple[str, ...]:
        """The statements that the records, the chain and the timestamps prove."""
        chain = self.anchored.verdict
        disclosed = (_EXCERPT_PROVEN,) if self.excerpt else ()
        return disclosed + self.verdict.proven + (chain.proven if chain else ()) + self.timestamps.proven

    @property
    def not_proven(self) -> tuple[str, ...]:
        """The statements that remain unproven."""
        chain = self.anchored.verdict
        settled = {NO_SIGNER} if self.is_trusted else set[str]()
        if chain is not None or self.timestamps.trusted:
            settled.add(NO_TIME)
        statements = self.verdict.not_proven
        if self.excerpt is not None:  # it has no sealed chunks, but more than the records
            statements = self.excerpt.not_proven + replace(self.verdict, with_chunks=True).not_proven
        rest = tuple(statement for statement in statements if statement not in settled)
        return rest + (chain.not_proven if chain else ()) + self.timestamps.not_proven

    def to_json(self) -> dict[str, object]:
        """Return the fields of `verify --json`. Byte strings are not converted."""
        verdict = self.verdict
        opening = self.verdict.opening
        manifest = self.verdict.manifest
        return {
            "valid": verdict.valid,
            "session": opening.session if opening else None,
            "faults": [asdict(fault) for fault in verdict.faults],
            "signer": opening.identity.hex() if opening else None,
            "signer_trusted": self.is_trusted,
            "complete": manifest.complete if manifest else None,
            "reason": manifest.reason if manifest else None,
            "chunks": len(verdict.chunks),
            "bytes": verdict.bytes_checked,
            "root": manifest.root if manifest else None,
            "gaps": len(manifest.gaps) if manifest else None,
            "incidents": [incident.what for incident in event_incidents(manifest)] if manifest else None,
            "guests": [participant.key.hex() for participant in manifest.participants] if manifest else None,
            "link_guests": [key.hex() for key in verdict.link_guests] if manifest else None,
            "started": opening.started if opening else None,
            "ended": manifest.ended if manifest else None,
            "with_chunks": verdict.with_chunks,
            "deletion": None if verdict.deletion is None else deletion_to_json(verdict.deletion),
            "playable": verdict.handover is not None,
            "forwarded_by": verdict.forwarded_by,
            **self.anchored.to_json(),
            "timestamps": [stamp.to_json() for stamp in self.timestamps.checked],
            "times": self.times.to_json(),
            "members": self.members,
            "page": None if self.page is None else asdict(self.page),
            "proven": self.proven,
            "not_proven": self.not_proven,
            "required": self.required,
            "ok": self.is_good,
            **({} if self.excerpt is None else {"excerpt": self.excerpt.to_json()}),
        }


def verify_session_or_bundle(
    of: SessionId | memoryview | Unpacked | Verdict,
    local: LocalSessions,
    *,
    network: NetworkTerms | None = None,
    checkpoint: str | Path | None = None,
    trusted_voters: Container[Digest] | None = None,
    signer: str | None = None,
    require: str | None = None,
    timestamp_roots: Sequence[str] = (),
    progress: Progress = lambda _done, _total: None,
) -> VerificationResult:
    """Verify a closed local session, a bundle (as bytes or unpacked), or the times in the verdict on an excerpt.

    The anchors are verified against `network` (default: a known network), from its genesis, the `checkpoint` file or
    the fingerprints in `trusted_voters`. `signer` is the key that the caller trusts, in hex or as its fingerprint.
    `timestamp_roots` are files with roots to trust besides the pinned ones and, for a local session, those in
    record.timestamp_roots. Raises UnavailableError, CheckFailedError, UsageError.
    """
    roots = load_roots(timestamp_roots)
    missing, warnings = "the bundle contains no anchors", list[str]()
    if isinstance(of, Verdict):
        verdict = of
    elif isinstance(of, memoryview | Unpacked):
        file = Unpacked(of) if isinstance(of, memoryview) else of
        if file.problem is None:
            verdict = verify_bundle(file.data, check_in_parallel)
        else:
            verdict = Verdict((Fault("packaging", file.problem),))
    else:
        verdict, missing, warnings = _verify_session(of, local, progress)
        if verdict.timestamps is not None:
            try:
                roots += local.timestamps.own_roots()
            except CommandError as error:
                warnings.append(f"record.timestamp_roots was not used: {error}")
    network = network or _default_network(local, verdict)
    level = anchored_level(verdict, network, checkpoint, missing, trusted_voters)
    if isinstance(of, bytes) and level.level == "witnessed" and _has_left(local, network):
        level = replace(level, why=NEVER_CLOSED)
    if level.fault is not None:
        verdict = replace(verdict, faults=(*verdict.faults, level.fault))
    timestamps = TimestampVerdict()
    if verdict.valid and verdict.timestamps is not None:
        opening, manifest = verdict.signed
        try:
            timestamps = verify_timestamps(verdict.timestamps, SignedRecords(opening, verdict.heads, manifest), roots)
        except MalformedError as error:
            verdict = replace(verdict, faults=(Fault("timestamps", f"a timestamp was changed or is damaged: {error}"),))
    is_trusted = verdict.opening is not None and is_signer(verdict.opening.identity, signer)
    times = compare_times(verdict, [*_time_bounds(timestamps, level, network)])
    members = of.members if isinstance(of, Unpacked) else ()
    return VerificationResult(verdict, level, is_trusted, require, timestamps, tuple(warnings), times, members)


def _default_network(local: LocalSessions, verdict: Verdict) -> NetworkTerms | None:
    if not verdict.valid or verdict.anchors is None or verdict.opening is None:
        return None
    return anchoring_network(local, verdict.anchors, verdict.opening.network)


def _has_left(local: LocalSessions, terms: NetworkTerms | None) -> bool:
    return terms is not None and terms.network != network_in(local.network_file)


def _time_bounds(timestamps: TimestampVerdict, level: AnchorLevel, network: NetworkTerms | None) -> Iterator[TimeBound]:
    for stamp in timestamps.trusted:
        yield TimeBound("timestamp", stamp.subject, 1000 * stamp.latest_s)
    if (chain := level.verdict) is not None and network is not None:
        heads = [(Subject(RecordKind.HEAD, number), block) for number, block in chain.heads.items()]
        closed = [] if chain.closed is None else [(MANIFEST, chain.closed)]
        for subject, block in [(OPENING, chain.opened), *heads, *closed]:
            yield TimeBound("anchor", subject, 1000 * (block.time_s + network.genesis.timing.slot_s))


def check_in_parallel(check: Callable[[Chunk], Fault | None], chunks: Iterable[Chunk]) -> Iterable[Fault | None]:
    """Check chunks in several threads, and return the results in order."""
    results = list[Fault | None]()
    remaining = iter(chunks)
    with ThreadPoolExecutor(WORKERS) as pool:
        while batch := list(islice(remaining, _QUEUED)):
            results += pool.map(check, batch)
    return results


def _verify_session(session: SessionId, local: LocalSessions, progress: Progress) -> tuple[Verdict, str, list[str]]:
    """Return the verdict with the local anchors and timestamps, the reason if there are no anchors, and warnings."""
    with open_for_reading(local.records) as reader:
        try:
            kept = closed_session(reader, session)
            evidence = kept.evidence(None)
            total = sum(chunk.size for chunk in kept.chunks)
        except (MalformedError, StoreDamagedError) as error:
            fault = Fault("store", f"the records of session {session.hex()} are damaged: {error}")
            return Verdict((fault,)), "", []
        anchors, missing = anchors_of(local, session, reader, from_genesis=True)
        deletion = reader.get(DELETIONS, (session,))
    if deletion is not None:  # the chunks are gone, so only the records can be checked
        return with_deletion(replace(verify(evidence), anchors=anchors), deletion, kept.holder), missing, []
    read = _reader(local.open_chunks(), lambda done: progress(done, total))
    verdict = replace(verify(replace(evidence, read=read), check_in_parallel), anchors=anchors)
    stamps = local.timestamps.load(kept) if verdict.valid else StoredTimestamps()
    return replace(verdict, timestamps=stamps.encoded), missing, stamps.warnings()


def _reader(files: ChunkFiles, progress: Callable[[int], None]) -> Read:
    """Return a chunk reader that reuses one buffer per thread, because allocating costs more than hashing."""
    local = threading.local()
    done = [0]

    def read(chunk: Chunk) -> memoryview | None:
        done[0] += chunk.size
        progress(done[0])
        try:
            with open(files.path(chunk.file), "rb", buffering=0) as file:
                length = os.fstat(file.fileno()).st_size
                if not 0 < length <= READ_BYTES_MAX:
                    return memoryview(b"")  # no valid chunk has this size: report a fault without reading it
                if len(getattr(local, "buffer", b"")) < length:
                    local.buffer = bytearray(length)
                view = memoryview(local.buffer)[:length]
                filled = 0
                while filled < length and (count := file.readinto(view[filled:])):
                    filled += count
                return view[:filled]
        except FileNotFoundError:
            try:
                return memoryview(files.read(chunk.file))  # it may have been offloaded
            except KeyError:
                return None

    return read
