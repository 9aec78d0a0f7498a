// The bundle's container: a plain ustar archive with exactly one valid encoding. It is read without loading it whole.
import { MalformedError, same } from "./cbor.mjs"

export const BLOCK = 512
export const VERSION_NAME = "lucid-bundle"
export const VERSION_READ = 200
export const RECORDS = ["opening.cbor", "heads.cbor", "listing.cbor", "proofs.cbor", "manifest.cbor", "manifest.json"]
export const OPTIONAL_FILES = ["anchors.cbor", "deletion.cbor", "handover.cbor", "timestamps.cbor"]
export const [ANCHORS, DELETION, HANDOVER] = OPTIONAL_FILES
/** A forwarded handover. pipeline/proofs/archive.py explains its name and its mode. */
export const FORWARDED = "handover-for-lucid-0.8.0.cbor"
const LATEST_LAYOUT = 4
export const STREAMS = ["video", "audit", "sound"]
export const [VIDEO, AUDIT, SOUND] = STREAMS.keys()

/** Reads a Blob into memory. */
export const bytesOf = async (blob) => new Uint8Array(await blob.arrayBuffer())

/** Quotes ASCII text like Python's repr, so that faults read the same as those of `lucid-node verify`. */
export function pythonRepr(bytes) {
  const text = String.fromCharCode(...bytes)
  const quote = text.includes("'") && !text.includes('"') ? '"' : "'"
  const names = { "\n": "\\n", "\r": "\\r", "\t": "\\t", "\\": "\\\\", [quote]: `\\${quote}` }
  const escaped = (letter) => names[letter] ?? `\\x${letter.charCodeAt(0).toString(16).padStart(2, "0")}`
  return quote + text.replace(/[^ -~]|\\|['"]/g, (letter) => (letter === "'" || letter === '"') && letter !== quote ? letter : escaped(letter)) + quote
}

const linesOf = (...lines) => lines.map((line) => `${line}\n`).join("")
const textOf = (version) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(version)

/** Returns the version file of a bundle with these optional files. */
export const layout = (added) => (added.some((name) => name !== ANCHORS) ? linesOf(3, ...added) : linesOf(added.length ? 2 : 1))

/** Returns the optional files that a bundle's version file declares, or null for an unknown version. */
export function optionalFiles(version) {
  const text = textOf(version)
  const added = text === layout([ANCHORS]) ? [ANCHORS] : OPTIONAL_FILES.filter((name) => text.includes(name))
  return text === layout(added) ? added : null
}

/** Returns the optional files that an excerpt's version file declares, or null if it is not an excerpt's. */
export function excerptFiles(version) {
  const text = textOf(version)
  const added = OPTIONAL_FILES.filter((name) => name !== DELETION && text.includes(name))
  return added.includes(HANDOVER) && text === linesOf(4, ...added) ? added : null
}

/** Returns whether a version file starts with the number of a layout that a later release has introduced. */
export const isNewerLayout = (version) => Number(/^([1-9][0-9]*)\n/.exec(textOf(version))?.[1]) > LATEST_LAYOUT

/** Returns the header of a file, whose name is given as bytes. */
export function header(name, size) {
  const block = new Uint8Array(BLOCK)
  const put = (at, text) => block.set(Uint8Array.from(text, (letter) => letter.charCodeAt(0)), at)
  block.set(name)
  const mode = textOf(name) === FORWARDED ? "0000600" : "0000644"
  put(100, `${mode}\0${"0000000\0".repeat(2)}${size.toString(8).padStart(11, "0")}\0${"0".repeat(11)}\0        0`)
  put(257, "ustar\x0000")
  put(329, "0000000\0".repeat(2))
  put(148, `${block.reduce((sum, byte) => sum + byte, 0).toString(8).padStart(6, "0")}\0 `)
  return block
}

/** Yields each file's name and data (a Blob) in order. Throws MalformedError at the first non-canonical byte. */
export async function* entries(archive) {
  let at = 0
  while (at + BLOCK <= archive.size) {
    const block = await bytesOf(archive.slice(at, at + BLOCK))
    if (block[0] === 0) break
    const [name, size] = nameAndSize(block, at)
    const [start, stop] = [at + BLOCK, at + BLOCK + size]
    at = stop + ((BLOCK - (size % BLOCK)) % BLOCK)
    if (at > archive.size) throw new MalformedError(`the bundle is truncated inside ${name}: only ${archive.size - start} of ${size} bytes are present`)
    yield { name, data: archive.slice(start, stop) }
    if ((await bytesOf(archive.slice(stop, at))).some(Boolean)) throw new MalformedError(`the padding after ${name} was changed`)
  }
  const isEnd = archive.size - at === 2 * BLOCK && !(await bytesOf(archive.slice(at))).some(Boolean)
  if (!isEnd) throw new MalformedError(`the bundle has no valid end marker at byte ${at}: it was truncated, extended or changed`)
}

function nameAndSize(block, at) {
  let length = 100
  while (length && block[length - 1] === 0) length--
  const name = block.subarray(0, length)
  const octal = String.fromCharCode(...block.subarray(124, 135))
  const isNumber = /^[\t-\r\x1c-\x20]*[+-]?(0[oO]_?)?[0-7]+(_[0-7]+)*[\t-\r\x1c-\x20]*$/.test(octal)
  if (!isNumber || name.some((byte) => byte > 127)) throw new MalformedError(`the entry at byte ${at} was changed`)
  const size = parseInt(octal, 8)
  if (!/^[0-7]{11}$/.test(octal) || !same(block, header(name, size))) throw new MalformedError(`the entry at byte ${at} (${pythonRepr(name)}) was changed`)
  return [String.fromCharCode(...name), size]
}
