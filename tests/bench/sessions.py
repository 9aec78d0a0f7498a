"""Generates sessions with the records that a recorder and a daemon would have stored, but without sealed chunks."""

import os
from collections.abc import Iterator

from consensus import merkle
from consensus.ids import NO_NETWORK, Address, Digest, Millis, NodeId, session_id
from consensus.records import pack
from consensus.signing import KeyPair
from node.home.data_directory import Home
from node.sessions.index.metadata_archive import Dossier, rows
from node.sessions.open_home import open_store
from node.sessions.records import Row
from node.sessions.replicas.placement import DOSSIERS, Placement
from node.store import Delete, Put
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import (
    Chunk,
    Closer,
    Head,
    Listing,
    Manifest,
    Opening,
    identity,
    sign,
)
from pipeline.stream import Stream

BEGAN_MS = 1_750_000_000_000
EVERY_MS = 3_600_000
BATCH = 500


async def fill(home: Home, count: int, newest_hours: int = 0) -> None:
    """Add `count` closed sessions to a data directory, each 40 minutes long and an hour apart.

    With `newest_hours`, the newest lasts that long instead, and has a chunk per stream for every five minutes.
    """
    secrets = unlock(home, None)
    address = secrets.address
    async with open_store(home) as store:
        ops = list[Put | Delete]()
        for number in range(count):
            ops += rows_of(secrets, address, number, newest_hours if number == count - 1 else 0)
            if number % BATCH == BATCH - 1 or number == count - 1:
                await store.commit(ops)
                ops.clear()


def rows_of(secrets: Secrets, address: Address, number: int, hours: int = 0) -> Iterator[Put]:
    """Yield one session's rows: an opening, a chunk per stream, a head, a manifest and its metadata archive's
    placement.
    """
    one_use, ephemeral, started = os.urandom(16), KeyPair.from_seed(os.urandom(32)), BEGAN_MS + number * EVERY_MS
    session = session_id(address, one_use, ephemeral.public)
    opening = Opening(
        session=session,
        network=NO_NETWORK,
        owner=address,
        uuid=one_use,
        ephemeral=ephemeral.public,
        identity=NodeId(secrets.identity.public),
        started=Millis(started),
        policy=bytes(32),
        streams=(Stream.VIDEO, Stream.AUDIT),
        codec="H.264 by libx264 in fragmented MP4, 15 fps",
        recorder="a bench",
        device=bytes(32),
        chunk_low=8_000_000,
        chunk_high=16_000_000,
        chunk_age_ms=300_000,
        key_generation=0,
    )
    ended, names = Millis(started + (hours * 3_600_000 or 2_400_000)), [Digest(os.urandom(32)) for _ in range(5)]
    chunks = tuple(
        Chunk(
            stream,
            index,
            Digest(os.urandom(32)),
            names[2],
            names[3],
            9_000_000,
            9_000_000,
            1,
            0,
            Millis(started),
            ended,
        )
        for stream in opening.streams
        for index in range(12 * hours or 1)
    )
    leaves = [chunk.leaf() for chunk in chunks]
    head = Head(session, 0, ended, identity(opening, NO_NETWORK), tuple(leaves), ())
    manifest = Manifest(
        session=session,
        opening=identity(opening, NO_NETWORK),
        ended=ended,
        complete=True,
        reason="closed by the recorder",
        closer=Closer.EPHEMERAL,
        chunk_count=len(chunks),
        root=merkle.root(leaves),
        listing=identity(Listing(chunks), NO_NETWORK),
        heads=1,
        last_head=identity(head, NO_NETWORK),
        gaps=(),
        incidents=(),
        participants=(),
    )
    signed = sign(opening, secrets.identity, NO_NETWORK), sign(manifest, ephemeral, NO_NETWORK)
    kept = tuple(Row(chunk, ()) for chunk in chunks)
    yield from rows(Dossier(pack(signed[0]), pack(signed[1]), kept, (sign(head, ephemeral, NO_NETWORK),), ()), session)
    dossier = Placement(session, 0, names[4], 1000, 1, names[3], (names[2], names[3], names[4]))
    yield Put(DOSSIERS, (session,), pack(dossier))
