"""Playable recordings of several minutes, made by the real encoder and recorder in virtual time.

Every picture, sound frame and audit line contains a marker with its position, which `markers` finds in any bytes.
"""

import random
import re
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import trio
import trio.testing
from PIL import Image, ImageDraw

from consensus.ids import Millis
from consensus.signing import KeyPair
from node.home.data_directory import Home
from node.sessions.export.playback import Recording
from node.sessions.open_home import open_store
from node.store.chunks.files import ChunkFiles
from node.text.console import clock
from node.wallet.passphrases import unlock
from pipeline.proofs.manifest import Closer, Incident, Participant, Role, consent, sign
from pipeline.proofs.wording import AWAITING_GUEST
from pipeline.sealing.chunk import Bounds
from pipeline.sources import sound
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Fragment, Gap, Piece, Stream
from pipeline.video import boxes
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.screencast import Screencast
from tests.pipeline.sessions import STARTED, Disk, Made, inline, recording, retold, terms

FIRST_FRAME_MS: Final = 700
"""The time from the opening to the player's position 0:00."""
ORIGIN: Final = STARTED + FIRST_FRAME_MS
_SILENCE: Final = bytes.fromhex("210049900219002380")
_SOUND_FRAMES: Final = 47


def marker(stream: Stream, position_ms: int) -> bytes:
    return b"secret-%s-%08d" % (stream.name.encode(), position_ms)


def markers(stream: Stream, data: bytes) -> set[int]:
    """Return the positions in ms of a stream's markers in some bytes."""
    return {int(digits) for digits in re.findall(rb"secret-%s-(\d{8})" % stream.name.encode(), data)}


def _fragment(data: bytes, first: int, last: int) -> Fragment:
    return Fragment(data, Millis(ORIGIN + first), Millis(ORIGIN + last))


def _video(
    rng: random.Random, positions: Sequence[int], key_s: int, resizes_s: Sequence[int], large_frames: Sequence[int]
) -> Iterator[Fragment]:
    size = None
    for number, at in enumerate(positions, 1):
        wanted = (192, 112) if sum(at >= 1000 * second for second in resizes_s) % 2 else (160, 96)
        if wanted != size:
            size, cast = wanted, Screencast(*wanted, at=FIRST_FRAME_MS + at)
        picture = Image.new("RGBA", size, "white")
        ImageDraw.Draw(picture).text((10, 10), f"{clock(at / 1000)}.{at % 1000 // 100}", "black")
        cast.screen[:], cast.at = picture, FIRST_FRAME_MS + at
        cast.step(key=at % (1000 * key_s) == 0)
        header, frame, is_key = boxes.split_fragment(cast.fragments[-1][1])
        unit = b"\x1e" + marker(Stream.VIDEO, at) * rng.choice((1, 1, 10, 90))  # decoders skip this NAL unit type
        if at in large_frames:
            unit += marker(Stream.VIDEO, at) * rng.randrange(1000, 3000)
        units = boxes.picture_of(frame) + len(unit).to_bytes(4) + unit
        yield _fragment(header + boxes.frame(number, FIRST_FRAME_MS + at, units, key=is_key), at, at)


def _sound(seconds: int, wait_s: int = 0) -> Iterator[Fragment]:
    step = _SOUND_FRAMES * sound.SAMPLES
    for number, start in enumerate(range(wait_s * sound.RATE, seconds * sound.RATE - step, step), 1):
        *times, end = (sample * 1000 // sound.RATE for sample in range(start, start + step + 1, sound.SAMPLES))
        texts = [marker(Stream.SOUND, at) for at in times]
        frames = [bytes((0x81, len(text))) + text + _SILENCE for text in texts]  # an AAC data stream element
        data = sound.fragment(number, start + FIRST_FRAME_MS * sound.RATE // 1000, frames)
        yield _fragment(sound.segment_header() * (number == 1) + data, times[0], end)


def _trail(rng: random.Random, seconds: int) -> Iterator[Fragment]:
    at = 0
    while at < 1000 * seconds:
        fields = {"class": "xterm", "pid": 7, "title": marker(Stream.AUDIT, at).decode()}
        yield _fragment(line("focus", Millis(ORIGIN + at), **fields), at, at)
        at += rng.randrange(1, rng.choice((2_000, 6_000, 25_000)))


async def _send(pieces: Iterable[Piece], seconds: int, send: trio.MemorySendChannel[Piece]) -> None:
    for piece in sorted(pieces, key=lambda piece: (piece.last, isinstance(piece, Fragment))):
        await trio.sleep_until((piece.last - STARTED) / 1000)
        await send.send(piece)
    await trio.sleep_until(seconds + FIRST_FRAME_MS / 1000)


def record_desktop(
    seed: int = 0,
    seconds: int = 180,
    home: Home | None = None,
    *,
    key_s: int = 30,
    chunk_s: int = 70,
    chunk_bytes: tuple[int, int] = (1 << 20, 2 << 20),
    large_frames: Sequence[int] = (),
    resize_s: int | None = None,
    pause_s: tuple[int, int] | None = None,
    events: Sequence[tuple[int, bytes]] = (),
    cut_points: bool = True,
    guest: KeyPair | None = None,
    wait_s: int = 0,
    resizes_s: Sequence[int] = (),
    is_stored: bool = True,
) -> Made:
    """Record a clock, and store the session in `home`, whose keys must be unencrypted. Call it outside trio.

    `events` are further audit lines, each with the position in ms at which it is written.
    `large_frames` are the positions in ms of frames that take more than 20 kB.
    Nothing is captured for `wait_s`, while the session waits for a guest. The size changes at each of `resizes_s`.
    """
    rng = random.Random(seed)
    params = terms(f"desktop {seed}", streams=tuple(Stream), bounds=Bounds(*chunk_bytes, 1000 * chunk_s))
    if home is not None:
        secrets = unlock(home, None)
        opening = replace(params.opening, identity=secrets.identity.public)
        secret = secrets.session_secret(opening.key_generation, opening.session)
        params = replace(params, opening=opening, identity=secrets.identity, secret=secret)
    paused = range(*(1000 * second for second in pause_s or (0, 0)))
    gaps = [Gap(Millis(ORIGIN + paused.start), Millis(ORIGIN + paused.stop), "the screen was locked")] * bool(paused)
    if wait_s:
        gaps.append(Gap(Millis(STARTED), Millis(ORIGIN + 1000 * wait_s), AWAITING_GUEST))
    positions = [at for at in range(1000 * wait_s, 1000 * seconds, 500) if at not in paused]
    streams = {
        Stream.VIDEO: _video(rng, positions, key_s, resizes_s if resize_s is None else [resize_s], large_frames),
        Stream.AUDIT: [
            *(fragment for fragment in _trail(rng, seconds) if fragment.first >= ORIGIN + 1000 * wait_s),
            *(_fragment(text, at, at) for at, text in events),
        ],
        Stream.SOUND: _sound(seconds, wait_s),
    }
    sources = {
        stream: partial(_send, [*gaps, *(each for each in fragments if each.last - ORIGIN not in paused)], seconds)
        for stream, fragments in streams.items()
    }
    with tempfile.TemporaryDirectory() as journals, inline():
        disk = Disk(Path(journals))
        run = partial(recording, params, disk.storage, sources, **({"cut_points": True} if cut_points else {}))
        trio.run(run, clock=trio.testing.MockClock(autojump_threshold=0))
    made = disk.ledger.made(params, disk.chunks)
    if guest is not None:
        opening = made.opening
        signature = guest.sign("consent", opening.network, consent(opening.session, opening.policy, opening.started))
        made = retold(
            made, ended=made.manifest.ended, participants=(Participant(Role.CLIENT, guest.public, signature),)
        )
    if home is not None and is_stored:
        trio.run(_store, home, made)
    return made


def record_damaged(home: Home, damage: str) -> Made:
    """Store a short session whose recovery has signed an incident."""
    made = record_desktop(seconds=5, home=home, is_stored=False)
    incident = Incident(Millis(STARTED), True, damage)
    ending = {"ended": made.manifest.ended, "complete": False, "closer": Closer.IDENTITY, "reason": "it died"}
    made = retold(made, incidents=(incident,), **ending)
    trio.run(_store, home, made)
    return made


async def _store(home: Home, made: Made) -> None:
    for digest, sealed in made.files.items():
        ChunkFiles(home.chunks).put(digest, memoryview(sealed))
    async with open_store(home) as store:
        await store_session(store, made)


def opened(made: Made) -> Recording:
    """Return a session as the player opens it."""
    heads = [sign(head, made.terms.ephemeral, made.opening.network) for head in made.heads]
    manifest = made.manifest
    return Recording(made.opening, manifest.gaps, manifest.ended, made.chunks, heads, made.read, made.terms.secret)


def record_crashed(home: Home, seconds: int = 40) -> Made:
    """Store a session whose recorder died, so that no head covers its last seconds."""
    made = record_desktop(seconds=seconds, home=home, key_s=10, is_stored=False)
    heads = [head for head in made.heads if not head.leaves]
    ending = {"ended": made.manifest.ended, "complete": False, "closer": Closer.IDENTITY, "reason": "it died"}
    made = retold(made, heads=heads, **ending)
    trio.run(_store, home, made)
    return made
