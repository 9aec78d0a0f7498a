"""The host of a session and its audit trail start at the same time, and neither misses what the other did first."""

import json

import pytest
import trio

from node.sessions.recording.recorder import DesktopOptions, Recorder
from node.sharing.policies.policy import focused_classes
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.stream import Stream
from tests.system.waiting import within
from tests.system.windows import window_manager

pytestmark = pytest.mark.system


async def start_trail(nursery, recorder, display, **options):
    """Return the channel with the trail's fragments."""
    sources = (await recorder.screen(display, DesktopOptions(live=True, baseline=True, **options))).sources
    send, receive = trio.open_memory_channel(float("inf"))

    async def run():
        async with send:
            await sources[Stream.AUDIT](send)

    nursery.start_soon(run)
    return receive


@pytest.mark.parametrize("audit", [True, False])
async def test_guest_who_comes_while_a_slow_disk_stores_the_opening_is_in_the_trail(audit):
    recorder = Recorder()
    recorder.log_event("allow", right="mouse")
    recorder.log_event("guest", node="ab")
    async with virtual_display(320, 200) as display, trio.open_nursery() as nursery:
        fragments = await start_trail(nursery, recorder, display, audit=audit)
        recorder.stop.set()
        kinds = [json.loads(line)["k"] async for fragment in fragments for line in fragment.data.splitlines()]
    assert [kind for kind in kinds if kind in {"start", "allow", "guest", "end"}] == ["start", "allow", "guest", "end"]


async def test_late_host_learns_which_application_is_in_front():
    recorder, entries = Recorder(), []
    async with (
        virtual_display(320, 200) as display,
        window_manager(display),
        child(["xterm", "-display", display, "-class", "Chat"]),
        trio.open_nursery() as nursery,
    ):
        fragments = await start_trail(nursery, recorder, display)
        with within(lambda: "the trail names no application"):
            async for fragment in fragments:
                if any(focused_classes(fragment.data)):
                    break
        with recorder.subscribe(on_audit=entries.append):
            recorder.stop.set()
    assert [*focused_classes(b"".join(entries))] == ["Chat"]
