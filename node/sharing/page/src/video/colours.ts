// Converts limited-range BT.709 4:2:0 pictures to RGBA. WebGL is not used, because Tor Browser may block it.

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

/** Convert the top left `width` × `height` pixels of three consecutive planes. All sizes are even. */
export function toRgba(
  planes: Uint8Array,
  codedWidth: number,
  codedHeight: number,
  pixels: Int32Array,
  width: number,
  height: number,
): void {
  const lumaSize = codedWidth * codedHeight
  const chromaSize = lumaSize >> 2
  const greys = GREYS
  for (let row = 0; row < height; row += 2) {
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
