// Plays a decrypted recording: its video with the lossless tiles, its sound, and the controls.
import { pictureOf } from "../../../node/sharing/page/src/mp4.ts"
import { payloadsOf } from "../../../node/sharing/page/src/tiles/update.ts"
import { SharpVideo } from "../../../node/sharing/page/src/web/sharp-video.ts"
import { AUDIT, SOUND, VIDEO } from "./archive.mjs"
import { firstFrameTime, lengthOf } from "./bundle.mjs"
import { DamagedChunkError } from "./decryption.mjs"
import { byId, createElement, formatClock, formatTimeOfDay } from "./dom.mjs"
import { describeOmission } from "./excerpt_report.mjs"
import { CodecError, Feed } from "./feed.mjs"
import { describeGap } from "./sentences.mjs"
import { label } from "./texts.mjs"
import { Cursor, FormatError, isTimed, Track } from "./track.mjs"
import { waitOf } from "./trail.mjs"

const TICK_MS = 200
const STEP_MS = 5000
/** The sound is moved if it is further from the picture than this. */
const DRIFT_S = 0.25
/** How close to the end of its data an element stops. */
const STALL_S = 0.5
/** The number of frames after a keyframe in which its tiles may still be arriving, as in the web UI's recordings.py. */
const RESEND_FRAMES = 120

const rangesOf = ({ buffered }) => Array.from({ length: buffered.length }, (_, at) => [buffered.start(at), buffered.end(at)])

/** Returns the time since 1970 at which the player's clock starts. Throws FormatError if the recording has no video. */
export async function zeroOf(recording) {
  const header = await new Cursor(recording, VIDEO).unitAt(0)
  if (!header) throw new FormatError("no video")
  return Number(isTimed(header) ? recording.opening.started : recording.chunksOf(VIDEO)[0].first)
}

/** Returns the observer of a feed that draws the tiles in its frames. */
function drawTiles(video, signal) {
  const sharp = new SharpVideo(video, byId("blurred"), signal)
  return {
    leadIn: RESEND_FRAMES,
    restart() {
      sharp.reset()
      sharp.known.until = 0
    },
    fragment(fragment) {
      sharp.known.until = fragment?.until ?? Infinity
      if (!fragment?.isFrame) return
      const { time, segment, isKey, bytes } = fragment
      sharp.layer.add({ position: time, size: segment.size, isKey, payloads: payloadsOf(pictureOf({ fragment: bytes })) })
    },
  }
}

export class Player {
  #isDragging = false
  #sound = null
  #markedDuration = 0
  /** The position of the first picture of an excerpt or after a wait, and a chosen one before it, to which the element cannot seek. */
  #start = 0
  #beforeStart = null
  /** Where the timeline starts: after any wait for the first guest. */
  #earliest = 0

  /** `onTime` gets the time since 1970 that is shown, and `onFailure` an error that ends playback. */
  constructor(recording, zero, { signal, onTime, onFailure }) {
    Object.assign(this, { recording, zero, signal, onTime })
    this.video = createElement("video", "", { id: "video", playsInline: true, disableRemotePlayback: true, muted: true })
    this.audio = createElement("audio", "", { id: "audio", disableRemotePlayback: true })
    byId("picture").replaceChildren(this.video, this.audio)
    const clock = () => this.#mediaPosition
    this.track = new Track(recording, VIDEO, zero)
    const observer = this.video.requestVideoFrameCallback ? drawTiles(this.video, signal) : null
    this.feed = new Feed(this.video, this.track, { clock, signal, observer })
    this.feed.run().catch(onFailure)
    this.indexed = this.#index(this.track).catch(onFailure)
    if (recording.chunksOf(SOUND).some(({ plain }) => plain)) this.#startSound(clock, onFailure)
    byId("mute").hidden = !this.#sound
    byId("mute").ariaPressed = "false"
    byId("speed").value = "1"
    this.#listen()
    // Positions are shown as in the verdict. After `record --input`, the records tell only how long reading took.
    const isLive = recording.opening.streams.includes(AUDIT)
    this.origin = recording.origin ?? (isLive ? firstFrameTime(recording) : zero)
    this.length = recording.length ?? (isLive ? lengthOf(recording) : null)
    this.#earliest = waitOf(recording.manifest) ? this.origin - zero : 0
    byId("position").min = this.#earliest / 1000
    if (recording.withheld.length) {
      this.#start = this.origin + recording.spans[VIDEO][0].first - zero
      this.seek(this.#start)
      this.#coverWithheld()
    } else if (this.#earliest) {
      this.#start = Number(recording.chunks.find(({ stream, plain }) => stream === VIDEO && plain).first) - zero
      this.seek(this.#start)
    }
    const timer = setInterval(() => this.#tick(), TICK_MS)
    signal.addEventListener("abort", () => {
      clearInterval(timer)
      for (const element of [this.video, this.audio]) {
        element.removeAttribute("src")
        element.load()
      }
    })
  }

  /** The position in ms on the player's clock. */
  get position() {
    return this.#beforeStart ?? this.#mediaPosition
  }

  get #mediaPosition() {
    return this.feed.wanted ?? 1000 * this.video.currentTime
  }

  get duration() {
    return this.track.isIndexed ? this.track.end : Math.max(this.track.end, Number(this.recording.manifest.ended) - this.zero)
  }

  seek(position) {
    const earliest = Math.max(position, this.origin - this.zero)
    this.#beforeStart = earliest < this.#start ? earliest : null
    if (this.#beforeStart !== null) this.video.pause()
    for (const feed of [this.feed, this.#sound]) feed?.seek(Math.max(this.#start, Math.min(position, this.duration)))
    this.#tick()
  }

  #startSound(clock, onFailure) {
    const track = new Track(this.recording, SOUND, this.zero)
    this.#sound = new Feed(this.audio, track, { clock, signal: this.signal })
    Promise.all([this.#sound.run(), this.#index(track)]).catch((error) => {
      if (this.signal.aborted) return
      if (error instanceof DamagedChunkError) return onFailure(error)
      this.#sound = null
      byId("mute").hidden = true
      byId("silent").hidden = false
    })
  }

  /** Indexes in the background, so that a later seek need not wait. */
  async #index(track) {
    while (!track.isIndexed && !this.signal.aborted) await track.indexMore()
    if (track === this.track && track.isIndexed && !track.keys.length) throw new FormatError("no frame")
  }

  #listen() {
    const { video, audio } = this
    const on = (target, type, listener) => target.addEventListener(type, listener, { signal: this.signal })
    const slider = byId("position")
    for (const target of [byId("play"), video]) on(target, "click", () => this.#toggle())
    for (const type of ["play", "pause", "seeked", "waiting", "playing", "ended"]) on(video, type, () => this.#tick())
    on(slider, "pointerdown", () => (this.#isDragging = true))
    for (const type of ["pointerup", "pointercancel"]) on(window, type, () => (this.#isDragging = false))
    on(slider, "input", () => this.seek(1000 * slider.valueAsNumber))
    on(slider, "keydown", (event) => {
      const step = { ArrowLeft: -STEP_MS, ArrowDown: -STEP_MS, ArrowRight: STEP_MS, ArrowUp: STEP_MS }[event.key]
      if (step) this.seek(this.position + step)
      else if (event.key === " ") this.#toggle()
      else return
      event.preventDefault()
    })
    on(byId("speed"), "change", ({ target }) => (video.playbackRate = audio.playbackRate = Number(target.value)))
    on(byId("mute"), "click", () => (byId("mute").ariaPressed = String((audio.muted = !audio.muted))))
    on(byId("skip"), "click", () => {
      byId("play").focus()
      const gap = this.#currentGap()
      if (gap) this.seek(gap.isFinal ? this.#start : Number(gap.last) - this.zero)
    })
    byId("enlarge").hidden = !document.fullscreenEnabled
    on(byId("enlarge"), "click", () => (document.fullscreenElement ? document.exitFullscreen() : byId("stage").requestFullscreen()))
  }

  #toggle() {
    if (!this.video.paused) return this.video.pause()
    if (this.video.ended || this.#beforeStart !== null || this.#currentGap()?.isFinal) this.seek(this.#start)
    this.video.play().catch(() => {}) // a pause interrupted it, or the feed reports the element's error
  }

  #currentGap() {
    const now = this.zero + Math.round(this.position)
    return this.track.gaps.find(({ first, last, isFinal }) => first <= now && (now < last || isFinal))
  }

  /** The element holds the last disclosed frame during a withheld time, and until a seek out of it has finished. */
  #coverWithheld() {
    const { classList } = byId("frame")
    if (this.signal.aborted) return classList.remove("withheld")
    if (this.#currentGap()?.isWithheld) classList.add("withheld")
    else if (this.feed.wanted === null && !this.video.seeking) classList.remove("withheld")
    requestAnimationFrame(() => this.#coverWithheld())
  }

  #showGap(gap) {
    byId("gap").hidden = !gap
    if (!gap) return
    const { isWithheld, isFinal } = gap
    byId("gap").firstElementChild.textContent = isWithheld ? describeOmission([gap], this.origin) : describeGap(gap)
    byId("skip").textContent = label(isFinal ? "backToExcerpt" : isWithheld ? "skipWithheld" : "skip")
    if (isFinal && this.recording.spans[SOUND].every((span) => this.origin + span.last <= this.zero + this.position)) this.video.pause()
  }

  #tick() {
    const { video, position, duration, feed, track } = this
    const isWaiting = feed.wanted !== null || video.seeking || video.readyState < video.HAVE_FUTURE_DATA
    if (isWaiting && feed.wanted === null) this.#jumpHole()
    if (this.#sound) this.#followWithSound(!video.paused && !isWaiting)
    const slider = byId("position")
    slider.max = duration / 1000
    if (!this.#isDragging) slider.value = position / 1000
    const [elapsed, total] = [this.zero + Math.round(position) - this.origin, this.length ?? duration].map(formatClock)
    slider.ariaValueText = elapsed
    byId("play").textContent = label(video.paused ? "play" : "pause")
    byId("elapsed").textContent = `${elapsed} / ${total}`
    byId("moment").textContent = formatTimeOfDay(this.zero + position)
    this.#showGap(this.#currentGap())
    const now = this.zero + position
    const lacking = this.recording.withheld.filter(({ stream, first, last, isUnprovable }) => stream !== VIDEO && !isUnprovable && first <= now && now < last)
    byId("legend").textContent = this.recording.withheld.length ? [label("legend"), ...lacking.map(({ stream }) => label("withheldHere")[stream])].join(" ") : ""
    const isSearching = feed.wanted > track.latest && !track.isIndexed
    byId("searching").hidden = !isSearching
    if (isSearching) byId("searching").textContent = label("searching", Math.round((100 * track.end) / (feed.wanted || 1)))
    if (duration !== this.#markedDuration) this.#markGaps(duration)
    this.onTime(now)
  }

  #markGaps(duration) {
    const share = (time) => Math.max(0, Math.min(100, (100 * (Number(time) - this.zero - this.#earliest)) / (duration - this.#earliest)))
    const marks = document.createDocumentFragment()
    for (const { first, last, isWithheld } of this.track.gaps)
      Object.assign(marks.appendChild(createElement("span", "", { className: isWithheld ? "withheld" : "" })).style, { left: `${share(first)}%`, width: `${share(last) - share(first)}%` })
    byId("marks").replaceChildren(marks)
    this.#markedDuration = duration
  }

  /** Crosses a gap in a recording of an early release, whose fragments cannot be lengthened to span it. */
  #jumpHole() {
    const { video } = this
    const next = rangesOf(video).find(([, end]) => end > video.currentTime + STALL_S)
    if (next && next[0] > video.currentTime) video.currentTime = next[0]
  }

  /** The sound has an element of its own, because a gap in it would otherwise stop the picture. */
  #followWithSound(isPlaying) {
    const { audio, video } = this
    const now = video.currentTime
    if (!isPlaying || this.#sound.wanted !== null || !rangesOf(audio).some(([start, end]) => start <= now && now < end - DRIFT_S)) return audio.pause()
    if (Math.abs(audio.currentTime - now) > DRIFT_S * Math.max(1, video.playbackRate)) audio.currentTime = now
    if (audio.paused) audio.play().catch(() => {}) // it is tried again with the next tick
  }
}

/** Returns the sentence for an error that ended playback. */
export function describeFailure(error) {
  if (error instanceof DamagedChunkError) return label("chunkFailed", error.chunk, label("chunkProblems")[error.problem])
  if (error instanceof CodecError) return label("noCodec")
  return label(error instanceof DOMException ? "unreadable" : "notVideo")
}
