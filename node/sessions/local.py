"""The part of a data directory that is needed to record, list, verify and export sessions."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.home.data_directory import Home
from node.home.layout import Journals, RecordPaths
from node.home.peer_names import PeerNames
from node.sessions.archive.links import ArchiveLinks
from node.sessions.storage.tiers import chunks_of
from node.sessions.timestamps.files import TimestampFiles
from node.store.chunks.tiers import TieredChunks


@dataclass(frozen=True, slots=True)
class LocalSessions:
    """The locations of a node's sessions and of their anchors. The vault and the settings are not among them."""

    records: RecordPaths
    journals: Journals
    timestamps: TimestampFiles
    backups: Path
    """The backup state directory, which has the receipts."""
    chain: Path
    """The directory of the chain on which the sessions are anchored."""
    network_file: Path
    """The file of the joined network. It is absent if the node has joined none."""
    former_networks: Path
    """The directory of the networks that the node has left."""
    source_networks: Path
    """The directory of the networks that anchored received sessions."""
    links: ArchiveLinks
    names: PeerNames
    open_chunks: Callable[[], TieredChunks]
    """Returns the chunk store, including offloaded chunks."""
    open_chunks_with_quota: Callable[[], TieredChunks]
    """The same for recording, limited to the configured quota."""

    @classmethod
    def of(cls, home: Home) -> "LocalSessions":
        """Return the sessions of a data directory. Nothing is read yet, so the directory need not exist."""
        return cls(
            records=home.records,
            journals=home.journals,
            timestamps=TimestampFiles(home.timestamps, home.config),
            backups=home.backups,
            chain=home.chain,
            network_file=home.network,
            former_networks=home.former_networks,
            source_networks=home.source_networks,
            links=ArchiveLinks(home.archive),
            names=PeerNames(home.names),
            open_chunks=partial(chunks_of, home),
            open_chunks_with_quota=lambda: chunks_of(home, quota_bytes=home.config().quota_gb * 1_000_000_000),
        )
