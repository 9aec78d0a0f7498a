// Unpacks a bundle from a ZIP file, gzip, another tar archive or a proof page. The rules, limits and messages are
// those of pipeline/proofs/packaging.py.
import { BLOCK, bytesOf, excerptFiles, header, optionalFiles, VERSION_NAME, VERSION_READ } from "./archive.mjs"
import { bigEndian, same } from "./cbor.mjs"
import { findExhibit } from "./exhibit.mjs"
import { embeddedText, hasScript, isPage } from "./html_page.mjs"
import { bundleFiles, byName, encodeBundle, isEncodedAs, isTarHeader, lettersOf, PackagingError, tarFiles } from "./repacked.mjs"
import { zipMembers } from "./zip_directory.mjs"

const LAYERS_MAX = 4
const GROWTH_MAX = 2
const SLACK_BYTES = 64_000_000
const RECORD_GROWTH_MAX = 100
const PIECE = 2 ** 22
// Deflate expands a thousandfold, and a decompressor queues all that one input yields.
const COMPRESSED_PIECE = 2 ** 16
const [BLOCK_HEAD_BYTES, BLOCK_BYTES, BLOCKS_PER_READ] = [5, 0xffff, 64]
const ARCHIVE_NAME = /\.(tar|tgz|gz|zip)$/
const DOCUMENT_NAME = /\.((doc|xls|ppt)[xm]|od[tspg]|pages|numbers|epub)$/
const EXHIBIT_FILE = /(lucid-exhibit|facts\.html|trail\.jsonl|\.mp4)$/i
const GZIP_HEADER = Uint8Array.of(0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255)
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, value) => {
  for (let bit = 0; bit < 8; bit++) value = (value >>> 1) ^ (value & 1 ? 0xedb88320 : 0)
  return value
})
const MAGIC = { "\x1f\x8b\x08": "gzip", "PK\x03\x04": "zip", "\xfd7zXZ\0": "xz", BZh: "bzip2", "\x28\xb5\x2f\xfd": "zstd", "7z\xbc\xaf": "7-Zip", "Rar!": "RAR" }

/**
 * Removes the packaging of a file (a Blob). Returns the unverified bundle as `data`, the `layers` that were removed, the
 * `members` that were taken from archives, and a PackagingError as `failure` if there is no single bundle.
 * `isInExhibit` says that a video or a page of facts was beside the bundle. If the file itself is an exhibit's ZIP
 * file, `exhibit` is the result of `findExhibit`. `pause` is awaited now and then.
 */
export async function unpackBundle(file, pause = async () => {}) {
  const [layers, members] = [[], []]
  const most = Math.min(SLACK_BYTES, RECORD_GROWTH_MAX * file.size) + GROWTH_MAX * file.size
  let [data, name] = [file, file.name ?? ""]
  let [isInExhibit, exhibit] = [false, null]
  try {
    for (;;) {
      const kind = await kindOf(data)
      if (kind !== "page" && (await hasScript(name, data))) throw new PackagingError("disguised")
      const inner = kind && (await unwrap(kind, data, most, pause))
      if (!inner) break
      if (layers.includes("page")) throw new PackagingError("ambiguous")
      if (layers.length === LAYERS_MAX) throw new PackagingError("nested", LAYERS_MAX)
      layers.push(kind)
      if (inner.data) members.push(inner.name)
      isInExhibit ||= Boolean(inner.isInExhibit)
      exhibit = layers.length === 1 ? inner.exhibit : null
      name = inner.name ?? (kind === "gzip" ? name.replace(/\.gz$/, "") : "")
      data = inner.data ?? inner
    }
  } catch (failure) {
    if (!(failure instanceof PackagingError)) throw failure
    return { data: new Blob(), layers, failure }
  }
  return { data, layers, members, isInExhibit, exhibit, failure: null }
}

/** Returns the kind of container that a Blob is, or null. */
export async function kindOf(data) {
  const start = await bytesOf(data.slice(0, BLOCK))
  if (isTarHeader(start)) return "tar"
  const text = lettersOf(start)
  return Object.entries(MAGIC).find(([magic]) => text.startsWith(magic))?.[1] ?? ((await isPage(data)) ? "page" : null)
}

async function unwrap(kind, data, most, pause) {
  if (kind === "tar") return fromTar(data)
  if (kind === "gzip") return reading("gzip file", () => gunzip(data, most, pause))
  if (kind === "page") return decodeEmbedded(await embeddedText(data))
  if (kind !== "zip") throw new PackagingError("unsupported", kind)
  const listed = await reading("ZIP file", () => zipFiles(data, most, pause))
  const files = byName(listed)
  const exhibit = await findExhibit(files, listed.flatMap(({ alias }) => alias ?? []))
  if (exhibit?.files.has("proof.tar")) return { name: `${exhibit.prefix}proof.tar`, data: exhibit.files.get("proof.tar"), isInExhibit: true, exhibit }
  const extracted = bundleFiles(files)
  return extracted ? encodeBundle(extracted) : onlyBundle(files)
}

/** Runs a decompressor, and reports its errors as damage. A DOMException concerns the file on disk, not its content. */
async function reading(container, read) {
  try {
    return await read()
  } catch (error) {
    throw error instanceof PackagingError || error instanceof DOMException ? error : new PackagingError("damaged", container)
  }
}

async function fromTar(data) {
  const isOriginal = await startsAsBundle(data)
  let listed
  try {
    listed = await tarFiles(data)
  } catch (error) {
    if (error instanceof PackagingError && isOriginal) return null // the verifier reports where it is damaged
    throw error
  }
  const version = isOriginal && (await bytesOf(listed[0].data.slice(0, VERSION_READ)))
  if (version && optionalFiles(version) === null && !excerptFiles(version)) return null
  const files = byName(listed)
  const extracted = bundleFiles(files)
  if (!extracted) return onlyBundle(files)
  return (await isEncodedAs(data, extracted)) ? null : encodeBundle(extracted)
}

async function startsAsBundle(data) {
  const block = await bytesOf(data.slice(0, BLOCK))
  const size = lettersOf(block.subarray(124, 135))
  return /^[0-7]{11}$/.test(size) && same(block, header(new TextEncoder().encode(VERSION_NAME), parseInt(size, 8)))
}

async function isCandidate(name, data) {
  const kind = await kindOf(data)
  if (kind === "zip") return !DOCUMENT_NAME.test(name)
  if ((kind && kind !== "page") || ARCHIVE_NAME.test(name)) return true
  const start = lettersOf(await bytesOf(data.slice(0, BLOCK)))
  if (start.startsWith("ustar\0", 257) || start.startsWith(`${VERSION_NAME}\0`)) return true
  if (!kind && !(await hasScript(name, data))) return false
  try {
    await embeddedText(data)
  } catch (error) {
    if (!(error instanceof PackagingError)) throw error
    return !["emptyPage", "savedEmpty"].includes(error.problem)
  }
  return true
}

async function onlyBundle(files) {
  const found = []
  for (const [name, data] of files) if (await isCandidate(name.toLowerCase(), data)) found.push({ name, data })
  if (found.length !== 1) throw new PackagingError(found.length ? "several" : "none")
  return { ...found[0], isInExhibit: [...files.keys()].some((name) => EXHIBIT_FILE.test(name)) }
}

/** Decodes the base64 text of an embedded bundle to a Blob. Throws PackagingError. */
export function decodeEmbedded(base64) {
  const text = base64.replace(/[ \t\r\n]/g, "")
  if (text.length % 4 || /[^A-Za-z0-9+/]/.test(text.replace(/==?$/, ""))) throw new PackagingError("damaged", "web page")
  const parts = []
  for (let at = 0; at < text.length; at += PIECE) {
    const letters = atob(text.slice(at, at + PIECE))
    const bytes = new Uint8Array(letters.length)
    for (let place = 0; place < bytes.length; place++) bytes[place] = letters.charCodeAt(place)
    parts.push(new Blob([bytes]))
  }
  return new Blob(parts)
}

/** Passes a writable stream to `fill`, and returns what was written as a Blob, which a browser can keep on disk. */
async function collect(most, pause, fill) {
  const blobs = []
  let [pending, size] = [[], 0]
  const write = async (piece) => {
    size += piece.length
    if (size > most) throw new PackagingError("tooLarge")
    pending.push(piece.slice())
    if (size < PIECE * (blobs.length + 1)) return
    blobs.push(new Blob(pending))
    pending = []
    await pause()
  }
  await fill(new WritableStream({ write }))
  return new Blob([...blobs, ...pending])
}

const littleEndian = (value) => bigEndian(value, 4).reverse()

async function gunzip(data, most, pause) {
  let at = 0
  const pull = async (controller) => {
    if (at >= data.size) return controller.close()
    controller.enqueue(await bytesOf(data.slice(at, at + COMPRESSED_PIECE)))
    at += COMPRESSED_PIECE
  }
  const content = await collect(most, pause, (sink) => new ReadableStream({ pull }).pipeThrough(new DecompressionStream("gzip")).pipeTo(sink))
  // Some decompressors accept data after the end of the stream.
  if (!same(await bytesOf(data.slice(-4)), littleEndian(content.size))) throw new RangeError("trailing data")
  return content
}

async function crcOf(data, pause) {
  let crc = -1
  for (let at = 0; at < data.size; at += PIECE) {
    if (at) await pause()
    const bytes = await bytesOf(data.slice(at, at + PIECE))
    for (let index = 0; index < bytes.length; index++) crc = CRC_TABLE[(crc ^ bytes[index]) & 255] ^ (crc >>> 8)
  }
  return ~crc >>> 0
}

/** Returns the content of a member as node/files/zip_stream.py writes it, without copying it, or null for any other. */
async function uncompressedBlocks(packed, size) {
  const [count, step] = [Math.floor(size / BLOCK_BYTES) + 1, BLOCK_HEAD_BYTES + BLOCK_BYTES]
  if (packed.size !== size + BLOCK_HEAD_BYTES * count) return null
  const blocks = []
  for (let start = 0; start < packed.size; start += BLOCKS_PER_READ * step) {
    const bytes = await bytesOf(packed.slice(start, start + BLOCKS_PER_READ * step))
    for (let at = 0; at < bytes.length; at += step) {
      const length = Math.min(BLOCK_BYTES, size - BLOCK_BYTES * blocks.length)
      const head = Uint8Array.of(length < BLOCK_BYTES, length, length >> 8, ~length, ~length >> 8)
      if (!same(bytes.subarray(at, at + BLOCK_HEAD_BYTES), head)) return null
      blocks.push(packed.slice(start + at + BLOCK_HEAD_BYTES, start + at + step))
    }
  }
  return new Blob(blocks)
}

async function zipContent(data, { start, stop, isDeflated, crc, size }, pause) {
  const damaged = () => new PackagingError("damaged", "ZIP file")
  const packed = data.slice(start, stop)
  let content = isDeflated ? await uncompressedBlocks(packed, size) : packed
  if (!content) {
    // In a gzip frame, the decompressor checks the CRC, and that the stream ends where the member does.
    const framed = new Blob([GZIP_HEADER, packed, littleEndian(crc), littleEndian(size)])
    content = await gunzip(framed, size, pause).catch((error) => Promise.reject(error instanceof PackagingError ? damaged() : error))
  } else if ((await crcOf(content, pause)) !== crc) throw damaged()
  if (content.size !== size) throw damaged()
  return content
}

async function zipFiles(data, most, pause) {
  const members = await zipMembers(data)
  if (members.reduce((sum, { size }) => sum + size, 0) > most) throw new PackagingError("tooLarge")
  const files = []
  for (const member of members) files.push({ name: member.name, alias: member.alias, data: await zipContent(data, member, pause) })
  return files
}
