// Implements "Verify a bundle" in docs/internals/formats.md. The messages must equal those of pipeline/proofs/bundle.py.
import { keccak_256 } from "@noble/hashes/sha3.js"
import { anchored } from "./anchors.mjs"
import { AUDIT, bytesOf, entries, excerptFiles, FORWARDED, HANDOVER, isNewerLayout, optionalFiles, pythonRepr, RECORDS, STREAMS, VERSION_NAME, VERSION_READ } from "./archive.mjs"
import { bigEndian, decode, encode, exact, hex, join, MalformedError, same } from "./cbor.mjs"
import { isLinkGuestNote, linkParticipants, unprovenByLink } from "./link_guests.mjs"
import { describePolicy } from "./policy.mjs"
import { unpack, unpackArray } from "./records.mjs"
import { digest, hasher, leafOf, proofsOf, rootOf, signedBy } from "./signing.mjs"
import { compareTimes, NO_TIMES } from "./times.mjs"
import { timestampConclusions, verifyTimestamps } from "./timestamps.mjs"

const LAST = 1
export const RAW = 2
export const [EPHEMERAL, IDENTITY] = [0, 1]
export const HEADER_BYTES = 116
export const [OVERHEAD, PLAIN_BYTES_MAX] = [132, 64_000_000]
const RECORD_BYTES_MAX = 2 ** 29
const HEAD_FAULTS_MAX = 1000
const PIECE = 2 ** 22
const SEGMENT = 16_384

export const NO_SIGNER = "who the signer is, unless you compare the signer's key with one that you trust"
export const ONLY_RECORDS = "that the recording still exists: this bundle contains only its signed records"
const NEWER_FORMAT = "it has a newer format than this verifier knows: use a newer version of Lucid"
const NO_TIME = "when it was recorded: the times are not confirmed by an anchor or a witness"
const NOT_PROVEN = [
  "that the recording shows what was really on the screen",
  NO_TIME,
  NO_SIGNER,
]
const ROLE_TEXTS = { 1: "was a guest according to the signer", 2: "was an observer according to the signer" }

export const nameOf = ({ stream, index }) => `${STREAMS[stream]}/${index}`
export const fileOf = ({ stream, index }) => `chunks/${STREAMS[stream]}-${String(index).padStart(8, "0")}.sealed`

/** Returns the time since 1970 of the first picture or sound, from which bookmarks and excerpts count. */
export function firstFrameTime({ opening, chunks }) {
  const times = chunks.filter(({ stream, plain }) => plain && stream !== AUDIT).map(({ first }) => Number(first))
  return times.length ? times.reduce((least, time) => Math.min(least, time)) : Number(opening.started)
}

/** Matches the incidents of pipeline/proofs/unsealed_loss.py. */
export const UNREADABLE_JOURNAL = /^(?:the header of the journal of [a-z]+\/\d+ was changed|the journal of [a-z]+\/\d+: record \d+ (?:does not authenticate|was changed; (\d{1,12}) bytes are lost))$/

/** Returns a recording's length in ms, from its first picture or sound. */
export const lengthOf = (verdict) => Math.max(0, Number(verdict.manifest.ended) - firstFrameTime(verdict))

const leaf = (chunk) => leafOf(join([chunk.stream], bigEndian(chunk.index, 8), chunk.file, chunk.commitment, chunk.segments, bigEndian(chunk.size, 8)))
const isZero = (bytes) => !bytes.some(Boolean)
const isOfPolicy = ({ what }) => /^policy [0-9]/.test(what)

class Findings {
  faults = []

  add(part, reason, chunk = null) {
    this.faults.push({ part, reason, chunk })
  }

  parsed(part, reader) {
    try {
      return reader()
    } catch (error) {
      if (!(error instanceof MalformedError)) throw error
      this.add(part, `the ${part} was changed or is damaged: ${error.message}`)
      return null
    }
  }
}

/**
 * Verifies a bundle (a Blob), and also its anchors if the network's specification is given.
 * `progress` is awaited with the number of bytes checked and the total. `roots` are trusted for timestamps, besides the pinned ones.
 * `trustedVoters` holds the fingerprints of the voter sets at which the proof may start.
 * With `acceptsLoss`, faults that only report bytes lost before sealing are returned as `losses` instead.
 */
export async function verifyBundle(archive, networkSpec = null, progress = async () => {}, roots = [], trustedVoters = null, acceptsLoss = false) {
  const findings = new Findings()
  const found = new Map()
  try {
    for await (const { name, data } of entries(archive)) {
      if (found.has(name)) findings.add("bundle", `${name} is in the bundle twice`)
      found.set(name, data)
    }
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    findings.add("bundle", error.message)
  }
  const readRecord = async (name) => {
    const data = found.get(name) ?? new Blob()
    if (data.size <= RECORD_BYTES_MAX) return bytesOf(data)
    findings.add("bundle", `${name} is too large for this page: use lucid-node verify`)
    return new Uint8Array()
  }
  const version = (await readRecord(VERSION_NAME)).subarray(0, VERSION_READ)
  if (isNewerLayout(version)) return { ...unreadVerdict([{ part: "packaging", reason: NEWER_FORMAT, chunk: null }]), isNewer: true }
  if (excerptFiles(version)) return unreadVerdict([{ part: "bundle", reason: "this is an excerpt, not a whole recording", chunk: null }, ...findings.faults])
  const added = optionalFiles(version)
  if (added === null) {
    const unknown = version.length ? `of an unsupported layout (b${pythonRepr(version)}): use a newer version of Lucid` : "missing"
    findings.add("bundle", `this is not a readable proof bundle: lucid-bundle is ${unknown}`)
    return { ...unreadVerdict(findings.faults), isNotBundle: true }
  }
  if (found.has(FORWARDED) && !added.includes(HANDOVER)) added.push(FORWARDED)
  for (const name of [...RECORDS, ...added]) if (!found.has(name)) findings.add("bundle", `${name} is missing from the bundle`)
  const parts = await Promise.all(RECORDS.map(readRecord))
  const withChunks = [...found.keys()].some((name) => name.startsWith("chunks/"))
  const verdict = await verify(parts, withChunks ? (chunk) => found.get(fileOf(chunk)) : null, progress)
  const expected = [VERSION_NAME, ...RECORDS, ...added, ...(withChunks ? verdict.chunks.map(fileOf) : [])]
  const present = expected.filter((name) => found.has(name))
  if (present.length !== found.size || [...found.keys()].some((name, at) => name !== present[at]))
    findings.add("bundle", "the bundle contains unexpected files, or its files are out of order")
  const later = new Findings()
  const more = {}
  for (const name of added) if (found.has(name)) more[name] = await readRecord(name)
  const { opening, manifest } = verdict
  if (more["deletion.cbor"] && opening && manifest) verdict.deletion = later.parsed("deletion", () => deletionOf(more["deletion.cbor"], verdict))
  if (more["handover.cbor"] && opening) verdict.handover = findings.parsed("handover.cbor", () => handoverOf(more["handover.cbor"], opening))
  if (more[FORWARDED] && opening) Object.assign(verdict, findings.parsed("forwarded handover", () => forwardedOf(more[FORWARDED], opening)))
  verdict.faults = [...findings.faults, ...verdict.faults, ...later.faults]
  if (acceptsLoss && verdict.faults.every(({ reason }) => UNREADABLE_JOURNAL.test(reason))) verdict.losses = verdict.faults.splice(0)
  verdict.anchors = more["anchors.cbor"] ?? null
  verdict.anchored = await anchored(verdict, networkSpec, progress, trustedVoters)
  if (verdict.anchored.fault) verdict.faults.push(verdict.anchored.fault)
  if (more["timestamps.cbor"] && !verdict.faults.length) {
    const records = { opening: parts[0], heads: verdict.heads, manifest: parts[4] }
    try {
      verdict.timestamps = await verifyTimestamps(more["timestamps.cbor"], records, roots, progress)
    } catch (error) {
      if (!(error instanceof MalformedError)) throw error
      verdict.faults.push({ part: "timestamps", reason: `a timestamp was changed or is damaged: ${error.message}`, chunk: null })
    }
  }
  if (!verdict.faults.length) verdict.times = compareTimes(verdict, networkSpec)
  return { ...verdict, ...conclusions(verdict) }
}

/** Returns the verdict on a file whose records were not even read. */
export function unreadVerdict(faults) {
  const verdict = { faults, chunks: [], heads: [], withChunks: false, bytes: 0, anchored: { level: "none", why: "the bundle contains no anchors" } }
  return { ...verdict, ...conclusions(verdict) }
}

async function verify([openingBytes, headBytes, listingBytes, proofBytes, manifestBytes, rendered], find, progress) {
  const findings = new Findings()
  const signed = findings.parsed("opening", () => unpack("Signed", openingBytes))
  const opening = signed && findings.parsed("opening", () => unpack("Opening", signed.body))
  const listing = findings.parsed("listing", () => unpack("Listing", listingBytes))
  const heads = findings.parsed("heads", () => unpackArray("Signed", headBytes, "heads.cbor"))
  const closing = findings.parsed("manifest", () => unpack("Signed", manifestBytes))
  const manifest = closing && findings.parsed("manifest", () => unpack("Manifest", closing.body))
  const chunks = listing?.chunks ?? []
  const leaves = chunks.map(leaf)
  const verdict = { opening, manifest, chunks, heads: heads ?? [], findChunk: find, withChunks: find !== null, bytes: 0, policy: null }
  if (opening) {
    verdict.openingName = digest("opening", opening.network, signed.body)
    checkOpening(findings, signed, opening)
  }
  if (opening && manifest) {
    verdict.manifestName = digest("manifest", opening.network, closing.body)
    checkManifest(findings, verdict, closing)
    verdict.policy = findings.parsed("policy", () => policyOf(opening, manifest))
    if (listing) checkListing(findings, verdict, leaves, digest("listing", opening.network, listingBytes))
    if (listing && heads) await checkHeads(findings, verdict, leaves, progress)
    if (!same(rendered, new TextEncoder().encode(render(signed.body, closing.body))))
      findings.add("manifest.json", "manifest.json does not match the signed manifest")
    const shortest = 32 * chunks.length * (31 - Math.clz32(chunks.length))
    if (listing && (chunks.length !== manifest.chunk_count || proofBytes.length < shortest || !same(proofBytes, encode(proofsOf(leaves)))))
      findings.add("proofs", "the inclusion proofs do not match the listed chunks")
  }
  if (find) {
    const total = exact(chunks.reduce((sum, { size }) => sum + BigInt(size), 0n))
    if (opening) await checkChunks(findings, opening, chunks, find, (done) => progress(done, Number(total)))
    verdict.bytes = total
  }
  return { ...verdict, faults: findings.faults }
}

function checkOpening(findings, signed, opening) {
  if (!signedBy(opening.identity, signed.signature, "opening", opening.network, signed.body))
    findings.add("opening", "the signature of the opening does not match the signer's key")
  if (!same(keccak_256(join(opening.owner, opening.uuid, opening.ephemeral)), opening.session))
    findings.add("opening", "the session ID does not match the owner, UUID and ephemeral key")
  const { streams } = opening
  if (!streams.length || streams.some((stream, at) => at && stream <= streams[at - 1]))
    findings.add("opening", "the list of streams is empty, out of order or has duplicates")
}

function checkManifest(findings, { opening, manifest, openingName }, closing) {
  const key = manifest.closer === EPHEMERAL ? opening.ephemeral : opening.identity
  if (!signedBy(key, closing.signature, "manifest", opening.network, closing.body))
    findings.add("manifest", "the signature of the manifest does not match its key")
  if (manifest.complete && manifest.closer === IDENTITY)
    findings.add("manifest", "the session is marked as complete, but was not closed with the recorder's ephemeral key")
  if (!same(manifest.session, opening.session) || !same(manifest.opening, openingName))
    findings.add("manifest", "the manifest belongs to another session")
  for (const gap of manifest.gaps)
    if (!opening.streams.includes(gap.stream)) findings.add("manifest", "a gap refers to a stream that the session does not have")
  for (const incident of manifest.incidents) if (incident.damaging) findings.add("incident", incident.what)
  const consent = encode([opening.session, opening.policy, opening.started])
  for (const { role, key: guest, signature } of manifest.participants)
    if (!signedBy(guest, signature, "consent", opening.network, consent))
      findings.add("manifest", `the ${role === 1 ? "client" : "observer"}'s signature does not match`)
}

function policyOf(opening, manifest) {
  if (isZero(opening.policy)) return null
  const parts = manifest.incidents.filter(isOfPolicy).map(({ what }) => what.split(" "))
  if (!parts.length && manifest.closer === EPHEMERAL) throw new MalformedError("it is missing from the manifest")
  if (!parts.length) return null
  if (parts.some((part, at) => part.length < 3 || part[1] !== `${at + 1}/${parts.length}`)) throw new MalformedError("a part of it is missing")
  const text = parts.map((part) => part.slice(2).join(" ")).join("")
  if (!/^[A-Za-z0-9+/]*={0,2}$/.test(text) || text.length % 4 || btoa(atob(text)) !== text) throw new MalformedError("it is not valid base64")
  const outer = unpack("Signed", Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0)))
  if (!same(digest("policy", opening.network, outer.body), opening.policy)) throw new MalformedError("it does not match the policy hash in the opening")
  if (!signedBy(opening.identity, outer.signature, "policy", opening.network, outer.body)) throw new MalformedError("the session's signer did not sign it")
  return unpack("Policy", outer.body)
}

function checkListing(findings, { opening, manifest, chunks }, leaves, name) {
  if (!same(name, manifest.listing)) findings.add("listing", "the listing does not match the signed manifest")
  if (chunks.length !== manifest.chunk_count || !same(rootOf(leaves), manifest.root))
    findings.add("listing", "the listed chunks do not match the Merkle root in the manifest")
  const isBefore = (a, b) => a.stream < b.stream || (a.stream === b.stream && a.index <= b.index)
  if (chunks.some((chunk, at) => at && !isBefore(chunks[at - 1], chunk))) findings.add("listing", "the chunks are not in order")
  for (const stream of opening.streams) {
    const streamChunks = chunks.filter((chunk) => chunk.stream === stream)
    const name = STREAMS[stream]
    if (streamChunks.some(({ index }, at) => index !== at)) findings.add("listing", `the ${name} stream has a missing or duplicate chunk`)
    if (!streamChunks.length || streamChunks.some(({ flags }, at) => Boolean(flags & LAST) !== (at === streamChunks.length - 1)))
      findings.add("listing", `the ${name} stream does not end with its last chunk`)
    const gapCount = manifest.gaps.filter((gap) => gap.stream === stream).length
    if (streamChunks.some(({ gaps }, at) => gaps > (streamChunks[at + 1]?.gaps ?? gapCount)) || (streamChunks.length && streamChunks[streamChunks.length - 1].gaps !== gapCount))
      findings.add("listing", `the gaps of the ${name} stream do not match the gap counts of its chunks`)
  }
  if (chunks.some(({ stream }) => !opening.streams.includes(stream))) findings.add("listing", "a chunk belongs to a stream that the session does not have")
}

async function checkHeads(findings, { opening, manifest, chunks, heads, openingName }, leaves, progress) {
  const byLeaf = new Map(leaves.map((one, at) => [hex(one), chunks[at]]))
  const plain = new Map(chunks.map((chunk) => [nameOf(chunk), chunk.plain]))
  const headed = {}
  let [previous, at] = [openingName, opening.started]
  if (heads.length !== manifest.heads) findings.add("heads", `there are ${heads.length} heads, but the signed manifest states ${manifest.heads}`)
  for (const [number, signed] of heads.entries()) {
    if (findings.faults.length >= HEAD_FAULTS_MAX) return findings.add("heads", `there are too many faults: the heads from ${number} on were not checked`)
    const part = `head ${number}`
    const head = findings.parsed(part, () => unpack("Head", signed.body))
    if (head === null) return
    if (!signedBy(opening.ephemeral, signed.signature, "head", opening.network, signed.body))
      findings.add(part, `the signature of head ${number} does not match the session's key`)
    if (head.number !== number || !same(head.previous, previous) || !same(head.session, opening.session) || head.at < at)
      findings.add(part, `head ${number} does not follow from the previous record`)
    let isInOrder = true
    for (const named of head.leaves) {
      const chunk = byLeaf.get(hex(named))
      if (!chunk || chunk.index !== (headed[chunk.stream] ?? 0)) isInOrder = false
      else headed[chunk.stream] = chunk.index + 1
    }
    if (!isInOrder) findings.add(part, `head ${number} refers to a chunk that is missing from the listing or out of order`)
    for (const tail of head.tails) {
      const [name, held] = [nameOf(tail), plain.get(nameOf(tail)) ?? 0]
      if (held < tail.size) findings.add(part, `head ${number} attests ${tail.size} bytes of ${name}, which has only ${held}`, name)
    }
    previous = digest("head", opening.network, signed.body)
    at = head.at
    if (number % 16 === 15) await progress(0, 0)
  }
  if (!same(previous, manifest.last_head)) findings.add("heads", "the last head does not match the signed manifest")
  const covered = Object.values(headed).reduce((sum, count) => sum + count, 0)
  if (manifest.closer === EPHEMERAL && covered !== chunks.length) findings.add("heads", "the heads do not cover every chunk")
}

/** Renders the opening and the manifest as the deterministic JSON of manifest.json. */
function render(opening, manifest) {
  const toJson = (value, indent) => {
    if (value instanceof Uint8Array) return `"${hex(value)}"`
    if (typeof value === "string") return JSON.stringify(value)
    if (value === null || typeof value !== "object") return String(value)
    const isList = Array.isArray(value)
    const inner = `${indent} `
    const items = isList ? value.map((item) => toJson(item, inner)) : [...value.keys()].sort().map((key) => `"${key}": ${toJson(value.get(key), inner)}`)
    const [open, close] = isList ? "[]" : "{}"
    return items.length ? `${open}\n${inner}${items.join(`,\n${inner}`)}\n${indent}${close}` : open + close
  }
  return `${toJson(new Map([["manifest", decode(manifest)], ["opening", decode(opening)]]), "")}\n`
}

async function checkChunks(findings, opening, chunks, find, progress) {
  const hash = await hasher()
  let done = 0
  const digestOf = async (blob, piece, reportsProgress) => {
    hash.begin()
    for (let at = 0; at < blob.size; at += piece) {
      hash.update(await bytesOf(blob.slice(at, at + piece)))
      if (reportsProgress) await progress(Math.min(done + at, done + blob.size))
    }
    return hash.end()
  }
  for (const chunk of chunks) {
    const data = find(chunk)
    const reason = data ? await findChunkFault(opening, chunk, data, digestOf) : "missing"
    if (reason !== null) findings.add("chunk", reason, nameOf(chunk))
    done += Number(chunk.size)
    await progress(done)
  }
}

async function findChunkFault(opening, chunk, data, digestOf) {
  const begin = await bytesOf(data.slice(0, HEADER_BYTES))
  let header = null
  let malformed = null
  try {
    header = headerOf(begin, data.size)
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    malformed = error.message
  }
  if (!same(await digestOf(data, PIECE, true), chunk.file)) {
    if (header && !same(header.session, opening.session)) return "the file belongs to another session"
    if (header && nameOf(header) !== nameOf(chunk)) return `the file contains ${nameOf(header)} instead`
    if (data.size !== chunk.size) return `the file has ${data.size} bytes instead of ${chunk.size}`
    return `its ${header ? "bytes were" : "header was"} changed`
  }
  if (malformed !== null) return malformed
  const isSame = ["stream", "index", "flags", "gaps", "plain"].every((name) => header[name] === chunk[name])
  if (!isSame || !same(header.network, opening.network) || !same(header.session, opening.session) || data.size !== chunk.size)
    return "its header does not match the listing"
  const segments = []
  for (let at = 0; header.version === 1 && at < data.size; at += SEGMENT) segments.push(await digestOf(data.slice(at, at + SEGMENT), SEGMENT, false))
  return same(header.version === 1 ? rootOf(segments) : new Uint8Array(32), chunk.segments) ? null : "its segment root does not match the listing"
}

/** Parses the first bytes of a sealed chunk of `size` bytes. Throws MalformedError. */
export function headerOf(begin, size) {
  if (size < OVERHEAD) throw new MalformedError(`${size} bytes are too few for a sealed chunk`)
  if (String.fromCharCode(...begin.subarray(0, 4)) !== "LUCD") throw new MalformedError("not a sealed chunk: wrong magic number")
  const view = new DataView(begin.buffer)
  const [version, stream, flags, zero] = begin.subarray(4, 8)
  if (version < 1 || version > 2) throw new MalformedError(`sealed chunk of version ${version}; this program reads up to version 2`)
  const plain = Number(view.getBigUint64(20))
  if (zero || stream >= STREAMS.length || flags > (LAST | RAW) || plain > PLAIN_BYTES_MAX)
    throw new MalformedError("a field in the chunk's header is out of range")
  if (flags & RAW && size !== OVERHEAD + plain) throw new MalformedError("the chunk's size does not match its uncompressed payload")
  if (!(flags & RAW) && size >= OVERHEAD + plain) throw new MalformedError("the chunk's compressed payload is not shorter than its plaintext")
  const index = Number(view.getBigUint64(12))
  return { version, stream, flags, plain, index, gaps: view.getUint32(8), network: begin.subarray(28, 60), session: begin.subarray(60, 92) }
}

function deletionOf(data, { opening, manifestName }) {
  const outer = unpack("Signed", data)
  const found = unpack("Deletion", outer.body)
  if (!same(found.session, opening.session) || !same(found.manifest, manifestName)) throw new MalformedError("it belongs to another session or manifest")
  if (!same(found.by, opening.identity) || !signedBy(found.by, outer.signature, "deletion", opening.network, outer.body))
    throw new MalformedError("the session's signer did not sign it")
  return found
}

function handoverOf(data, opening) {
  const signed = unpack("Signed", data)
  if (!signedBy(opening.identity, signed.signature, "handover", opening.network, signed.body))
    throw new MalformedError("its signature does not match the session's identity")
  return checkedHandover(unpack("Handover", signed.body), opening)
}

function forwardedOf(data, opening) {
  const signed = unpack("Signed", data)
  const { by, handover } = unpack("ForwardedHandover", signed.body)
  if (!signedBy(by, signed.signature, "forwarding", opening.network, signed.body)) throw new MalformedError("its signature does not match the key that it names")
  return { handover: checkedHandover(handover, opening), forwardedBy: hex(by) }
}

function checkedHandover(handover, opening) {
  if (!same(handover.session, opening.session) || !handover.recipients.length) throw new MalformedError("it belongs to another session or has no recipients")
  return handover
}

function conclusions({ faults, opening, manifest, policy, deletion, forwardedBy, withChunks, timestamps = [], anchored: { chain } }) {
  const proven = []
  const byLink = manifest ? linkParticipants(manifest) : []
  if (!faults.length) {
    if (withChunks) proven.push("that the encrypted recording has all its signed parts, unchanged and in their original order")
    proven.push("that the signer certified this session and closed it with this fingerprint of its content (Merkle root)")
    for (const { key, role } of manifest.participants) {
      const who = byLink.includes(hex(key)) ? `key ${hex(key)} came by link` : `the holder of key ${hex(key)} signed the recording notice`
      proven.push(`that ${who} and ${ROLE_TEXTS[role]}`)
    }
  }
  const notProven = []
  if (deletion) notProven.push("what was recorded: the recording was deleted")
  else if (!withChunks) notProven.push(ONLY_RECORDS)
  if (!deletion && opening && !isZero(opening.policy) && !policy) notProven.push("what its policy allowed: the recorder crashed before the policy was added to the manifest")
  if (!deletion && forwardedBy) notProven.push(`that the signer agreed to pass the recording on: the holder of key ${forwardedBy} made this file playable`)
  notProven.push(...byLink.map(unprovenByLink))
  if (!deletion && manifest?.participants.length) notProven.push("who used a guest's key, and whether that person read the notice or looked at the screen")
  const stamped = timestampConclusions(timestamps)
  notProven.push(...NOT_PROVEN.filter((one) => !(chain || stamped.proven.length) || one !== NO_TIME))
  return { proven: [...proven, ...(chain?.proven ?? []), ...stamped.proven], notProven: [...notProven, ...(chain?.notProven ?? []), ...stamped.notProven] }
}

/** Converts a verdict to the fields that `lucid-node verify --json` prints. */
export function verdictToJson({ faults, opening, manifest, chunks, withChunks, bytes, policy, deletion, handover, forwardedBy, timestamps = [], times = NO_TIMES, members = [], anchored: { level, why, chain }, proven, notProven }) {
  return {
    valid: !faults.length,
    session: opening ? hex(opening.session) : null,
    faults,
    signer: opening ? hex(opening.identity) : null,
    complete: manifest?.complete ?? null,
    reason: manifest?.reason ?? null,
    chunks: chunks.length,
    bytes,
    root: manifest ? hex(manifest.root) : null,
    gaps: manifest?.gaps.length ?? null,
    incidents: manifest?.incidents.filter((one) => !isOfPolicy(one) && !isLinkGuestNote(one)).map(({ what }) => what) ?? null,
    guests: manifest?.participants.map(({ key }) => hex(key)) ?? null,
    link_guests: manifest ? linkParticipants(manifest) : null,
    started: opening?.started ?? null,
    ended: manifest?.ended ?? null,
    with_chunks: withChunks,
    policy: policy ? describePolicy(policy) : null,
    deletion: deletion ? { at: deletion.at, by: hex(deletion.by), cause: ["owner", "retention"][deletion.cause], reason: deletion.reason, chunks: deletion.chunks, bytes: deletion.size } : null,
    playable: Boolean(handover),
    forwarded_by: forwardedBy ?? null,
    anchored: level,
    anchored_why: why,
    anchored_late: chain?.isLate ?? false,
    trust: chain?.trust ?? "none",
    fewest_liars: chain?.fewestLiars ?? null,
    trust_point: chain?.trustHour ?? null,
    opened: chain?.opened ?? null,
    closed: chain?.closed ?? null,
    heads_anchored: chain ? Object.fromEntries(chain.heads) : null,
    longest_stretch_s: chain?.stretch ?? null,
    timestamps,
    times,
    members,
    proven,
    not_proven: notProven,
  }
}
