"""The conversion with SIMD gives the colours of the one in JavaScript, which is used where SIMD is missing."""

import pytest

from tests.viewer.build import define_colours
from tests.viewer.scripts import run

pytestmark = pytest.mark.component

COMPARE = """
const simd = viewer.chooseConversion()
WebAssembly.validate = () => false
const plain = viewer.chooseConversion()
let seed = 1
const random = () => (seed = (seed * 48271) % 2147483647) & 255
function largestError(codedWidth, codedHeight, width, height, chroma) {
  const lumaSize = codedWidth * codedHeight
  const planes = Uint8Array.from({ length: 1.5 * lumaSize }, (_, at) => (at < lumaSize ? random() : chroma()))
  const [one, other] = [simd, plain].map((convert) => {
    const pixels = new Int32Array(width * height)
    convert(planes, codedWidth, codedHeight, pixels, width, height)
    return new Uint8Array(pixels.buffer)
  })
  return one.reduce((largest, value, at) => Math.max(largest, Math.abs(value - other[at])), 0)
}
const grey = () => 128
const errors = [largestError(64, 64, 50, 52, grey), largestError(512, 512, 506, 512, random)]
console.log(JSON.stringify([simd !== plain, ...errors, largestError(16, 16, 16, 2, grey)]))
"""


def test_greys_are_exact_and_colours_differ_by_one_at_most():
    assert run("video/simd-colours.ts", COMPARE, define_colours()) == [True, 0, 1, 0]
