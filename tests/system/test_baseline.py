"""A recording for guests by link uses the H.264 profile that the viewer's WebAssembly decoder supports."""

from io import BytesIO

import av
import pytest

from node.sessions.recording.recorder import DesktopOptions
from node.virtual_desktops.x_server import virtual_display
from pipeline.stream import Stream
from tests.system.screens import recording

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    ("options", "profile"),
    [
        (DesktopOptions(audit=False), "Main"),
        (DesktopOptions(audit=False, baseline=True, encoder="h264_nvenc"), "Constrained Baseline"),
    ],
)
async def test_profile_of_recording(options: DesktopOptions, profile: str) -> None:
    async with virtual_display(320, 240) as display, recording(display, options) as (_, films):
        first = films[Stream.VIDEO].fragments[0]
    with av.open(BytesIO(first.data), "r") as video:
        assert next(video.decode(video=0)).width == 320
        assert video.streams.video[0].codec_context.profile == profile
