"""Synthetic recordings of any length, stored for playback over HTTP."""

import random
from collections.abc import Iterable
from dataclasses import replace

from consensus.ids import Digest, Millis
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.store.chunks.files import ChunkFiles
from pipeline.proofs.manifest import Head
from pipeline.sealing.writer import seal_chunk, sealing_buffer
from pipeline.stream import Stream
from pipeline.video.boxes import frame, segment_header
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.films import SETS
from tests.pipeline.sessions import STARTED, Made, keys, terms, told

CHUNK_S = 300
STEP_S = 5
FRAMES = [random.Random(8).randbytes(size) for size in (9000, 400, 300)]


def part(number: int) -> bytes:
    """Return five minutes of video: a frame every 5 s and a keyframe every minute. Part 0 starts with the header."""
    seconds = range(number * CHUNK_S, (number + 1) * CHUNK_S, STEP_S)
    frames = [frame(at + 1, 1000 * at, FRAMES[at % 3], key=at % 60 == 0) for at in seconds]
    return b"".join([segment_header(SETS[1], 640, 480) if number == 0 else b"", *frames])


def recorded(home: Home, name: str, datas: Iterable[bytes], *, count: int) -> Made:
    """Build a session of `count` chunks, and seal into the data directory those for which `datas` has bytes."""
    of, chunks, files = terms(name, streams=(Stream.VIDEO,)), [], ChunkFiles(home.chunks)
    for index, data in enumerate(datas):
        position, first = (Stream.VIDEO, index), STARTED + index * CHUNK_S * 1000
        plain, last = memoryview(data), index == count - 1
        chunk, sealed = seal_chunk(sealing_buffer(len(data)), keys(of), position, plain, last=last, gaps=0)
        files.put(chunk.file, sealed)
        chunks.append(replace(chunk, first=Millis(first), last=Millis(first + CHUNK_S * 1000)))
    head = Head(of.opening.session, 0, Millis(STARTED), Digest(bytes(32)), tuple(one.leaf() for one in chunks), ())
    return told(of, [head], chunks, {}, ended=chunks[-1].last)


async def store_records(home: Home, made: Made, *, close: bool = True) -> str:
    """Store the session's records in the data directory and return its ID."""
    async with open_store(home) as store:
        await store_session(store, made, close=close)  # type: ignore[arg-type]
    return made.opening.session.hex()
