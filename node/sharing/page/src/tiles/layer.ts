// The lossless tiles that are drawn over the video, in the viewer and in the web UI.
//
// Updates apply in order, but their images decode asynchronously, and a frame never waits for them. The layer may thus
// be behind the frame on which it is drawn. It then leaves out every region that the remaining updates hide, so it
// never covers a part that has changed. The same rule serves a video element, whose frame is known only roughly.
import type { Bytes } from "../bytes.ts"
import { TileSurface } from "./surface.ts"
import { parseUpdate, type Size, type TileUpdate } from "./update.ts"

/** The number of waiting updates whose images are decoded in advance. Each can take the memory of a frame. */
const DECODED_AHEAD = 8

/** A frame, as far as it concerns the tiles. */
export interface TileFrame {
  /** A number or time that grows from frame to frame. */
  position: number
  size: Size
  isKey: boolean
  payloads: Bytes[]
}

export interface TileListener {
  /** Draw the layer again, because updates that were late have been applied. */
  caughtUp(): void
  /** Tell the user that an update was invalid. The layer is cleared, and complete again after the next keyframe. */
  failed(reason: string): void
}

interface Step extends Omit<TileFrame, "payloads"> {
  /** Whether all earlier tiles are dropped first. */
  clears: boolean
  update?: TileUpdate
  isDecoding?: boolean
  bitmaps?: ImageBitmap[]
  fault?: string
}

function decodeImage(data: Bytes): Promise<ImageBitmap> {
  return createImageBitmap(new Blob([data], { type: "image/webp" }), { colorSpaceConversion: "none" })
}

const isReady = ({ update, bitmaps, fault }: Step): boolean => Boolean(!update?.images.length || bitmaps || fault)

export class TileLayer {
  /** The position of the last frame that changed the layer. It cannot be drawn on an earlier one. */
  position = -1
  private due = -1
  private readonly waiting: Step[] = []
  private expected: { serial: number; size: Size } | null = null
  /** It exists only once there are tiles. */
  private surface: TileSurface | null = null
  private isDamaged = false

  constructor(private readonly listener: TileListener) {}

  /** The size of the frames to which the current tiles belong, if there are any. */
  get size(): Size | undefined {
    return this.surface?.size
  }

  /** Whether an update is due whose images are still being decoded. */
  get isBehind(): boolean {
    return this.waitingUpTo(this.due).length > 0
  }

  /** Queue the updates of the next frame. */
  add({ payloads, ...frame }: TileFrame): void {
    if (frame.isKey && !payloads.length) this.waiting.push({ ...frame, clears: true })
    for (const payload of payloads) {
      try {
        const update = parseUpdate(payload, frame.size)
        const { serial, size } = this.expected ?? {}
        const follows =
          update.serial === serial && frame.size.width === size?.width && frame.size.height === size.height
        this.waiting.push({ ...frame, clears: !follows, update })
        this.expected = { serial: update.serial + 1, size: frame.size }
      } catch (error) {
        this.waiting.push({ ...frame, clears: true, fault: (error as Error).message })
      }
    }
    this.decodeAhead()
  }

  /** Apply the updates up to a position: now if their images are decoded, and otherwise as soon as they are. */
  advance(position: number): void {
    this.due = Math.max(this.due, position)
    while (this.waiting[0] && this.waiting[0].position <= this.due && isReady(this.waiting[0]))
      this.apply(this.waiting.shift() as Step)
    this.decodeAhead()
  }

  /** Return whether the layer has tiles that may be drawn on every frame from position `first` to `last`. */
  suits(first: number, last: number): boolean {
    return Boolean(this.surface) && this.position <= first && !this.waitingUpTo(last).some((step) => step.clears)
  }

  /** Draw the tiles that are true for every frame from `first` to `last`. The frame's corner is at `x`, `y`. */
  draw(context: CanvasRenderingContext2D, x: number, y: number, first: number, last: number): void {
    if (!this.suits(first, last)) return
    const changed = this.waitingUpTo(last).flatMap(({ update }) => (update ? [...update.hidden, ...update.erased] : []))
    this.surface?.draw(context, x, y, changed)
  }

  /** Return whether all tiles of the frame at a position are in the layer or are being decoded. */
  isComplete(position: number): boolean {
    const late = this.waitingUpTo(position)
    return !this.isDamaged && late.length <= DECODED_AHEAD && !late.some((step) => step.fault)
  }

  private waitingUpTo(position: number): Step[] {
    const after = this.waiting.findIndex((step) => step.position > position)
    return after < 0 ? this.waiting : this.waiting.slice(0, after)
  }

  private decodeAhead(): void {
    for (const step of this.waiting.slice(0, DECODED_AHEAD))
      if (!isReady(step) && !step.isDecoding) void this.decode(step)
  }

  private async decode(step: Step): Promise<void> {
    step.isDecoding = true
    try {
      step.bitmaps = await Promise.all(step.update?.images.map(({ data }) => decodeImage(data)) ?? [])
    } catch {
      step.fault = "a tile cannot be decoded"
      step.clears = true
    }
    if (step !== this.waiting[0] || step.position > this.due) return
    this.advance(this.due)
    this.listener.caughtUp()
  }

  private apply({ position, size, isKey, clears, update, bitmaps = [], fault }: Step): void {
    this.position = position
    if (isKey) this.isDamaged = false
    if (clears) this.clear()
    try {
      if (fault) throw new Error(fault)
      if (bitmaps.length) this.surface ??= new TileSurface(size)
      if (update) this.surface?.apply(update, bitmaps)
    } catch (error) {
      this.clear()
      this.isDamaged = true
      this.listener.failed((error as Error).message)
    }
    for (const bitmap of bitmaps) bitmap.close()
  }

  private clear(): void {
    this.surface?.close()
    this.surface = null
  }
}
