// Loads the tile updates around a player's position. node/web/playback/recordings.py defines the response.
import { type Bytes, viewOf } from "../bytes.ts"
import type { SharpVideo } from "./sharp-video.ts"

/** How far ahead updates are loaded, in real time. */
const AHEAD_MS = 5000
const RETRY_MS = 2000
/** A reported frame that is further behind the clock than this may be left over from before a seek. */
const LEFT_OVER_MS = 1000
const HEAD_BYTES = 24
const FRAME_BYTES = 15

export class RecordedTiles {
  /** The number of the first frame that is not loaded, or null if loading starts afresh. */
  private next: number | null = null
  private isLoading = false
  private hasFailed = false

  constructor(
    private readonly sharp: SharpVideo,
    private readonly address: string,
  ) {
    sharp.known = { since: 0, until: 0 }
    sharp.onMoved = () => void this.load()
  }

  /** Request the next updates if the player will soon need them, or earlier ones if it has gone back. */
  private async load(): Promise<void> {
    if (this.isLoading) return
    const { clock, earliest, known, layer, video, notice } = this.sharp
    if (clock < known.since || (clock - earliest < LEFT_OVER_MS ? earliest : clock) < layer.position) this.next = null
    if (this.next !== null && clock + AHEAD_MS * Math.max(1, video.playbackRate) < known.until) return
    const url = new URL(this.address, location.href)
    url.searchParams.set("at", String(clock))
    if (this.next !== null) url.searchParams.set("resume", String(this.next))
    this.isLoading = true
    try {
      const response = await fetch(url, { redirect: "error" })
      if (!response.ok) throw new Error(response.statusText)
      this.take(new Uint8Array(await response.arrayBuffer()))
      if (this.hasFailed) notice.hidden = true
      this.hasFailed = false
    } catch {
      this.next = null
      this.hasFailed = true
      notice.hidden = false
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
    this.isLoading = false
    this.sharp.draw()
  }

  private take(batch: Bytes): void {
    const { sharp } = this
    const view = viewOf(batch)
    const timeAt = (offset: number) => Number(view.getBigUint64(offset))
    if (view.getUint32(0) !== this.next) {
      sharp.reset()
      sharp.known.since = sharp.known.until = timeAt(8)
    }
    for (let at = HEAD_BYTES; at < batch.length;) {
      const size = { width: view.getUint16(at + 8), height: view.getUint16(at + 10) }
      const frame = { position: timeAt(at), size, isKey: Boolean(batch[at + 12]), payloads: [] as Bytes[] }
      const count = view.getUint16(at + 13)
      at += FRAME_BYTES
      while (frame.payloads.length < count) {
        const length = view.getUint32(at)
        at += 4 + length
        frame.payloads.push(batch.subarray(at - length, at))
      }
      sharp.layer.add(frame)
    }
    this.next = view.getUint32(4)
    sharp.known.until = timeAt(16)
  }
}
