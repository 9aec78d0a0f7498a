"""A desktop that is interrupted after the owner's consent, but before the recording has its first frame."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from node.sessions.recording.recorder import DesktopOptions, Recorder
from pipeline.session import SourceLostError
from pipeline.sources.portal.session import LOCKED
from pipeline.stream import Fragment, Gap, Piece, Stream
from tests.desktops.desktop import Desktop
from tests.desktops.matrix import on_desktops
from tests.system.portal_user import DISPLAY, SMALL, Start, User
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


@asynccontextmanager
async def locked_at_start(start: Start, user: User) -> AsyncIterator[tuple[Desktop, Recorder, Any]]:
    """Yield a locked desktop, its recorder, and the video source that has not been started yet."""
    async with user.at(start([SMALL])) as desktop, desktop.agreeing(), user.portal() as portal:

        async def open_portal() -> Any:
            return portal

        recorder = Recorder()
        options = DesktopOptions(encoder="libx264", audit=False, open_portal=open_portal)
        subject = await recorder.screen(DISPLAY, options)
        await desktop.owner.lock()
        await awaited("lock", lambda: portal.interruption == LOCKED)
        yield desktop, recorder, subject.sources[Stream.VIDEO]


@on_desktops(pytest.mark.long)
async def test_lock_before_the_first_frame_is_a_gap(start: Start, user: User) -> None:
    send, receive = trio.open_memory_channel[Piece](math.inf)
    async with locked_at_start(start, user) as (desktop, recorder, video), send, trio.open_nursery() as nursery:
        nursery.start_soon(video, send)
        await awaited("reason", lambda: recorder.figures.missing == LOCKED)
        await desktop.owner.unlock()
        await awaited("frame", recorder.seen.is_set)
        recorder.stop.set()
    gap, frame, *_ = [piece async for piece in receive]
    assert isinstance(gap, Gap)
    assert gap.reason == LOCKED
    assert isinstance(frame, Fragment)


@on_desktops(pytest.mark.long)
async def test_recording_that_is_stopped_without_a_frame_is_incomplete(start: Start, user: User) -> None:
    send, _receive = trio.open_memory_channel[Piece](math.inf)
    async with locked_at_start(start, user) as (_, recorder, video):
        with pytest.RaisesGroup(pytest.RaisesExc(SourceLostError, match=LOCKED), flatten_subgroups=True):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(video, send)
                await awaited("reason", lambda: recorder.figures.missing == LOCKED)
                recorder.stop.set()
