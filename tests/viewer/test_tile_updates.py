"""The browsers' parser of tile updates agrees with pipeline.video.tiles, also about damaged updates."""

import json
import random
import subprocess

import numpy as np
import pytest

from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.tile_layer import decode_image, encode_image
from pipeline.video.tiles import Region, TileCopy, TileImage, TileUpdate, pack_update, parse_update, payloads
from tests.page.build import NODE
from tests.viewer.build import bundle_script

pytestmark = pytest.mark.component

WIDTH, HEIGHT = 300, 40
IMAGE = TileImage(Region(284, 24, 16, 16), encode_image(np.full((16, 16, 4), 255, np.uint8)))
UPDATE = TileUpdate(
    (Region(0, 0, 3, 1),) * 40, (TileCopy(Region(0, 16, 256, 16), 44, 3),), (Region(0, 0, WIDTH, HEIGHT),), (IMAGE,)
)
PARSE = """
const box = ({x, y, width, height}) => [x, y, width, height]
function parse(payload) {
  try {
    const {serial, hidden, copies, erased, images} = tiles.parseUpdate(payload, {width: WIDTH, height: HEIGHT})
    const moved = copies.map(({region, source}) => [box(region), source.x, source.y])
    return [serial, hidden.map(box), moved, erased.map(box), images.map(({region, data}) => [box(region), [...data]])]
  } catch { return null }
}
console.log(JSON.stringify(PICTURES.map(picture => tiles.payloadsOf(new Uint8Array(picture)).map(parse))))"""


def parse(payload):
    try:
        serial, update = parse_update(payload, WIDTH, HEIGHT)
        for image in update.images:
            decode_image(image)
    except MalformedVideoError:
        return None
    return [serial, update.hidden, update.copies, update.erased, [[region, [*data]] for region, data in update.images]]


def test_parsers_agree():
    rng, intact = random.Random(35), pack_update(7, UPDATE)
    pictures = [intact + b"\0\0\0\2\x65\x88" + pack_update(8, TileUpdate())]
    pictures += [pack_update(0, TileUpdate(erased=UPDATE.erased * 2)), intact[:-20]]
    pictures += [pack_update(0, TileUpdate(images=(IMAGE._replace(region=Region(0, 0, 16, 15)),)))]
    for at in range(4, intact.index(b"RIFF") + 4):
        pictures.append(intact[:at] + bytes((rng.choice([0, 1, 3, 40, 255]),)) + intact[at + 1 :])
    script = bundle_script("tiles/update.ts", "--global-name=tiles")
    script += f"const [WIDTH, HEIGHT, PICTURES] = {json.dumps([WIDTH, HEIGHT, [[*data] for data in pictures]])};{PARSE}"
    result = json.loads(subprocess.run([NODE], input=script.encode(), stdout=subprocess.PIPE, check=True).stdout)
    assert result == json.loads(json.dumps([[*map(parse, payloads(picture))] for picture in pictures]))
    assert [update[0] for update in result[0]] == [7, 8]
    assert result[1:4] == [[None]] * 3
