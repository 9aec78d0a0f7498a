"""Metadata stored on untrusted nodes: only the key owner can restore it, and every modified byte is detected."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, SessionId
from node.sessions.index import metadata_archive
from node.sessions.index.index_log import SNAPSHOT, expand_snapshot
from node.sessions.index.pointer import read_pointer, write_pointer
from node.sessions.records import SessionRecords, load_one
from node.sessions.replicas.placement import Placement
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import small

SECRETS = Secrets(bytes(32), bytes(range(32)), (b"a" * 32, b"b" * 32))
SESSION = SessionId(b"s" * 32)
PLACED = Placement(
    SESSION, 1, Digest(b"c" * 32), 4096, 7, Digest(b"d" * 32), tuple(Digest(bytes([j]) * 32) for j in range(3))
)


async def stored_records() -> tuple[SessionRecords, SessionId]:
    store, made = MemoryStore(), small()
    await store_session(store, made)
    records = await load_one(store, made.opening.session)
    assert records is not None
    return records, made.opening.session


async def test_archive_restores_all_session_records_into_another_store() -> None:
    records, session = await stored_records()
    data = metadata_archive.seal(records, (PLACED,), session, b"k" * 32)
    assert metadata_archive.seal(records, (PLACED,), session, b"k" * 32) == data, "the same records seal the same way"
    store = MemoryStore()
    await store.commit(metadata_archive.rows(metadata_archive.unseal(data, session, b"k" * 32), session))
    assert await load_one(store, session) == records
    assert {key async for key, _ in store.scan("files")} == {(chunk.file,) for chunk in records.chunks}
    assert [key async for key, _ in store.scan("placements")] == [(PLACED.chunk,)]


async def test_archive_opens_only_with_its_session_and_key() -> None:
    records, session = await stored_records()
    data = metadata_archive.seal(records, (), session, b"k" * 32)
    key = b"k" * 32
    others = [(data, SESSION, key), (data, session, b"K" * 32), (b"\2" + data[1:], session, key)]
    others += [(data[:20], session, key), (data[:-1], session, key), (b"", session, key)]
    for changed, of, under in others:
        with pytest.raises(MalformedError):
            metadata_archive.unseal(changed, of, under)


@given(st.integers(0, 400), st.integers(1, 255))
def test_pointer_is_readable_only_by_owner_and_detects_tampering(at: int, change: int) -> None:
    body = bytearray(write_pointer(PLACED, SECRETS))
    assert read_pointer(bytes(body), SECRETS) == PLACED
    with pytest.raises(MalformedError):
        read_pointer(bytes(body), Secrets(bytes(32), bytes(32), (b"x" * 32, b"y" * 32)))
    body[at % len(body)] ^= change
    try:
        assert read_pointer(bytes(body), SECRETS) is None  # the change hit the kind or the key generation
        assert at % len(body) < 5
    except MalformedError:
        pass


def test_pointer_under_unknown_newer_key_is_ignored() -> None:
    assert read_pointer(write_pointer(PLACED, SECRETS), Secrets(bytes(32), bytes(range(32)), (b"a" * 32,))) is None


@given(st.lists(st.binary(min_size=1, max_size=8)))
def test_snapshot_expands_to_its_original_entries(bodies: list[bytes]) -> None:
    assert expand_snapshot(SNAPSHOT + encode(list(bodies))) == bodies
    assert expand_snapshot(SNAPSHOT + b"\xff") == []
    assert expand_snapshot(b"\x01rest") == [b"\x01rest"]
