"""The supported H.264 encoders, by their FFmpeg names. FFmpeg also lists unusable ones, so each must be probed."""

from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final


@dataclass(frozen=True, slots=True)
class Encoder:
    """An FFmpeg encoder and its options."""

    name: str
    options: tuple[tuple[str, str], ...]
    program: tuple[str, ...] = ()
    """If set, the bundled libraries do not have this encoder: the ffmpeg program runs it, with these input options."""
    upload: str = "format=nv12"
    """The filter with which the ffmpeg program passes frames to the encoder."""
    is_baseline: bool = False
    """Whether the output is limited to the Constrained Baseline profile."""


class Search(StrEnum):
    """The settings of libx264's search for motion."""

    NARROW = "me=dia:merange=4:partitions=none"
    """Halves the time for a change without fine detail."""
    NEAR = "me=umh:merange=48:partitions=none"
    """Saves a seventh of the time for scrolling by up to NEAR_PIXELS. A shorter range costs up to 40 % more bytes."""
    WIDE = "me=umh:merange=64:partitions=none"
    """Finds scrolling by up to about WIDE_PIXELS."""
    FAR = "me=umh:merange=128:partitions=none"
    THOROUGH = "me=umh:merange=128:partitions=p8x8"
    """Finds scrolling by up to FAR_PIXELS, and letters that the screen already shows (see thorough_search.py)."""


NEAR_PIXELS: Final = 48
WIDE_PIXELS: Final = 100
FAR_PIXELS: Final = 128
_AS_ULTRAFAST: Final = "8x8dct=0:no-deblock=1:subme=0:aq-mode=0"
"""Of the preset `superfast`, only the prediction of 4×4 blocks stays. It makes a keyframe of text a tenth smaller."""
_FOR_DESKTOPS: Final = f"{_AS_ULTRAFAST}:{Search.WIDE}:ipratio=0.7:scenecut=0:weightp=0"
"""Keyframes are slightly coarser so that they do not block a slow link for long; the next frame refines them."""

ENCODERS: Final = (
    Encoder(
        "libx264",
        (
            ("preset", "superfast"),
            ("tune", "zerolatency"),
            ("qp", "26"),  # constant quality: text is sharp immediately, even while scrolling
            ("threads", "1"),  # a second thread costs more than it gains
            ("coder", "cabac"),  # saves up to 40 %; the Baseline profile overrides it
            ("mb_info", "1"),  # accept a list of the changed rectangles
            ("x264-params", _FOR_DESKTOPS),
        ),
    ),
    Encoder("h264_v4l2m2m", (("b", "3000000"),)),
    Encoder("h264_vaapi", (("qp", "26"),), ("-vaapi_device", "/dev/dri/renderD128"), "format=nv12,hwupload"),
    Encoder("h264_nvenc", (("preset", "p2"), ("tune", "ull"), ("cq", "26"), ("forced-idr", "1"))),
    Encoder("h264_qsv", (("global_quality", "26"), ("async_depth", "1"), ("forced_idr", "1"))),
)
"""The encoders in the order in which they are probed. libx264 works everywhere."""

BASELINE: Final = replace(ENCODERS[0], options=(*ENCODERS[0].options, ("profile", "baseline")), is_baseline=True)
"""The encoder for the Constrained Baseline profile, the only one that the viewer's WebAssembly decoder supports.

It is always libx264, because not every hardware encoder offers this profile or produces keyframes on request.
"""


def encoder(name: str) -> Encoder | None:
    """Return the encoder with this name, or None."""
    return next((known for known in ENCODERS if known.name == name), None)
