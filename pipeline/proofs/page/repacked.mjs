// Reads any tar archive, and restores the encoding of a bundle that was repacked. The rules are those of
// pipeline/proofs/repacked.py.
import { BLOCK, bytesOf, entries, FORWARDED, header, OPTIONAL_FILES, RECORDS, STREAMS, VERSION_NAME } from "./archive.mjs"
import { MalformedError } from "./cbor.mjs"

const NAMED = [VERSION_NAME, ...RECORDS, ...OPTIONAL_FILES, FORWARDED]
const CHUNK = /^chunks\/(video|audit|sound)-[0-9]{8}\.sealed$/
const LITTER = /(^|\/)(__MACOSX\/|\._[^/]*$|(\.DS_Store|Thumbs\.db|desktop\.ini)$)/
const EXTENDED_HEADER_BYTES_MAX = 2 ** 20
const PIECE = 2 ** 20

/** A file cannot be unpacked to exactly one bundle. `problem` names a text in texts.mjs, and `detail` completes it. */
export class PackagingError extends Error {
  constructor(problem, detail = "") {
    super(problem)
    Object.assign(this, { problem, detail })
  }
}

const damagedTar = () => new PackagingError("damaged", "tar archive")
const textOf = (field) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(field).split("\0")[0]
const paddingOf = (size) => (BLOCK - (size % BLOCK)) % BLOCK

/** Returns bytes as a text with one character for each. */
export const lettersOf = (bytes) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")

/** Returns whether 512 bytes have the checksum of a tar header. */
export function isTarHeader(block) {
  const found = /^(?:([0-7]{6})(?:\0 | \0)|([0-7]{7})\0)$/.exec(lettersOf(block.subarray(148, 156)))
  const total = block.reduce((sum, byte, at) => sum + (at >= 148 && at < 156 ? 32 : byte), 0)
  return block.length === BLOCK && found !== null && parseInt(found[1] ?? found[2], 8) === total
}

async function isZeros(blob) {
  for (let at = 0; at < blob.size; at += PIECE) if ((await bytesOf(blob.slice(at, at + PIECE))).some(Boolean)) return false
  return true
}

/** Returns the names and data (Blobs) of the regular files in a tar archive. Throws PackagingError. */
export async function tarFiles(archive) {
  const files = []
  let [at, longName] = [0, null]
  for (let block; (block = await bytesOf(archive.slice(at, at + BLOCK))).some(Boolean); ) {
    const digits = /^ *([0-7]+)[ \0]*$/.exec(lettersOf(block.subarray(124, 136)))
    if (!isTarHeader(block) || !digits) throw damagedTar()
    const start = at + BLOCK
    const stop = start + parseInt(digits[1], 8)
    at = stop + paddingOf(stop)
    if (at > archive.size || !(await isZeros(archive.slice(stop, at)))) throw damagedTar()
    const [data, kind] = [archive.slice(start, stop), String.fromCharCode(block[156])]
    if (kind === "0" || kind === "\0") {
      const prefix = lettersOf(block.subarray(257, 263)) === "ustar\0" ? textOf(block.subarray(345, 500)) : ""
      files.push({ name: longName || `${prefix}/${textOf(block.subarray(0, 100))}`, data })
      longName = null
    } else if (kind === "5" && !data.size) longName = null
    else if (data.size > EXTENDED_HEADER_BYTES_MAX) throw damagedTar()
    else if (kind === "L") longName = textOf(await bytesOf(data))
    else if (kind === "x") longName = paxPath(await bytesOf(data))
    else if (kind !== "g" || paxPath(await bytesOf(data)) !== null) throw damagedTar()
  }
  const rest = archive.slice(at)
  if (rest.size < 2 * BLOCK || rest.size % BLOCK || !(await isZeros(rest))) throw damagedTar()
  return files
}

function paxPath(data) {
  const [text, record] = [lettersOf(data), /([0-9]{1,9}) ([^=]+)=/y]
  let path = null
  for (let at = 0; at < data.length; ) {
    record.lastIndex = at
    const [, length, keyword] = record.exec(text) ?? []
    if (!keyword || keyword === "size" || keyword.startsWith("GNU.sparse")) throw damagedTar()
    at += Number(length)
    if (at <= record.lastIndex || at > data.length) throw damagedTar()
    if (keyword === "path") path = textOf(data.subarray(record.lastIndex, at - 1))
  }
  return path
}

/** Indexes an archive's files by their normalised paths. Throws PackagingError if a path occurs twice. */
export function byName(files) {
  const found = new Map()
  for (const file of files) {
    const name = file.name.split(/[/\\]/).filter((part) => part && part !== ".").join("/")
    if (found.has(name)) throw new PackagingError("twice", name)
    if (!LITTER.test(name)) found.set(name, file.data)
  }
  return found
}

/** Returns the files of an extracted bundle in their proper order, or null if there is no such bundle. */
export function bundleFiles(files) {
  const version = [...files.keys()].find((name) => name.split("/").pop() === VERSION_NAME)
  if (!version) return null
  const folder = version.slice(0, -VERSION_NAME.length)
  const ranked = [...files].map(([path, data]) => {
    const name = path.startsWith(folder) ? path.slice(folder.length) : ""
    const chunk = CHUNK.exec(name)
    if (!chunk && !NAMED.includes(name)) throw new PackagingError("mixed", path)
    return { name, data, rank: chunk ? NAMED.length + STREAMS.indexOf(chunk[1]) : NAMED.indexOf(name) }
  })
  return ranked.sort((a, b) => a.rank - b.rank || (a.name < b.name ? -1 : 1))
}

/** Returns whether an archive already is the bundle of these files, which were read from it. */
export async function isEncodedAs(archive, files) {
  let count = 0
  try {
    for await (const { name } of entries(archive)) if (name !== files[count++]?.name) return false
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    return false
  }
  return count === files.length
}

/** Returns the bundle that consists of these files. It refers to their data without copying it. */
export function encodeBundle(files) {
  const parts = files.flatMap(({ name, data }) => [header(new TextEncoder().encode(name), data.size), data, new Uint8Array(paddingOf(data.size))])
  return new Blob([...parts, new Uint8Array(2 * BLOCK)])
}
