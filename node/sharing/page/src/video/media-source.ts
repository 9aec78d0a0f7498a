// Decodes with a video element and Media Source Extensions, for browsers without WebCodecs and WebAssembly.
//
// A video element plays by the clock, but frames should appear as they arrive. So they get consecutive times that are
// closer together than frames ever arrive, and the element is always waiting at the end of what it has.
import { byId, create, messageOf, setVisible } from "../dom.ts"
import { type Frame, retimed, type Segment } from "../mp4.ts"
import { type Decoder, type DecoderKind, type DecoderOutput, type Picture, PROBE_CODEC } from "./decoder.ts"

const STEP_MS = 10
const DURATION_S = 1e7
/** How much played video stays in the buffer, and how far the element may lag before it skips ahead. */
const HISTORY_S = 5
const LAG_S = 1
const OPEN_MS = 10_000
/** The element's picture can follow its clock a little later. */
const REDRAW_MS = 250

const Source = window.MediaSource ?? window.ManagedMediaSource
const typeOf = (codec: string): string => `video/mp4; codecs="${codec}"`

function createVideo(): HTMLVideoElement {
  const properties = {
    className: "offstage",
    muted: true,
    playsInline: true,
    disableRemotePlayback: true,
    tabIndex: -1,
  }
  return document.body.appendChild(create("video", { ...properties, ariaHidden: "true" }))
}

function removeVideo(video: HTMLVideoElement): void {
  video.onerror = video.ontimeupdate = null
  URL.revokeObjectURL(video.src)
  video.removeAttribute("src")
  video.load()
  video.remove()
}

async function attachBuffer(video: HTMLVideoElement, codec: string): Promise<SourceBuffer> {
  const source = new Source()
  video.src = URL.createObjectURL(source)
  await new Promise((resolve, reject) => {
    source.addEventListener("sourceopen", resolve, { once: true })
    video.addEventListener("error", () => reject(new Error("the browser blocks video")), { once: true })
    // Some browsers load no media in a background tab.
    const timer = setInterval(() => {
      if (document.hidden && video.isConnected) return
      clearInterval(timer)
      reject(new Error("the browser blocks video"))
    }, OPEN_MS)
  })
  const buffer = source.addSourceBuffer(typeOf(codec))
  source.duration = DURATION_S
  return buffer
}

class MediaSourceDecoder implements Decoder {
  private readonly video = createVideo()
  private buffer: SourceBuffer | null = null
  private readonly waiting: Frame[] = []
  private appending: Frame | null = null
  /** The frames that the element has not reached, and the keyframes in its buffer, with its own times in seconds. */
  private readonly ahead: { at: number; time: number }[] = []
  private readonly keyframes: number[] = []
  /** The numbers of the newest frames in the buffer, and of the last one that the element has reported as shown. */
  private readonly numbers: number[] = []
  private presented = -1
  private clockMs = 0
  private shownTime: number | null = null
  private drawsUntil = 0
  private animation = 0
  private isClosed = false

  constructor(
    segment: Segment,
    private readonly output: DecoderOutput,
  ) {
    this.video.onerror = () => this.fail(this.video.error?.message || "the video element failed")
    this.video.ontimeupdate = () => this.draw() // a hidden tab gets no animation frames
    attachBuffer(this.video, segment.codec)
      .then((buffer) => {
        this.buffer = buffer
        buffer.onupdateend = () => this.onUpdated()
        buffer.appendBuffer(segment.header)
      })
      .catch((error) => this.fail(messageOf(error)))
    this.animate()
    this.watchFrames()
  }

  decode(frame: Frame): void {
    this.waiting.push(frame)
    this.feed()
  }

  close(): void {
    this.isClosed = true
    cancelAnimationFrame(this.animation)
    removeVideo(this.video)
  }

  private fail(reason: string): void {
    if (!this.isClosed) this.output.failed(reason)
  }

  private feed(): void {
    const { buffer, keyframes } = this
    if (!buffer || buffer.updating || this.appending || this.isClosed) return
    try {
      const secondKeyframe = keyframes[1]
      if (secondKeyframe !== undefined && secondKeyframe < this.video.currentTime - HISTORY_S) {
        keyframes.shift()
        buffer.remove(0, secondKeyframe - STEP_MS / 2000)
        return
      }
      const frame = this.waiting.shift()
      if (!frame) return
      this.appending = frame
      this.ahead.push({ at: this.clockMs / 1000, time: frame.time })
      if (this.numbers.push(frame.number) > (1000 * HISTORY_S) / STEP_MS) this.numbers.shift()
      if (frame.isKey) keyframes.push(this.clockMs / 1000)
      buffer.appendBuffer(retimed(frame, this.clockMs, STEP_MS))
      this.clockMs += STEP_MS
    } catch (error) {
      this.fail(messageOf(error))
    }
  }

  private onUpdated(): void {
    if (this.isClosed) return
    const { video, appending } = this
    this.appending = null
    if (appending) {
      this.output.received(appending.number)
      const end = this.clockMs / 1000
      if (end - video.currentTime > LAG_S && !video.seeking) video.currentTime = end - 2 * (STEP_MS / 1000)
      if (video.paused) video.play().catch(() => {}) // it is tried again with the next frame
    }
    this.feed()
  }

  private animate(): void {
    this.draw()
    this.animation = requestAnimationFrame(() => this.animate())
  }

  /** Follow the frames that the element shows. If the browser does not report them, no tiles are drawn. */
  private watchFrames(): void {
    this.video.requestVideoFrameCallback?.((_now, { mediaTime }) => {
      if (this.isClosed) return
      this.watchFrames()
      const fromEnd = Math.round((this.clockMs - 1000 * mediaTime) / STEP_MS)
      this.presented = this.numbers[this.numbers.length - fromEnd] ?? this.presented
      this.drawsUntil = performance.now() + REDRAW_MS
    })
  }

  private draw(): void {
    const { video, ahead } = this
    if (video.readyState < video.HAVE_CURRENT_DATA || video.seeking) return
    while (ahead[0] && ahead[0].at <= video.currentTime + 0.001) {
      this.shownTime = ahead[0].time
      this.drawsUntil = performance.now() + REDRAW_MS
      ahead.shift()
    }
    if (this.shownTime === null || performance.now() > this.drawsUntil) return
    const picture: Picture = {
      width: video.videoWidth,
      height: video.videoHeight,
      time: this.shownTime,
      draw: (context, x, y) => context.drawImage(video, x, y),
      close: () => {},
    }
    this.output.playing(picture, this.presented, this.numbers.at(-1) ?? -1)
  }
}

/** Return this decoder if the browser has it. It is really opened, because NoScript blocks it only then. */
export async function probeMediaSource(): Promise<DecoderKind | null> {
  if (!Source?.isTypeSupported(typeOf(PROBE_CODEC))) return null
  const video = createVideo()
  try {
    await attachBuffer(video, PROBE_CODEC)
  } catch {
    // NoScript is about to replace the element with a box of the same size, on which a click allows media.
    video.className = ""
    byId("blocked-media").append(video)
    setVisible("allow-media", true)
    return null
  }
  removeVideo(video)
  return {
    name: "Media Source",
    supports: (segment) => Source.isTypeSupported(typeOf(segment.codec)),
    open: (segment, output) => new MediaSourceDecoder(segment, output),
  }
}
