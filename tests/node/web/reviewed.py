"""A session with guests, transfers, a gap and idle time, and a web UI whose daemon stores real bookmarks."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import httpx

from consensus.ids import Digest, Millis
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.index.annotation_api import AnnotationApi
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.store.chunks.files import ChunkFiles
from node.wallet.passphrases import unlock
from node.web.accounts import Accounts
from pipeline.proofs.manifest import GapNote, Head
from pipeline.sealing.chunk import Bounds
from pipeline.sources.activity.audit_buffer import line
from pipeline.sources.encoding.encoders import ENCODERS
from pipeline.stream import Stream
from tests.node.sessions.stored_sessions import store_session
from tests.node.web.clients import served
from tests.node.web.long_playback import store_records
from tests.pipeline.sessions import STARTED, Made, seal, terms, told
from tests.system.homes import typed_here
from tests.system.scenes import LOWER, SCROLLED, STEP_MS, UPPER, SceneEncoder

ANN = "a1" * 32
BOB = "b2" * 32
SECONDS = 60
DELAY_MS = 1_500
"""The time from the opening to the first frame."""
GAP = (40, 45)
SCENES = {0: UPPER, 4: LOWER, 8: SCROLLED, 50: UPPER}
"""The scene from each second on."""


def at(second: float) -> Millis:
    """Return the time of a position in the video."""
    return Millis(STARTED + DELAY_MS + round(1000 * second))


def film() -> bytes:
    fragments = []
    screen = SceneEncoder(fragments.append, ENCODERS[0], is_live=False)
    for second, screen.scene in SCENES.items():
        screen.at = DELAY_MS + 1000 * second - STEP_MS
        for _ in range(2000 // STEP_MS):
            screen.step()
    screen.at = DELAY_MS + 1000 * SECONDS - STEP_MS
    screen.step(forced=True)
    return b"".join(fragment.data for fragment in fragments)


def events() -> Iterator[bytes]:
    yield line("start", Millis(STARTED), display=":0")
    yield line("guest", at(1), node=ANN, watches=False)
    yield line("name", at(1.2), node=ANN, name="Ann")
    yield line("ask", at(2), node=ANN, right="upload")
    yield line("allow", at(3), right="upload")
    for second in range(4, 8):
        yield line("key", at(second), w=500, n={"char": 3}, m={})
        yield line("seen", at(second), node=ANN, first=0, last=1, frames=2, digest="d1" * 32, signature="5e" * 64)
    yield line("upload", at(9), node=ANN, name="setup.exe", size=1_200_000, digest="f0" * 32)
    yield line("left", at(10), node=ANN)
    yield line("gap", at(GAP[0]), stream="video", until=at(GAP[1]), reason="the screen was <locked>")
    yield line("guest", at(50), node=BOB, watches=True)
    for number in range(150):
        yield line("focus", at(51 + number / 20), **{"class": "Editor"}, pid=7, title=f"Page {number}.")
    yield line("end", at(SECONDS))


def seal_reviewed(folder: Path) -> Made:
    """Create a data directory with the session's chunks."""
    typed_here(folder, "init", "--insecure-plaintext-keys")
    of = terms("reviewed", bounds=Bounds(1 << 20, 1 << 21, 300_000))
    made = seal(of, {Stream.VIDEO: [film()], Stream.AUDIT: [b"".join(events())]})
    for chunk in made.chunks:
        ChunkFiles(Home(folder).chunks).put(chunk.file, memoryview(made.read(chunk)))
    chunks = [replace(chunk, first=at(0), last=at(SECONDS)) for chunk in made.chunks]
    head = Head(of.opening.session, 0, Millis(STARTED), Digest(bytes(32)), tuple(one.leaf() for one in chunks), ())
    gap = GapNote(Stream.VIDEO, 0, at(GAP[0]), at(GAP[1]), "the screen was <locked>")
    return told(of, [head], chunks, {}, ended=at(SECONDS), gaps=(gap,))


@asynccontextmanager
async def reviewed(folder: Path) -> AsyncIterator[tuple[httpx.AsyncClient, Accounts, str]]:
    """Serve the session, and yield a client, the accounts and the player's path."""
    made = seal_reviewed(folder)
    session = await store_records(Home(folder), made)
    daemon = Home(folder / "daemon")  # a process cannot have one store open for writing and for reading
    daemon.path.mkdir()
    secrets = unlock(Home(folder), None)
    async with open_for_writing(daemon, Config(), secrets) as opened, served(folder) as (client, accounts, node):
        await store_session(opened.store, made)
        node.secret = made.terms.secret
        del node.control.calls["label"], node.control.calls["bookmarks"], node.control.calls["annotations"]
        annotations = Annotations(opened.store, opened.chunks, secrets)
        AnnotationApi(opened.store, annotations, lambda: at(3600)).register(node.control)
        yield client, accounts, f"/play/{session}"
