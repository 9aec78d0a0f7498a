"""The size of a large chunk directory is known without reading the subdirectories that have not changed."""

import os
from pathlib import Path

import pytest
from blake3 import blake3

from consensus.ids import Digest
from node.store.chunks import fanout
from node.store.chunks.files import ChunkFiles

COUNT = 60


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(fanout, "CACHED_FROM_FILES", COUNT)
    for number in range(COUNT):
        path = ChunkFiles(tmp_path).path(Digest(blake3(b"%02d" % number).digest()))
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(b"%02d" % number)
    for folder in tmp_path.iterdir():
        os.utime(folder, (1, 1))  # makes the next change visible even with coarse timestamps
    return tmp_path


@pytest.fixture
def counted(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    folders, sizes = list[Path](), fanout._sizes
    monkeypatch.setattr(fanout, "_sizes", lambda folder: folders.append(folder) or sizes(folder))
    return folders


def test_only_changed_directories_are_recounted(
    root: Path, counted: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fanout, "SETTLED_NS", 0)
    assert ChunkFiles(root).usage() == 2 * COUNT
    counted.clear()
    chunks, new = ChunkFiles(root), Digest(blake3(b"new").digest())
    old = next(chunks.digests())
    chunks.put(new, memoryview(b"new"))
    chunks.delete(old)
    assert counted == [], "without a quota, recording counts nothing"
    assert ChunkFiles(root).usage() == 2 * COUNT + 1
    assert counted == sorted({chunks.path(old).parent, chunks.path(new).parent})
    assert ([*chunks.scrub()], chunks.sweep(), len([*chunks.digests()])) == ([], 0, COUNT)


def test_recently_changed_directory_is_not_cached(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fanout, "SETTLED_NS", 10**18)
    assert ChunkFiles(root).usage() == 2 * COUNT
    next(root.glob("??/*")).write_bytes(b"")
    assert ChunkFiles(root).usage() == 2 * COUNT - 2


@pytest.mark.parametrize("cache", [b"", b"\xff", b"[]", b'{"00": 1}'])
def test_a_damaged_cache_costs_a_recount_and_scrub_always_recounts(
    cache: bytes, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fanout, "SETTLED_NS", 0)
    (root / fanout.USAGE_CACHE).write_bytes(cache)
    assert ChunkFiles(root).usage() == 2 * COUNT
    next(root.glob("??/*")).write_bytes(b"")
    assert len([*ChunkFiles(root).scrub()]) == 1
    assert ChunkFiles(root).usage() == 2 * COUNT - 2
