"""The version 1 vector of lossless tiles: a short recording, and the tiles that each of its frames shows.

`python -m tests.vectors.tiles` prints a new one. make.py does not, because an encoder's output is not reproducible.
"""

import json
from hashlib import sha256
from typing import Any

import numpy as np

from pipeline.video.samples import read
from pipeline.video.tile_layer import TileLayer
from pipeline.video.tiles import payloads
from tests.pipeline.screencast import Screencast
from tests.pipeline.textcard import as_bgra, text_card

WIDTH, HEIGHT = 64, 48


def shown_layers(video: bytes) -> list[str]:
    """Return the SHA-256 of the shown layer, as rows of RGBA, for each frame."""
    samples, layer, digests = read([video], {}), TileLayer(WIDTH, HEIGHT), list[str]()
    for number, (offset, size) in enumerate(zip(samples.offsets, samples.sizes, strict=True)):
        layer.advance([*payloads(video[offset : offset + size])], is_key=number in samples.keys)
        digests.append(sha256(layer.shown[..., [2, 1, 0, 3]].tobytes()).hexdigest())
    return digests


def tiles_v1() -> dict[str, Any]:
    """Record text that appears, scrolls, outlasts a keyframe and is partly erased."""
    card, cast = as_bgra(text_card())[:, :WIDTH], Screencast(WIDTH, HEIGHT)
    cast.show(card[:HEIGHT], 500)
    cast.show(card[15 : 15 + HEIGHT], 500)
    cast.step(key=True)
    cast.show(np.zeros((HEIGHT, 24, 4), np.uint8), 600)
    origin = "Version 1 tiles, made by tiles.py. `shown` is the SHA-256 of each frame's RGBA tile layer."
    return {"origin": origin, "video": cast.mp4().hex(), "shown": shown_layers(cast.mp4())}


if __name__ == "__main__":
    print(json.dumps(tiles_v1(), indent=1))
