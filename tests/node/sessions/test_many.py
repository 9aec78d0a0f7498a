"""The daemon handles a new record without reading old sessions."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from consensus.ids import SessionId
from node.store import Key
from node.store.rows import Interval, decode
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from tests.bench.sessions import rows_of
from tests.node.sessions.networks import Network, record, until
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component


class ReadTrackingStore(MemoryStore):
    """A store that records reads of the sessions listed in `old`."""

    def __init__(self) -> None:
        super().__init__()
        self.old = set[SessionId]()
        self.read = set[tuple[str, Key]]()

    def _note(self, table: str, key: Key) -> None:
        if self.old.intersection(part for part in key if isinstance(part, bytes)):
            self.read.add((table, key))

    def peek(self, table: str, key: Key) -> bytes | None:
        self._note(table, key)
        return super().peek(table, key)

    async def _page(self, span: Interval, most: int | None) -> Sequence[tuple[bytes, bytes]]:  # type: ignore[override]
        rows = await super()._page(span, most)
        for encoded, _ in rows:
            table, *key = decode(encoded)
            self._note(str(table), tuple(key))
        return rows


async def test_new_record_reads_no_old_session(tmp_path: Path) -> None:
    network, owner, store = Network(tmp_path), Secrets.generate(), ReadTrackingStore()
    for number in range(20):
        await store.commit(list(rows_of(owner, owner.address, number)))
    old = {SessionId(bytes(key[0])) async for key, _ in store.scan("sessions")}  # type: ignore[arg-type]
    async with network.node(owner, store=store) as daemon:
        first, second = small("first"), small("second")
        await record(daemon, first)
        await until(lambda: all(daemon.replication.seeded_placement(chunk.file) for chunk in first.chunks))
        await daemon.storage.review.totals()
        store.old = old  # the initial scan of all sessions is done
        await record(daemon, second)
        await until(lambda: all(daemon.replication.seeded_placement(chunk.file) for chunk in second.chunks))
        await daemon.storage.review.totals()
        assert store.read == set()
        every = await daemon.sessions.progress()
        assert len(every) == 22
        assert store.read, "and whoever asks for all of them is told"
        pages, last, ids = list[dict[str, object]](), None, [row["session"] for row in every]
        while page := await daemon.sessions.progress(last, 5):
            pages, last = page + pages, SessionId(bytes.fromhex(page[0]["session"]))
            assert ids[-len(pages) :] == [row["session"] for row in pages], "each page has those before the last one"
        assert pages == every
        store.read.clear()
        await daemon.sessions.progress(most=3)
        assert {key[-1].hex() for table, key in store.read if table == "summaries"} == {*ids[-3:]}, (
            "a page reads no others"
        )
