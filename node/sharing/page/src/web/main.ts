// The entry point of the web UI's tiles.js, whose exports player.js and preview.js use as `lucidTiles`.
import type { Bytes } from "../bytes.ts"
import { LiveTiles } from "./live-tiles.ts"
import { RecordedTiles } from "./recorded-tiles.ts"
import { SharpVideo } from "./sharp-video.ts"

/** A browser that does not report which frame it shows plays the video without tiles. */
const REPORTS_FRAMES = "requestVideoFrameCallback" in HTMLVideoElement.prototype

/**
 * Draw a recording's tiles, which are served at `address`. Return a function that tells whether those of the current
 * frame are drawn, or cannot be.
 */
export function showRecorded(video: HTMLVideoElement, notice: HTMLElement, address: string): () => boolean {
  if (!REPORTS_FRAMES) return () => true
  const sharp = new SharpVideo(video, notice)
  new RecordedTiles(sharp, address)
  sharp.draw()
  return () => {
    sharp.draw()
    const { clock, known, layer } = sharp
    const isLoaded = known.since <= clock && clock < known.until && layer.position <= clock
    return !notice.hidden || (isLoaded && layer.isComplete(clock) && !layer.isBehind)
  }
}

/** Draw a live stream's tiles until `signal` aborts. Return the function that takes each piece of the stream. */
export function showLive(video: HTMLVideoElement, notice: HTMLElement, signal: AbortSignal): (piece: Bytes) => void {
  if (!REPORTS_FRAMES) return () => {}
  const tiles = new LiveTiles(new SharpVideo(video, notice, signal).layer)
  return (piece) => tiles.append(piece)
}
