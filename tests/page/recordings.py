"""Playable sessions for the auditor's page: real H.264 with tiles, real AAC, gaps, guests and an audit trail."""

import subprocess
from dataclasses import replace
from functools import cache
from typing import Any, Final

from consensus.ids import Millis
from consensus.signing import KeyPair
from pipeline.proofs.manifest import GapNote, Participant, Role, consent
from pipeline.sources import sound
from pipeline.sources.activity.audit_buffer import line
from pipeline.sources.encoding.encoders import ENCODERS
from pipeline.stream import Stream
from tests.pipeline import films
from tests.pipeline.excerpts import Recorded, record_fragments
from tests.pipeline.sessions import STARTED, Made, retold, seal, terms
from tests.system.scenes import BOTH, LOWER, SCROLLED, STEP_MS, UPPER, SceneEncoder

GUEST: Final = KeyPair.from_seed(bytes(32))
WIDE: Final = replace(BOTH, tops=(27,), size=(800, 400))
GAP_S: Final = (4, 94)
SCRIPT: Final = ((0, UPPER, 2), (2, LOWER, 2), (94, SCROLLED, 40), (134, WIDE, 3))
"""The start, scene and length of each part of the video, in seconds."""
MARKUP: Final = "<img src=x onerror=alert(1)>"


def _video() -> bytes:
    fragments = list[Any]()
    screen = SceneEncoder(fragments.append, ENCODERS[0], is_live=False)
    for start, screen.scene, seconds in SCRIPT:
        screen.at = 1000 * start
        for _ in range(1000 * seconds // STEP_MS):
            screen.step(key=screen.at in {110_000, 120_000})
    return b"".join(fragment.data for fragment in fragments)


def _tone() -> list[bytes]:
    """Return the AAC frames of three seconds."""
    command = "ffmpeg -v error -f lavfi -i sine=440:r=48000:d=3 -ac 2 -c:a aac -f adts -"
    return list(sound.frames(bytearray(subprocess.run(command.split(), check=True, capture_output=True).stdout)))


def _sound() -> bytes:
    """Return a tone that lasts from 0 to 3 s and from 94 to 124 s."""
    frames = _tone()
    starts = [0, *range(94 * sound.RATE, 124 * sound.RATE, len(frames) * sound.SAMPLES)]
    return sound.segment_header() + b"".join(sound.fragment(n, start, frames) for n, start in enumerate(starts, 1))


def _trail() -> bytes:
    node = GUEST.public.hex()
    events: list[tuple[float, str, dict[str, Any]]] = [
        (0, "start", {"display": ":0"}),
        (0, "gap", {"source": "clipboard", "reason": "the X server has no XFIXES extension"}),
        (0.5, "guest", {"node": node, "watches": False}),
        (0.6, "name", {"node": node, "name": "Ann"}),
        (0.7, "allow", {"right": "upload"}),
        (0.9, "key", {"n": {"char": 11, "enter": 1}, "m": 0, "w": 1000}),
        (1.2, "seen", {"node": node, "first": 0, "last": 900, "frames": 3, "digest": "ab" * 32, "signature": "cd"}),
        (2.9, "button", {"n": {"1": 3, "5": 5}, "w": 1000}),
        (3, "chat", {"node": node, "text": MARKUP}),
        (96, "upload", {"node": node, "name": "setup.exe", "size": 1_200_000, "digest": "ef" * 32}),
        *((100 + number / 100, "program", {"name": f"step-{number}", "pid": number}) for number in range(600)),
        (135, "left", {"node": node}),
        (135.1, "arrive", {"node": "b2" * 32}),
        (135.2, "arrive", {"node": "c3" * 32}),
        (135.3, "wait", {"node": "c3" * 32}),
        (136, "novel", {"field": 1}),
    ]
    return b"".join(line(kind, Millis(STARTED + round(1000 * at)), **fields) for at, kind, fields in events)


def _cut(data: bytes) -> list[bytes]:
    """Cut a stream into three chunks, regardless of its boxes and lines."""
    step = len(data) // 3 + 1
    return [data[at : at + step] for at in range(0, len(data), step)]


def shared_desktop() -> Made:
    """Return a session that follows SCRIPT, with a guest called Ann. Its chunks are dated from 0.5 s."""
    plain = {Stream.VIDEO: _cut(_video()), Stream.AUDIT: _cut(_trail()), Stream.SOUND: _cut(_sound())}
    made = seal(terms(streams=tuple(Stream)), plain, {(Stream.VIDEO, 1): 1, (Stream.AUDIT, 1): 1})
    opening = made.opening
    signature = GUEST.sign("consent", opening.network, consent(opening.session, opening.policy, opening.started))
    first, last = (Millis(STARTED + 1000 * second) for second in GAP_S)
    return retold(
        made,
        chunks=[replace(one, first=Millis(one.first + 500), last=Millis(one.last + 500)) for one in made.chunks],
        ended=Millis(STARTED + 137_000),
        gaps=tuple(GapNote(stream, 1, first, last, "the screen was locked") for stream in (Stream.VIDEO, Stream.AUDIT)),
        participants=(Participant(Role.CLIENT, GUEST.public, signature),),
    )


@cache
def padded_desktop() -> Recorded:
    """Return a minute with cut points and true tails. It has a keyframe every ten seconds, and a resize at 0:30."""
    fragments = list[Any]()
    screen = SceneEncoder(fragments.append, ENCODERS[0], is_live=False)
    for screen.scene in UPPER, LOWER, SCROLLED, WIDE, WIDE, WIDE:
        for step in range(10_000 // STEP_MS):
            screen.step(key=not step)
    frames = _tone()[:47]
    starts = [number * len(frames) * sound.SAMPLES for number in range(59)]
    streams = {
        Stream.VIDEO: [(fragment.first, fragment.data) for fragment in fragments],
        Stream.AUDIT: [
            (at, line("program", Millis(STARTED + at), name=f"step-{at // 1000:02}", pid=1))
            for at in range(1000, 60_000, 2000)
        ],
        Stream.SOUND: [
            (1000 * start // sound.RATE, sound.segment_header() * (not start) + sound.fragment(number, start, frames))
            for number, start in enumerate(starts, 1)
        ],
    }
    recorded = record_fragments("padded", streams, 15_000)
    return replace(recorded, made=retold(recorded.made, ended=Millis(STARTED + 60_000)))


def slow_start() -> Made:
    """Return a session whose only gap is the three seconds before its first frame."""
    parts = [films.picture("64x48", 10, 2)]
    made = seal(terms(streams=(Stream.VIDEO,)), {Stream.VIDEO: parts}, {(Stream.VIDEO, 0): 1})
    gap = GapNote(Stream.VIDEO, 0, Millis(STARTED), Millis(STARTED + 3000), "it was starting")
    return retold(made, ended=Millis(STARTED + 23_000), gaps=(gap,))


def early_release() -> Made:
    """Return a session as FFmpeg recorded it in the first release: two seconds, a gap until 30 s, and two more."""
    parts = [films.picture("64x48", 10, 2), films.picture("96x64", 10, 2)]
    made = seal(terms(streams=(Stream.VIDEO,)), {Stream.VIDEO: parts}, {(Stream.VIDEO, 1): 1})
    gap = GapNote(Stream.VIDEO, len(parts[0]), Millis(STARTED + 2000), Millis(STARTED + 30_000), "it died")
    return retold(made, ended=Millis(STARTED + 32_000), gaps=(gap,))
