"""A requested compaction keeps every row and no byte of an earlier value."""

import os
from random import Random

import lmdb

from node.store.compaction import compact_store
from node.store.integrity import COMPACTION_REQUEST, DATA


def test_end_of_an_overwritten_large_value_is_gone(tmp_path, monkeypatch):
    monkeypatch.setattr("node.store.compaction._BATCH_BYTES", 5000)
    rng = Random(1)
    rows = {bytes([number]): rng.randbytes(2500) for number in range(1, 10)}
    with lmdb.open(str(tmp_path)) as env, env.begin(write=True) as txn:
        for key, value in rows.items():
            txn.put(key, b"erased" * 650)
            txn.put(key, value)
    assert b"erased" in (tmp_path / DATA).read_bytes()
    (tmp_path / COMPACTION_REQUEST).touch()
    os.close(compact_store(tmp_path))
    assert b"erased" not in (tmp_path / DATA).read_bytes()
    with lmdb.open(str(tmp_path)) as env, env.begin() as txn:
        assert dict(txn.cursor()) == rows
