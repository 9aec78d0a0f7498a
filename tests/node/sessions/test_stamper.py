"""When timestamps are requested and retried, in virtual time."""

from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from node.exits import UnavailableError
from node.home.settings import Config
from node.sessions.timestamps.files import TimestampFiles
from node.sessions.timestamps.stamper import RETRY_S, Stamper, StampingLedger, StampJob
from pipeline.proofs.manifest import sign
from pipeline.proofs.timestamps import MANIFEST, OPENING
from pipeline.session import HEAD_SECONDS
from tests.pipeline.sessions import small

MADE = small()
SESSION = MADE.opening.session


@pytest.fixture(autouse=True)
def inline_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the clock from jumping while a thread writes a file."""

    async def run_sync(function, *args):
        return function(*args)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)


async def record_for(minutes: int, stamper: Stamper) -> None:
    ledger = StampingLedger(AsyncMock(), SESSION, stamper)
    key, network = MADE.terms.ephemeral, MADE.opening.network
    await ledger.opened(sign(MADE.opening, key, network))
    for number in range(int(60 * minutes / HEAD_SECONDS)):
        await trio.sleep(HEAD_SECONDS)
        await ledger.headed(sign(replace(MADE.heads[0], number=number), key, network))
    await ledger.closed(sign(MADE.manifest, key, network))


def stored(folder: Path, url: bytes) -> set[str]:
    return {file.name.split(".")[0] for file in folder.glob("*/*.tsr") if file.read_bytes() == url}


async def test_silent_authority_delays_neither_the_recording_nor_the_other(
    tmp_path: Path, nursery, autojump_clock
) -> None:
    async def request(url: str, record: bytes) -> bytes:
        if url == "silent":
            await trio.sleep_forever()
        return url.encode()

    files = TimestampFiles(tmp_path)
    stamper = Stamper(files, ["silent", "quick"], request)
    nursery.start_soon(stamper.run)
    await record_for(25, stamper)
    assert trio.current_time() == 25 * 60
    await trio.testing.wait_all_tasks_blocked()
    assert stored(tmp_path, b"quick") == {"opening", "head-19", "head-39", "manifest"}
    assert (stamper.waiting, files.pending()) == (["silent"], [SESSION])


async def test_failed_request_is_retried_and_a_missed_head_is_replaced(tmp_path: Path, nursery, autojump_clock) -> None:
    async def request(url: str, record: bytes) -> bytes:
        if trio.current_time() < 21 * 60:
            raise UnavailableError("down")
        return url.encode()

    files = TimestampFiles(tmp_path)
    stamper = Stamper(files, ["late"], request)
    nursery.start_soon(stamper.run)
    nursery.start_soon(record_for, 25, stamper)
    await trio.sleep(20.5 * 60)
    assert stamper.failures == {"late": "down"}
    await trio.sleep(RETRY_S)
    assert files.file(SESSION, OPENING, "late").exists()
    await trio.sleep(5 * 60)
    stamper.close()
    await stamper.finished.wait()
    assert stored(tmp_path, b"late") == {"opening", "head-39", "manifest"}
    assert (stamper.waiting, stamper.failures, files.pending()) == ([], {}, [])


@pytest.mark.parametrize("is_for_recording", [False, True])
async def test_backlog_is_paced_and_delays_no_recording(
    is_for_recording: bool, tmp_path: Path, nursery, autojump_clock
) -> None:
    digicert, sectigo = urls = Config().timestamp_authorities.split()
    asked = {url: list[tuple[float, bool]]() for url in urls}

    async def request(url: str, record: bytes) -> bytes:
        asked[url].append((trio.current_time(), record == b"old"))
        return b"token"

    files = TimestampFiles(tmp_path)
    stamper = Stamper(files, urls, request, is_for_recording=is_for_recording)
    for number in range(5):
        files.mark_pending(bytes([number]) * 32)
        stamper.add(StampJob(bytes([number]) * 32, MANIFEST, b"old", is_backlog=True))
    nursery.start_soon(stamper.run)
    await trio.sleep(1)
    if is_for_recording:
        stamper.add(StampJob(SESSION, OPENING, b"new"))
        await trio.sleep(20)
        stamper.add(StampJob(SESSION, MANIFEST, b"new"))
    stamper.close()
    await stamper.finished.wait()
    assert asked[digicert][:5] == [(0, True)] * 5
    expected = [(1, False), (16, True), (31, False)] if is_for_recording else [(15 * turn, True) for turn in range(5)]
    assert (asked[sectigo], trio.current_time()) == (expected, expected[-1][0])
    assert (stamper.waiting, len(files.pending())) == (([sectigo], 4) if is_for_recording else ([], 0))
