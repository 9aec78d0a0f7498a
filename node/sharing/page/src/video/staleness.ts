// Detects when the video lags behind the desktop, and dims it.
import { emit, on, visit } from "../visit/state.ts"

/** Even a still desktop sends a frame every 500 ms. */
const STALE_MS = 2000
/** How fast a delay that has become permanent is accepted as normal. */
const DRIFT = 0.1
const CHECK_MS = 200

/** The time of the frame on the canvas; -Infinity while one is awaited, and null before there is any video. */
export let newest: number | null = null
/** The smallest difference between our clock and a frame's time. */
let minDelay = Infinity

export function isStale(): boolean {
  if (visit.isGap || newest === -Infinity) return true
  return newest !== null && performance.now() - newest - minDelay > STALE_MS
}

function awaitVideo(): void {
  minDelay = Infinity
  newest = -Infinity
}

/** Note that the frame with this number and time is on the canvas. */
export function noteFrame(number: number, time: number): void {
  const delay = performance.now() - time
  minDelay = Math.min(minDelay + DRIFT * Math.min(500, time - (newest ?? time)), delay)
  if (time !== newest) emit("drawn", number, delay - minDelay) // a video element is drawn repeatedly
  newest = time
  check()
}

function check(): void {
  const stale = String(isStale() || visit.isOver)
  if (document.body.dataset.stale === stale) return
  document.body.dataset.stale = stale
  emit("staleness")
}

export function setUpStaleness(): void {
  on("segment", () => {
    if (newest === null) awaitVideo()
  })
  on("closed", () => {
    if (newest !== null) awaitVideo()
  })
  on("changed", check)
  setInterval(check, CHECK_MS)
}
