"""Assembly of a closed session's proof bundle, for a file or a download."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from consensus.ids import Digest, SessionId
from node.exits import CheckFailedError, UnavailableError
from node.health.finality_advice import finality_obstacle
from node.home.data_directory import Home
from node.network_spec.membership import former_network_file, network_of
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.proof_bundle import bundle, bundle_size, check_records, deletion_in_proof, intact_chunk
from node.sessions.local import LocalSessions
from node.sessions.onchain.verdict import NEVER_CLOSED, anchoring_network, anchors_of
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.records import SessionRecords
from node.sessions.replicas.repair_client import repair_session
from pipeline.proofs.archive import ANCHORS, DELETION, FORWARDED, HANDOVER, TIMESTAMPS

UNSTATED_DELETION: Final = (
    "this library has deleted the recording, but the proof does not state that, because only a session's recorder "
    "can sign its deletion"
)
_WAIT_ADVICE: Final = "export it again in an epoch or two (an epoch is one hour on mainnet)"
_ASK_RECORDER: Final = "export it again after its recorder has delivered or exported the final anchors"


@dataclass(frozen=True, slots=True)
class BundleWarnings:
    """The reasons why a bundle proves less than its recipient may expect."""

    no_anchors: str | None
    """Why the bundle has no anchors, or None if it has them."""
    not_final: str | None
    """What to do if the session's start is anchored but its close is not final yet, or else None."""
    damage: tuple[str, ...]
    """The damage that the manifest records, which fails verification."""
    timestamps: tuple[str, ...]
    """A message for each damaged timestamp that was left out."""
    former_network: Path | None = None
    """The network file that the auditor needs, if the anchors are from a network that this node has left."""
    unstated_deletion: bool = False
    """Whether this library has deleted a received session, and the bundle has no deletion by its recorder."""


@dataclass(frozen=True, slots=True)
class PreparedBundle:
    """The checked records of a bundle. Its chunks are read only when it is written."""

    local: LocalSessions
    records: SessionRecords
    root: Digest
    with_chunks: bool
    anchors: bytes | None
    deletion: bytes | None
    timestamps: bytes | None
    warnings: BundleWarnings

    @property
    def session(self) -> SessionId:
        """The session's ID."""
        return self.records.opening.session

    @property
    def is_received(self) -> bool:
        """Whether another node recorded the session, so that this one can only forward it."""
        return self.records.received is not None

    def size(self, handover: bytes | None = None) -> int:
        """Return the number of bytes that `parts` yields."""
        return bundle_size(self.records, self._optional_files(handover), with_chunks=self.with_chunks)

    def parts(self, handover: bytes | None = None) -> Iterator[bytes]:
        """Yield the bundle, which a signed `handover` makes playable. Raises CheckFailedError for a damaged chunk."""
        chunks = self.local.open_chunks() if self.with_chunks else None
        return bundle(self.records, self._optional_files(handover), chunks, self._repair)

    def check_chunks(self) -> None:
        """Read and repair the chunks now, for a caller that cannot report an error later. Raises CheckFailedError."""
        files = self.local.open_chunks()
        for chunk in self.records.chunks if self.with_chunks else ():
            intact_chunk(files, chunk, self._repair)

    def _repair(self) -> str:
        return repair_session(self.local, self.session)

    def _optional_files(self, handover: bytes | None) -> dict[str, bytes]:
        own, forwarded = (None, handover) if self.is_received else (handover, None)
        files = {
            ANCHORS: self.anchors,
            DELETION: self.deletion,
            HANDOVER: own,
            TIMESTAMPS: self.timestamps,
            FORWARDED: forwarded,
        }
        return {name: data for name, data in files.items() if data is not None}


def prepare_bundle(
    home: Home, session: str, *, with_chunks: bool = False, anchored: bool = False, from_genesis: bool = False
) -> PreparedBundle:
    """Read and check a closed session's records. The options are those of `ExportRequest`. Raises CommandError."""
    local = LocalSessions.of(home)
    obstacle = partial(finality_obstacle, home)
    with open_for_reading(local.records) as reader:
        session_id = resolve_session(reader, session)
        records = closed_session(reader, session_id)
        anchors, missing = anchors_of(local, session_id, reader, from_genesis=from_genesis, obstacle=obstacle)
        deletion = reader.get(DELETIONS, (session_id,))
    if anchored and anchors is None:
        raise UnavailableError(f"session {session_id.hex()} has no anchors to export: {missing}")
    if with_chunks and deletion is not None:
        raise CheckFailedError(
            "the chunks of this session were deleted: export its remaining records without chunks "
            "(omit --with-chunks, --playable and --to)"
        )
    level = check_records(local, records, anchors, deletion)
    stated = deletion_in_proof(records, deletion)
    timestamps = local.timestamps.load(records)
    manifest = records.manifest
    assert manifest is not None
    terms = None if anchors is None else anchoring_network(local, anchors, records.opening.network)
    former = None
    if terms is not None and terms.network != network_of(home):
        former = former_network_file(home.former_networks, terms.network)
        former = former if former.exists() else former_network_file(home.source_networks, terms.network)
    not_final = None
    if level == "witnessed":
        not_final = _ASK_RECORDER if records.received else NEVER_CLOSED if former else obstacle() or _WAIT_ADVICE
    warnings = BundleWarnings(
        no_anchors=missing if anchors is None else None,
        not_final=not_final,
        former_network=former,
        damage=tuple(incident.what for incident in manifest.incidents if incident.damaging),
        timestamps=tuple(timestamps.warnings()),
        unstated_deletion=deletion is not None and stated is None,
    )
    return PreparedBundle(local, records, manifest.root, with_chunks, anchors, stated, timestamps.encoded, warnings)
