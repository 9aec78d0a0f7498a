// Decrypts and proves an excerpt, and offers its content to the player as a `Recording` does.
import { AUDIT, bytesOf, STREAMS, VIDEO } from "./archive.mjs"
import { EPHEMERAL, firstFrameTime, lengthOf, nameOf } from "./bundle.mjs"
import { hex, join, MalformedError, same } from "./cbor.mjs"
import { chunkKeys, DamagedChunkError, digestOf, openSealed, tailsByChunk } from "./decryption.mjs"
import { provedRanges } from "./excerpt_file.mjs"
import { END, fragmentSpan, headerInForce, readMark, START } from "./excerpt_runs.mjs"
import { unpack } from "./records.mjs"
import { hasher } from "./signing.mjs"
import { Cursor } from "./track.mjs"

const NO_WITHHELD_PARTS = "what happened in the withheld parts"
const NO_CUT_POINTS = "that the excerpt is decoded with the settings in force at the time: it does not start at a cut point"
const CLOSED_LATER = "the recording's length, its gaps, where 0:00 lies, and that nothing is missing between its chunks: these were signed after the recorder had stopped"
/** How far the picture's last cut point can lie before a head: their interval, and the wait for the next frame. */
const LAST_CUT_MS = 15_000

/** The disclosed content of a session. It keeps one chunk of each stream in memory. */
export class Excerpt {
  /** For each stream, the `first` and `last` ms of each run, counted from `origin`, and whether it `isMarked`. */
  spans = STREAMS.map(() => [])
  /** The remaining times, in the form of a manifest's gaps. The last seconds before a crash are marked `isUnprovable`. */
  withheld = []
  /** For each stream, the parts of its runs that lie in one chunk. The player takes them for chunks. */
  #sections = []
  #held = []
  #digests = new Map()
  #files
  #secret

  /** Proves all content of an excerpt from `readExcerpt`. Throws MalformedError. `progress` is awaited with a fraction. */
  static async prove(verdict, secret, progress = async () => {}) {
    const excerpt = new Excerpt(verdict, secret)
    const tails = tailsByChunk(verdict.heads)
    const earliest = []
    for (const stream of STREAMS.keys()) {
      const runs = await excerpt.#proveRuns(stream, tails, progress)
      for (const run of runs) await excerpt.#addSpan(stream, run, run !== runs[0])
      earliest[stream] = runs[0]?.offset ? 1 : 0 // events can precede position 0:00
      excerpt.#sections[stream] = runs.flatMap(({ sections }) => sections)
    }
    if (!excerpt.spans[VIDEO].length) throw new MalformedError("the excerpt has no picture")
    const provable = excerpt.#provableLength(verdict.heads)
    for (const stream of verdict.opening.streams) excerpt.#addWithheld(stream, earliest[stream], provable)
    return excerpt
  }

  constructor({ opening, manifest, chunks, sealedDisclosures }, secret) {
    Object.assign(this, { opening, manifest, chunks })
    this.origin = firstFrameTime(this)
    this.length = lengthOf(this)
    this.#files = sealedDisclosures
    this.#secret = secret
  }

  /** The statements that other excerpts prove, but not this one. */
  get weaknesses() {
    return [this.spans.flat().some(({ isMarked }) => !isMarked) && NO_CUT_POINTS, this.manifest.closer !== EPHEMERAL && CLOSED_LATER].filter(Boolean)
  }

  get notProven() {
    return [NO_WITHHELD_PARTS, ...this.weaknesses]
  }

  chunksOf(stream) {
    return this.#sections[stream]
  }

  /** Returns the playable bytes of a section. */
  async open({ chunk, header, at, size }) {
    return join(header, (await this.#decrypt(chunk)).blocks.subarray(at, at + size))
  }

  /** Returns the proved times, and the BLAKE3 hash of what the player gets of each stream. */
  async summary() {
    const [hash, streams] = [await hasher(), {}]
    for (const [stream, name] of STREAMS.entries()) {
      hash.begin()
      for (const section of this.chunksOf(stream)) hash.update(await this.open(section))
      streams[name] = { spans: this.spans[stream].map(({ first, last }) => [first, last]), digest: hex(hash.end()) }
    }
    return { signer: hex(this.opening.identity), length_ms: this.length, streams, not_proven: this.notProven }
  }

  /** The file is hashed each time, because it may have changed since it was proved. */
  async #decrypt(chunk) {
    if (this.#held[chunk.stream]?.chunk === chunk) return this.#held[chunk.stream].disclosure
    const sealed = await bytesOf(this.#files.get(chunk))
    const digest = await digestOf(sealed)
    if (!same(digest, this.#digests.get(chunk) ?? digest)) throw new DamagedChunkError(chunk, "changed")
    this.#digests.set(chunk, digest)
    const plain = openSealed(chunkKeys(this.#secret, this.opening, chunk).key, sealed)
    if (!plain) throw new MalformedError("it does not open under the excerpt's key")
    const disclosure = unpack("Disclosure", plain)
    this.#held[chunk.stream] = { chunk, disclosure }
    return disclosure
  }

  async #proveChunk(chunk, tails) {
    try {
      const disclosure = await this.#decrypt(chunk)
      return { key: disclosure.key, ranges: provedRanges(disclosure, chunk, tails.get(nameOf(chunk))) }
    } catch (error) {
      throw error instanceof MalformedError ? new MalformedError(`${nameOf(chunk)}: ${error.message}`) : error
    }
  }

  /** Returns a stream's runs. `opensAt` and `closesAt` are the times of a cut point or an end of the stream, or null. */
  async #proveRuns(stream, tails, progress) {
    const runs = []
    let [chunkEnd, runEnd] = [0, null]
    for (const chunk of this.chunks.filter((listed) => listed.stream === stream)) {
      const chunkStart = chunkEnd
      chunkEnd += chunk.plain
      if (!this.#files.has(chunk)) continue
      await progress(this.#digests.size / this.#files.size)
      const { key, ranges } = await this.#proveChunk(chunk, tails)
      for (const range of ranges) {
        const [offset, size] = [chunkStart + range.start, range.bytes.length]
        let header = []
        if (offset !== runEnd) {
          const opensAt = offset ? readMark(stream, key, START, range) : this.origin
          if (offset && opensAt !== null && stream !== AUDIT) header = headerInForce(range.bytes)
          runs.push({ offset, opensAt, sections: [] })
        }
        runs.at(-1).sections.push({ chunk, header, at: range.at, size, plain: header.length + size })
        runs.at(-1).closesAt = readMark(stream, key, END, range)
        runEnd = offset + size
      }
    }
    if (runEnd === chunkEnd && this.manifest.closer === EPHEMERAL) runs.at(-1).closesAt = Number(this.manifest.ended)
    return runs
  }

  async #addSpan(stream, { offset, opensAt, closesAt, sections }, hasHeader) {
    const isMarked = opensAt !== null
    let [first, last] = [opensAt, closesAt]
    if (stream !== AUDIT) {
      const covered = await fragmentSpan(stream, new Cursor(this, stream, sections), { isMarked, hasHeader })
      if (!covered) return
      if (offset) first = Number(this.opening.started) + covered.first
      last ??= Number(this.opening.started) + covered.last
    }
    if (first === null || last === null) throw new MalformedError("a run of the audit trail does not start and end at cut points")
    const span = { first: Math.max(0, first - this.origin), last: Math.max(0, first - this.origin, last - this.origin), isMarked }
    if (span.first < this.spans[stream].at(-1)?.first) throw new MalformedError("the runs are not in the order of their times")
    this.spans[stream].push(span)
  }

  /** Returns the position up to which an excerpt can reach: the recording's length, unless its recorder crashed. */
  #provableLength(heads) {
    if (this.manifest.closer === EPHEMERAL) return this.length
    const head = heads.map(({ body }) => unpack("Head", body)).findLast(({ tails }) => tails.some(({ stream }) => stream === VIDEO))
    const [signed, shown] = [Number(head.at) - this.origin, this.spans[VIDEO].at(-1).last]
    return Math.min(this.length, shown >= signed - LAST_CUT_MS ? shown : signed)
  }

  #addWithheld(stream, earliest, provable) {
    if (!this.chunks.some((chunk) => chunk.stream === stream && chunk.plain)) return
    const add = (first, last, isUnprovable) => {
      if (first < last) this.withheld.push({ stream, first: this.origin + first, last: this.origin + last, isWithheld: true, isUnprovable, isFinal: last === this.length })
    }
    let position = 0
    for (const { first, last } of [...this.spans[stream], { first: this.length, last: this.length }]) {
      add(position, Math.min(Math.max(earliest, first), provable), false)
      add(Math.max(position, provable), first, true)
      position = Math.max(position, last)
    }
  }
}
