"""Small sessions for the search tests: drawn text in real H.264, and audit trails."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
from matplotlib import get_data_path
from PIL import Image, ImageDraw, ImageFont

from consensus.ids import Millis
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.store.chunks.files import ChunkFiles
from node.wallet.passphrases import unlock
from pipeline.proofs.manifest import Participant
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.screencast import Screencast
from tests.pipeline.sessions import STARTED, Made, seal, terms, told

GUEST = "3fa2c1d0" * 8
_SIZE = (480, 128)


def video(screens: Mapping[int, str]) -> bytes:
    """Return a video that shows each text from the given second on, alternately light and dark."""
    font = ImageFont.truetype(Path(get_data_path()) / "fonts/ttf/DejaVuSans.ttf", 15)
    cast = Screencast(*_SIZE)
    for number, (second, text) in enumerate(screens.items()):
        paper, ink = ("black", "silver") if number % 2 else ("white", "black")
        picture = Image.new("RGBA", _SIZE, paper)
        ImageDraw.Draw(picture).multiline_text((10, 10), text, ink, font, spacing=8)
        cast.at = 1000 * second
        cast.screen[:] = np.asarray(picture)
        cast.step(key=True)
        cast.step(key=True)
    return cast.mp4()


def event(second: int, kind: str, **fields: object) -> bytes:
    return line(kind, Millis(STARTED + 1000 * second), **fields)


async def add_session(
    home: Home,
    name: str,
    data: bytes = b"no video",
    trail: Sequence[bytes] = (),
    *,
    close: bool = True,
    guests: Sequence[Participant] = (),
) -> Made:
    """Store a session under the data directory's newest key."""
    streams = {Stream.VIDEO: [data]} | ({Stream.AUDIT: [b"".join(trail)]} if trail else {})
    secrets = unlock(home, None)
    of = terms(name, streams=tuple(streams))
    opening = replace(of.opening, key_generation=len(secrets.masters) - 1)
    made = seal(
        replace(of, opening=opening, secret=secrets.session_secret(opening.key_generation, opening.session)), streams
    )
    heads = [replace(head, tails=()) for head in made.heads]  # those of `seal` do not match the chunks
    made = told(made.terms, heads, made.chunks, made.files, participants=tuple(guests))
    for digest, sealed in made.files.items():
        ChunkFiles(home.chunks).put(digest, memoryview(sealed))
    async with open_store(home) as store:
        await store_session(store, made, close=close)  # type: ignore[arg-type]
    return made
