"""systemd notifications: the start timeout is extended only while startup makes progress."""

import socket
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from node.appliance.notify import EXTEND_S, extend, extend_while_busy


async def test_start_timeout_is_extended_while_there_is_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    done = 0
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.setblocking(False)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        with trio.move_on_after(10 * EXTEND_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(extend, lambda: done)
                for _ in range(3 * EXTEND_S):
                    done += 1
                    await trio.sleep(1)
        told = []
        while True:
            try:
                told.append(manager.recv(100))
            except BlockingIOError:
                break
    assert set(told) == {b"EXTEND_TIMEOUT_USEC=%d" % (EXTEND_S * 1_000_000)}
    assert 5 <= len(told) <= 7  # twice per extension period, and not after progress stops


async def test_a_busy_block_is_given_more_time_until_it_ends(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    sent = list[str]()
    monkeypatch.setattr("node.appliance.notify.send", sent.append)
    monkeypatch.setattr("node.appliance.notify._work_done", lambda: int(trio.current_time()))
    async with trio.open_nursery() as nursery:
        with extend_while_busy(nursery):
            await trio.sleep(2 * EXTEND_S + 1)
        await trio.sleep(2 * EXTEND_S)
    assert len(sent) == 4
