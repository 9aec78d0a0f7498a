"""Adds another node's session to the library: verified first, then copied chunk by chunk, then committed.

It runs in the caller's process, like a recorder. Only the commit needs the process that owns the store (keeping.py).
"""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import Final, Literal, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import NodeId, SessionId
from consensus.records import pack, unpack
from node.control.declaration import NoFields
from node.exits import CheckFailedError, ErrorId, UnavailableError, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.network_spec.membership import SOURCE_NETWORK, former_network_file, parse_network_file
from node.network_spec.network_file import NetworkTerms, newer
from node.sessions.calls import ANNOTATIONS, KEEP_RECEIVED, AnnotationsArguments
from node.sessions.deletions.authority import has_never_arrived, own_deletion
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.index.metadata_archive import Dossier
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.onchain.verdict import anchoring_network, anchors_of, first_voters
from node.sessions.read_home import open_for_reading
from node.sessions.received.keeping import Arrival, ReceivedSessions
from node.sessions.received.playable import is_intact
from node.sessions.received.unfinished import importing
from node.sessions.records import Row, SessionRecords, load
from node.sessions.summaries import build_summary
from node.store.chunks.files import ChunkFiles
from node.store.reading import has_store
from node.text.console import format_time
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.proofs.bundle import NEWER_FORMAT, ONLY_EXCERPT, Verdict, find_chunk_fault, verify_bundle
from pipeline.proofs.deletion import read_deletion
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Chunk
from pipeline.proofs.timestamps import SignedRecords, Subject, Timestamps
from pipeline.stores import NoSpaceError

BATCH_BYTES: Final = 4 << 20
"""Small chunks are synced together until they have this size."""
_WORKERS: Final = 4
"""Batches in progress at once: some are verified while others wait for the disk."""
_LEVELS: Final = ("none", "unchecked", "witnessed", "final")


class NoRecordingError(UnavailableError):
    """Only proofs were offered, of a session that the library does not have."""


class RemovedSessionError(CheckFailedError):
    """The library has removed this session, and does not take it again."""


class OtherVersionError(CheckFailedError):
    """The library has the session with other signed records."""


class ShorterVersionError(OtherVersionError):
    """The offered session was closed by a recovery, as after its recorder's restore, and has nothing more."""


@dataclass(frozen=True, slots=True)
class IncomingSession:
    """A session that is offered to the library."""

    verdict: Verdict
    """The result of `verify_records`."""
    holder: Recipient
    """Its secret, sealed to this node's identity."""
    read: Callable[[Chunk], bytes | memoryview] | None
    """Returns a sealed chunk. None if only the records are offered."""
    network_file: bytes = b""
    """The file of the network that anchored it, if it is at hand."""
    label: str = ""
    source_deletion: bytes = b""
    own_deletion: bytes = b""
    """This library's verified deletion of it, if only its records are offered."""


class Intake(NamedTuple):
    """The result of offering a session."""

    session: SessionId
    recorder: NodeId
    outcome: Literal["added", "updated", "unchanged"]
    anchored: str
    """The level of the library's anchors for it, as in `verify`."""
    damage: tuple[str, ...]
    """The damage that its recorder has signed, which fails every verification of the session."""
    is_repaired: bool = False
    """Whether chunks of a session that the library had were replaced."""


def verify_records(bundle: memoryview) -> Verdict:
    """Verify all of a bundle except the content of its chunks. Raises CheckFailedError."""
    verdict = verify_bundle(bundle, lambda _check, _chunks: ())
    for fault in verdict.faults:
        if fault.reason == NEWER_FORMAT:
            raise CheckFailedError(NEWER_FORMAT, ErrorId.IMPORT_NEWER)
        if fault.reason == ONLY_EXCERPT:
            raise CheckFailedError(
                "it is an excerpt, and a library takes only whole recordings: watch it with `extract --excerpt`",
                ErrorId.IMPORT_NOT_PLAYABLE,
            )
        if fault.part != "incident":  # a recorder's own report of damage is part of the session's history
            raise CheckFailedError(f"it was changed or damaged: {fault.reason}", ErrorId.IMPORT_DAMAGED)
    return replace(verdict, faults=())


def has_session(caller: NodeCaller, session: SessionId) -> bool:
    """Return whether the library has a session's records. Raises CommandError."""
    if not has_store(caller.home.store):
        return False
    try:
        with open_for_reading(caller.home.records) as reader:
            return reader.get("sessions", (session,)) is not None
    except UnavailableError:  # a power cut during the first import leaves a store that only a writer completes
        caller.ask(ANNOTATIONS, AnnotationsArguments(sessions=[]))
    with open_for_reading(caller.home.records) as reader:
        return reader.get("sessions", (session,)) is not None


def take_in(
    caller: NodeCaller,
    incoming: IncomingSession,
    progress: Callable[[int, int], None],
    check_new: Callable[[], None] = lambda: None,
) -> Intake:
    """Add a session durably, or what the library lacks of it. Blocks; raises CommandError, and then adds nothing.

    `check_new` may refuse a session that the library does not have yet.
    """
    home, verdict = caller.home, incoming.verdict
    assert verdict.opening is not None
    session, local = verdict.opening.session, LocalSessions.of(home)
    network = parse_network_file(incoming.network_file, "its network file")[1] if incoming.network_file else None
    level = _check_proofs(local, verdict, network)
    with (
        explain_os_errors(f"{home.path} cannot be written"),
        importing(home.importing, session if incoming.read else None),
    ):
        stored, stored_anchors = _stored_session(caller, incoming)
        is_new = stored is None or (incoming.read is not None and _has_never_arrived(local, session))
        if is_new:
            check_new()
        stored_level = "none"
        with suppress(CheckFailedError):  # they could not be checked when they came
            stored_level = _check_proofs(local, replace(verdict, anchors=stored_anchors, timestamps=None), network)
        is_better = _LEVELS.index(level) > _LEVELS.index(stored_level)
        chunks = local.open_chunks_with_quota()
        missing, absent = _lacking(chunks, incoming)
        with nullcontext() if stored else _undoing(caller, chunks, session, absent):
            _copy(chunks, incoming, missing, progress)
            is_changed = _add_timestamps(local, verdict) or bool(missing)
            if is_new or is_better or _has_news(stored, incoming):
                _commit(caller, incoming, verdict.anchors if is_better else None)
                is_changed = True
        if network is not None and verdict.anchors is not None:
            _save_network(home, network, incoming.network_file)
    return Intake(
        session,
        verdict.opening.identity,
        "added" if is_new else "updated" if is_changed else "unchanged",
        max(level, stored_level, key=_LEVELS.index),
        _signed_damage(verdict),
        bool(missing) and not is_new,
    )


def _lacking(chunks: ChunkFiles, incoming: IncomingSession) -> tuple[list[Chunk], list[Chunk]]:
    """Return the offered chunks that the library lacks intact, and those among them of which it has no file."""
    opening, offered = incoming.verdict.opening, incoming.verdict.chunks if incoming.read else ()
    assert opening is not None
    missing = [chunk for chunk in offered if not is_intact(chunks, opening, chunk)]
    return missing, [chunk for chunk in missing if not chunks.has(chunk.file)]


def _has_never_arrived(local: LocalSessions, session: SessionId) -> bool:
    with open_for_reading(local.records) as reader:
        return has_never_arrived(reader.get, session)


def _has_news(stored: SessionRecords | None, incoming: IncomingSession) -> bool:
    """Return whether the library lacks the session, or has not heard of its recorder's deletion."""
    origin = None if stored is None else stored.received
    return origin is None or bool(incoming.source_deletion and not origin.source_deletion)


def _signed_damage(verdict: Verdict) -> tuple[str, ...]:
    assert verdict.manifest is not None
    return tuple(incident.what for incident in verdict.manifest.incidents if incident.damaging)


def _check_proofs(local: LocalSessions, verdict: Verdict, network: NetworkTerms | None) -> str:
    """Verify a session's timestamps and anchors, and return the level of the latter. Raises CheckFailedError."""
    assert verdict.opening is not None
    voters = None
    if verdict.anchors is not None:
        network = network or anchoring_network(local, verdict.anchors, verdict.opening.network)
        with suppress(MalformedError):  # the verification reports it
            voters = first_voters(verdict.anchors)
    checks = verify_session_or_bundle(verdict, local, network=network, trusted_voters={voters} if voters else None)
    for fault in checks.verdict.faults:
        raise CheckFailedError(f"it was changed or damaged: {fault.reason}", ErrorId.IMPORT_DAMAGED)
    return checks.anchored.level


def _stored_session(caller: NodeCaller, incoming: IncomingSession) -> tuple[SessionRecords | None, bytes | None]:
    """Return the library's records and anchors of the session. Raises CommandError if it must not be imported."""
    opening = incoming.verdict.opening
    assert opening is not None
    if opening.identity == incoming.holder.key:
        raise UsageError(
            "this node recorded it: if it is lost, `lucid-node backup add-sessions` or `lucid-node restore` fetches it",
            ErrorId.IMPORT_OWN,
        )
    local, stored, anchors = LocalSessions.of(caller.home), None, None
    if has_session(caller, opening.session):
        with open_for_reading(local.records) as reader:
            if (removal := own_deletion(reader.get, opening.session)) is not None:
                when = format_time(read_deletion(removal).at)
                raise RemovedSessionError(
                    f"this session was deleted from the library at {when}, which is final",
                    ErrorId.SESSION_DELETED,
                )
            if (stored := load(reader, opening.session, with_heads=False)) is not None:
                anchors = anchors_of(local, opening.session, reader)[0]
    if stored and (stored.received is None or (stored.opening_bytes, stored.manifest_bytes) != incoming.verdict.signed):
        kind = ShorterVersionError if _is_shorter(incoming.verdict, stored) else OtherVersionError
        raise kind(
            f"the library has session {opening.session.hex()[:12]} with other signed records, so its recorder has "
            "signed two versions: keep this file as evidence",
            ErrorId.IMPORT_CONFLICT,
        )
    if stored is None and incoming.read is None and not (incoming.source_deletion or incoming.own_deletion):
        raise NoRecordingError("the library does not have its recording", ErrorId.SESSION_NOT_FOUND)
    return stored, anchors


def _is_shorter(offered: Verdict, stored: SessionRecords) -> bool:
    assert offered.opening is not None
    assert offered.manifest is not None
    if stored.received is None or stored.opening_bytes != offered.signed[0] or offered.manifest.complete:
        return False
    return build_summary(offered.opening, offered.manifest, offered.chunks).bytes_in <= stored.summary().bytes_in


@contextmanager
def _undoing(caller: NodeCaller, chunks: ChunkFiles, session: SessionId, written: list[Chunk]) -> Iterator[None]:
    """Remove the files of a new session if the block fails before its records are stored."""
    try:
        yield
    except BaseException:
        if not has_session(caller, session):  # a daemon may have committed them, and only its answer was lost
            for chunk in written:
                chunks.delete(chunk.file)
            LocalSessions.of(caller.home).timestamps.remove(session)
        raise


def _copy(
    chunks: ChunkFiles, incoming: IncomingSession, missing: list[Chunk], progress: Callable[[int, int], None]
) -> None:
    """Verify every offered chunk, and store those that are missing or damaged."""
    opening, read, wanted = incoming.verdict.opening, incoming.read, set(missing)
    assert opening is not None
    if read is None:
        return

    def copy(batch: list[Chunk]) -> int:
        sealed = {chunk: read(chunk) for chunk in batch}
        for chunk, data in sealed.items():
            if (reason := find_chunk_fault(opening, chunk, data)) is not None:
                raise CheckFailedError(f"{chunk.name} was changed or damaged: {reason}", ErrorId.IMPORT_DAMAGED)
        try:
            written = {chunk.file: memoryview(data) for chunk, data in sealed.items() if chunk in wanted}
            for file in [file for file in written if chunks.has(file)]:
                chunks.repair(file, written.pop(file))
            chunks.put_all(written.items())
        except NoSpaceError as error:
            raise UnavailableError(str(error), ErrorId.DISK_FULL) from error
        return sum(chunk.size for chunk in batch)

    done, total = 0, sum(chunk.size for chunk in incoming.verdict.chunks)
    with ThreadPoolExecutor(_WORKERS) as pool:  # after a failure, `map` cancels the batches that have not begun
        for copied in pool.map(copy, _batches(incoming.verdict.chunks)):
            progress(done := done + copied, total)


def _batches(chunks: Sequence[Chunk]) -> Iterator[list[Chunk]]:
    batch, size = list[Chunk](), 0
    for chunk in chunks:
        batch.append(chunk)
        size += chunk.size
        if size >= BATCH_BYTES or chunk is chunks[-1]:
            yield batch
            batch, size = [], 0


def _add_timestamps(local: LocalSessions, verdict: Verdict) -> bool:
    """Store the tokens, and return whether any is new."""
    assert verdict.opening is not None
    session, (opening, manifest) = verdict.opening.session, verdict.signed
    records = SignedRecords(opening, verdict.heads, manifest)
    is_new = False
    for token in unpack(Timestamps, verdict.timestamps).tokens if verdict.timestamps else ():
        subject = Subject(token.kind, token.number)
        name = token.response.hex()  # in place of the authority's URL, which a bundle does not have
        if not local.timestamps.has(session, subject, name, records.of(subject)):
            local.timestamps.add(session, subject, name, records.of(subject), token.response)
            is_new = True
    return is_new


def _commit(caller: NodeCaller, incoming: IncomingSession, anchors: bytes | None) -> None:
    verdict = incoming.verdict
    records = Dossier(*verdict.signed, tuple(Row(chunk, ()) for chunk in verdict.chunks), verdict.heads, ())
    arrival = Arrival(
        records,
        incoming.holder,
        anchors or b"",
        incoming.source_deletion,
        incoming.label,
        incoming.read is not None,
        incoming.own_deletion,
    )
    caller.ask(
        KEEP_RECEIVED,
        NoFields(),
        lambda opened, index, control: ReceivedSessions(opened.library, index, wall_ms).register(control),
        file=pack(arrival),
    )


def _save_network(home: Home, network: NetworkTerms, content: bytes) -> None:
    """Keep the newest file of a network whose anchors the library has. Raises OSError."""
    file = former_network_file(home.source_networks, network.network)
    if (known := SOURCE_NETWORK.read(file)) is None or newer(network, known):
        durable.make_directory(file.parent)
        durable.replace(file, content, 0o644)
