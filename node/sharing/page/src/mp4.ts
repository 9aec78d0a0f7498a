// Reads the fragmented MP4 that pipeline/video/boxes.py and the sound recorder write.
import { type Bytes, bigEndian, hex, join, utf8, viewOf } from "./bytes.ts"

// Offsets in a video fragment, whose `moof` has a fixed layout.
const TIME_AT = 60
const DURATION_AT = 88
const FLAGS_AT = 96
const DATA_AT = 108
const NOT_A_KEYFRAME = 0x10000
const BASELINE_PROFILE = 66
const SEI_HEADER = 6

/** A video segment's header and the decoder settings in it. */
export interface Segment {
  header: Bytes
  codec: string
  /** The content of the `avcC` box. */
  description: Bytes
  isBaseline: boolean
  width: number
  height: number
}

/** One video frame as it is recorded. */
export interface Frame {
  /** The position on this connection, which the viewer acknowledges. */
  number: number
  /** Milliseconds since the start of the session. */
  time: number
  isKey: boolean
  /** The `moof` and `mdat` boxes. */
  fragment: Bytes
}

/** Return the offset of the content of the first box with this name. */
function contentOf(data: Bytes, name: string): number {
  const letters = utf8(name)
  const at = data.findIndex((_, start) => letters.every((letter, i) => data[start + i] === letter))
  if (at < 0) throw new Error(`the stream has no ${name} box`)
  return at + 4
}

/** Parse a segment header. */
export function parseSegment(header: Bytes): Segment {
  const view = viewOf(header)
  const at = contentOf(header, "avcC")
  const description = header.slice(at, at - 8 + view.getUint32(at - 8))
  const entry = contentOf(header, "avc1")
  return {
    header,
    description,
    codec: `avc1.${hex(description.subarray(1, 4))}`,
    isBaseline: description[1] === BASELINE_PROFILE,
    width: view.getUint16(entry + 24),
    height: view.getUint16(entry + 26),
  }
}

/** Parse a frame message: a 32-bit number, then the fragment. */
export const parseFrame = (message: Bytes): Frame => parseFragment(viewOf(message).getUint32(0), message.subarray(4))

/** Parse a frame's `moof` and `mdat` boxes. */
export function parseFragment(number: number, fragment: Bytes): Frame {
  const view = viewOf(fragment)
  return {
    number,
    time: Number(view.getBigUint64(TIME_AT)),
    isKey: !(view.getUint32(FLAGS_AT) & NOT_A_KEYFRAME),
    fragment,
  }
}

/** Return a frame's NAL units, each preceded by its 32-bit length. */
export const pictureOf = (frame: Frame): Bytes => frame.fragment.subarray(DATA_AT)

/** Yield the NAL units of a picture without their lengths. */
export function* unitsOf(picture: Bytes): Generator<Bytes> {
  for (let start = 4; start < picture.length;) {
    const end = start + viewOf(picture).getUint32(start - 4)
    yield picture.subarray(start, end)
    start = end + 4
  }
}

/** Return whether a NAL unit has supplemental information, such as tiles, which a video decoder does not need. */
export const isSei = (unit: Bytes): boolean => unit[0] === SEI_HEADER

/** Return a copy of a frame's fragment with another time and duration. */
export function retimed(frame: Frame, time: number, duration: number): Bytes {
  const fragment = frame.fragment.slice()
  viewOf(fragment).setBigUint64(TIME_AT, BigInt(time))
  viewOf(fragment).setUint32(DURATION_AT, duration)
  return fragment
}

/** Split a fragment of sound into its AAC frames. `start` counts samples. */
export function parseSound(fragment: Bytes): { start: number; frames: Bytes[] } {
  const view = viewOf(fragment)
  const run = contentOf(fragment, "trun")
  const frames: Bytes[] = []
  let at = contentOf(fragment, "mdat")
  for (let number = 0; number < view.getUint32(run + 4); number++) {
    const size = view.getUint32(run + 12 + 4 * number)
    frames.push(fragment.subarray(at, at + size))
    at += size
  }
  return { start: Number(view.getBigUint64(contentOf(fragment, "tfdt") + 4)), frames }
}

/** Wrap content in a box that players skip. */
export function taggedBox(tag: string, content: Bytes): Bytes {
  return join(bigEndian(8 + tag.length + content.length, 4), utf8(`free${tag}`), content)
}
