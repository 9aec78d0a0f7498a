"""Draws tiles into videos of a test card, and forges such tiles."""

from contextlib import closing

from pipeline.video import boxes
from pipeline.video.playback import RecordedStream, movie
from pipeline.video.sharp import SharpExport
from pipeline.video.spool import Spool
from pipeline.video.tile_layer import encode_image
from pipeline.video.tiles import Region, TileImage, TileUpdate, pack_update
from pipeline.video.track_boxes import EMPTY_FRAME
from tests.pipeline.screencast import Screencast
from tests.pipeline.textcard import HEIGHT, LINE, WIDTH, as_bgra, text_card

CARD = as_bgra(text_card())
OTHER = as_bgra(text_card(LINE[::-1]))
WHOLE = Region(0, 0, WIDTH, HEIGHT)


def sharpen(folder, video, span=None, *, others=(), chapters=(), gaps=()):
    """Return the sharp video's file and the report."""
    file = folder / "sharp.mp4"
    with closing(Spool(folder)) as spool:
        export = SharpExport(spool)
        made = movie([RecordedStream(lambda: [video], gaps=gaps), *others], chapters, span, export)
        file.write_bytes(b"".join(made.parts))
    assert file.stat().st_size == made.size
    return file, export.report


def forged(shown, *periods):
    """Return keyframes of the card, with a tile of another picture during some periods."""
    cast = Screencast(WIDTH, HEIGHT)
    cast.show(CARD, 100)
    header, fragment, _ = boxes.split_fragment(cast.mp4())
    first = fragment[len(EMPTY_FRAME) :]
    keyframe = first[4 + int.from_bytes(first[:4]) :]  # without its update
    lie = pack_update(0, TileUpdate(images=(TileImage(WHOLE, encode_image(shown)),)))
    times = sorted({0, *(ms for period in periods for ms in period)})
    starts = {since for since, _ in periods}
    return header + b"".join(boxes.frame(1, ms, lie * (ms in starts) + keyframe, key=True) for ms in times)
