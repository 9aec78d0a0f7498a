"""A secret in the texts of a real desktop reaches the encrypted audit trail, and none of the signed records."""

import json
from contextlib import closing
from dataclasses import replace

import pytest
import trio

from consensus.records import pack
from node.proofs.free_text import free_text_in
from node.sessions.recording.recorder import DesktopOptions, Recorder
from node.virtual_desktops.x_server import virtual_display
from pipeline.proofs import wording
from pipeline.sealing.restore import stream_bytes
from pipeline.sources.x11.display import open_display
from pipeline.stream import Stream
from tests.pipeline.sessions import Disk, terms
from tests.system.screens import OPEN, SCREEN, create_window
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]

SECRET = "Salaries"


async def test_window_title_class_and_errors_stay_out_of_the_records(tmp_path) -> None:
    recorder, disk, manifests = Recorder(), Disk(tmp_path), []

    async def record() -> None:
        manifests.append(await recorder.record(params, disk.storage, subject))

    async def wait_for_missing(part: str) -> None:
        await awaited(part, lambda: part in recorder.figures.missing)

    async with virtual_display(*SCREEN) as display:
        with closing(open_display(display)) as connection:
            window = create_window(connection, SECRET, OPEN, (20, 20, 200, 160))
            subject = await recorder.screen(display, DesktopOptions(window=SECRET, titles=True))
            params = terms()
            opening = replace(params.opening, started=recorder.now(), codec=str(subject.codec), recorder="lucid-node")
            params = replace(params, opening=opening)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(record)
                await awaited("picture", recorder.seen.is_set)
                window.unmap()
                connection.sync()
                await wait_for_missing(f"“{SECRET}” is hidden")
                window.map()
                connection.sync()
                await awaited("picture", lambda: not recorder.figures.missing)
                window.destroy()
                connection.sync()
                await wait_for_missing(f"“{SECRET}” was closed")
                recorder.breach(wording.OTHER_APPLICATION, f"{SECRET} came to the front")

    (manifest,) = manifests
    assert SECRET.encode() not in pack(manifest) + pack(opening)
    assert free_text_in(opening, manifest) == ()
    assert {wording.WINDOW_HIDDEN, wording.WINDOW_CLOSED} <= {gap.reason for gap in manifest.gaps}
    assert (manifest.reason, recorder.figures.failure) == (wording.OTHER_APPLICATION, f"{SECRET} came to the front")
    chunks = disk.ledger.chunks
    trail = b"".join(stream_bytes(opening, chunks, Stream.AUDIT, params.secret, lambda chunk: disk.read(chunk.file)))
    for private in ("is hidden or minimised: bring it back", "was closed", f"{SECRET} came to the front"):
        assert private.encode() in trail
    gaps = [event for event in map(json.loads, trail.splitlines()) if event["k"] == "gap" and "stream" in event]
    assert [(event["t"], event["until"]) for event in gaps] == [(gap.first, gap.last) for gap in manifest.gaps]
