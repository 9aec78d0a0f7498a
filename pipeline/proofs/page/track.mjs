// A recording's video or sound as fragments of MP4, and an index of its keyframes. See "Video and sound" in
// docs/internals/formats.md. All times are ms on the player's clock.
import { parseSegment, retimed } from "../../../node/sharing/page/src/mp4.ts"
import { VIDEO } from "./archive.mjs"
import { join } from "./cbor.mjs"
import { nextTask } from "./dom.mjs"
import { lettersOf } from "./repacked.mjs"
import { isWait } from "./trail.mjs"

export const BOX_BYTES_MAX = 2 ** 26
const INDEX_STEP_BYTES = 2 ** 23
/** Keyframes that follow each other more closely are not indexed. In the sound, every fragment is one. */
const INDEX_SPACING_MS = 1000
const NOT_A_KEYFRAME = 0x10000
// A fragment from pipeline/video/boxes.py has this `moof` size, and these `trun` flags at this offset.
const [FRAME_MOOF_BYTES, FRAME_FLAGS, FRAME_FLAGS_AT] = [100, 0x701, 76]

/** The stream is not fragmented MP4 of the kind that Lucid records. */
export class FormatError extends Error {}

const viewOf = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
const typeOf = (bytes, at = 0) => lettersOf(bytes.subarray(at + 4, at + 8))

/** Returns the content of the first box at a path of box types. */
export function contentAt(bytes, type, ...deeper) {
  for (let at = 0, size; at + 8 <= bytes.length && (size = viewOf(bytes).getUint32(at)) >= 8; at += size) {
    if (typeOf(bytes, at) !== type) continue
    const content = bytes.subarray(at + 8, at + size)
    return deeper.length ? contentAt(content, ...deeper) : content
  }
  throw new FormatError(`no ${type} box`)
}

/** Returns a fragment's start and length in ticks, and whether it starts with a keyframe. ISO/IEC 14496-12 §8.8. */
function timingOf(fragment, defaults) {
  const traf = contentAt(fragment, "moof", "traf")
  const [tfhd, tfdt, trun] = ["tfhd", "tfdt", "trun"].map((type) => viewOf(contentAt(traf, type)))
  let at = 8
  const optional = (view, flag, width = 4) => (view.getUint32(0) & flag ? view.getUint32((at += width) - 4) : null)
  const [, , duration, , flags] = [optional(tfhd, 1, 8), optional(tfhd, 2), optional(tfhd, 8), optional(tfhd, 0x10), optional(tfhd, 0x20)]
  at = 8
  let [, firstFlags] = [optional(trun, 1), optional(trun, 4)]
  let length = 0
  if (trun.getUint32(4) > fragment.length) throw new FormatError("more samples than bytes")
  for (let left = trun.getUint32(4); left; left--) {
    const [ownDuration, , ownFlags] = [0x100, 0x200, 0x400, 0x800].map((flag) => optional(trun, flag))
    length += ownDuration ?? duration ?? defaults.duration
    firstFlags ??= ownFlags ?? flags ?? defaults.flags
  }
  return { start: tfdt.getUint8(0) ? Number(tfdt.getBigUint64(4)) : tfdt.getUint32(4), length, isKey: !(firstFlags & NOT_A_KEYFRAME) }
}

/** Reads a stream's plaintext at any offset, and holds one chunk at a time. */
export class Cursor {
  #held = { start: 0, plain: new Uint8Array() }

  constructor(recording, stream, chunks = recording.chunksOf(stream)) {
    let size = 0
    this.recording = recording
    this.places = chunks.map((chunk) => ({ chunk, start: size, end: (size += chunk.plain) }))
    this.size = size
  }

  /** Returns `size` bytes, or fewer at the end of the stream. */
  async read(offset, size) {
    const pieces = []
    for (let at = offset, end = Math.min(offset + size, this.size); at < end; at += pieces.at(-1).length) {
      if (at < this.#held.start || at >= this.#held.start + this.#held.plain.length) {
        const { chunk, start } = this.places.find((place) => at < place.end)
        this.#held = { start, plain: await this.recording.open(chunk) }
      }
      pieces.push(this.#held.plain.subarray(at - this.#held.start, end - this.#held.start))
    }
    return pieces.length === 1 ? pieces[0] : join(...pieces)
  }

  /** Returns the next segment header (`ftyp` to `moov`), fragment (`moof` to `mdat`) or other box, or null at the end. */
  async unitAt(offset) {
    const boxes = []
    for (let at = offset; ; ) {
      const head = await this.read(at, 8)
      if (head.length < 8) return null
      const size = viewOf(head).getUint32(0)
      if (size < 8 || at + size - offset > BOX_BYTES_MAX) throw new FormatError("a box has an invalid size")
      if (at + size > this.size) return null // the recorder stopped inside it
      boxes.push(head, await this.read(at + 8, size - 8))
      at += size
      const last = { ftyp: "moov", moof: "mdat" }[typeOf(boxes[0])]
      if (!last || typeOf(head) === last) return join(...boxes)
    }
  }
}

/** Returns whether a segment's times count from the session's opening. */
export const isTimed = (header) => lettersOf(contentAt(header, "ftyp")).includes("lucd", 8)

export class Track {
  /** The places at which decoding can start, as far as they are indexed. */
  keys = []
  isIndexed = false
  /** The start and the end of the last indexed fragment. */
  latest = -1
  end = 0
  #segments = new Map()
  #indexer
  #step = null

  /** `zero` is the time since 1970 at which the player's clock starts. */
  constructor(recording, stream, zero) {
    Object.assign(this, { recording, stream, zero })
    this.gaps = [...recording.withheld, ...recording.manifest.gaps].filter((gap) => gap.stream === stream && !isWait(gap))
    this.#indexer = this.fragments(new Cursor(recording, stream), { offset: 0, number: 0 })
  }

  /** Indexes some more. Keyframes and segment headers can be anywhere, so they are found only by reading in order. */
  indexMore() {
    this.#step ??= this.#index().then(() => (this.#step = null))
    return this.#step
  }

  async #index() {
    await nextTask()
    for (let read = 0; read < INDEX_STEP_BYTES && !this.isIndexed; ) {
      const { value, done } = await this.#indexer.next()
      this.isIndexed = done
      if (done) return
      const { bytes, time, until, isKey, ...place } = value
      const previous = this.keys.at(-1)
      if (isKey && (previous?.segment !== place.segment || time - previous.time >= INDEX_SPACING_MS)) this.keys.push({ ...place, time })
      this.latest = time
      this.end = until
      read += bytes.length
    }
  }

  /** Yields the fragments from an indexed place on. A video frame lasts until the next, so that it spans a gap. */
  async *fragments(cursor, from) {
    const lasting = ({ isFrame, ...fragment }, next) => {
      if (!isFrame) return fragment
      const until = Math.max(fragment.time + 1, next)
      return { ...fragment, until, isFrame, bytes: retimed({ fragment: fragment.bytes }, fragment.time - fragment.segment.shift, until - fragment.time) }
    }
    let { offset, segment, number } = from
    let previous = null
    for (let bytes; (bytes = await cursor.unitAt(offset)); offset += bytes.length) {
      if (typeOf(bytes) === "ftyp") segment = this.#segmentAt(offset, bytes, previous?.until)
      else if (typeOf(bytes) === "moof" && segment) {
        const { start, length, isKey } = timingOf(bytes, segment.defaults)
        const view = viewOf(bytes)
        const isFrame = segment.scale === 1000 && view.getUint32(0) === FRAME_MOOF_BYTES && view.getUint32(FRAME_FLAGS_AT) === FRAME_FLAGS
        const time = Math.max(segment.shift + (1000 * start) / segment.scale, (previous?.time ?? -Infinity) + 1)
        if (previous) yield lasting(previous, time)
        previous = { bytes, offset, segment, number: number++, time, until: time + (1000 * length) / segment.scale, isKey, isFrame }
      }
    }
    if (previous) yield lasting(previous, this.gaps.reduce((end, gap) => Math.max(end, Number(gap.last) - this.zero), previous.until))
  }

  #segmentAt(offset, header, previousEnd) {
    if (!this.#segments.has(offset)) {
      const mdhd = viewOf(contentAt(header, "moov", "trak", "mdia", "mdhd"))
      const trex = viewOf(contentAt(header, "moov", "mvex", "trex"))
      const picture = this.stream === VIDEO ? parseSegment(header) : null
      this.#segments.set(offset, {
        header,
        size: picture && { width: picture.width, height: picture.height },
        type: picture ? `video/mp4; codecs="${picture.codec}"` : 'audio/mp4; codecs="mp4a.40.2"',
        scale: mdhd.getUint32(mdhd.getUint8(0) ? 20 : 12),
        defaults: { duration: trex.getUint32(12), flags: trex.getUint32(20) },
        shift: isTimed(header) ? Number(this.recording.opening.started) - this.zero : this.#startOf(offset, previousEnd),
      })
    }
    return this.#segments.get(offset)
  }

  /** Returns when a segment starts whose times count from its own first frame, as in sessions/export/playback.py. */
  #startOf(offset, previousEnd) {
    if (previousEnd === undefined) return Number(this.recording.chunksOf(this.stream)[0].first) - this.zero
    const gap = this.gaps.findLast((one) => one.offset === offset)
    return Math.max(previousEnd, gap ? Number(gap.last) - this.zero : 0)
  }
}
