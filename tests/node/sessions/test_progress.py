"""The rows of `status` are reused, and still follow every change."""

from pathlib import Path

import pytest
import trio

from node.home.data_directory import Home
from node.sessions import summaries
from node.sessions.open_home import open_for_writing
from node.sessions.replicas.progress import RECHECK_S, SessionProgress
from node.wallet.passphrases import unlock
from tests.bench.sessions import fill, rows_of
from tests.system.homes import typed_here

pytestmark = pytest.mark.component


async def test_newest_rows_follow_records_files_and_the_network(
    tmp_path: Path, mock_clock: trio.testing.MockClock
) -> None:
    mock_clock.rate = 0.01  # slow enough that nothing expires by itself
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    home, wanted = Home(tmp_path), [3]
    await fill(home, 2, newest_hours=8)
    secrets = unlock(home, None)
    async with open_for_writing(home, home.config(), secrets) as opened:
        progress = SessionProgress(opened.library, lambda _file: 0, lambda: wanted[0])
        chunks = opened.library.chunks
        short, long = [summaries.read_row(key, row).files[0] async for key, row in opened.store.scan(summaries.TABLE)]

        async def here() -> list[int]:
            rows = await progress.newest()
            assert rows == (await progress.rows())[::-1]
            return [row["here"] for row in rows]

        assert (await progress.newest())[0] is (await progress.newest())[0]
        for file in (short, long):
            chunks.put(file, memoryview(b"sealed"))
            assert await here() == [int(file == long), 1]
        chunks.path(short).unlink()
        assert await here() == [1, 0]
        chunks.path(long).unlink()
        mock_clock.jump(RECHECK_S)
        assert await here() == [0, 0]
        wanted[0] = 1
        assert await here() == [0, 0]
        await opened.store.commit([*rows_of(secrets, secrets.address, 2)])
        assert await here() == [0, 0, 0]
