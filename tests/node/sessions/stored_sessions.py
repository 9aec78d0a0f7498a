"""Sessions in a store: their records, gaps and annotations, and the offloading of their chunks."""

from consensus.records import unpack
from node.home.data_directory import Home
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_store
from node.sessions.records import StoreLedger
from node.sessions.storage.offload import ChunkOffloader
from node.sessions.storage.tiers import chunks_of, offload_settings
from node.store import Store
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import GapNote, Signed, sign
from pipeline.stream import Stream
from tests.node.store.memory_chunks import MemoryChunks
from tests.pipeline.sessions import Made


async def store_session(store: MemoryStore, made: Made, *, close: bool = True) -> None:
    """Store a session as its recorder does."""
    ledger, network = StoreLedger(store, made.opening.session), made.opening.network
    await ledger.opened(sign(made.opening, made.terms.identity, network))
    for chunk in made.chunks:
        await ledger.sealed(chunk, gaps(made, chunk.stream, chunk.index))
    for head in made.heads:
        await ledger.headed(sign(head, made.terms.ephemeral, network))
    if close:
        await ledger.closed(unpack(Signed, made.signed_manifest()))


def gaps(made: Made, stream: Stream, index: int) -> list[GapNote]:
    counts = [0, *(chunk.gaps for chunk in made.chunks if chunk.stream is stream)]
    return [gap for gap in made.manifest.gaps if gap.stream is stream][counts[index] : counts[index + 1]]


SECRETS = Secrets(b"i" * 32, b"a" * 32, (b"m" * 32,))


def annotations_on(store: Store, secrets: Secrets = SECRETS) -> Annotations:
    return Annotations(store, MemoryChunks(), secrets)


async def offload_all(home: Home) -> int:
    """Offload every eligible chunk and return the count."""
    async with open_store(home) as store:
        return await ChunkOffloader(offload_settings(home), bytes(32), store, chunks_of(home)).run_once()
