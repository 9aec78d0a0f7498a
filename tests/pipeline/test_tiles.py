"""Lossless tiles, from a frame buffer through the real encoder to a decoder's tile layer."""

import random
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pipeline.sources.encoding import segment, sharpener
from pipeline.sources.encoding.encoders import BASELINE, ENCODERS
from pipeline.sources.messages import Flag
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.tile_layer import TileLayer, decode_image, encode_image
from pipeline.video.tiles import Region, TileCopy, TileImage, TileUpdate, pack_update, parse_update, payloads
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, LINE, WIDTH, as_bgra, psnr, text_card
from tests.pipeline.tile_recordings import STEP_MS, Recording


def listing(cards):
    return as_bgra(np.vstack([text_card(f"{number * 7919:07} {LINE}") for number in range(cards)]))


@pytest.mark.parametrize("encoder", [ENCODERS[0], BASELINE], ids=["main", "baseline"])
@pytest.mark.parametrize("offset", [0, 5, 16, 31])
def test_text_card_is_legible_within_a_second(encoder, offset):
    card, recording = as_bgra(text_card()), Recording(501, 133, encoder)
    region = slice(offset, offset + HEIGHT), slice(offset, offset + WIDTH)
    recording.step()
    recording.screen[region] = card
    recording.rest()
    (viewer,) = recording.viewers
    assert psnr(viewer.video[region], card) < 22, "without tiles the card is illegible"
    assert psnr(viewer.sharp[region], card) >= LEGIBLE_DB


@pytest.mark.parametrize(("is_live", "size"), [(True, (1280, 720)), (False, (1920, 1080))])
def test_screen_full_of_coloured_text_is_legible_within_a_second(is_live, size):
    recording = Recording(*size, is_live=is_live)
    recording.screen[:] = np.tile(listing(17), (1, 5, 1))[: size[1], : size[0]]
    recording.rest()
    assert psnr(recording.viewers[0].sharp, recording.screen) >= LEGIBLE_DB
    budget = sharpener.LIVE if is_live else sharpener.RECORDED
    assert max(len(payload) for frame in recording.frames for payload in payloads(frame.body)) < 1.6 * budget.size


@pytest.mark.parametrize("seed", range(4))
def test_no_viewer_ever_shows_a_tile_that_differs_from_the_screen(seed):
    rng, page, recording = random.Random(seed), listing(6), Recording(WIDTH - 7, 151)
    top = 0
    recording.step()
    for _ in range(60):
        match rng.choice(["scroll", "scroll", "cover", "join", "skip"]):
            case "scroll":
                top = min(max(0, top + rng.choice([-45, -16, 0, 1, 15, 32])), len(page) - 151)
                recording.screen[:] = page[top : top + 151, : WIDTH - 7]
            case "cover":
                x, y = rng.randrange(WIDTH), rng.randrange(151)
                recording.screen[y : y + rng.randrange(60), x : x + rng.randrange(200)] = rng.choice([0, 112])
            case "join":
                del recording.viewers[2:]
                recording.join()
            case _:  # a slow guest misses frames and continues with a keyframe
                skipping = recording.viewers.pop()
                recording.screen[:] = page[:151, : WIDTH - 7]
                recording.rest(400)
                recording.viewers.append(skipping)
                recording.step(Flag.KEY)
        for _ in range(rng.choice([1, 3, 10])):
            recording.step()
            for viewer in recording.viewers:
                shown = viewer.layer.shown[:151, : WIDTH - 7]
                is_tile = shown[..., 3] > 0
                differences = (shown ^ recording.screen).view("<u4")[..., 0] & 0xFFFFFF  # of the colour channels
                assert not differences[is_tile].any()
    recording.rest()
    for viewer in recording.viewers:
        assert psnr(viewer.sharp[:151, : WIDTH - 7], recording.screen) >= LEGIBLE_DB


def test_scrolling_sends_only_the_new_lines():
    page, recording = listing(8), Recording(WIDTH, 400)
    recording.screen[:] = page[:400]
    recording.rest()
    whole, before = sum(image.region.height for image in recording.images()), len(recording.frames)
    recording.screen[:] = page[45:445]
    recording.rest()
    assert whole >= 400
    assert sum(image.region.height for image in recording.images(before)) <= 45 + 16
    assert psnr(recording.viewers[0].sharp, recording.screen) >= LEGIBLE_DB


def test_keyframe_does_not_blur_the_picture_for_a_viewer_that_continues():
    recording = Recording(WIDTH, HEIGHT)
    recording.screen[:] = as_bgra(text_card())
    recording.rest()
    recording.join()
    old, new = recording.viewers
    assert psnr(new.sharp, recording.screen) < LEGIBLE_DB <= psnr(old.sharp, recording.screen)
    recording.rest(200)
    assert psnr(new.sharp, recording.screen) >= LEGIBLE_DB


@pytest.mark.parametrize("content", ["grey", "noise", "moving"])
def test_what_gains_nothing_gets_no_tiles(content):
    recording, card = Recording(WIDTH, HEIGHT), as_bgra(text_card())
    noise = np.random.default_rng(1).integers(0, 256, card.shape, np.uint8)
    for step in range(25):
        recording.screen[:] = {"grey": card[..., :1], "noise": noise, "moving": np.roll(card, step, 0)}[content]
        recording.step()
    assert recording.images() == []


def test_periodic_keyframe_of_a_shared_desktop_waits_for_a_still_screen(monkeypatch):
    monkeypatch.setattr(segment, "LIVE_KEY_PICTURES", 300)
    recording = Recording(32, 32)
    for step in range(segment.LIVE_KEY_PICTURES + segment.KEY_PICTURES + 50):
        recording.screen[0, 0] = step % 2
        recording.step(due=True)
    busy = len(recording.frames)
    for _ in range(segment.LIVE_KEY_REST_MS // STEP_MS):
        recording.step(due=True)
    keys = [number for number, frame in enumerate(recording.frames) if Flag.KEY in frame.flags]
    assert keys == [0, segment.LIVE_KEY_PICTURES, busy + segment.LIVE_KEY_REST_MS // STEP_MS - 1]


def test_still_screen_causes_no_keyframe_while_guests_may_type_on():
    recording = Recording(32, 32)
    held = segment.KEY_PICTURES + 50
    recording.encoder.held_until = held * STEP_MS
    for _ in range(held + 10):
        recording.step(due=True)
    assert [number for number, frame in enumerate(recording.frames) if Flag.KEY in frame.flags] == [0, held - 1]


@given(st.integers(0, 2**32 - 1), st.lists(st.sampled_from([b"\0", b"\0\0", b"\1", b"\3", b"\xff" * 200])))
def test_update_survives_the_rules_for_nal_units(serial, pieces):
    region = Region(0, 0, 1, 1)
    update = TileUpdate((region,), (TileCopy(region, 0, 3),), (), (TileImage(region, b"".join(pieces)),))
    unit = pack_update(serial, update)
    assert not any(bytes((0, 0, last)) in unit[4:] for last in range(3))
    assert [parse_update(payload, 4, 4) for payload in payloads(b"\0\0\0\1\x09" + unit)] == [(serial, update)]


def test_format_is_stable():
    update = TileUpdate((Region(16, 0, 16, 16),), (TileCopy(Region(0, 0, 16, 16), 0, 5),), (), ())
    assert pack_update(7, update) == bytes.fromhex(
        "0000003c0605316c756369642d73686172702d74696c65"
        "0100000300070001000100000300000300100000030010001000000300000300100010000003000580"
    )


@pytest.mark.parametrize(
    "update",
    [
        TileUpdate(hidden=(Region(20, 0, 16, 16),)),
        TileUpdate(erased=(Region(0, 0, 0, 16),)),
        TileUpdate(copies=(TileCopy(Region(0, 0, 16, 16), 0, 17),)),
        TileUpdate(copies=(TileCopy(Region(0, 0, 32, 32), 0, 0),) * 2),
        TileUpdate(images=(TileImage(Region(0, 0, 16, 16), b"RIFF"),)),
        TileUpdate(images=(TileImage(Region(0, 0, 16, 16), encode_image(np.zeros((32, 16, 4), np.uint8))),)),
        TileUpdate(images=(TileImage(Region(0, 0, 16, 16), encode_image(np.full((16, 16, 4), 9, np.uint8))),)),
    ],
)
def test_update_that_does_not_fit_its_frame_is_refused(update):
    with pytest.raises(MalformedVideoError):
        TileLayer(32, 32).advance([*payloads(pack_update(0, update))], is_key=True)


def test_damaged_and_future_updates_are_refused():
    pixels = as_bgra(text_card())
    image = TileImage(Region(0, 0, WIDTH, HEIGHT), encode_image(pixels))
    (payload,) = payloads(pack_update(0, replace(TileUpdate(), images=(image,))))
    assert np.array_equal(decode_image(image), pixels)
    with pytest.raises(MalformedVideoError, match="cannot be decoded"):
        decode_image(image._replace(data=image.data[:40]))
    for damaged, reason in ((payload[:-1], "truncated"), (payload + b"\0", "not valid"), (b"\2", "update Lucid")):
        with pytest.raises(MalformedVideoError, match=reason):
            parse_update(damaged, WIDTH, HEIGHT)
