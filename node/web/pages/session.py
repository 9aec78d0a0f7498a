"""The page of one session: timeline, chunks and replicas, chain status and guests."""

from collections.abc import Iterable
from typing import Any, Final

from consensus.ids import Digest
from consensus.replicas.placement import REPLICAS
from node.config import Home
from node.control.client import ask
from node.overlay.replicas.custody import TABLE as CUSTODIES
from node.overlay.replicas.custody import live_holders
from node.sessions.deletions.queries import deletion_of, settled
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import recorder_of
from node.sessions.read_home import reading, records_of, which
from node.sessions.records import Kept
from node.sessions.replicas.placement import kept_safety
from node.sessions.tiers import chunks_of
from node.sharing.policy import in_words
from node.store.reading import Reader
from pipeline.proofs.deletion import told_deletion
from pipeline.proofs.manifest import Chunk
from pipeline.proofs.policy import checked_policy, is_of_policy, spelled_policy

CHUNKS_SHOWN: Final = 200
TIME_LINE_UNITS: Final = 1_000
"""The width of the timeline's SVG."""


def session(home: Home, wanted: str) -> dict[str, Any]:
    """Return the details of the session with an ID prefix. Blocks; raises CommandError."""
    files = chunks_of(home)
    with reading(home) as reader:
        kept = records_of(reader, which(reader, wanted))
        opening, manifest = kept.opening, kept.manifest
        gone = deletion_of(reader, opening.session)
        safety = settled(kept_safety(reader.get, kept.summary(), files.has), gone)
        chunks = [
            {
                "name": one.name,
                "first": one.first,
                "last": one.last,
                "size": one.size,
                "here": files.has(one.file),
                "copies": _copies(reader, one.file),
            }
            for one in kept.chunks[:CHUNKS_SHOWN]
        ]
    name = opening.session.hex()
    said = annotations_of(home, [name]).get(name)
    ended = max([opening.started + 1, *([manifest.ended] if manifest else [one.last for one in kept.chunks])])
    return {
        "row": {**safety, "session": name, "recorder": recorder_of(home, name)},
        "opening": opening,
        "manifest": manifest,
        "ended": ended,
        "chunks": chunks,
        "recorded": recorded_spans(kept.chunks, (ended - opening.started) // TIME_LINE_UNITS),
        "chunk_count": len(kept.rows),
        "size": sum(one.size for one in kept.chunks),
        "said": said or {"label": "", "notes": [], "holds": []},
        "chain": ask(home.path, "anchors", {"sessions": [name]})["sessions"].get(name),
        "deletion": None if gone is None else told_deletion(gone),
        "policy": _policy(kept),
        "incidents": [one for one in manifest.incidents if not is_of_policy(one)] if manifest else [],
    }


def recorded_spans(chunks: Iterable[Chunk], unit_ms: int) -> list[dict[str, int]]:
    """Merge the times of all chunks into the spans that the timeline can distinguish."""
    spans = list[dict[str, int]]()
    for first, last in sorted((one.first, one.last) for one in chunks):
        if spans and first <= spans[-1]["last"] + unit_ms:
            spans[-1]["last"] = max(spans[-1]["last"], last)
        else:
            spans.append({"first": first, "last": last})
    return spans


def _copies(reader: Reader, file: Digest) -> int:
    row = reader.get(CUSTODIES, ("at", file))
    return 0 if row is None else min(REPLICAS, live_holders(row))


def _policy(kept: Kept) -> list[str]:
    """Describe the session's policy, one sentence per rule."""
    opening, manifest = kept.opening, kept.manifest
    signed = spelled_policy(manifest.incidents) if manifest and any(opening.policy) else None
    return (
        [] if signed is None else [*in_words(checked_policy(signed, opening.policy, opening.identity, opening.network))]
    )
