// Reads the times of disclosed bytes from those bytes. Implements "Cut points" and "Runs" in docs/internals/formats.md.
import { blake3 } from "@noble/hashes/blake3.js"
import { AUDIT, VIDEO } from "./archive.mjs"
import { bigEndian, join, MalformedError, number, same, unhex } from "./cbor.mjs"
import { lettersOf } from "./repacked.mjs"
import { BOX_BYTES_MAX } from "./track.mjs"

export const [START, END] = ["lucid-cs", "lucid-ce"]
const [MARK_BYTES, BOX_HEADER_BYTES] = [32, 8]
const [SPACE, TAB] = [32, 9]
const FIRST_BOXES = ["free", "ftyp", "moof"]
const FOLLOWERS = { ftyp: ["moov"], moof: ["mdat"] }
/** Bytes 32 to 60 of every `moof` that Lucid writes. H.264 cannot contain their three zeros in a row. */
const TRACK = unhex("00000010746668640002000000000001000000147466647401000000")
const KEYFRAME_FLAGS = 0x02000000
const [SOUND_TICKS_PER_MS, SOUND_FRAME_TICKS] = [48, 1024]

const utf8 = (text) => new TextEncoder().encode(text)
const broken = () => new MalformedError("a run does not consist of whole fragments")

/** Returns the time since 1970 of the authentic mark at the START or END of a range of a chunk, or null. */
export function readMark(stream, key, edge, { start, bytes }) {
  const [size, skipped] = stream === AUDIT ? [8 * MARK_BYTES, 0] : [MARK_BYTES, BOX_HEADER_BYTES]
  let mark = edge === START ? bytes.subarray(skipped, skipped + size) : bytes.subarray(-size)
  if (mark.length < size) return null
  if (stream === AUDIT) {
    if (mark.some((byte) => byte !== SPACE && byte !== TAB)) return null
    mark = bigEndian(mark.reduce((bits, byte) => 2n * bits + BigInt(byte === TAB), 0n), MARK_BYTES)
  }
  const [time, boundary] = [mark.subarray(8, 16), edge === START ? start : start + bytes.length]
  const tag = blake3(join(utf8(`lucid/cut-point/v1${edge}`), time, bigEndian(boundary, 8)), { key, dkLen: 16 })
  return same(mark, join(utf8(edge), time, tag)) ? Number(number(time)) : null
}

/** Returns a copy of the segment header in the START box with which these bytes begin. */
export function headerInForce(bytes) {
  const size = number(bytes.subarray(0, 4))
  if (size > bytes.length) throw broken()
  return bytes.slice(BOX_HEADER_BYTES + MARK_BYTES, size)
}

/**
 * Returns the `first` and `last` ms from the opening that a run's fragments cover, or null if it is only a header.
 * `hasHeader` says that an earlier run had a segment header. Throws MalformedError unless the run is playable.
 */
export async function fragmentSpan(stream, cursor, { isMarked, hasHeader }) {
  let span = null
  for await (const { type, box } of wholeBoxes(cursor)) {
    if (type === "free" && !isMarked) throw new MalformedError("a run does not start at a cut point")
    if (type === "ftyp") hasHeader = box.some((_, at) => at >= 16 && at % 4 === 0 && lettersOf(box.subarray(at, at + 4)) === "lucd")
    if (box && !hasHeader) throw new MalformedError("a run has no segment header that counts time from the opening")
    if (type !== "moof") continue
    const [first, last] = timesOf(stream, box)
    if (!span && stream === VIDEO && number(box.subarray(96)) !== KEYFRAME_FLAGS) throw new MalformedError("a run does not start with a keyframe")
    span = { first: span?.first ?? first, last }
  }
  return span
}

/** Yields the type of each box, with the bytes of `ftyp` and `moof`. */
async function* wholeBoxes(cursor) {
  let [at, allowed] = [0, FIRST_BOXES]
  while (at < cursor.size) {
    const head = await cursor.read(at, BOX_HEADER_BYTES)
    const [size, type] = [number(head.subarray(0, 4)), lettersOf(head.subarray(4))]
    if (!allowed.includes(type) || size < BOX_HEADER_BYTES || size > BOX_BYTES_MAX) throw broken()
    const box = FOLLOWERS[type] && (await cursor.read(at, size))
    if (box?.length < size) throw broken()
    yield { type, box }
    allowed = FOLLOWERS[type] ?? FIRST_BOXES
    at += size
  }
  if (at > cursor.size || allowed !== FIRST_BOXES) throw broken()
}

function timesOf(stream, moof) {
  const [ticks, count] = [number(moof.subarray(60, 68)), number(moof.subarray(80, 84))]
  if (moof.length !== (stream === VIDEO ? 100 : 88 + 4 * count) || !same(moof.subarray(32, 60), TRACK) || ticks >= 2 ** 48)
    throw new MalformedError("a run has a fragment that Lucid does not write")
  if (stream === VIDEO) return [ticks, ticks] // a withheld frame may replace this one at once
  return [ticks, ticks + count * SOUND_FRAME_TICKS].map((time) => Math.floor(time / SOUND_TICKS_PER_MS))
}
