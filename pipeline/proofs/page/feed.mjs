// Feeds a track to a media element with Media Source Extensions, a few seconds around the position at a time.
import { join } from "./cbor.mjs"
import { Cursor } from "./track.mjs"

const AHEAD_MS = 10_000
const AHEAD_BYTES = 2 ** 24
/** A decoder needs several frames before it shows one, however far apart they are. */
const AHEAD_FRAGMENTS = 16
const BEHIND_MS = 5000
const BATCH_BYTES = 2 ** 20
const BATCH_FRAGMENTS = 64
const IDLE_MS = 200
/** The element's duration until the last fragment is known. It only has to allow every seek. */
const DURATION_S = 1e7

const Source = globalThis.MediaSource ?? globalThis.ManagedMediaSource

/** The browser cannot decode a track. */
export class CodecError extends Error {}

const once = (target, type) => new Promise((resolve) => target.addEventListener(type, resolve, { once: true }))

export class Feed {
  /** The time of a seek that has not reached the element yet. */
  wanted = 0
  #buffer = null
  #segment = null
  #fragments = null
  /** The time and size of each fragment in the buffer that has not been played, and the times of its keyframes. */
  #ahead = []
  #keyframes = []
  #firstNumber = 0
  #wake = () => {}

  /**
   * `clock` returns the player's position. `observer` is told of each `restart` and `fragment`, and also gets the
   * `leadIn` fragments before those that the element needs. The feed ends when `signal` aborts.
   */
  constructor(element, track, { clock, signal, observer = null }) {
    Object.assign(this, { element, track, clock, signal, observer })
    this.cursor = new Cursor(track.recording, track.stream)
  }

  seek(time) {
    this.wanted = time
    this.#wake()
  }

  /** Runs until the signal aborts. Throws CodecError, FormatError or DamagedChunkError. */
  async run() {
    if (!Source) throw new CodecError()
    this.source = new Source()
    this.element.src = URL.createObjectURL(this.source)
    await Promise.race([once(this.source, "sourceopen"), once(this.element, "error")])
    URL.revokeObjectURL(this.element.src)
    while (!this.signal.aborted) {
      if (this.element.error) throw new CodecError(this.element.error.message)
      if (this.wanted !== null) await this.#restart()
      else if (this.#fragments && this.#keyframes[1] < this.clock() - BEHIND_MS) await this.#dropPlayed()
      else if (this.#fragments && this.#isRunningLow()) await this.#appendBatch()
      else await new Promise((resolve) => setTimeout((this.#wake = resolve), IDLE_MS))
    }
  }

  async #update(change) {
    try {
      change()
    } catch (error) {
      throw new CodecError(this.element.error?.message ?? error.message)
    }
    await once(this.#buffer, "updateend")
  }

  async #restart() {
    const { track, wanted } = this
    if (!track.isIndexed && (track.latest <= wanted || !track.keys.length)) return track.indexMore()
    if (!track.keys.length) return void (this.wanted = null)
    const time = Math.max(track.keys[0].time, Math.min(wanted, track.end - 1))
    const key = track.keys.findLast((one) => one.time <= time)
    const leadIn = track.keys.findLast(({ number }) => number <= key.number - (this.observer?.leadIn ?? 0)) ?? track.keys[0]
    if (this.#buffer) {
      await this.#update(() => this.#buffer.remove(0, Infinity))
      this.#buffer.abort()
    }
    await this.#beginSegment(key.segment)
    if (this.wanted !== wanted) return
    this.wanted = null
    this.#fragments = track.fragments(this.cursor, leadIn)
    this.#firstNumber = key.number
    this.#ahead = []
    this.#keyframes = []
    this.element.currentTime = time / 1000
    this.observer?.restart()
  }

  async #beginSegment(segment) {
    if (!Source.isTypeSupported(segment.type)) throw new CodecError(segment.type)
    if (!this.#buffer) {
      this.#buffer = this.source.addSourceBuffer(segment.type)
      this.source.duration = DURATION_S
    } else if (segment.type !== this.#segment.type) this.#buffer.changeType(segment.type)
    this.#segment = segment
    this.#buffer.timestampOffset = segment.shift / 1000
    await this.#update(() => this.#buffer.appendBuffer(segment.header))
  }

  #isRunningLow() {
    const now = this.clock()
    const ahead = (this.#ahead = this.#ahead.filter(({ time }) => time > now))
    if (ahead.length < AHEAD_FRAGMENTS) return true
    return ahead.at(-1).time < now + AHEAD_MS * this.element.playbackRate && ahead.reduce((sum, { size }) => sum + size, 0) < AHEAD_BYTES
  }

  async #dropPlayed() {
    this.#keyframes.splice(0, this.#keyframes.findLastIndex((time) => time < this.clock() - BEHIND_MS))
    await this.#update(() => this.#buffer.remove(0, (this.#keyframes[0] - 0.5) / 1000))
  }

  async #appendBatch() {
    let batch = []
    const flush = async () => {
      if (batch.length) await this.#update(() => this.#buffer.appendBuffer(join(...batch)))
      batch = []
    }
    for (let size = 0; this.#fragments && size < BATCH_BYTES && batch.length < BATCH_FRAGMENTS; ) {
      const { value: fragment, done } = await this.#fragments.next()
      this.observer?.fragment(fragment)
      if (done) {
        this.#fragments = null
        break
      }
      size += fragment.bytes.length
      if (fragment.number < this.#firstNumber) continue
      if (fragment.segment !== this.#segment) {
        await flush()
        await this.#beginSegment(fragment.segment)
      }
      batch.push(fragment.bytes)
      this.#ahead.push({ time: fragment.time, size: fragment.bytes.length })
      if (fragment.isKey) this.#keyframes.push(fragment.time)
    }
    await flush()
    if (!this.#fragments && this.source.readyState === "open") this.source.endOfStream()
  }
}
