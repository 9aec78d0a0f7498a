"""`./lucid bench office`: the stored bytes of office work.

Time is simulated and the pictures are seeded (tests.bench.office_work), so the result does not depend on the machine.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from consensus.ids import Millis
from pipeline import stream as streams
from pipeline.sealing.chunk import Bounds, Cutter, compress
from pipeline.sealing.cut_points import Padder
from pipeline.sealing.sealed_file import OVERHEAD
from pipeline.sources.encoding.encoders import BASELINE, ENCODERS
from pipeline.stream import Stream
from pipeline.video import boxes
from tests.bench.measure import table
from tests.bench.office_work import ACTIVITIES, BRIEF_ACTIVITIES, HEIGHT, WIDTH, Office
from tests.pipeline.screencast import Screencast

SEED: Final = 35
MODES: Final = {"record": (ENCODERS[0], 15, False), "share --link": (BASELINE, 25, True)}
"""The encoder, the default frame rate, and whether guests watch."""

Fragment = tuple[int, bytes]
SMALLEST: Final = {"durations": BRIEF_ACTIVITIES, "idle_minutes": 1}


def stored_bytes(fragments: Iterable[Fragment]) -> int:
    """Return the size of the sealed chunks that hold these fragments."""
    cutter = Cutter(Bounds(), bytes(32), Stream.VIDEO)
    padder = Padder(Stream.VIDEO)
    chunks, begun = [bytearray()], 0
    for at, data in fragments:
        if chunks[-1] and (cutter.size >= cutter.target or at - begun >= cutter.bounds.age_ms):
            cutter.cut()
            chunks.append(bytearray())
        begun = begun if chunks[-1] else at
        fragment = streams.Fragment(data, Millis(at), Millis(at))
        stored = padder.pad(fragment, cutter.size, bytes(32), cutter.bounds.high)
        chunks[-1] += stored
        cutter.take(len(stored))
    return sum(OVERHEAD + len(compress(memoryview(chunk), always=True) or chunk) for chunk in chunks)


def _measure(mode: str, rounds: int, durations: dict[str, int], idle_minutes: int) -> None:
    encoder, fps, is_live = MODES[mode]
    office = Office(SEED, fps)
    cast = Screencast(WIDTH, HEIGHT, encoder, fps=fps, is_live=is_live)
    activity_at = dict[int, str]()
    for _ in range(rounds):
        for activity, screen in office.round(durations):
            activity_at[cast.at] = activity
            cast.screen = screen
            cast.step()
    rows = [[f"{mode}, {fps} fps", "seconds", "kB"]]
    for name, seconds in durations.items():
        size = stored_bytes(fragment for fragment in cast.fragments if activity_at[fragment[0]] == name)
        rows.append([name, str(rounds * seconds), f"{size / 1000:,.0f}"])
    table(rows)
    hours = cast.at / 3_600_000
    print(f"  all activities: {stored_bytes(cast.fragments) / hours / 1e6:.0f} MB per hour")
    idle = Screencast(WIDTH, HEIGHT, encoder, fps=1000 // boxes.STILL_MS, is_live=is_live)
    idle.show(cast.screen, idle_minutes * 60_000)
    idle_bytes = stored_bytes(idle.fragments) * 60 / idle_minutes
    print(f"  idle, showing the last picture: {idle_bytes / 1e6:.2f} MB per hour")


def main(
    _folder: Path, _rounds: int, *, hour: bool = False, durations: dict[str, int] = ACTIVITIES, idle_minutes: int = 15
) -> None:
    """Measure one round of all activities, or a whole hour of them."""
    for mode in MODES:
        _measure(mode, 3600 // sum(durations.values()) if hour else 1, durations, idle_minutes)
