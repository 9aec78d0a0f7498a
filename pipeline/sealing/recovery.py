"""Crash recovery: seals a session's journals as its last chunks and signs the manifest with the identity key.

Recovery is idempotent, so it can be repeated if it crashes too. Each journal becomes the chunk with the same index,
chunks in the ledger are not sealed again, and journals are deleted only after the manifest is in the ledger. A chunk
that is neither sealed nor journalled is replaced by an empty one. The recorder itself writes an empty chunk only at the
end of a stream.

A sealed file without a ledger record is adopted if it decrypts with the session's key and continues the recorded
chunks. Its timestamps are lost unless a journal has them, and the manifest notes this.
"""

import errno
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from types import MappingProxyType

import trio
from blake3 import blake3

from consensus import merkle
from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis
from consensus.records import unpack
from consensus.signing import KeyPair
from pipeline.durable import replace as keep
from pipeline.proofs import wording
from pipeline.proofs.link_guests import link_guest_incident
from pipeline.proofs.manifest import (
    Chunk,
    Closer,
    GapNote,
    Head,
    Incident,
    Listing,
    Manifest,
    Note,
    Opening,
    Tail,
    new_note,
    order,
    sign,
)
from pipeline.proofs.manifest import identity as identity_of
from pipeline.proofs.policy import POLICY_FILE, policy_incidents, verify_policy
from pipeline.proofs.wording import Wording, public_part, wording_of
from pipeline.sealing import journal, participants
from pipeline.sealing.restore import DamagedChunkError, holds, open_chunk
from pipeline.sealing.seal import ChunkAuthenticationError, SessionKeys, open_sealed
from pipeline.sealing.sealed_file import Flags
from pipeline.sealing.writer import listing_entry, seal_chunk, sealing_buffer
from pipeline.session import SessionStorage
from pipeline.stores import Interrupted
from pipeline.stream import Stream

REASON = wording.CLOSED_AT_RECOVERY
INCIDENTS_MAX = 256
"""Further incidents are only counted."""


SealedFiles = Mapping[tuple[Stream, int], Sequence[Digest]]
"""The digests of a session's sealed files, by the stream and index in their headers."""


@dataclass(slots=True)
class _RecoveryState:
    """The chunks, gaps and incidents that recovery accumulates for the manifest."""

    chunks: list[Chunk]
    gaps: list[GapNote]
    incidents: list[Note] = field(default_factory=list)
    last: Millis = field(default=Millis(0))
    unread: list[Path] = field(default_factory=list)
    """Journals with unreadable records."""
    untimed: list[Chunk] = field(default_factory=list)
    """Chunks that were adopted from their files without timestamps."""


async def close(
    kept: Interrupted,
    secret: bytes,
    identity: KeyPair,
    storage: SessionStorage,
    now: Callable[[], Millis],
    sealed: SealedFiles = MappingProxyType({}),
) -> Manifest:
    """Close an interrupted session: seal its journals, then sign, store and return an incomplete manifest.

    `sealed` lists the files that have no ledger record. Damage in a journal becomes a damaging incident, which every
    later verification reports. Raises NoSpaceError or OSError, after which recovery can be retried.
    """
    opening = kept.opening
    keys = SessionKeys(opening.network, opening.session, secret)
    rest = _RecoveryState(
        list(kept.chunks), list(kept.gaps), last=max([opening.started, *(chunk.last for chunk in kept.chunks)])
    )
    journals = journal.find(storage.journals)
    heads = [unpack(Head, head.body) for head in kept.heads]
    for sentence in await trio.to_thread.run_sync(_check_unheaded_chunks, kept, heads, keys, storage):
        rest.incidents.append(new_note(now(), sentence, damaging=True))
    for stream in opening.streams:
        entries = [entry for entry in journals if entry[0] is stream]
        for wrong in await _adopt_files(stream, entries, heads, sealed, keys, storage, rest):
            rest.incidents.append(new_note(now(), wrong, damaging=True))
        await _seal_rest(stream, entries, heads, keys, storage, rest, now)
    try:
        guests = await trio.to_thread.run_sync(participants.load_participants, storage.journals, opening)
        by_link = await trio.to_thread.run_sync(participants.load_link_guests, storage.journals)
        notes = await trio.to_thread.run_sync(participants.load_notes, storage.journals)
    except MalformedError:
        guests, by_link, notes = (), (), ()
        rest.incidents.append(new_note(now(), wording.GUESTS_UNREADABLE, damaging=True))
    chunks = order(rest.chunks)
    _note_losses(chunks, rest, now)
    marks = [*map(_public_note, notes), *(link_guest_incident(key, opening.started) for key in by_link)]
    manifest = Manifest(
        session=opening.session,
        opening=identity_of(opening, opening.network),
        ended=rest.last,
        complete=False,
        reason=str(REASON),
        closer=Closer.IDENTITY,
        chunk_count=len(chunks),
        root=merkle.root([chunk.leaf() for chunk in chunks]),
        listing=identity_of(Listing(chunks), opening.network),
        heads=len(kept.heads),
        last_head=identity_of(heads[-1] if heads else opening, opening.network),
        gaps=tuple(replace(gap, reason=str(public_part(gap.reason, wording.NOT_PUBLISHED))) for gap in rest.gaps),
        incidents=(*_policy(storage.journals, opening), *marks, *rest.incidents),
        participants=guests,
    )
    for file in rest.unread:
        await trio.to_thread.run_sync(lambda file: keep(file.with_suffix(journal.DAMAGED), file.read_bytes()), file)
    await storage.ledger.closed(sign(manifest, identity, opening.network))
    for _, _, file in journals:
        file.unlink(missing_ok=True)
    participants.remove_session_files(storage.journals)
    return manifest


def _public_note(saved: Incident) -> Note:
    """Return a saved note without any free text, which the recorder of an earlier version may have put there."""
    if saved.what.startswith(wording.DEVICE_NOTE_START):
        return Note(saved)
    return new_note(saved.at, public_part(saved.what, wording.NOT_PUBLISHED), damaging=saved.damaging)


def _read_unless_lost(read: Callable[[], bytes]) -> bytes | None:
    """Return a file's content, or None if it is gone or the disk cannot return it.

    An error that passes, such as a wrong owner, is raised: recovery can be retried, but a signed loss is permanent.
    """
    try:
        return read()
    except KeyError:
        return None
    except OSError as error:
        if error.errno in {errno.EACCES, errno.EPERM, errno.EMFILE, errno.ENFILE, errno.ENOMEM}:
            raise
        return None


def _policy(folder: Path, opening: Opening) -> list[Incident]:
    """Return the saved guest policy as manifest entries, if it matches the hash in the session's opening."""
    if (signed := _read_unless_lost((folder / POLICY_FILE).read_bytes)) is None:
        return []
    with suppress(MalformedError):
        verify_policy(signed, opening.policy, opening.identity, opening.network)
        return policy_incidents(signed, opening.started)
    return []


async def _adopt_files(
    stream: Stream,
    journals: Sequence[tuple[Stream, int, Path]],
    heads: Sequence[Head],
    sealed: SealedFiles,
    keys: SessionKeys,
    storage: SessionStorage,
    rest: _RecoveryState,
) -> list[Wording]:
    """Add the chunks that were sealed but not yet listed at the crash. Return any conflicts with signed heads.

    A chunk's file is written before its record, so a crash can leave files that no record names. They are adopted
    strictly in order, each continuing the listed chunks, until one is missing or the stream has ended. A file does not
    contain its times and gaps, so those come from its journal if that is left. Otherwise the chunk is noted as untimed.
    """
    wrong: list[Wording] = []
    while True:
        line = [chunk for chunk in rest.chunks if chunk.stream is stream]
        count = line[-1].index + 1 if line else 0
        ended = line and line[-1].flags & Flags.LAST
        if ended or (stream, count) not in sealed:
            return wrong
        file = next((path for _, index, path in journals if index == count), None)
        book = None if file is None else await trio.to_thread.run_sync(journal.recover, file, keys, stream, count)
        for name in sealed[stream, count]:
            noted = sum(gap.stream is stream for gap in rest.gaps)
            seen = await trio.to_thread.run_sync(_inspect_file, name, (stream, count), keys, storage, book, noted)
            if seen is not None:
                break  # any candidate will do: their content is the same
        else:
            return wrong
        chunk, plain = seen
        start = sum(before.plain for before in line)
        lost = GapNote(stream, start, rest.last, rest.last, str(wording.GAP_RECORD_LOST))
        gaps = _padded(() if book is None else book.gaps, chunk.gaps - noted, lost)
        if book is not None and book.last:
            first, last = book.first, book.last
        else:
            first = last = rest.last
            rest.untimed.append(chunk)
        chunk = replace(chunk, first=first, last=last)
        await storage.ledger.sealed(chunk, gaps)
        rest.chunks.append(chunk)
        rest.gaps += gaps
        rest.last = max(rest.last, last)
        if _contradicts_heads(heads, journal.Recovered(stream, count, plain, first, last, (), ()), keys):
            wrong.append(wording.FILE_DIFFERS(stream, count))


def _padded(gaps: Sequence[GapNote], count: int, lost: GapNote) -> tuple[GapNote, ...]:
    """Return a journal's gaps, with `lost` for each one that its chunk counts but the journal lacks."""
    return (*gaps, *[lost] * (count - len(gaps)))


def _inspect_file(
    name: Digest,
    position: tuple[Stream, int],
    keys: SessionKeys,
    storage: SessionStorage,
    book: journal.Recovered | None,
    noted: int,
) -> tuple[Chunk, bytes] | None:
    """Return the metadata and the plaintext of a sealed chunk's file.

    Return None unless the file is intact, is the expected chunk of this session, and contains everything in its
    journal.
    """
    key = keys.chunk(*position)
    if (data := _read_unless_lost(partial(storage.sink.read, name))) is None:
        return None
    try:
        header, plain = open_sealed(key.key, data)
    except (ChunkAuthenticationError, MalformedError):
        return None
    is_it = (header.network, header.session, header.stream, header.index) == (keys.network, keys.session, *position)
    is_whole = book is None or (plain.startswith(book.data) and header.gaps - noted >= len(book.gaps))
    if not (is_it and is_whole and blake3(data).digest() == name and header.gaps >= noted):
        return None
    return listing_entry(name, key, header, data), plain


def _check_unheaded_chunks(
    kept: Interrupted, heads: Sequence[Head], keys: SessionKeys, storage: SessionStorage
) -> list[Wording]:
    """Check the recorded chunks that no head covers, before the identity key signs them. Return the problems found."""
    vouched = {leaf for head in heads for leaf in head.leaves}
    wrong = []
    for chunk in kept.chunks:
        if chunk.leaf() in vouched:
            continue
        if (data := _read_unless_lost(partial(storage.sink.read, chunk.file))) is None:
            wrong.append(wording.FILE_MISSING(chunk.stream, chunk.index))
            continue
        try:
            open_chunk(kept.opening, chunk, data, keys)
        except DamagedChunkError as error:
            wrong.append(wording_of(error, wording.DAMAGED))
    return wrong


def _tails_of(heads: Sequence[Head], saved: journal.Recovered) -> list[Tail]:
    return [tail for head in heads for tail in head.tails if (tail.stream, tail.index) == (saved.stream, saved.index)]


def _contradicts_heads(heads: Sequence[Head], saved: journal.Recovered, keys: SessionKeys) -> bool:
    """Return whether a head commits to different data than was recovered for an open chunk."""
    tails = _tails_of(heads, saved)
    # Missing bytes are left to the verifier, whose fault names the head.
    return any(len(saved.data) >= tail.size and not holds(tail, saved.data, keys) for tail in tails)


def _note_losses(chunks: Sequence[Chunk], rest: _RecoveryState, now: Callable[[], Millis]) -> None:
    """Add the incidents for lost and untimed chunks, and replace those beyond the manifest's limit by a count."""
    for chunk in chunks:
        if not (chunk.plain or chunk.flags & Flags.LAST):
            rest.incidents.append(new_note(now(), wording.CHUNK_LOST(chunk.stream, chunk.index), damaging=True))
    if rest.untimed:
        first = rest.untimed[0]
        rest.incidents.append(new_note(now(), wording.UNTIMED(len(rest.untimed), first.stream, first.index)))
    if (more := len(rest.incidents) - INCIDENTS_MAX) > 0:
        rest.incidents[INCIDENTS_MAX:] = [new_note(now(), wording.MORE(more), damaging=True)]


def _journal_notes(
    inspected: journal.Recovered,
    heads: Sequence[Head],
    keys: SessionKeys,
    now: Callable[[], Millis],
    *,
    is_sealed: bool,
    is_newest: bool,
) -> list[Note]:
    """Return a journal's incidents. Its unreadable end is damage only if that end is known to have been synced.

    The writer syncs a journal before it signs a head over it, seals its chunk or starts the next one.
    """
    is_covered = any(tail.size > len(inspected.data) for tail in _tails_of(heads, inspected))
    is_torn = inspected.torn_bytes and is_newest and not (is_sealed or is_covered)
    sentences = inspected.inner_damage if is_torn else inspected.damage
    damage = [public_part(sentence, wording.DAMAGED) for sentence in sentences]
    if not is_sealed and _contradicts_heads(heads, inspected, keys):
        damage.append(wording.JOURNAL_DIFFERS(inspected.stream, inspected.index))
    notes = [new_note(now(), sentence, damaging=True) for sentence in damage]
    if is_torn:
        notes.append(new_note(now(), wording.JOURNAL_TORN(inspected.stream, inspected.index, inspected.torn_bytes)))
    return notes


async def _seal_rest(
    stream: Stream,
    journals: Sequence[tuple[Stream, int, Path]],
    heads: Sequence[Head],
    keys: SessionKeys,
    storage: SessionStorage,
    rest: _RecoveryState,
    now: Callable[[], Millis],
) -> None:
    """Seal what a stream's journals hold beyond its listed chunks, and end the stream.

    Every journal is read, also those of listed chunks, since a damaged one must be reported. Those beyond the listed
    chunks are then sealed under their own indexes, with empty chunks in any holes.

    Afterwards the new indexes have no hole, and the stream ends with a chunk that is marked as the last. Each chunk is
    listed as soon as it is sealed, so that a recovery which crashes continues where it was.
    """
    line = [chunk for chunk in rest.chunks if chunk.stream is stream]
    count = line[-1].index + 1 if line else 0
    if count > len(line):
        rest.incidents.append(new_note(now(), wording.RECORDS_MISSING(count - len(line), stream), damaging=True))
    left: dict[int, journal.Recovered] = {}
    for _, index, file in journals:
        inspected = await trio.to_thread.run_sync(journal.recover, file, keys, stream, index)
        if inspected.damage:
            rest.unread.append(file)
        # A last chunk with no more than what the journal yields may be the work of an interrupted recovery.
        is_sealed = index < count and not (line[-1].index == index and line[-1].plain == len(inspected.data))
        rest.incidents += _journal_notes(
            inspected, heads, keys, now, is_sealed=is_sealed, is_newest=index == journals[-1][1]
        )
        if index >= count and (inspected.data or inspected.gaps):
            left[index] = inspected
    if left:
        end = max(left)
    elif line and line[-1].flags & Flags.LAST:
        return
    else:
        end = count  # an empty chunk carries the mark
    for index in range(count, end + 1):
        inspected = left.get(index) or journal.Recovered(stream, index, b"", rest.last, rest.last, (), ())
        rest.gaps += inspected.gaps
        rest.last = max(rest.last, inspected.last)
        gaps = sum(gap.stream is stream for gap in rest.gaps)
        chunk = await trio.to_thread.run_sync(_seal, keys, inspected, index == end, gaps, storage)
        chunk = replace(chunk, first=inspected.first or rest.last, last=inspected.last or rest.last)
        await storage.ledger.sealed(chunk, inspected.gaps)
        rest.chunks.append(chunk)


def _seal(keys: SessionKeys, saved: journal.Recovered, last: bool, gaps: int, storage: SessionStorage) -> Chunk:
    plain = memoryview(saved.data)
    position = (saved.stream, saved.index)
    chunk, sealed = seal_chunk(sealing_buffer(len(plain)), keys, position, plain, last=last, gaps=gaps)
    storage.sink.put(chunk.file, sealed, reserve=True)
    return chunk
