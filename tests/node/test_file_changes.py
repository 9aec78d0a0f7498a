"""Waiting for writes in a directory."""

import trio
from trio.testing import wait_all_tasks_blocked

from node.files.file_changes import watch_writes


async def test_waiting_ends_with_a_write_and_not_before(tmp_path):
    async with trio.open_nursery() as nursery:
        with watch_writes(tmp_path, poll_s=0) as written:
            (tmp_path / "earlier").write_text("pause")
            await written()
            nursery.start_soon(written)
            await wait_all_tasks_blocked()
            assert nursery.child_tasks
            (tmp_path / "wanted").write_text("resume")
            while nursery.child_tasks:
                await wait_all_tasks_blocked()


async def test_directory_that_cannot_be_watched_is_polled(tmp_path, autojump_clock):
    with watch_writes(tmp_path / "missing", poll_s=7) as written:
        await written()
    assert trio.current_time() == 7
