"""A store whose last pages are free and were never written is healthy. One that lacks a used page is not."""

import os
import random
import shutil

import lmdb
import pytest

from node.store.integrity import DATA, is_readable, is_truncated

pytestmark = pytest.mark.component


@pytest.fixture(scope="module")
def short_store(tmp_path_factory):
    path, chance = tmp_path_factory.mktemp("store"), random.Random(1)
    with lmdb.open(str(path), map_size=1 << 30, sync=False) as env:
        for count in range(50, 5000, 50):
            with env.begin(write=True) as txn:
                keys = [chance.randbytes(32) for _ in range(count)]
                for key in keys:
                    txn.put(key, bytes(300))
                for key in keys[5:]:
                    txn.delete(key)
            if (path / DATA).stat().st_size <= env.info()["last_pgno"] * env.stat()["psize"]:
                return path
    pytest.fail("no commit left the file short")


@pytest.mark.parametrize(
    "size", [None, -100, 2 * os.sysconf("SC_PAGESIZE")], ids=["whole", "part of a page", "no rows"]
)
def test_only_a_store_without_its_used_pages_is_truncated(short_store, size, tmp_path):
    shutil.copytree(short_store, tmp_path, dirs_exist_ok=True)
    (tmp_path / DATA).write_bytes((short_store / DATA).read_bytes()[:size])
    with lmdb.open(str(tmp_path), readonly=True) as env:
        assert is_truncated(env, tmp_path) == (size is not None)
    assert is_readable(tmp_path) == (size is None)
