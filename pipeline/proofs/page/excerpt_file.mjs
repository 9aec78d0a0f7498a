// Checks the file of an excerpt, and proves the bytes that it discloses. Implements "Excerpt" in
// docs/internals/formats.md. The messages must equal those of pipeline/excerpts.
import { blake3 } from "@noble/hashes/blake3.js"
import { bytesOf, entries, excerptFiles, HANDOVER, layout, RECORDS, VERSION_NAME, VERSION_READ } from "./archive.mjs"
import { BLOCK_BYTES, rootHash } from "./blake3_tree.mjs"
import { fileOf, HEADER_BYTES, headerOf, nameOf, PLAIN_BYTES_MAX, RAW, unreadVerdict, verifyBundle } from "./bundle.mjs"
import { MalformedError, same } from "./cbor.mjs"
import { unpack } from "./records.mjs"
import { encodeBundle } from "./repacked.mjs"

/** Returns the optional files of an unpacked file that starts as an excerpt, or else null. */
export async function declaredByExcerpt(archive) {
  try {
    const { value: first } = await entries(archive).next()
    return first?.name === VERSION_NAME ? excerptFiles(await bytesOf(first.data.slice(0, VERSION_READ))) : null
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    return null
  }
}

/**
 * Checks everything in an excerpt that needs no key, with the arguments of `verifyBundle`. Returns the verdict on the
 * session's records, with the unsigned `handover` and the `sealedDisclosures` by chunk, which are not proved yet.
 */
export async function readExcerpt(archive, ...rest) {
  const added = await declaredByExcerpt(archive)
  let verdict = { faults: [] }
  try {
    if (!added) throw new MalformedError("this is not an excerpt")
    const listed = []
    for await (const entry of entries(archive)) listed.push(entry)
    const version = { name: VERSION_NAME, data: new Blob([layout(added.filter((name) => name !== HANDOVER))]) }
    const records = listed.slice(1).filter(({ name }) => name !== HANDOVER && !name.startsWith("chunks/"))
    verdict = await verifyBundle(encodeBundle([version, ...records]), ...rest)
    if (!verdict.opening) return verdict
    const files = new Map(listed.map(({ name, data }) => [name, data]))
    const chunks = verdict.chunks.filter((chunk) => files.has(fileOf(chunk)))
    const expected = [VERSION_NAME, ...RECORDS, ...added, ...chunks.map(fileOf)]
    if (!chunks.length || listed.length !== expected.length || listed.some(({ name }, at) => name !== expected[at]))
      throw new MalformedError("the excerpt's files are missing, unexpected or out of order")
    const sealedDisclosures = new Map(chunks.map((chunk) => [chunk, files.get(fileOf(chunk))]))
    await checkHeaders(verdict.opening, sealedDisclosures)
    const handover = unpack("Handover", await bytesOf(files.get(HANDOVER)))
    if (!same(handover.session, verdict.opening.session) || !handover.recipients.length)
      throw new MalformedError("the excerpt's key belongs to another session or has no recipients")
    return { ...verdict, handover, sealedDisclosures }
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    return unreadVerdict([...verdict.faults, { part: "bundle", reason: error.message, chunk: null }])
  }
}

async function checkHeaders({ network, session }, files) {
  for (const [chunk, sealed] of files) {
    const header = headerOf(await bytesOf(sealed.slice(0, HEADER_BYTES)), sealed.size)
    if (header.gaps !== files.size) throw new MalformedError(`the excerpt has ${files.size} chunks, but was exported with ${header.gaps}`)
    if (header.version !== 2 || header.flags & ~RAW || nameOf(header) !== nameOf(chunk) || !same(header.network, network) || !same(header.session, session))
      throw new MalformedError(`the header of ${nameOf(chunk)} was changed`)
  }
}

/**
 * Returns the `bytes` of each range of a disclosure, which `start` in the chunk and are `at` an index of its blocks.
 * Throws MalformedError unless the chunk's `tails` prove them.
 */
export function provedRanges({ key, ranges, blocks, siblings }, chunk, tails = []) {
  // Only the first of the longest counts, so that an exporter has no choice.
  const tail = tails.reduce((longest, other) => (other.size > longest.size ? other : longest), { size: 0 })
  const edges = ranges.flatMap(({ start, stop }) => [start, stop])
  if (!edges.length || edges.some((edge, at) => at && edge <= edges[at - 1])) throw new MalformedError("its ranges are empty or out of order")
  if (edges.at(-1) > tail.size || tail.size > PLAIN_BYTES_MAX) throw new MalformedError("no signed head covers its ranges")
  if (!same(blake3(key), chunk.commitment)) throw new MalformedError("its commitment key does not match the listing")
  const numbers = []
  const contents = ranges.map(({ start, stop }) => {
    const first = Math.floor(start / BLOCK_BYTES)
    if (numbers.at(-1) === first) numbers.pop()
    const at = numbers.length * BLOCK_BYTES + (start % BLOCK_BYTES)
    for (let number = first; number * BLOCK_BYTES < stop; number++) numbers.push(number)
    return { start, at, bytes: blocks.subarray(at, at + stop - start) }
  })
  if (!same(rootHash(key, tail.size, numbers, blocks, siblings), tail.digest))
    throw new MalformedError("its content does not match a head that was signed during the recording")
  return contents
}
