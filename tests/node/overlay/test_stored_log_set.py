"""Index logs on disk behave like those in memory for any number of owners, with only a few loaded at a time."""

import random

import trio
from blake3 import blake3

from consensus.ids import Millis, NodeId
from consensus.signing import KeyPair
from node.net.staged_rows import StagedRows
from node.overlay.feeds import stored_log_set
from node.overlay.feeds.entries import LogEntry, LogName, sign_entry
from node.overlay.feeds.logs import AUTHOR_BYTES, INDEX_SHARE, SWEEP, LogsLimits
from node.overlay.machine import Persist
from node.overlay.rows import TransientRows, walk
from node.testbed.doubles.memory_store import MemoryStore
from tests.node.overlay.log_world import DAY, LATER, NETWORK, NOW, entry, give_all, make_logs

INDEX = LogName.INDEX


def summary(logs):
    shelf = logs.index
    return [*shelf.chains()], shelf.size, shelf.fingerprint(0, len(shelf.authors))


def owners_entry(number):
    keys = KeyPair.from_seed(blake3(b"owner %d" % number).digest())
    return sign_entry(LogEntry(NodeId(keys.public), INDEX, 0, 0, 0, 0, 0, bytes(32), LATER, b"index"), keys, NETWORK)


def test_stored_logs_match_in_memory_logs_after_restart_and_expiry(monkeypatch):
    monkeypatch.setattr(stored_log_set, "CACHED", 1)
    rng, rows = random.Random(1), TransientRows("logs")
    stored, in_memory = make_logs(rows=rows), make_logs()
    for _ in range(300):
        author, seq = rng.randrange(1, 6), rng.randrange(40)
        data = entry(author, INDEX, seq, epoch=rng.randrange(2), base=seq // 10 * 10, expiry=LATER + author * DAY)
        assert give_all(stored, [data]) == give_all(in_memory, [data])
    assert summary(stored) == summary(in_memory) == summary(make_logs(rows=rows))
    later = Millis(LATER + 3 * DAY + DAY // 2)
    assert stored.on_timer(later, SWEEP) == in_memory.on_timer(later, SWEEP)
    assert summary(stored) == summary(in_memory) == summary(make_logs(rows=rows))
    assert len(stored.index.authors) == 2


def test_number_of_owners_is_bounded_by_disk_space():
    entries = [owners_entry(number) for number in range(600)]
    roomy = make_logs(rows=TransientRows("logs"), limits=LogsLimits(index_bytes=0))
    give_all(roomy, entries, NOW)
    assert (len(roomy.index.authors), len(roomy.index._cache)) == (600, stored_log_set.CACHED)
    free = 300 * AUTHOR_BYTES * INDEX_SHARE
    small = make_logs(rows=TransientRows("logs"), limits=LogsLimits(index_bytes=0), has_room=lambda size: size < free)
    give_all(small, entries, NOW)
    assert len(small.index.authors) == 300


def test_staged_rows_are_readable_before_and_after_commit():
    async def check():
        rng, staged, model = random.Random(2), StagedRows(MemoryStore()), TransientRows("t")
        waiting: list[Persist] = []
        for _ in range(1500):
            key, value = (rng.choice("ab"), bytes([rng.randrange(30)])), rng.choice([None, None, b"x", b"y"])
            waiting += staged.put("t", key, value)
            model.put("t", key, value)
            if rng.random() < 0.1:
                count = rng.randrange(len(waiting) + 1)
                await staged.commit(waiting[:count])
                del waiting[:count]
            after = ("a", bytes([rng.randrange(30)]))
            page, wanted = staged.page("t", ("a",), after, 3), model.page("t", ("a",), after, 3)
            assert (page, bool(page)) == (wanted[: len(page)], bool(wanted))
            assert staged.get("t", key) == value
        assert list(walk(staged, "t", ("b",))) == list(walk(model, "t", ("b",)))
        await staged.commit(waiting)
        assert not staged._staged["t"]

    trio.run(check)
