// Finds the tile updates in a live MP4 stream, which arrives in arbitrary pieces.
import { type Bytes, fromUtf8, join, viewOf } from "../bytes.ts"
import { parseFragment, parseSegment, pictureOf } from "../mp4.ts"
import type { TileLayer } from "../tiles/layer.ts"
import { payloadsOf, type Size } from "../tiles/update.ts"

export class LiveTiles {
  private rest: Bytes = new Uint8Array()
  private size: Size = { width: 0, height: 0 }

  constructor(private readonly layer: TileLayer) {}

  /** Take the next piece of the stream. The video element must not get it earlier. */
  append(piece: Bytes): void {
    this.rest = join(this.rest, piece)
    // The stream consists of pairs of boxes: `ftyp` and `moov`, or `moof` and `mdat`.
    for (let end = this.endOfPair(); end <= this.rest.length; end = this.endOfPair()) {
      const pair = this.rest.subarray(0, end)
      this.rest = this.rest.subarray(end)
      if (fromUtf8(pair.subarray(4, 8)) === "ftyp") this.size = parseSegment(pair)
      else {
        const frame = parseFragment(0, pair)
        const payloads = payloadsOf(pictureOf(frame))
        this.layer.add({ position: frame.time, size: this.size, isKey: frame.isKey, payloads })
      }
    }
  }

  private endOfPair(): number {
    const endOfBox = (at: number) =>
      at + 8 <= this.rest.length ? at + Math.max(8, viewOf(this.rest).getUint32(at)) : Number.POSITIVE_INFINITY
    return endOfBox(endOfBox(0))
  }
}
