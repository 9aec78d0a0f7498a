"""Checkpoint files whose accounts do not fit into memory. The consensus state, which does not grow, is left out."""

import errno
import sys
import tracemalloc
from contextlib import closing, nullcontext
from itertools import islice
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import rlp
import trio

from consensus.encoding import MalformedError
from consensus.ids import keccak256
from consensus.params import MAINNET
from node.chain.execution import accounts, row_spool
from node.chain.execution.index import HEAD, SIZE
from node.chain.execution.row_spool import RowSpool
from node.chain.execution.rows import MemoryRows
from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.joining import checkpoint
from node.joining.checkpoint import CheckpointReader, read_checkpoint, save_checkpoint
from node.joining.sync import install
from node.joining.sync.download import download, download_path
from node.joining.sync.protocol import PIECE_BYTES, CheckpointOffer
from node.joining.sync.server import SyncServer
from node.store.chainrows import LmdbRows, open_rows, read_rows
from pipeline.child_messages import ChildFailure
from tests.node.chain.busy_blocks import SPEC
from tests.node.chain.large_state import aged_evm

pytestmark = pytest.mark.component


@pytest.fixture
def founder_with(tmp_path, monkeypatch):
    """Scale every buffer down, and return a function that makes a data directory with that many bytes of accounts."""
    monkeypatch.setattr(row_spool, "BUFFER_BYTES", 1)
    monkeypatch.setattr(accounts, "BATCH_ROWS", 512)
    monkeypatch.setattr(checkpoint, "ACCOUNTS_BYTES", 16_000)
    offered = SimpleNamespace(state=SimpleNamespace(payload=None))
    for name, replacement in {
        "require_network": Mock(),
        "law_of": Mock(),
        "open_for_reading": nullcontext,
        "sections": lambda _stored: [b"proof", b"snapshot"],
        "accept": lambda _spec, parts, _verify: [*islice(parts, 2)] and offered,
    }.items():
        monkeypatch.setattr(checkpoint, name, replacement)

    def make(size):
        home = new_home(tmp_path / f"founder-{size}")
        with open_rows(home.chain) as rows:
            offered.state.payload = aged_evm(rows, SPEC, size).genesis
        return home

    return make


def new_home(path):
    path.mkdir()
    return Home(path)


def store(file, home):
    with closing(CheckpointReader(None, file)) as reader:
        reader.store_accounts(home)


def peak_of(work, *arguments):
    tracemalloc.start()
    try:
        work(*arguments)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_memory_does_not_grow_with_the_accounts(founder_with, tmp_path):
    peaks = []
    for size in (150_000, 650_000):
        founder, file, newcomer = founder_with(size), tmp_path / f"{size}.file", new_home(tmp_path / str(size))
        steps = (save_checkpoint, founder, file), (read_checkpoint, None, file), (store, file, newcomer)
        peaks.append([peak_of(*step) for step in steps])
        assert file.stat().st_size > 0.8 * size
    growth = [large - small for small, large in zip(*peaks, strict=True)]
    assert max(growth) < 250_000, growth


def test_accounts_count_only_when_all_are_verified_and_stored(founder_with, tmp_path, monkeypatch):
    file = save_checkpoint(founder_with(60_000), tmp_path / "file").file
    newcomer, intact = new_home(tmp_path / "new"), file.read_bytes()
    for damaged in (intact[:-1], intact[:-1] + bytes([intact[-1] ^ 1]), intact + b"\0\0\0\2\x81\x40"):
        file.write_bytes(damaged)
        with pytest.raises(CheckFailedError):
            store(file, newcomer)
    with read_rows(newcomer.chain) as rows:
        assert rows.size() == 0
    file.write_bytes(intact)
    commit, commits = LmdbRows.commit, []

    def fill_disk(rows, batch):
        commits.append(batch)
        if len(commits) == 2:
            raise OSError(errno.ENOSPC, "full")
        commit(rows, batch)

    monkeypatch.setattr(LmdbRows, "commit", fill_disk)
    with pytest.raises(OSError, match="full"):
        store(file, newcomer)
    with read_rows(newcomer.chain) as rows:
        assert (rows.size() > 0, rows.get(HEAD)) == (True, None)
    assert commits[0] + commits[1] == sorted(commits[0] + commits[1])
    store(file, newcomer)
    with read_rows(newcomer.chain) as rows:
        assert int.from_bytes(rows.get(SIZE), "big") == rows.size()
    assert save_checkpoint(newcomer, tmp_path / "again").file.read_bytes() == intact
    assert sorted(path.name for path in newcomer.chain.iterdir()) == ["data.mdb", "lock.mdb"]


def test_shared_subtree_is_listed_exactly_once(tmp_path):
    leaf = rlp.encode([b"\x20" + bytes(31), rlp.encode([1, 1, accounts.NO_NODES, accounts.NO_CODE])])
    root = rlp.encode([keccak256(leaf)] * 2 + [b""] * 15)
    evm = aged_evm(MemoryRows(), SPEC, 1)
    header = rlp.encode(evm.header(evm.genesis).copy(state_root=keccak256(root)))
    name = keccak256(header)
    assert [*accounts.values(header, name, {keccak256(root): root, keccak256(leaf): leaf}.get)] == [root, leaf]
    accounts.check_values(header, name, [root, leaf], tmp_path)
    for wrong in ([root], [root, leaf, leaf]):
        with pytest.raises(MalformedError):
            accounts.check_values(header, name, wrong, tmp_path)


def test_spool_is_exact_when_its_filter_is_full(tmp_path, monkeypatch):
    monkeypatch.setattr(row_spool, "FILTER_BYTES", 8)
    monkeypatch.setattr(row_spool, "BUFFER_BYTES", 1_000)
    random = Random(1)
    rows = {b"\7\7" + random.randbytes(30): random.randbytes(number + 1) for number in range(200)}
    with closing(RowSpool(tmp_path)) as spool:
        for key, value in rows.items():
            assert key not in spool
            spool.add(key, value)
            assert key in spool
        assert b"".join(rows)[1:33] not in spool
        assert [*spool.drain()] == sorted(rows.items())


async def test_lack_of_disk_space_is_named_before_a_download(tmp_path, monkeypatch):
    monkeypatch.setattr("shutil.disk_usage", lambda _path: SimpleNamespace(free=4 * 10**9))
    with pytest.raises(OSError, match=r"needs 4\.9 GB of disk space, and only 4(\.0)? GB are free"):
        await download(Home(tmp_path), None, b"", CheckpointOffer(6, 180, 920 * 10**6, bytes(32)), Mock())


async def test_file_that_cannot_be_installed_is_not_downloaded_again(tmp_path, monkeypatch):
    home = Home(tmp_path)
    home.sync.mkdir()
    home.accepted_checkpoint.write_bytes(b"checkpoint")
    offer = CheckpointOffer(6, 180, 10, install.digest_of(home.accepted_checkpoint))
    monkeypatch.setattr(
        install, "run_worker", AsyncMock(return_value=ChildFailure("full", install.WorkerOutcome.FAILED))
    )
    assert not await install.install_fetched(home, Mock(), Mock())
    assert (home.accepted_checkpoint.exists(), download_path(home, offer).read_bytes()) == (False, b"checkpoint")


async def test_long_installation_is_logged_and_keeps_systemd_waiting(tmp_path, monkeypatch, nursery):
    script = """
import signal, sys
from node.joining.sync import worker
worker._unpack = lambda _home, _file, report: (report("storing", 45, 100), signal.pause())
worker.main(*sys.argv[1:])
"""
    monkeypatch.setattr(install, "python_command", lambda _, *words: [sys.executable, "-c", script, *map(str, words)])
    home, log, advanced = Home(tmp_path), Mock(), trio.Event()
    home.sync.mkdir()
    home.accepted_checkpoint.touch()
    nursery.start_soon(install.install_fetched, home, Mock(), log, advanced.set)
    with trio.fail_after(240):
        await advanced.wait()
    log.info.assert_called_once_with("checkpoint.installing", stage="storing", percent=40)


async def test_file_waits_a_day_for_a_downloader_that_sleeps(tmp_path):
    home, chain = Home(tmp_path), Mock(**{"participant.params": MAINNET})
    home.sync.mkdir()
    home.offered_checkpoint.write_bytes(bytes(PIECE_BYTES + 1))
    server = SyncServer(home, Mock(), chain, lambda: False, Mock())
    server._offer = CheckpointOffer(6, 180, PIECE_BYTES + 1, bytes(32))
    for offset, epoch, is_replaced in ((0, 30, False), (0, 36, True), (PIECE_BYTES, 12, True)):
        await server._piece(bytes(32), offset)
        server._last_piece -= 8 * 3_600
        chain.participant.finalised.snapshots.point.hour = epoch
        assert server._is_outdated() == is_replaced
