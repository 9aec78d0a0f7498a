"""Synchronous paging, which state machines use to read rows that they do not keep in memory."""

import random

from node.store import Put
from node.store.lmdb import LmdbStore
from node.testbed.doubles.memory_store import MemoryStore


async def test_pages_cover_a_prefix_exactly_once_in_every_engine(tmp_path):
    rng = random.Random(1)
    keys = sorted({("at", rng.randbytes(rng.randrange(1, 40))) for _ in range(1500)})
    neighbours = [Put("t", ("as",), b""), Put("t", ("au", b""), b""), Put("u", ("at", b"x"), b"")]
    async with LmdbStore.open(tmp_path / "store") as lmdb:
        for store in (lmdb, MemoryStore()):
            await store.commit([*neighbours, *(Put("t", key, key[1]) for key in keys)])
            for limit in (7, 5000):
                rows = []
                while page := store.peek_rows("t", ("at",), rows[-1][0] if rows else None, limit):
                    assert len(page) <= limit
                    rows += page
                assert rows == [(key, key[1]) for key in keys]
