// Runs colours.wat, which takes a third of the time of colours.ts. Some old processors and browsers lack its SIMD.
import { toRgba } from "./colours.ts"

/** The assembled module, which the build inserts. */
declare const COLOURS_WASM: number[]

const PAGE_BYTES = 1 << 16
const OVERRUN_BYTES = 32

type ConvertRow = (luma: number, blue: number, red: number, pixels: number, end: number) => void

function withSimd(code: BufferSource): typeof toRgba {
  const memory = new WebAssembly.Memory({ initial: 1 })
  const { exports } = new WebAssembly.Instance(new WebAssembly.Module(code), { picture: { memory } })
  const convertRow = exports.convertRow as ConvertRow
  return (planes, codedWidth, codedHeight, pixels, width, height) => {
    const lumaSize = codedWidth * codedHeight
    const output = 1.5 * lumaSize
    const missing = output + 4 * width + OVERRUN_BYTES - memory.buffer.byteLength
    if (missing > 0) memory.grow(Math.ceil(missing / PAGE_BYTES))
    new Uint8Array(memory.buffer).set(planes.subarray(0, output))
    const converted = new Int32Array(memory.buffer, output, width)
    for (let row = 0; row < height; row++) {
      const blue = lumaSize + (row >> 1) * (codedWidth >> 1)
      convertRow(row * codedWidth, blue, blue + (lumaSize >> 2), output, output + 4 * width)
      pixels.set(converted, row * width)
    }
  }
}

/** Return the fastest version of `toRgba` that works here. */
export function chooseConversion(): typeof toRgba {
  const code = new Uint8Array(COLOURS_WASM)
  return WebAssembly.validate(code) ? withSimd(code) : toRgba
}
