// Recognises an exhibit, and compares its videos and trail.jsonl with its decrypted proof. Implements "Exhibit" in
// docs/internals/formats/excerpts.md. The rules for names are those of pipeline/exhibits/names.py.
import { sha256 } from "@noble/hashes/sha2.js"
import { AUDIT, bytesOf, SOUND, VIDEO } from "./archive.mjs"
import { bigEndian, hex, join, number, same, unhex } from "./cbor.mjs"
import { lettersOf } from "./repacked.mjs"
import { contentAt, Cursor, FormatError } from "./track.mjs"

export const LATEST_VERSION = 3
const PARTS_MAX = 20
const REQUIRED = ["lucid-exhibit", "video.mp4", "trail.txt", "trail.jsonl", "proof.tar", "facts.html", "SHA256SUMS"]
const PART = /^parts\/video-(0[1-9]|1[0-9]|20)\.mp4$/
const TIMESTAMP = /^timestamps\/[0-9]+-(opening|manifest|head-[0-9]+)\.(tsr|cbor)$/
const DOCUMENT = /^(?:(?:[^\p{C}\p{Z}]| )*\.(?:pdf|docx?|odt|rtf|eml|msg|zip)|[ -~]*\.txt)$/u
const OWN_WORDS = /video|trail|proof|facts|sha256sums|lucid-exhibit/
const [TICKS_PER_MS, SOUND_FRAME_TICKS, DRIFT_TICKS, LAST_FRAME_MS] = [48, 1024, 2400, 500]
const KEYFRAME_FLAGS = 0x02000000
const SILENCE = unhex("210049900219002380")
const MATRIX = [0x10000, 0, 0, 0, 0x10000, 0, 0, 0, 0x40000000]
const [VERSION_BYTES, HEAD_BYTES] = [16, 48]
const [PIECE_BYTES, PIECE_PARTS] = [2 ** 20, 4096]
const [NEWLINE, SPACE, TAB] = [10, 32, 9]

/** A file of an exhibit is not the one that follows from its proof. `problem` names a text in texts.mjs. */
export class ExhibitError extends Error {
  constructor(file, problem = "differs") {
    super(problem)
    Object.assign(this, { file, problem })
  }
}

const baseName = (path) => path.split("/").pop()

function isEnclosure(path) {
  const name = baseName(path).toLowerCase()
  return name === "facts.pdf" || (DOCUMENT.test(name) && !OWN_WORDS.test(name))
}

function exhibitDirectory(files) {
  for (const path of [...files.keys()].sort()) {
    const name = baseName(path)
    const prefix = path.slice(0, -name.length)
    const isSign = name === "facts.html" || (name === "trail.txt" && files.has(`${prefix}trail.jsonl`))
    if (name === "lucid-exhibit" || (isSign && files.has(`${prefix}proof.tar`))) return prefix
  }
  return null
}

/**
 * Returns the exhibit among the files of a ZIP file, or null: its directory as `prefix`, its `version`, its own `files`,
 * the `enclosures` that its proof does not cover, and the `faults` in its names. `aliases` are members' second names.
 */
export async function findExhibit(all, aliases) {
  const prefix = exhibitDirectory(all)
  if (prefix === null) return null
  const stated = lettersOf(await bytesOf(all.get(`${prefix}lucid-exhibit`)?.slice(0, VERSION_BYTES) ?? new Blob()))
  const version = /^[1-9][0-9]*\n$/.test(stated) ? Number(stated) : null
  const [files, others] = [new Map(), []]
  for (const [path, data] of all) {
    const name = path.startsWith(prefix) ? path.slice(prefix.length) : ""
    if (REQUIRED.includes(name) || PART.test(name) || TIMESTAMP.test(name)) files.set(name, data)
    else others.push(name || path)
  }
  const faults = [
    ...REQUIRED.filter((name) => !files.has(name)).map((name) => new ExhibitError(name, "missing")),
    ...[...others.filter((path) => !isEnclosure(path)), ...aliases].map((path) => new ExhibitError(path, "foreign")),
  ]
  if (!version && files.has("lucid-exhibit")) faults.push(new ExhibitError("lucid-exhibit"))
  return { prefix, version, files, enclosures: others.filter(isEnclosure).sort(), faults }
}

/** Compares the videos and trail.jsonl with a `Recording` or an `Excerpt`, and returns the video's SHA-256. Throws ExhibitError. */
export async function compareExhibit({ version, files }, recording, progress) {
  let digest
  try {
    digest = await compareVideos(files, version > 1, recording, progress)
  } catch (error) {
    throw error instanceof FormatError ? new ExhibitError("video.mp4") : error
  }
  await compareTrail(new ExpectedFile(files, "trail.jsonl"), recording)
  return digest
}

async function compareVideos(files, hasParts, recording, progress) {
  const whole = await ExpectedMovie.open(files, "video.mp4", { hash: sha256.create(), progress })
  // Whether the first stretch needs a file shows only at the second.
  const partName = (count) => `parts/video-${String(count).padStart(2, "0")}.mp4`
  let [stretches, size, part] = [0, null, null]
  for await (const sample of samples(recording)) {
    if ((sample.isKey || size === null) && size !== (size = hex(sample.description.subarray(48, 52)))) {
      await part?.finish()
      const name = partName(++stretches)
      part = hasParts && files.has(name) ? await ExpectedMovie.open(files, name) : null
    }
    await whole.add(sample)
    await part?.add(sample)
  }
  await part?.finish()
  await whole.finish()
  const count = hasParts && stretches > 1 ? stretches : 0
  for (let at = 1; at <= PARTS_MAX; at++)
    if (files.has(partName(at)) !== at <= count) throw new ExhibitError(partName(at), at <= count ? "missing" : "foreign")
  return hex(whole.file.hash.digest())
}

async function compareTrail(file, recording) {
  const isBlank = (byte) => byte === SPACE || byte === TAB
  const trimmed = (line) => line.subarray(Math.max(0, line.findIndex((byte) => !isBlank(byte))), line.findLastIndex((byte) => !isBlank(byte)) + 1)
  let rest = new Uint8Array()
  for (const chunk of recording.chunksOf(AUDIT)) {
    rest = join(rest, await recording.open(chunk))
    for (let end; (end = rest.indexOf(NEWLINE)) >= 0; rest = rest.subarray(end + 1)) await file.expect(join(trimmed(rest.subarray(0, end)), [NEWLINE]))
  }
  await file.expect(trimmed(rest))
  await file.finish()
}

/** Compares a file, from its start, with the bytes that it must have. */
class ExpectedFile {
  /** How many bytes have been expected. */
  size = 0
  #compared = 0
  #pending = []

  constructor(files, name, { hash, progress } = {}) {
    Object.assign(this, { data: files.get(name), name, hash, progress })
  }

  async expect(bytes) {
    this.#pending.push(bytes)
    this.size += bytes.length
    if (this.size - this.#compared >= PIECE_BYTES || this.#pending.length >= PIECE_PARTS) await this.#compare()
  }

  async finish() {
    await this.#compare()
    if (this.size !== this.data.size) throw new ExhibitError(this.name)
  }

  async #compare() {
    const given = await bytesOf(this.data.slice(this.#compared, this.size))
    if (!same(given, join(...this.#pending))) throw new ExhibitError(this.name)
    this.hash?.update(given)
    this.#compared = this.size
    this.#pending = []
    await this.progress?.(this.size / this.data.size)
  }
}

/** Compares a file with the MP4 of the samples that are added. */
class ExpectedMovie {
  #tracks = []

  /** The head states the size of all samples, so it is taken as it is and compared last. */
  static async open(files, name, options) {
    const file = new ExpectedFile(files, name, options)
    const head = await bytesOf(file.data.slice(0, HEAD_BYTES))
    await file.expect(head)
    return Object.assign(new ExpectedMovie(), { file, head })
  }

  async add({ stream, ticks, data, description, isKey }) {
    const track = (this.#tracks[stream] ??= { stream, description, times: [], sizes: [], offsets: [], keys: [] })
    if (stream === VIDEO) track.times.push(ticks / TICKS_PER_MS)
    track.sizes.push(data.length)
    track.offsets.push(wide(this.file.size))
    if (isKey) track.keys.push(track.sizes.length)
    await this.file.expect(data)
  }

  async finish() {
    const ftyp = box("ftyp", "isom", 512, "isomiso2avc1mp41")
    if (!same(this.head, encoded([ftyp, 1, "mdat", wide(this.file.size - ftyp.length)]))) throw new ExhibitError(this.file.name)
    const tracks = this.#tracks.filter(Boolean).map(trackBox)
    const end = Math.max(...tracks.map((track) => track.end))
    const head = box("mvhd", 0x1000000, zeros(16), 1000, wide(end), 0x10000, 0x1000000, zeros(8), MATRIX, zeros(24), 3)
    await this.file.expect(box("moov", head, ...tracks.map((track) => track.trak)))
    await this.file.finish()
  }
}

const zeros = (count) => new Uint8Array(count)
const wide = (value) => [Math.floor(value / 2 ** 32), value % 2 ** 32]

/** Encodes bytes, texts, numbers as u32, and arrays of numbers. */
function encoded(parts) {
  const numbers = (values) => {
    const view = new DataView(new ArrayBuffer(4 * values.length))
    values.forEach((value, at) => view.setUint32(4 * at, value))
    return new Uint8Array(view.buffer)
  }
  return join(...parts.map((part) => (part instanceof Uint8Array ? part : typeof part === "string" ? new TextEncoder().encode(part) : numbers([part].flat(2)))))
}

function box(name, ...parts) {
  const content = encoded([name, ...parts])
  return join(bigEndian(4 + content.length, 4), content)
}

/** Returns a track's `trak`, and its `end` in ms. */
function trackBox({ stream, description, times, sizes, offsets, keys }) {
  const [count, isVideo] = [sizes.length, stream === VIDEO]
  const length = isVideo ? times.at(-1) - times[0] + LAST_FRAME_MS : count * SOUND_FRAME_TICKS
  const end = isVideo ? length : Math.floor(length / TICKS_PER_MS)
  const durations = isVideo ? times.map((time, at) => [1, at + 1 < count ? times[at + 1] - time : LAST_FRAME_MS]) : [[count, SOUND_FRAME_TICKS]]
  const tables = [description, box("stts", 0, durations.length, durations), box("stsc", 0, 1, 1, 1, 1), box("stsz", 0, 0, count, sizes), box("co64", 0, count, offsets)]
  if (isVideo) tables.push(box("stss", 0, keys.length, keys))
  const sides = [48, 50].map((at) => (isVideo ? 0x10000 * number(description.subarray(at, at + 2)) : 0))
  const media = box(
    "mdia",
    box("mdhd", 0x1000000, zeros(16), isVideo ? 1000 : 48000, wide(length), 0x55c40000),
    box("hdlr", 0, 0, isVideo ? "vide" : "soun", zeros(13)),
    box("minf", isVideo ? box("vmhd", 1, 0, 0) : box("smhd", 0, 0), box("dinf", box("dref", 0, 1, box("url ", 1))), box("stbl", ...tables)),
  )
  const head = box("tkhd", 0x1000003, zeros(16), isVideo ? 1 : 2, 0, wide(end), zeros(12), isVideo ? 0 : 0x1000000, MATRIX, sides)
  return { trak: box("trak", head, media), end }
}

/** Yields the samples of video.mp4 in order. */
async function* samples(recording) {
  const firstTime = async (stream) => (await fragments(recording, stream).next()).value?.time
  const [picture, sound] = [await firstTime(VIDEO), await firstTime(SOUND)]
  if (picture === undefined) throw new FormatError("no video")
  const zero = Math.min(picture, sound === undefined ? Infinity : Math.floor(sound / TICKS_PER_MS))
  const sources = [videoSamples(recording, zero), soundSamples(recording, zero)]
  const next = [(await sources[0].next()).value, (await sources[1].next()).value]
  while (next.some(Boolean)) {
    const at = next[0] && !(next[1]?.ticks < next[0].ticks) ? 0 : 1
    yield next[at]
    next[at] = (await sources[at].next()).value
  }
}

async function* fragments(recording, stream) {
  const cursor = new Cursor(recording, stream)
  let description = null
  for (let offset = 0, unit; (unit = await cursor.unitAt(offset)); offset += unit.length) {
    const type = lettersOf(unit.subarray(4, 8))
    if (type === "ftyp") description = box("stsd", contentAt(unit, "moov", "trak", "mdia", "minf", "stbl", "stsd"))
    else if (type === "moof" && description) yield { description, moof: unit.subarray(0, number(unit.subarray(0, 4))), time: Number(number(unit.subarray(60, 68))), content: contentAt(unit, "mdat") }
    else if (type !== "free") throw new FormatError("a misplaced box")
  }
}

function parameterSets(description) {
  const sets = []
  let at = 115
  for (const mask of [0x1f, 0xff])
    for (let count = description[at++] & mask; count; count--) {
      const size = number(description.subarray(at, at + 2))
      sets.push(bigEndian(size, 4), description.subarray(at + 2, (at += 2 + size)))
    }
  return sets
}

async function* videoSamples(recording, zero) {
  let previous = -1
  for await (const { description, moof, time, content } of fragments(recording, VIDEO)) {
    const [isFirst, isKey] = [previous < 0, number(moof.subarray(96, 100)) === KEYFRAME_FLAGS]
    previous = Math.max(time, previous + 1)
    yield { stream: VIDEO, ticks: isFirst ? 0 : TICKS_PER_MS * (previous - zero), data: isKey ? join(...parameterSets(description), content) : content, description, isKey }
  }
}

async function* soundSamples(recording, zero) {
  let count = 0
  for await (const { description, moof, time, content } of fragments(recording, SOUND)) {
    const sample = (data) => ({ stream: SOUND, ticks: SOUND_FRAME_TICKS * count++, data, description })
    for (let frame = 0, at = 0; 88 + 4 * frame < moof.length; frame++) {
      const data = content.subarray(at, (at += number(moof.subarray(88 + 4 * frame, 92 + 4 * frame))))
      const delay = time - TICKS_PER_MS * zero + SOUND_FRAME_TICKS * (frame - count)
      for (let left = delay > DRIFT_TICKS ? Math.floor(delay / SOUND_FRAME_TICKS) : 0; left; left--) yield sample(SILENCE)
      if (delay >= -DRIFT_TICKS) yield sample(data)
    }
  }
}
