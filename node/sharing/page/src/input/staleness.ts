// Detects when the video lags behind the desktop, shows a warning, and holds back input until the video is live again.
import { setText, setVisible } from "../dom.ts"
import { notify } from "../notices.ts"
import { send, sendJson } from "../visit/connection.ts"
import { type InputAction, Kind, type ReceivedInput } from "../visit/protocol.ts"
import { on, visit } from "../visit/state.ts"

/** Even a still desktop sends a frame every 500 ms. */
const STALE_MS = 2000
/** After that long, the window that the keys were meant for may be gone. */
const HOLD_KEYS_MS = 30_000
/** The same limit while the desktop itself records no video. */
const GAP_KEYS_MS = 3000
/** How fast a delay that has become permanent is accepted as normal. */
const DRIFT = 0.1
const CHECK_MS = 200

/** Actions, or text for the desktop's clipboard. */
type Input = InputAction[] | string

/** The time of the frame on the canvas; -Infinity while one is awaited, and null before there is any video. */
export let newest: number | null = null
export let held: Input[] = []
/** The smallest difference between our clock and a frame's time. */
let minDelay = Infinity
let staleSince = 0
let isDiscarding = false
let wasDiscarded = false
/** The recent input on the connection that was admitted at `since`. */
let sent = { since: 0, forgotten: 0, messages: [] as { input: Input; at: number }[] }

const isBlocked = (): boolean => Boolean(visit.suspended) && !visit.isGap

export function isStale(): boolean {
  if (visit.isGap || newest === -Infinity) return true
  return newest !== null && performance.now() - newest - minDelay > STALE_MS
}

function awaitVideo(): void {
  minDelay = Infinity
  newest = -Infinity
}

/** Note that the frame with this time is on the canvas. */
export function noteFrame(time: number): void {
  minDelay = Math.min(minDelay + DRIFT * Math.min(500, time - (newest ?? time)), performance.now() - time)
  newest = time
  check()
}

/** Send input if the guest can see its effect. Otherwise hold it back or drop it. */
export function sendInput(input: Input): void {
  check()
  if (isBlocked() || visit.isOver) return
  if (isStale()) hold(input)
  else transmit(input)
}

function check(): void {
  const stale = isStale()
  const now = performance.now()
  if (!stale || !staleSince) staleSince = stale ? now : 0
  const hasExpired = stale && now - staleSince > (visit.isGap ? GAP_KEYS_MS : HOLD_KEYS_MS)
  if (held.length && (isBlocked() || visit.isOver || hasExpired)) {
    held = []
    isDiscarding = wasDiscarded = true
  }
  if (!stale) {
    for (const input of held.splice(0)) transmit(input)
    if (wasDiscarded)
      notify("Some of what you clicked or typed while the video was stale was not sent. Check the result.")
    isDiscarding = wasDiscarded = false
  }
  const message = warning(stale)
  setText("banner", message)
  setVisible("banner", Boolean(message))
  document.body.dataset.stale = String(stale || visit.isOver)
}

function warning(stale: boolean): string {
  if (visit.isOver) return ""
  if (visit.suspended) return `Your input is blocked: ${visit.suspended}.`
  if (!stale) return ""
  const cause = newest === -Infinity ? "Waiting for the video." : "The connection is stalled, so the video is stale."
  const effect = isDiscarding ? "Your input is not sent." : "Keys wait until it is live again; clicks are not sent."
  return visit.isObserver ? cause : `${cause} ${effect}`
}

function hold(input: Input): void {
  const actions = typeof input === "string" ? [] : input
  // A release must not leave a button down, and a movement wakes a blanked screen.
  const urgent = actions.filter((action) => (action[0] === "b" && !action[2]) || (action[0] === "m" && visit.isGap))
  if (urgent.length) transmit(urgent)
  // Keys that follow a dropped click would go to the wrong place.
  if (actions.some((action) => action[0] === "b" && action[2])) isDiscarding = wasDiscarded = true
  if (isDiscarding) return
  const keys = actions.filter(([type]) => type === "k" || type === "t")
  if (typeof input === "string") held.push(input)
  else if (keys.length) held.push(keys)
}

function transmit(input: Input): void {
  if (!visit.isAdmitted) return
  const now = performance.now()
  sent.messages.push({ input, at: now })
  for (; sent.messages[0] && now - sent.messages[0].at > HOLD_KEYS_MS; sent.forgotten++) sent.messages.shift()
  if (typeof input === "string") send(Kind.paste, input)
  else sendJson(Kind.input, input)
}

/** Queue the input again that a broken connection did not deliver. */
function recover(received: ReceivedInput | undefined): void {
  const { since, forgotten, messages } = sent
  sent = { since: 0, forgotten: 0, messages: [] }
  if (!messages.length) return
  const count = !received || received.since > since ? -1 : received.since === since ? received.count : 0
  const missed = messages.slice(Math.max(0, count - forgotten))
  const later = held.splice(0)
  const wasDiscarding = isDiscarding
  isDiscarding = count < forgotten || missed.some(({ at }) => performance.now() - at > HOLD_KEYS_MS)
  for (const { input } of missed) hold(input)
  if (isDiscarding) wasDiscarded = true
  else held.push(...later)
  isDiscarding ||= wasDiscarding
}

export function setUpStaleness(): void {
  on("welcome", (welcome) => recover(welcome.received))
  on("rights", (rights) => {
    sent.since = rights.since
    check()
  })
  on("segment", () => {
    if (newest === null) awaitVideo()
  })
  on("closed", () => {
    if (newest !== null) awaitVideo()
  })
  on("ended", check)
  setInterval(check, CHECK_MS)
}
