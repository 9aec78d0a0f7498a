"""Playback over HTTP: ten viewers of an eight-hour recording, an open session, and sign-out during a stream."""

import re
from html import unescape
from pathlib import Path

import httpx
import pytest
import trio

from consensus.ids import Digest, Millis
from node.home.data_directory import Home
from node.sessions.export.playback import CACHED_CHUNKS_MAX
from node.sessions.open_home import open_store
from node.sessions.records import StoreLedger
from node.store.chunks.files import ChunkFiles
from node.web.playback.routes import PART_BYTES_MAX, PIECE_BYTES, stream_while_allowed
from pipeline.proofs.manifest import Head
from pipeline.sealing.chunk import Bounds
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.web.clients import served, signed_in
from tests.node.web.long_playback import CHUNK_S, FRAMES, STEP_S, part, recorded, store_records
from tests.pipeline.films import tracks
from tests.pipeline.sessions import STARTED, seal, terms, told
from tests.system.homes import typed_here

pytestmark = pytest.mark.component

CHUNKS = 8 * 3600 // CHUNK_S


async def test_ten_viewers_watch_eight_hours_at_different_positions(tmp_path: Path) -> None:
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    home = Home(tmp_path)
    made = recorded(home, "long", map(part, range(CHUNKS)), count=CHUNKS)
    video = f"/play/{await store_records(home, made)}/video.mp4"
    async with served(tmp_path) as (client, accounts, node):
        node.secret = made.terms.secret
        csrf = await signed_in(client, accounts)
        whole = (await client.get(video)).content
        (track,) = tracks(whole)
        assert track.samples == [(1000 * at, FRAMES[at % 3], at % 60 == 0) for at in range(0, CHUNKS * CHUNK_S, STEP_S)]
        offsets = [len(whole) * number // 10 for number in range(10)]

        async def watch(first: int) -> None:
            for at in range(first, first + 300_000, 100_000):
                got = await client.get(video, headers={"range": f"bytes={at}-{at + 99_999}"})
                assert (got.status_code, got.content) == (206, whole[at : at + 100_000])

        async with trio.open_nursery() as nursery:
            for first in offsets:
                nursery.start_soon(watch, first)
        (held,) = client.app.state.recordings._held.values()
        assert len(held.recording._held) == CACHED_CHUNKS_MAX, "memory does not grow with who watches"
        assert len((await client.get(video, headers={"range": "bytes=0-"})).content) == min(len(whole), PART_BYTES_MAX)
        assert (await client.post("/logout", data={"csrf": csrf})).status_code == 303
        assert (await client.get(video)).headers["location"].startswith("/login?")


async def test_stream_ends_when_the_viewer_loses_access() -> None:
    answers = iter((True, True, False))
    pieces = [piece async for piece in stream_while_allowed(iter([b"a" * PIECE_BYTES] * 9), lambda: next(answers))]
    assert pieces == [b"a" * PIECE_BYTES] * 2


async def test_open_session_plays_up_to_its_last_sealed_chunk(tmp_path: Path) -> None:
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    home = Home(tmp_path)
    made, longer = (recorded(home, "open", map(part, range(count)), count=9) for count in (2, 3))
    session = await store_records(home, made, close=False)
    async with served(tmp_path) as (client, accounts, node):
        node.secret = made.terms.secret
        await signed_in(client, accounts)

        async def shown() -> tuple[str, httpx.Response]:
            page = (await client.get(f"/play/{session}")).text
            assert "still being recorded" in page
            source = re.search(r'src="(/play/[^"]+)"', page)
            assert source is not None
            return source[1], await client.get(source[1])

        before, film = await shown()
        assert len(tracks(film.content)[0].samples) == 2 * CHUNK_S // STEP_S
        async with open_store(home) as store:
            await StoreLedger(store, made.opening.session).sealed(longer.chunks[2], ())
        assert len(tracks((await shown())[1].content)[0].samples) == 3 * CHUNK_S // STEP_S
        assert (await client.get(before)).content == film.content, "whoever watches the shorter one goes on with it"
        assert (await client.get(f"/play/{session}/video.mp4?part=x")).status_code == 400


async def test_long_audit_trail_is_paginated_and_searched_in_full(tmp_path: Path) -> None:
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    home = Home(tmp_path)
    trail = b"".join(line("focus", Millis(STARTED + at), title=f"Window{at}.") for at in range(603))
    of = terms("trail", bounds=Bounds(1 << 20, 1 << 21, 300_000))
    made = seal(of, {Stream.VIDEO: [part(0)], Stream.AUDIT: [trail[:10_001], trail[10_001:]]})
    for chunk in made.chunks:
        ChunkFiles(home.chunks).put(chunk.file, memoryview(made.read(chunk)))
    head = Head(of.opening.session, 0, Millis(STARTED), Digest(bytes(32)), tuple(one.leaf() for one in made.chunks), ())
    player = f"/play/{await store_records(home, told(of, [head], made.chunks, {}))}"
    async with served(tmp_path) as (client, accounts, node):
        node.secret = of.secret
        await signed_in(client, accounts)
        pages = [(await client.get(player)).text]
        while later := re.search(r'rel="next" href="([^"]+)"', pages[-1]):
            pages.append((await client.get(player + unescape(later[1]))).text)
        assert re.findall(r"Window(\d+)", "".join(pages)) == [str(at) for at in range(603)]
        assert "Rows 1 to 100 of 603." in pages[0]
        assert "Rows 601 to 603 of 603." in pages[-1]
        html = (await client.get(player, params={"search": "window602."})).text
        assert re.findall(r"Window(\d+)", html) == ["602"]
        assert "No events found." in (await client.get(player, params={"search": "<b>"})).text
