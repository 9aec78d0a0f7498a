// Converts limited-range BT.709 4:2:0 pictures to RGBA. WebGL is not used, because Tor Browser may block it.
import type { Size } from "../tiles/update.ts"

const OPAQUE = 0xff << 24
const NO_COLOUR = 128

const clamp = (value: number): number => Math.max(0, Math.min(255, value))

/** Return a little-endian RGBA pixel. The chroma terms are scaled by 256. */
function pixel(luma: number, red: number, green: number, blue: number): number {
  const scaled = 298 * (luma - 16) + 128
  const r = (scaled + red) >> 8
  const g = (scaled + green) >> 8
  const b = (scaled + blue) >> 8
  if ((r | g | b) & ~255) return OPAQUE | (clamp(b) << 16) | (clamp(g) << 8) | clamp(r)
  return OPAQUE | (b << 16) | (g << 8) | r
}

/** Most of a desktop is grey, and looking that up takes a third of the time. */
const GREYS = Int32Array.from({ length: 256 }, (_, luma) => pixel(luma, 0, 0, 0))

/** The height of the bands in which pictures are compared, which is that of H.264's macroblocks. */
const BAND = 16

/** Converts the pictures of one segment. A buffer that holds an earlier one is only updated where it differs. */
export class Converter {
  private readonly previous: Int32Array
  /** For each band, the number of the picture in which it last changed. */
  private readonly changedIn: Float64Array

  /** Pictures are the top left `size` of the `coded` planes. All sizes are even. */
  constructor(
    private readonly coded: Size,
    private readonly size: Size,
  ) {
    this.previous = new Int32Array((1.5 * coded.width * coded.height) / 4)
    this.changedIn = new Float64Array(coded.height / BAND)
  }

  /** Turn `pixels` into the picture that three consecutive planes have. They hold picture `held`, or -1 for none. */
  convert(planes: Uint8Array, number: number, pixels: Int32Array, held: number): void {
    const { coded, size, previous, changedIn } = this
    const words = new Int32Array(planes.buffer, planes.byteOffset, previous.length)
    const lumaWords = (BAND * coded.width) / 4
    const chromaWords = lumaWords / 4
    for (let band = 0; band < changedIn.length; band++) {
      const blue = changedIn.length * lumaWords + band * chromaWords
      const changes =
        update(previous, words, band * lumaWords, lumaWords) +
        update(previous, words, blue, chromaWords) +
        update(previous, words, blue + changedIn.length * chromaWords, chromaWords)
      if (changes) changedIn[band] = number
      if ((changedIn[band] as number) > held)
        toRgba(planes, coded, pixels, size.width, band * BAND, Math.min(size.height, (band + 1) * BAND))
    }
  }
}

/** Make a range of `copy` equal to that of `words`. Return 1 if it differed, and otherwise 0. */
function update(copy: Int32Array, words: Int32Array, start: number, length: number): number {
  for (let at = start, end = start + length; at < end; at++)
    if (copy[at] !== words[at]) {
      copy.set(words.subarray(at, end), at)
      return 1
    }
  return 0
}

function toRgba(planes: Uint8Array, coded: Size, pixels: Int32Array, width: number, top: number, bottom: number): void {
  const codedWidth = coded.width
  const lumaSize = codedWidth * coded.height
  const chromaSize = lumaSize >> 2
  const greys = GREYS
  for (let row = top; row < bottom; row += 2) {
    let luma = row * codedWidth
    let chroma = lumaSize + (row >> 1) * (codedWidth >> 1)
    for (let at = row * width, end = at + width; at < end; at += 2, luma += 2, chroma++) {
      const u = (planes[chroma] as number) - NO_COLOUR
      const v = (planes[chroma + chromaSize] as number) - NO_COLOUR
      if (!(u | v)) {
        pixels[at] = greys[planes[luma] as number] as number
        pixels[at + 1] = greys[planes[luma + 1] as number] as number
        pixels[at + width] = greys[planes[luma + codedWidth] as number] as number
        pixels[at + width + 1] = greys[planes[luma + codedWidth + 1] as number] as number
        continue
      }
      const red = 459 * v
      const green = -55 * u - 136 * v
      const blue = 541 * u
      pixels[at] = pixel(planes[luma] as number, red, green, blue)
      pixels[at + 1] = pixel(planes[luma + 1] as number, red, green, blue)
      pixels[at + width] = pixel(planes[luma + codedWidth] as number, red, green, blue)
      pixels[at + width + 1] = pixel(planes[luma + codedWidth + 1] as number, red, green, blue)
    }
  }
}
