// Detects when the video lags behind the desktop, shows a warning, and holds back input until the video is live again.
"use strict"
const STALE_MS = 2000 // even a still desktop sends a frame every 500 ms
const HOLD_KEYS_MS = 30000 // after that long, the window that the keys were meant for may be gone
const GAP_KEYS_MS = 3000 // the same limit while the desktop itself records no video
const DRIFT = 0.1 // how fast a delay that has become permanent is accepted as normal
let minDelay = Infinity // the smallest difference between our clock and a frame's time
let newest = null // the time of the frame on the canvas; -Infinity while one is awaited
let suspended = "", isGap = false, heldInput = [], staleSince = 0, isDiscarding = false, wasDiscarded = false
let sent = {since: 0, forgotten: 0, messages: []} // the recent input on the connection that was admitted at `since`

function awaitVideo() { [minDelay, newest] = [Infinity, -Infinity] }

function noteFrame(at) {
  minDelay = Math.min(minDelay + DRIFT * Math.min(500, at - (newest ?? at)), performance.now() - at)
  newest = at
  checkStaleness()
}

const isBlocked = () => Boolean(suspended) && !isGap
const isStale = () => isGap || newest === -Infinity || (newest !== null && performance.now() - newest - minDelay > STALE_MS)

function checkStaleness() {
  const stale = isStale(), now = performance.now()
  if (!stale || !staleSince) staleSince = stale ? now : 0
  if (heldInput.length && (isBlocked() || over || (stale && now - staleSince > (isGap ? GAP_KEYS_MS : HOLD_KEYS_MS)))) {
    heldInput = []
    isDiscarding = wasDiscarded = true
  }
  if (!stale) {
    for (const [kind, content] of heldInput.splice(0)) transmit(kind, content)
    if (wasDiscarded) notify("Some of what you clicked or typed while the video was stale was not sent. Check the result.")
    isDiscarding = wasDiscarded = false
  }
  const input = isDiscarding ? "Your input is not sent." : "Keys wait until it is live again; clicks are not sent."
  const cause = newest === -Infinity ? "Waiting for the video." : "The connection is stalled, so the video is stale."
  const message = over ? "" : suspended ? `Your input is blocked: ${suspended}.` : stale ? `${cause} ${watches ? "" : input}` : ""
  if ($("banner").textContent !== message) $("banner").textContent = message
  $("banner").hidden = !message
  document.body.dataset.stale = stale || over
}

// Returns true if the message must not be sent now.
function holdBack(kind, content) {
  if (kind !== "I" && kind !== "P") return false
  checkStaleness()
  if (isBlocked()) return true
  if (!isStale()) return false
  holdInput(kind, content)
  return true
}

function holdInput(kind, content) {
  const events = kind === "I" ? JSON.parse(content) : []
  const urgent = events.filter(([type, , isDown]) => (type === "b" && !isDown) || (type === "m" && isGap)) // a movement wakes a blanked screen
  const keys = events.filter(([type]) => !["m", "b", "w"].includes(type))
  if (urgent.length) transmit("I", JSON.stringify(urgent))
  // Keys that follow a dropped click would go to the wrong place.
  if (events.some(([type, , isDown]) => type === "b" && isDown)) isDiscarding = wasDiscarded = true
  if (isDiscarding) return
  if (kind === "P") heldInput.push([kind, content])
  else if (keys.length) heldInput.push([kind, JSON.stringify(keys)])
}

function rememberInput(kind, content) {
  const now = performance.now()
  sent.messages.push({kind, content, at: now})
  for (; now - sent.messages[0].at > HOLD_KEYS_MS; sent.forgotten++) sent.messages.shift()
}

// After a reconnect, requeues the input that the broken connection did not deliver.
// `received` identifies the last connection that delivered any input, and gives its message count.
function recoverInput(received) {
  const {since, forgotten, messages} = sent
  sent = {since: 0, forgotten: 0, messages: []}
  if (!messages.length) return
  const count = !received || received.since > since ? -1 : received.since === since ? received.count : 0
  const missed = messages.slice(Math.max(0, count - forgotten))
  const later = heldInput.splice(0), wasDiscarding = isDiscarding
  isDiscarding = count < forgotten || missed.some(({at}) => performance.now() - at > HOLD_KEYS_MS)
  for (const {kind, content} of missed) holdInput(kind, content)
  if (isDiscarding) wasDiscarded = true
  else heldInput.push(...later)
  isDiscarding ||= wasDiscarding
}
