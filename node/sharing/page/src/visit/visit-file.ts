// The guest's file of the visit, in the format of pipeline/proofs/delivery.py, held in a bounded amount of memory.
import { type Bytes, same } from "../bytes.ts"

/** At this size the guest is asked to save a part. */
export const PART_BYTES = 64_000_000
/** Beyond this size the oldest blocks are dropped. */
export const FILE_BYTES_MAX = 192_000_000

/** Items and the statement that covers them. */
export interface Block {
  /** The segment header that the block's frames need, or null if it has no frames. */
  header: Bytes | null
  startsWithKeyframe: boolean
  content: Bytes
}

/** Collects verified blocks, and cuts them into parts that each play on their own. */
export class VisitFile {
  size = 0
  hasUnsaved = false
  private blocks: Block[] = []
  private part = 1
  private needsKeyframe = true
  /** How many of the oldest blocks are in a full part whose download the guest has yet to confirm. */
  private unconfirmed = 0

  get isUnconfirmed(): boolean {
    return this.unconfirmed > 0
  }

  get hasVideo(): boolean {
    return this.blocks.some((block) => block.header)
  }

  /** Add a block, and return whether older ones had to be dropped for it. */
  add(block: Block): boolean {
    if (block.header && this.needsKeyframe && !block.startsWithKeyframe) return false
    if (block.header) this.needsKeyframe = false
    this.blocks.push(block)
    this.size += block.content.length
    this.hasUnsaved = true
    const isFull = this.size > FILE_BYTES_MAX
    while (this.size > FILE_BYTES_MAX) {
      const next = this.blocks.findIndex((one, at) => at > 0 && one.startsWithKeyframe)
      if (next < 0) this.interrupt()
      this.remove(next < 0 ? this.blocks.length : next)
    }
    return isFull
  }

  /** Note that frames are missing, so that the following ones cannot be decoded before the next keyframe. */
  interrupt(): void {
    this.needsKeyframe = true
  }

  /** Return the current part and its number. It is kept, because a page cannot tell if a download was cancelled. */
  save(isFinal: boolean): { part: number; content: Blob } {
    const cut = this.blocks.findLastIndex((block) => block.startsWithKeyframe)
    const isCut = !isFinal && this.size >= PART_BYTES && this.blocks.slice(0, cut).some((block) => block.header)
    this.hasUnsaved = isCut
    this.unconfirmed = isCut ? cut : 0
    return { part: this.part, content: assemble(isCut ? this.blocks.slice(0, cut) : this.blocks) }
  }

  /** Free the full part that was last saved, and start the next one. */
  confirmSaved(): void {
    this.remove(this.unconfirmed)
    this.part++
  }

  private remove(count: number): void {
    for (const block of this.blocks.splice(0, count)) this.size -= block.content.length
    this.unconfirmed = Math.max(0, this.unconfirmed - count)
  }
}

function assemble(blocks: Block[]): Blob {
  let header = blocks.find((block) => block.header)?.header ?? new Uint8Array()
  const pieces = [header]
  for (const block of blocks) {
    if (block.header && !same(block.header, header)) {
      header = block.header
      pieces.push(header)
    }
    pieces.push(block.content)
  }
  return new Blob(pieces, { type: "video/mp4" })
}
