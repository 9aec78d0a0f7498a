"""Audio capture: frame timestamps relative to the video, and recording from a real sound server."""

import math
import random
import shutil
import statistics
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from pipeline.clock import SessionClock
from pipeline.sources import sound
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
from tests.pipeline.speaker import beep, onsets, pactl, plug_in, sound_server
from tests.system.waiting import PATIENCE_S, awaited, within


def adts(body: bytes) -> bytes:
    size = len(body) + 7
    return bytes((0xFF, 0xF1, 0x4C, 0x80 | size >> 11, size >> 3 & 0xFF, (size & 7) << 5 | 0x1F, 0xFC)) + body


@given(st.lists(st.binary(max_size=1500), max_size=8), st.integers(1, 700))
def test_aac_frames_are_reassembled_from_any_fragmentation(bodies: list[bytes], portion: int) -> None:
    data, pending, packets = b"".join(map(adts, bodies)), bytearray(), list[bytes]()
    for at in range(0, len(data), portion):
        pending += data[at : at + portion]
        packets += frames(pending)
    assert packets == bodies
    assert not pending


@pytest.mark.parametrize("data", [b"RIFF....", b"\xff\xf1\x4c\x80\x00\x00\x00.", b"\xff\x00" * 8])
def test_non_aac_data_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError, match="something else than AAC"):
        list(frames(bytearray(data)))


def placement_error(clock: SoundClock, at: float, number: int, rate: float, wait: float = 0) -> int:
    """Feed the clock one fragment from a card with relative speed `rate`. Return the placement error in samples."""
    for frame in range(FRAMES):
        truth = at + (number * FRAMES + frame) * SAMPLES * rate
        clock.arrive(1, round(truth + LATE + wait), at_once=not wait)
    start, _ = clock.place(FRAMES)
    return round(start - at - number * FRAMES * SAMPLES * rate)


@pytest.mark.parametrize("rate", [1, 1 + 2e-4, 1 - 2e-4])
def test_audio_stays_in_sync_for_an_hour_despite_clock_drift(rate: float) -> None:
    rng, clock = random.Random(5), SoundClock(0)
    away = []
    for number in range(3600 * RATE // (FRAMES * SAMPLES)):
        wait = rng.choice([0, 0, 0, 0, rng.randrange(20 * RATE)])  # occasionally the reader stalls
        away.append(placement_error(clock, 7_000, number, rate, wait))
    assert max(map(abs, away)) < RATE // 50


def test_missing_audio_shifts_later_frames_but_backlog_does_not() -> None:
    clock = SoundClock(0)
    assert placement_error(clock, 9_000, 0, 1) == 0
    assert placement_error(clock, 9_000, 1, 1, wait=8 * RATE) == 0
    assert placement_error(clock, 9_000, 2, 1) == 0
    end = clock.end
    assert placement_error(clock, 9_000 + 5 * RATE, 3, 1) == 0
    assert clock.end - end == 5 * RATE + FRAMES * SAMPLES
    assert placement_error(clock, 9_000 + 5 * RATE + LEAP // 2, 4, 1) < 0, "a little late is held up, and not missing"


async def forward(arrivals, count):
    """Deliver one frame at each of these times, in samples. Return each fragment's time and delay in ms, and gaps."""
    send, receive = trio.open_memory_channel[Piece](math.inf)
    since, (writing, reading) = trio.current_time(), trio.testing.memory_stream_one_way_pair()
    fragments, gaps = [], []

    def now():
        return Millis(round(1000 * (trio.current_time() - since)))

    async def encode():
        async with writing:
            for at in arrivals:
                await trio.sleep_until(since + at / RATE)
                await writing.send_all(adts(b"frame"))

    async def collect():
        async for piece in receive:
            if isinstance(piece, Gap):
                gaps.append(piece.last - piece.first)
            else:
                fragments.append((piece.first, now() - piece.first))

    async with trio.open_nursery() as nursery, send:
        nursery.start_soon(encode)
        nursery.start_soon(collect)
        await sound._forward_frames(reading, sound._SoundSender(send, now, Millis(0), count), trio.Event())
    return [first for first, _ in fragments], [delay for _, delay in fragments], gaps


def true_times(count, total=460):
    return pytest.approx([1000 * frame * SAMPLES / RATE for frame in range(0, total, count)], abs=5)


@pytest.mark.parametrize("count", [FRAMES, FRAMES_LIVE])
@pytest.mark.parametrize("stalled_frame", [0, 100])
@pytest.mark.parametrize("stall_s", [0.65, 4])
@pytest.mark.parametrize("speed", [3, 50])
async def test_encoder_that_catches_up_neither_shifts_sound_nor_causes_a_gap(
    count, stalled_frame, stall_s, speed, autojump_clock
):
    arrivals, done = [], 0
    for frame in range(460):
        done = max(done + SAMPLES / speed, frame * SAMPLES + LATE) + stall_s * RATE * (frame == stalled_frame)
        arrivals.append(done)
    times, delays, gaps = await forward(arrivals, count)
    assert (times, gaps) == (true_times(count), [])
    assert delays[-1] < 1000 * (count * SAMPLES + LATE) / RATE, "nothing is held back once the encoder has caught up"


async def test_sound_that_was_really_lost_becomes_a_gap(autojump_clock):
    times, delays, gaps = await forward([n * SAMPLES + LATE + RATE * (n >= 230) for n in range(460)], FRAMES_LIVE)
    assert [time - 1000 * (number >= 46) for number, time in enumerate(times)] == true_times(FRAMES_LIVE)
    assert gaps == pytest.approx([1000], abs=5)
    assert max(delays) < 400


@pytest.mark.parametrize(("pace", "held"), [(2, sound.UNSTEADY_FRAMES_MAX), (0.5, sound.HELD_FRAMES_MAX)])
async def test_device_that_never_keeps_time_is_still_recorded(pace, held, autojump_clock):
    total = 2 * sound.HELD_FRAMES_MAX
    times, delays, _ = await forward([n * SAMPLES * pace + LATE for n in range(total)], FRAMES)
    assert len(times) == math.ceil(total / FRAMES)
    assert times[0] + delays[0] == pytest.approx(1000 * held * pace * SAMPLES / RATE, abs=150)


def test_new_segment_never_starts_before_previous_end() -> None:
    clock = SoundClock(50_000)
    clock.arrive(1, LATE + 10, at_once=True)
    assert clock.place(1) == (50_000, 0)


def test_only_local_sound_server_is_accepted(tmp_path: Path) -> None:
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
async def test_missing_sound_server_raises_no_sound_error(tmp_path: Path) -> None:
    with pytest.raises(NoSoundError, match="delivers no sound"):
        await check(str(tmp_path / "none"), "desktop")


@pytest.mark.system
async def test_beeps_are_recorded_in_sync_across_server_restart(tmp_path: Path) -> None:
    clock, stop, pieces, beeps = SessionClock(), trio.Event(), list[Piece](), list[int]()
    since = clock.now()
    send, receive = trio.open_memory_channel[Piece](0)

    def now() -> int:
        return clock.now() - since

    async def collect() -> None:
        async for piece in receive:
            pieces.append(piece)

    async def run(address: str) -> None:
        async with send:
            live = FRAMES_LIVE  # test_lips covers the longer fragments
            await listen(send, address=address, source="desktop", now=clock.now, since=since, stop=stop, count=live)

    died = since
    with trio.fail_after(PATIENCE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(collect)
            for turn in (1, 2):
                async with sound_server(tmp_path) as address, trio.open_nursery() as playing:
                    if turn == 1:
                        await check(address, "desktop")
                        nursery.start_soon(run, address)
                    playing.start_soon(beep, address, beeps, now)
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
    starts = await onsets(file)
    away = [min((at - one for at in starts), key=abs) for one in beeps]
    assert abs(statistics.median(away)) < 150, (beeps, starts)
    assert sum(abs(one) < 300 for one in away) >= 4, (beeps, starts)
    times = [piece.first for piece in pieces if isinstance(piece, Fragment)]
    assert times == sorted(times)
    assert Millis(since) <= times[0] <= times[-1] <= died + 1_000


@pytest.mark.system
@pytest.mark.real_start  # the first fork waits for imports, which would count against the sound server
@pytest.mark.parametrize("hidden", ["", "pulseaudio"], ids=["installed", "pipewire"])
async def test_recording_follows_the_default_output(hidden, tmp_path, monkeypatch):
    which = shutil.which
    monkeypatch.setattr(shutil, "which", lambda name: None if name == hidden else which(name))
    clock, stop = SessionClock(), trio.Event()
    send, receive = trio.open_memory_channel[Piece](math.inf)

    async def hear_beep_after_gap(reason):
        """Only the default output plays, so a beep shows that it is the recorded one."""
        with within(lambda: f"no gap says {reason!r}"):
            while not (isinstance(gap := await receive.receive(), Gap) and reason in gap.detail):
                pass
        file = tmp_path / "sound.mp4"
        file.write_bytes(b"")

        async def has_beep():
            pieces = [await receive.receive() for _ in range(4)]
            file.write_bytes(file.read_bytes() + b"".join(each.data for each in pieces if isinstance(each, Fragment)))
            return len(await onsets(file)) > 1  # the end of the file counts as one

        async with trio.open_nursery() as playing:
            playing.start_soon(beep, address, [], clock.now, 1)
            await awaited("beep", has_beep)
            playing.cancel_scope.cancel()

    async with sound_server(tmp_path) as address, trio.open_nursery() as nursery:
        await plug_in(address, "source", "microphone")
        assert await check(address, "mic") == "microphone"
        device = await check(address, "desktop")
        nursery.start_soon(
            partial(listen, send, address=address, source=device, now=clock.now, since=clock.now(), stop=stop)
        )
        await receive.receive()
        headset = await plug_in(address, "sink", "headset")
        await hear_beep_after_gap("the default sound device has changed: now recording headset.monitor")
        await pactl(address, "unload-module", headset)
        await hear_beep_after_gap(".monitor")
        stop.set()


@pytest.mark.system
@pytest.mark.real_start
async def test_private_server_has_its_output_as_soon_as_it_has_started(tmp_path):
    for _ in range(3):
        async with sound_server(tmp_path) as address:
            assert (await pactl(address, "get-default-sink")).strip() == "desk"


async def test_missing_server_never_asks_for_pulseaudio(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(NoSoundError, match=r" pipewire wireplumber$"):
        async with sound_server(tmp_path):
            pass
