"""Assembly of the exhibit of a session or an excerpt, for a file or a download."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from node.exits import CheckFailedError, UnavailableError
from node.files.zip_stream import SizedParts
from node.proofs.bundles import PreparedBundle
from node.proofs.progress import StageProgress, no_progress
from node.sessions.export.playback import Recording, check_has_picture
from node.sessions.export.proof_page import stream_zip
from node.sessions.replicas.repair_client import repair_session
from pipeline.excerpts.content import Excerpt
from pipeline.exhibits.files import Exhibit, stamped_records
from pipeline.exhibits.names import DEFAULT_VERSION, FORWARDED_VERSION, PROOF, VIDEO
from pipeline.exhibits.texts import ExhibitContent
from pipeline.proofs.bundle import Verdict, verify
from pipeline.proofs.extent import recorded_ms
from pipeline.proofs.manifest import Chunk, first_frame_time
from pipeline.proofs.unsealed_loss import describe_unsealed_loss
from pipeline.sealing.restore import DamagedChunkError, Repair
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError


def session_content(
    records: Verdict, read: Callable[[Chunk], bytes | memoryview], secret: bytes, repair: Repair | None = None
) -> ExhibitContent:
    """Return the content of a whole session, given its valid records and access to its sealed chunks."""
    opening, manifest = records.opening, records.manifest
    assert opening is not None
    assert manifest is not None
    recording = Recording(opening, manifest.gaps, manifest.ended, records.chunks, records.heads, read, secret, repair)
    origin, length_ms = first_frame_time(opening, records.chunks), recorded_ms(opening, records.chunks, manifest.ended)
    return ExhibitContent(
        opening, manifest, origin, length_ms, lambda each: recording.plain(each) if each in opening.streams else ()
    )


def excerpt_content(excerpt: Excerpt) -> ExhibitContent:
    """Return the content of an excerpt."""
    disclosed = {stream: excerpt.spans(stream) for stream in Stream}
    return ExhibitContent(
        excerpt.opening, excerpt.manifest, excerpt.origin, excerpt.length_ms, excerpt.parts, disclosed
    )


def prepare_exhibit(
    prepared: PreparedBundle,
    source: bytes | Excerpt,
    progress: StageProgress = no_progress,
    version: int | None = None,
) -> Exhibit:
    """Read the content once, so that any error precedes the first byte. Blocks; raises CommandError.

    `source` is the session's secret for a whole recording, or else the excerpt. Without a `version`, the exhibit has
    the default one, unless its proof needs a later one.
    """
    is_forwarded = prepared.is_received and not isinstance(source, Excerpt)
    version = version or (FORWARDED_VERSION if is_forwarded else DEFAULT_VERSION)
    records = replace(verify(prepared.records.evidence(None)), timestamps=prepared.timestamps)
    is_loss = describe_unsealed_loss(records) is not None
    if is_loss and version == 1:
        raise CheckFailedError(
            "this session lost bytes before it was sealed, which an exhibit of version 1 cannot state: "
            "export it in the current version"
        )
    if records.faults and not is_loss:
        raise CheckFailedError(
            f"this session's records report damage ({records.faults[0].reason}), so its exhibit would not verify: "
            "export its proof and its video separately"
        )
    assert records.manifest is not None
    check_has_picture(records.manifest.gaps, records.chunks)
    if isinstance(source, Excerpt):
        content = excerpt_content(source)
    else:
        chunks = prepared.local.open_chunks()
        repair = partial(repair_session, prepared.local, prepared.session)
        content = session_content(records, lambda chunk: chunks.read(chunk.file), source, repair)
    total = sum(chunk.plain for chunk in records.chunks)
    with _explained():
        for _ in content.read(Stream.AUDIT):  # a damaged trail is refused before anything is written
            pass
        return Exhibit(
            content, stamped_records(records), lambda done: progress("read", min(done, total), total), version
        )


def stream_exhibit(exhibit: Exhibit, proof: SizedParts) -> SizedParts:
    """Return the ZIP file, whose parts raise CommandError. `proof` is the playable bundle or the excerpt."""
    stretches = zip(exhibit.part_names, exhibit.video.stretches, strict=False)
    sizes = {name: stretch.data_bytes for name, stretch in stretches}
    sizes |= {VIDEO: exhibit.video.data_bytes, PROOF: proof.least_bytes}

    def zipped() -> Iterator[bytes]:
        with _explained():
            yield from stream_zip((name, SizedParts(parts, sizes.get(name, 0))) for name, parts in exhibit.files(proof))

    return SizedParts(zipped(), sum(sizes.values()))


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except MalformedVideoError as error:
        raise UnavailableError(
            f"no exhibit can be made of this recording, because {error}: export its proof and its video separately"
        ) from error
    except DamagedChunkError as error:
        raise CheckFailedError(f"{error}; nothing was exported") from error
