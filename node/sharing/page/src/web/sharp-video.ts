// Shows a video element's frames with their tiles, on a canvas behind the element.
//
// A canvas with only the tiles could fall behind the video, and would cover its controls. So frame and tiles are drawn
// together, and the class `tiled` moves the element's own picture out of sight (see the web UI's style.css).
import { TileLayer } from "../tiles/layer.ts"

/** How far a playing element's picture may be ahead of what it reports, in real time. */
const LEAD_MS = 200
/** The layer stays at most this far behind the clock, in real time. A hidden tab reports no frames. */
const LAG_MS = 10_000

/** All positions are the element's times in ms. */
export class SharpVideo {
  layer = this.createLayer()
  /** The times for which the layer has been given all updates. */
  known = { since: 0, until: Number.POSITIVE_INFINITY }
  /** Called when the layer may need other updates. */
  onMoved = (): void => {}
  private readonly canvas = document.createElement("canvas")
  private readonly context = this.canvas.getContext("2d", { alpha: false }) as CanvasRenderingContext2D
  private presented = 0
  private presentedAt = 0
  private isResting: boolean

  /** The video must be alone in an element of the class `sharp`. `notice` is shown if tiles cannot be read. */
  constructor(
    readonly video: HTMLVideoElement,
    readonly notice: HTMLElement,
    private readonly signal?: AbortSignal,
  ) {
    this.isResting = video.paused
    this.canvas.ariaHidden = "true"
    video.before(this.canvas)
    const on = (event: string, listener: () => void) => video.addEventListener(event, listener, { signal })
    on("play", () => {
      this.isResting = false
      this.presentedAt = performance.now()
    })
    on("pause", () => setTimeout(() => this.rest(), LEAD_MS))
    let target = 0
    const aim = () => {
      target = Math.max(0, this.clock - 1) // the time is rounded
    }
    on("seeking", aim)
    // The element may have gone to a linked time before this script loaded, and does not report that again.
    if (video.paused || video.seeking) aim()
    this.presented = target
    on("seeked", () => this.onPresented(target)) // in case the browser does not report this frame
    for (const event of ["canplay", "resize"]) on(event, () => this.draw())
    on("timeupdate", () => {
      this.onMoved()
      this.layer.advance(this.clock - LAG_MS * Math.max(1, video.playbackRate))
    })
    signal?.addEventListener("abort", () => {
      this.canvas.remove()
      video.parentElement?.classList.remove("tiled")
    })
    this.watchFrames()
  }

  get clock(): number {
    return Math.round(1000 * this.video.currentTime)
  }

  /** The earliest time whose frame the element may be showing. */
  get earliest(): number {
    return Math.min(this.presented, this.clock)
  }

  /** Drop all tiles and waiting updates. */
  reset(): void {
    this.layer = this.createLayer()
  }

  draw(): void {
    const { video, canvas, context } = this
    if (this.signal?.aborted || video.seeking || video.readyState < video.HAVE_CURRENT_DATA) return
    this.onMoved()
    const { layer, earliest, known } = this
    layer.advance(earliest)
    if (layer.size) video.parentElement?.classList.add("tiled")
    if (!video.parentElement?.classList.contains("tiled")) return
    const size = layer.suits(earliest, this.latest()) ? layer.size : null
    const { width, height } = size ?? { width: video.videoWidth, height: video.videoHeight }
    if (canvas.width !== width || canvas.height !== height) Object.assign(canvas, { width, height })
    context.drawImage(video, 0, 0, width, height)
    const latest = this.latest() // only now, because drawing takes time
    if (known.since <= earliest && latest < known.until) layer.draw(context, 0, 0, earliest, latest)
  }

  /** Return the latest time whose frame the element may be showing. */
  private latest(): number {
    const rate = this.isResting && this.video.paused ? 0 : this.video.playbackRate
    return Math.max(this.clock, this.presented + rate * (performance.now() - this.presentedAt)) + rate * LEAD_MS
  }

  private rest(): void {
    this.isResting = this.video.paused
    this.draw()
  }

  private watchFrames(): void {
    this.video.requestVideoFrameCallback((_now, { mediaTime }) => {
      if (this.signal?.aborted) return
      this.watchFrames()
      this.onPresented(Math.round(1000 * mediaTime))
    })
  }

  private onPresented(time: number): void {
    this.presented = time
    this.presentedAt = performance.now()
    this.draw()
  }

  private createLayer(): TileLayer {
    let animation = 0
    return new TileLayer({
      caughtUp: () => {
        cancelAnimationFrame(animation) // after a seek, many updates arrive in quick succession
        animation = requestAnimationFrame(() => this.draw())
      },
      failed: () => {
        this.notice.hidden = false
      },
    })
  }
}
