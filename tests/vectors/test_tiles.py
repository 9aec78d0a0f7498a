"""Stored recordings with tiles keep showing the same pixels."""

from dataclasses import astuple
from pathlib import Path

import pytest

from pipeline.video.samples import read
from pipeline.video.tiles import parse_update, payloads
from tests.pipeline.screencast import pictures
from tests.pipeline.sharpening import sharpen
from tests.pipeline.textcard import LEGIBLE_DB, as_bgra, psnr, text_card
from tests.vectors.stored import vector
from tests.vectors.tiles import HEIGHT, WIDTH, shown_layers

STORED = vector("tiles_v1")
VIDEO = bytes.fromhex(STORED["video"])


def test_stored_updates_of_every_kind_give_the_stored_layers() -> None:
    assert shown_layers(VIDEO) == STORED["shown"]
    samples = read([VIDEO], {})
    frames = (VIDEO[offset : offset + size] for offset, size in zip(samples.offsets, samples.sizes, strict=True))
    updates = [astuple(parse_update(payload, WIDTH, HEIGHT)[1]) for frame in frames for payload in payloads(frame)]
    assert all(any(kind) for kind in zip(*updates, strict=True))


@pytest.mark.component
def test_stored_recording_becomes_a_sharp_video(tmp_path: Path) -> None:
    file, report = sharpen(tmp_path, VIDEO)
    assert report.disagreements == ()
    assert (
        psnr(pictures(file, WIDTH, HEIGHT)[-1, :, 32:], as_bgra(text_card())[15 : 15 + HEIGHT, 32:WIDTH]) >= LEGIBLE_DB
    )
