// Implements "Verify a visit file" in docs/internals/formats.md. The rules and messages must equal those of
// pipeline/proofs/visit.py and visit_verdict.py.
import { bytesOf } from "./archive.mjs"
import { NO_SIGNER } from "./bundle.mjs"
import { hex, join, MalformedError, number, same } from "./cbor.mjs"
import { unprovenByLink } from "./link_guests.mjs"
import { pack, unpack } from "./records.mjs"
import { hasher, signedBy } from "./signing.mjs"

const RECORD_BYTES_MAX = 2 ** 16
const CHAT_LISTED_BYTES = 2 ** 23
const GAPS_LISTED = 1000
const TIME_MAX = 253_402_300_799_000
const PIECE = 2 ** 20
const STATEMENT_TAG = "lucid-dv"
const FRAMES_END = 2 ** 32
const [HEAD, CONTENT] = [8, 16]
const [VIDEO, SHOWN] = [0, 0]
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })
const NOT_PROVEN = [
  "that nothing else was sent: a guest can leave out blocks, whole connections and the end of the visit",
  "who used a guest's key, and whether that person read the notice or looked at the screen",
  "that the recording shows what was really on the screen",
  "when it was sent: the times come from the owner's clock alone",
  NO_SIGNER,
]

const letters = (bytes) => String.fromCharCode(...bytes)
const typeOf = (head) => letters(head.subarray(4, HEAD))
const sizeOf = (head) => number(head.subarray(0, 4))
const formatUtc = (ms) => `${new Date(ms).toISOString().slice(0, 19).replace("T", " ")} UTC`
const visitOf = ({ session, network, owner, guest, by_link, started }) => `${hex(join(session, network, owner, guest))} ${by_link} ${started}`

/** Returns whether a Blob starts like a visit file, or like any other MP4. */
export const isVisitFile = async (blob) => ["ftyp", "free"].includes(typeOf(await bytesOf(blob.slice(0, HEAD))))

/** Returns whether a Blob has the trace of a signed statement, which tells a damaged visit file from an ordinary video. */
export async function hasStatement(blob, progress) {
  for (let at = 0; at < blob.size; at += PIECE) {
    await progress(at, blob.size)
    if ((await blob.slice(at, at + PIECE + STATEMENT_TAG.length).text()).includes(STATEMENT_TAG)) return true
  }
  return false
}

/** Verifies a visit file (a Blob), and returns the fields that `lucid-node verify --json` prints. */
export async function verifyVisit(blob, progress = async () => {}) {
  const verifier = new Verifier(new Boxes(blob, progress, await hasher()), await hasher())
  try {
    return toJson(await verifier.run(), [])
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    return toJson(emptyVerdict(), [{ part: `byte ${verifier.at}`, reason: error.message, chunk: null }])
  }
}

/** Reads MP4 boxes in sequence, with bounded memory. */
class Boxes {
  position = 0
  buffer = new Uint8Array()

  constructor(blob, progress, digest) {
    Object.assign(this, { blob, progress, digest })
  }

  /** Returns the next bytes, at most `most` of them, and none at the end of the file. */
  async read(most) {
    if (this.buffer.length < Math.min(most, HEAD)) {
      await this.progress(this.position, this.blob.size)
      this.buffer = await bytesOf(this.blob.slice(this.position, this.position + PIECE))
    }
    const piece = this.buffer.subarray(0, most)
    this.buffer = this.buffer.subarray(piece.length)
    this.position += piece.length
    return piece
  }

  /** Reads the size and type of the next box. */
  async head() {
    const head = await this.read(HEAD)
    if (head.length && head.length < HEAD) throw new MalformedError("the file ends inside a box")
    if (head.length && sizeOf(head) < HEAD) throw new MalformedError("a box has an invalid size")
    return head
  }

  /** Reads the rest of a box, adds all of it to the digest, and returns its first RECORD_BYTES_MAX bytes. */
  async rest(head) {
    let start = head
    this.digest.update(head)
    for (let left = sizeOf(head) - HEAD; left; ) {
      const piece = await this.read(left)
      if (!piece.length) throw new MalformedError("the file ends inside a box")
      left -= piece.length
      this.digest.update(piece)
      start = join(start, piece.subarray(0, RECORD_BYTES_MAX - start.length))
    }
    return start
  }

  /** Reads a box and, if `second` is given, the box of that type after it. Returns the first one's start and the digest. */
  async whole(head, second = null) {
    this.digest.begin()
    const start = await this.rest(head)
    if (second) {
      const following = await this.head()
      if (typeOf(following) !== second) throw new MalformedError(`the ${typeOf(head)} box is not followed by its ${second} box`)
      await this.rest(following)
    }
    return { start, digest: this.digest.end() }
  }
}

const emptyVerdict = () => ({
  statement: null,
  size: 0,
  frames: 0,
  first: null,
  last: null,
  connections: 0,
  shown: 0,
  received: 0,
  chatLines: 0,
  chat: [],
  gapCount: 0,
  gaps: [],
  otherItems: 0,
  otherReceipts: 0,
})

/** The state of one verification. Its methods throw MalformedError at the first fault. */
class Verifier {
  at = 0
  verdict = emptyVerdict()
  header = new Uint8Array()
  isHeaderSigned = true
  isDecodable = false // whether an unbroken run of blocks leads here from a keyframe
  listed = new Set()
  chatBytes = 0

  constructor(boxes, digest) {
    Object.assign(this, { boxes, digest })
    this.beginBlock()
  }

  async run() {
    for (let head; (head = await this.boxes.head()).length; this.at = this.boxes.position) {
      if (typeOf(head) === "ftyp") this.addHeader(await this.boxes.whole(head, "moov"))
      else if (typeOf(head) === "moof") this.addFrame(await this.boxes.whole(head, "mdat"))
      else if (typeOf(head) === "free") this.addTagged(await this.boxes.whole(head))
      else throw new MalformedError("a box of this type does not belong in a visit file")
    }
    if (!this.verdict.statement) throw new MalformedError("the file contains no signed statement")
    if (this.block.items || !this.isHeaderSigned) throw new MalformedError("the end of the file is not signed")
    return { ...this.verdict, size: this.at }
  }

  beginBlock() {
    this.block = { items: 0, frames: 0, first: 0, last: 0 }
    this.digest.begin()
  }

  addHeader({ digest }) {
    if (this.block.items) throw new MalformedError("a video header is inside a block")
    if (!this.isHeaderSigned) throw new MalformedError("the video header before this one is not signed")
    if (same(digest, this.header)) throw new MalformedError("a video header is repeated")
    this.header = digest
    this.isHeaderSigned = false
  }

  addItem(digest) {
    this.digest.update(digest)
    this.block.items++
  }

  addFrame({ start, digest }) {
    const { block } = this
    this.addItem(digest)
    block.last = Math.min(Number(number(start.subarray(60, 68))), TIME_MAX)
    if (!block.frames) block.first = block.last
    block.frames++
  }

  addTagged({ start, digest }) {
    const [tag, content] = [letters(start.subarray(HEAD, CONTENT)), start.subarray(CONTENT)]
    const isWhole = start.length === sizeOf(start)
    if (tag === STATEMENT_TAG) {
      if (!isWhole) throw new MalformedError("a statement is too large")
      return this.closeBlock(openStatement(content))
    }
    this.addItem(digest)
    const line = tag === "lucid-ch" && isWhole ? readChatLine(content) : null
    if (!line) this.verdict.otherItems++
    else if (!this.listed.has(hex(digest))) {
      this.verdict.chatLines++
      this.chatBytes += content.length
      if (this.chatBytes > CHAT_LISTED_BYTES) return
      this.listed.add(hex(digest))
      this.verdict.chat.push(line)
    }
  }

  closeBlock(statement) {
    const { block, verdict } = this
    if (verdict.statement && visitOf(statement) !== visitOf(verdict.statement))
      throw new MalformedError("a statement belongs to another session, owner or guest")
    if (statement.items !== block.items || !same(statement.digest, this.digest.end()))
      throw new MalformedError("the items before this statement are not those that the owner signed")
    if (!same(statement.header, block.frames ? this.header : new Uint8Array(32)))
      throw new MalformedError("the video header is not the one that the owner signed")
    this.checkSequence(statement)
    if (block.frames) {
      this.isDecodable ||= statement.keyframe
      if (!this.isDecodable) throw new MalformedError("the frames before this statement depend on a block that is missing")
      this.isHeaderSigned = true
      verdict.first ??= Math.min(Number(statement.started) + block.first, TIME_MAX)
      verdict.last = Math.min(Number(statement.started) + block.last, TIME_MAX)
      verdict.frames += block.frames
    }
    this.countReceipts(statement)
    verdict.statement = statement
    this.beginBlock()
  }

  checkSequence(statement) {
    const { verdict } = this
    const previous = verdict.statement
    const isSameConnection = statement.connection === previous?.connection
    if (previous && (isSameConnection ? statement.number <= previous.number : statement.connection < previous.connection))
      throw new MalformedError("a block is repeated or out of order")
    const missing = BigInt(statement.number) - (isSameConnection ? BigInt(previous.number) + 1n : 0n)
    if (!isSameConnection) verdict.connections++
    if (!isSameConnection || missing) this.isDecodable = false
    if (!missing) return
    verdict.gapCount++
    if (verdict.gaps.length < GAPS_LISTED) verdict.gaps.push({ after: verdict.last, blocks: missing })
  }

  countReceipts({ receipts, session, guest, network }) {
    for (const { stream, claim, seen, signature } of receipts) {
      const isCountable = stream === VIDEO && same(seen.session, session) && seen.frames < FRAMES_END
      if (!isCountable || !signedBy(guest, signature, claim === SHOWN ? "seen" : "received", network, pack("SeenFrames", seen))) this.verdict.otherReceipts++
      else this.verdict[claim === SHOWN ? "shown" : "received"] += seen.frames
    }
  }
}

function openStatement(content) {
  let signed, statement
  try {
    signed = unpack("Signed", content)
    statement = unpack("Delivery", signed.body)
  } catch (error) {
    throw error instanceof MalformedError ? new MalformedError(`a statement cannot be read: ${error.message}`) : error
  }
  if (!signedBy(statement.owner, signed.signature, "delivery", statement.network, signed.body)) throw new MalformedError("a statement's signature is invalid")
  return statement
}

function readChatLine(content) {
  if (content.length > 16 << 10) return null // CHAT_LINE_BYTES in visit_verdict.py
  let found
  try {
    found = JSON.parse(UTF8.decode(content))
  } catch {
    return null
  }
  const texts = [found?.from, found?.name, found?.text]
  if (!texts.every((one) => typeof one === "string") || typeof found.at !== "number" || found.at < 0 || found.at > TIME_MAX) return null
  const [from, name, text] = texts.map((one) => one.replace(/\p{Surrogate}/gu, "\ufffd"))
  return { at: Math.trunc(found.at), from, name, text }
}

function provenBy({ statement, frames, chatLines, first, last, shown, received }) {
  const guest = `the guest by ${statement.by_link ? "link" : "node"} with key ${hex(statement.guest)}`
  const proven = [`that the signer sent this file's content to ${guest} (video frames: ${frames}, chat lines: ${chatLines})`]
  if (first !== null) proven.push(`that the signer dated the frames from ${formatUtc(first)} to ${formatUtc(last)}`)
  if (shown || received) proven.push(`that the signer countersigned the guest's receipts (frames shown: ${shown}, frames only received: ${received})`)
  return proven
}

function notProvenBy({ statement, chatLines }) {
  const byLink = statement.by_link ? [unprovenByLink(hex(statement.guest))] : []
  const chat = chatLines ? ["who wrote the chat lines: only the owner signed them, and a guest with control can write as the owner"] : []
  return [...byLink, ...chat, ...NOT_PROVEN]
}

function notesOn({ gaps, gapCount, connections, chat, chatLines, otherItems, otherReceipts }) {
  const counts = Object.entries({
    "further gaps that are not listed": gapCount - gaps.length,
    "times that the guest reconnected": Math.max(0, connections - 1),
    "further chat lines that are signed but not listed": chatLines - chat.length,
    "signed items that this version cannot display": otherItems,
    "receipts that are invalid or not for the video, and were not counted": otherReceipts,
  })
  return [
    ...gaps.map(({ after, blocks }) => `gap ${after === null ? "before the first frame" : `after ${formatUtc(after)}`} (missing blocks: ${blocks})`),
    ...counts.filter(([, count]) => count).map(([what, count]) => `${what}: ${count}`),
  ]
}

function toJson(verdict, faults) {
  const { statement, size, frames, first, last, connections, shown, received, gapCount, chatLines, chat } = verdict
  return {
    kind: "visit",
    valid: !faults.length,
    faults,
    session: statement && hex(statement.session),
    signer: statement && hex(statement.owner),
    guest: statement && hex(statement.guest),
    by_link: statement && statement.by_link,
    bytes: size,
    frames,
    first,
    last,
    connections,
    shown,
    received,
    gaps: gapCount,
    chat_lines: chatLines,
    chat,
    notes: notesOn(verdict),
    proven: statement ? provenBy(verdict) : [],
    not_proven: statement ? notProvenBy(verdict) : [],
  }
}
