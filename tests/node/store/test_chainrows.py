"""Chain rows behave the same in memory and on disk, commit atomically, and survive a kill."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.chain.execution.rows import ChainRows, MemoryRows
from node.store import chainrows
from node.store.chainrows import open_rows

pytestmark = pytest.mark.component

KEYS = st.binary(min_size=1, max_size=40).filter(lambda key: len(key) != 32)  # those are hashes
COMMITS = st.lists(st.dictionaries(KEYS, st.none() | st.binary(max_size=60), max_size=6), max_size=8)


@pytest.fixture(params=["memory", "lmdb"], scope="module")
def rows(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChainRows]:
    with ExitStack() as until:
        if request.param == "memory":
            yield MemoryRows()
        else:
            yield until.enter_context(open_rows(tmp_path_factory.mktemp("rows"), map_bytes=1 << 24))


@given(COMMITS)
def test_rows_match_exactly_what_was_committed(rows: ChainRows, commits: list[dict[bytes, bytes | None]]) -> None:
    known: dict[bytes, bytes | None] = {}
    for commit in commits:
        rows.commit(commit.items())
        known |= commit
        assert all(rows.get(key) == value for key, value in known.items())
    rows.commit((key, None) for key in known)
    assert all(rows.get(key) is None for key in known)


def test_commit_that_does_not_fit_changes_nothing(tmp_path: Path) -> None:
    with open_rows(tmp_path, map_bytes=1 << 18) as rows:
        rows.commit([(b"kept", b"as it was")])
        with pytest.raises(OSError, match="MDB_MAP_FULL"):
            rows.commit([(b"kept", b"changed"), (b"large", bytes(1 << 19))])
        assert (rows.get(b"kept"), rows.get(b"large")) == (b"as it was", None)
        rows.commit([(b"kept", b"changed")])
        assert rows.get(b"kept") == b"changed"


READER = """
import sys
from pathlib import Path
from node.store.chainrows import read_rows
with read_rows(Path(sys.argv[1])) as rows:
    for key in sys.stdin:
        print(len(rows.get(key.strip().encode()) or b""), flush=True)
"""


def test_reader_sees_concurrent_commits_of_any_size(tmp_path: Path) -> None:
    with open_rows(tmp_path, map_bytes=1 << 28) as rows:
        rows.commit([(b"first", b"1")])
        words = [sys.executable, "-P", "-c", READER, str(tmp_path)]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as reader:
            assert reader.stdin is not None
            assert reader.stdout is not None
            for key, size in ((b"first", 1), (b"second", 20 << 20)):
                rows.commit([(key, bytes(size))])
                print(key.decode(), file=reader.stdin, flush=True)
                assert int(reader.stdout.readline()) == size
            reader.stdin.close()


WRITER = """
import sys
from pathlib import Path
from node.store.chainrows import open_rows
with open_rows(Path(sys.argv[1]), map_bytes=1 << 26) as rows:
    for number in range(1, 1 << 30):
        head = number.to_bytes(8, "big")
        rows.commit([(b"part %d" % part, head) for part in range(64)] + [(b"head", head)])
        print(number, flush=True)
"""


@pytest.mark.parametrize("told", [1, 7, 30])
def test_killed_writer_leaves_atomic_state_with_all_acknowledged_commits(tmp_path: Path, told: int) -> None:
    writer = subprocess.Popen([sys.executable, "-P", "-c", WRITER, str(tmp_path)], stdout=subprocess.PIPE, text=True)
    assert writer.stdout is not None
    last = 0
    for line in writer.stdout:
        last = int(line)
        if last >= told:
            break
    os.kill(writer.pid, signal.SIGKILL)
    rest = [int(line) for line in writer.stdout.read().splitlines()]
    writer.wait()
    writer.stdout.close()
    with open_rows(tmp_path, map_bytes=1 << 26) as rows:
        head = rows.get(b"head")
        assert head is not None
        assert int.from_bytes(head, "big") >= (rest[-1] if rest else last)
        assert {rows.get(b"part %d" % part) for part in range(64)} == {head}


def test_rows_can_outgrow_the_map_and_be_reopened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    keys = [bytes([number]) for number in range(40)]
    for some in (keys[:20], keys[20:]):
        with open_rows(tmp_path, map_bytes=1 << 18) as rows:
            for key in some:
                rows.commit([(key, key * (1 << 16))])
    monkeypatch.setattr(chainrows, "MAP_BYTES", 1 << 18)
    with chainrows.read_rows(tmp_path) as rows:
        assert [rows.get(key) for key in keys] == [key * (1 << 16) for key in keys]
