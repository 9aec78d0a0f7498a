"""Sound beside the picture: where frames belong in time, and what a real sound server gives."""

import random
import statistics
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from pipeline.clock import SessionClock
from pipeline.sources.sound import (
    FRAMES,
    FRAMES_LIVE,
    LATE,
    LEAP,
    RATE,
    SAMPLES,
    NoSoundError,
    SoundClock,
    check,
    frames,
    listen,
    server,
)
from pipeline.stream import Fragment, Gap, Piece
from tests.pipeline.speaker import beep, onsets, sound_server
from tests.system.waiting import PATIENCE_S


def adts(body: bytes) -> bytes:
    size = len(body) + 7
    return bytes((0xFF, 0xF1, 0x4C, 0x80 | size >> 11, size >> 3 & 0xFF, (size & 7) << 5 | 0x1F, 0xFC)) + body


@given(st.lists(st.binary(max_size=1500), max_size=8), st.integers(1, 700))
def test_frames_come_out_whole_in_whatever_portions_they_arrive(bodies: list[bytes], portion: int) -> None:
    data, pending, found = b"".join(map(adts, bodies)), bytearray(), list[bytes]()
    for at in range(0, len(data), portion):
        pending += data[at : at + portion]
        found += frames(pending)
    assert found == bodies
    assert not pending


@pytest.mark.parametrize("data", [b"RIFF....", b"\xff\xf1\x4c\x80\x00\x00\x00.", b"\xff\x00" * 8])
def test_what_is_not_aac_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="something else than AAC"):
        list(frames(bytearray(data)))


def heard(clock: SoundClock, at: float, number: int, rate: float, wait: float = 0) -> int:
    """Give the clock a fragment of a card that runs at another rate; how far its place is from the truth, in
    samples.
    """
    for frame in range(FRAMES):
        truth = at + (number * FRAMES + frame) * SAMPLES * rate
        clock.arrive(1, round(truth + LATE + wait), at_once=not wait)
    start, _ = clock.place(FRAMES)
    return round(start - at - number * FRAMES * SAMPLES * rate)


@pytest.mark.parametrize("rate", [1, 1 + 2e-4, 1 - 2e-4])
def test_sound_stays_beside_the_picture_for_hours_whatever_its_card_counts(rate: float) -> None:
    rng, clock = random.Random(5), SoundClock(0)
    away = []
    for number in range(3600 * RATE // (FRAMES * SAMPLES)):
        wait = rng.choice([0, 0, 0, 0, rng.randrange(20 * RATE)])  # now and then nobody listened for a while
        away.append(heard(clock, 7_000, number, rate, wait))
    assert max(map(abs, away)) < RATE // 50


def test_sound_that_is_missing_moves_what_follows_and_a_backlog_does_not() -> None:
    clock = SoundClock(0)
    assert heard(clock, 9_000, 0, 1) == 0
    assert heard(clock, 9_000, 1, 1, wait=8 * RATE) == 0
    assert heard(clock, 9_000, 2, 1) == 0
    end = clock.end
    assert heard(clock, 9_000 + 5 * RATE, 3, 1) == 0
    assert clock.end - end == 5 * RATE + FRAMES * SAMPLES
    assert heard(clock, 9_000 + 5 * RATE + LEAP // 2, 4, 1) < 0, "a little late is held up, and not missing"


def test_a_new_epoch_never_goes_back() -> None:
    clock = SoundClock(50_000)
    clock.arrive(1, LATE + 10, at_once=True)
    assert clock.place(1) == (50_000, 0)


def test_the_sound_server_is_one_of_this_machine(tmp_path: Path) -> None:
    (tmp_path / "pulse").mkdir()
    ours, other = tmp_path / "pulse" / "native", tmp_path / "other"
    with pytest.raises(NoSoundError, match=r"no sound server is running for this user \(.*pulse/native is missing\)"):
        server(None, str(tmp_path))
    ours.touch()
    other.touch()
    assert server(None, str(tmp_path)) == str(ours)
    assert server(f"unix:{other}", str(tmp_path)) == str(other)
    assert server(f"{{0123abc}}unix:{other} tcp:desk:4713", str(tmp_path)) == str(other)
    with pytest.raises(NoSoundError, match="PULSE_SERVER=tcp:desk:4713 is not on this machine"):
        server("tcp:desk:4713", str(tmp_path))


@pytest.mark.component
async def test_a_server_that_is_not_there_is_a_sentence(tmp_path: Path) -> None:
    with pytest.raises(NoSoundError, match="delivers no sound"):
        await check(str(tmp_path / "none"), "desktop")


@pytest.mark.system
async def test_beeps_are_recorded_when_they_were_heard_and_a_server_that_returns_is_heard_again(tmp_path: Path) -> None:
    clock, stop, pieces, beeps = SessionClock(), trio.Event(), list[Piece](), list[int]()
    since = clock.now()
    send, receive = trio.open_memory_channel[Piece](0)

    def now() -> int:
        return clock.now() - since

    async def collect() -> None:
        async for piece in receive:
            pieces.append(piece)

    async def run(place: str) -> None:
        async with send:
            live = FRAMES_LIVE  # test_lips has the longer fragments
            await listen(send, place=place, source="desktop", now=clock.now, since=since, stop=stop, count=live)

    died = since
    with trio.fail_after(PATIENCE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(collect)
            for turn in (1, 2):
                async with sound_server(tmp_path) as place, trio.open_nursery() as playing:
                    if turn == 1:
                        await check(place, "desktop")
                        nursery.start_soon(run, place)
                    playing.start_soon(beep, place, beeps, now)
                    while len(beeps) < 3 * turn:
                        await trio.sleep(0.1)
                    await trio.sleep(1)
                    playing.cancel_scope.cancel()
                died = clock.now()
            stop.set()
    (gap,) = [piece for piece in pieces if isinstance(piece, Gap)][:1]
    assert gap.first < gap.last
    file = tmp_path / "sound.mp4"
    file.write_bytes(b"".join(piece.data for piece in pieces if isinstance(piece, Fragment)))
    found = await onsets(file)
    away = [min((at - one for at in found), key=abs) for one in beeps]
    assert abs(statistics.median(away)) < 150, (beeps, found)
    assert sum(abs(one) < 300 for one in away) >= 4, (beeps, found)
    times = [piece.first for piece in pieces if isinstance(piece, Fragment)]
    assert times == sorted(times)
    assert Millis(since) <= times[0] <= times[-1] <= died + 1_000
