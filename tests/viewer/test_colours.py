"""A reused buffer ends up as a new one would, whichever earlier picture it holds."""

import pytest

from tests.viewer.scripts import run

pytestmark = pytest.mark.component

COMPARE = """
const [coded, size] = [{ width: 32, height: 64 }, { width: 30, height: 52 }]
const planes = new Uint8Array(1.5 * 32 * 64).fill(100)
const converter = new viewer.Converter(coded, size)
const buffers = [1, 3, 7].map((every) => ({ every, held: -1, pixels: new Int32Array(30 * 52) }))
const wrong = []
for (let number = 1; number <= planes.length; number++) {
  planes[(number * 385) % planes.length] += 50 // each byte once
  const { pixels, held } = buffers.findLast(({ every }) => number % every === 0)
  const fresh = new Int32Array(pixels.length)
  new viewer.Converter(coded, size).convert(planes, number, fresh, -1)
  converter.convert(planes, number, pixels, held)
  buffers.find((buffer) => buffer.pixels === pixels).held = number
  if (pixels.some((pixel, at) => pixel !== fresh[at] || !pixel)) wrong.push(number)
}
const untouched = new Int32Array(30 * 52)
planes[17 * 32]++
converter.convert(planes, planes.length + 1, untouched, planes.length)
console.log(JSON.stringify([wrong, untouched.findIndex(Boolean) / 30, (untouched.findLastIndex(Boolean) + 1) / 30]))
"""


def test_only_changed_bands_are_converted():
    assert run("video/colours.ts", COMPARE) == [[], 16, 32]
