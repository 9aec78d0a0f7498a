// Detects when the video lags behind the desktop, and dims it.
import { emit, on, visit } from "../visit/state.ts"

/** Even a still desktop sends a frame every 500 ms. */
const STALE_MS = 2000
/** How fast a delay that has become permanent is accepted as normal. */
const DRIFT = 0.1
/** The most that is accepted in this way. Without a limit, a lag that grows slowly would never be marked. */
const ACCEPTED_MS = 3000
/** How fast the two clocks may diverge. */
const CLOCK_SKEW = 0.001
const CHECK_MS = 200

/** The time of the frame on the canvas; -Infinity while one is awaited, and null before there is any video. */
export let newest: number | null = null
/** The smallest difference between our clock and a frame's time. */
let bestDelay = Infinity
/** The difference that counts as normal now. */
let minDelay = Infinity

export function isStale(): boolean {
  if (visit.isGap || newest === -Infinity) return true
  return newest !== null && performance.now() - newest - minDelay > STALE_MS
}

function awaitVideo(): void {
  bestDelay = minDelay = Infinity
  newest = -Infinity
}

/** Note that the frame with this number and time is on the canvas. */
export function noteFrame(number: number, time: number): void {
  const delay = performance.now() - time
  const stepMs = Math.min(500, time - (newest ?? time))
  bestDelay = Math.min(bestDelay + CLOCK_SKEW * stepMs, delay)
  minDelay = Math.min(minDelay + DRIFT * stepMs, bestDelay + ACCEPTED_MS, delay)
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
