// Reads a recording's audit trail: its events, who was present, and what could not be observed.
import { AUDIT } from "./archive.mjs"
import { nextTask } from "./dom.mjs"

/** The number of events that are kept for the list. Further ones are counted. */
const EVENTS_MAX = 200_000
const LINE_CHARACTERS_MAX = 2 ** 20
/** Keys and clicks are folded into one event until they pause for this long, or have lasted this long, as in node/web/playback/trail.py. */
const [INPUT_PAUSE_MS, INPUT_LENGTH_MS] = [10_000, 300_000]
const WHEEL = ["4", "5", "6", "7"]

export const AWAITING_GUEST = "waiting for the first guest"
const WAIT_REASONS = [AWAITING_GUEST, `${AWAITING_GUEST}; the process that sees the screen was still starting`]

/** Returns whether a gap is only the wait for the first guest. The rules for gaps are those of pipeline/proofs/extent.py. */
export const isWait = ({ reason }) => WAIT_REASONS.includes(reason)

/** Returns how many ms a recording waited for its first guest. */
export const waitOf = ({ gaps }) => gaps.filter(isWait).reduce((most, { first, last }) => Math.max(most, Number(last) - Number(first)), 0)

export const isReceipt = ({ k }) => k === "seen" || k === "received"

/** Returns whether someone has only tried to get in. Trails up to 0.3.0 do not record that. */
export const stayedOutside = (guest) => Boolean(guest?.arrived) && !guest.visits.length

/** Returns a manifest's gaps in order, each with its `streams`. One pause leaves a gap in each stream, so those are joined. Only
 * the first reason has to agree: a stream may add why it was slow to resume. */
export function joinGaps(gaps) {
  const [joined, latest] = [[], new Map()]
  for (const { stream, first, last, reason } of gaps.filter((gap) => !isWait(gap)).sort((a, b) => Number(a.first) - Number(b.first))) {
    const [cause] = reason.split("; ")
    const open = latest.get(cause)
    if (open && first <= open.last && !open.streams.includes(stream)) Object.assign(open, { streams: [...open.streams, stream].sort(), last: last > open.last ? last : open.last })
    else {
      joined.push({ streams: [stream], first, last, reason })
      latest.set(cause, joined.at(-1))
    }
  }
  return joined
}

/** Returns the trail of a recording. Throws DamagedChunkError. */
export async function readTrail(recording, signal) {
  const trail = new Trail()
  const decoder = new TextDecoder()
  let rest = ""
  for (const chunk of recording.chunksOf(AUDIT)) {
    const lines = (rest + decoder.decode(await recording.open(chunk), { stream: true })).split("\n")
    rest = lines.pop()
    if (rest.length > LINE_CHARACTERS_MAX) rest = "?" // the line is counted as unreadable
    for (const line of lines) trail.add(line)
    await nextTask()
    signal.throwIfAborted()
  }
  trail.add(rest)
  // The signed manifest has every gap, even if the trail has lost its own note of one.
  const withheld = recording.withheld.filter(({ stream }) => stream === AUDIT)
  for (const gap of [...joinGaps(recording.manifest.gaps), ...withheld]) trail.entries.push({ event: { t: Number(gap.first), k: "gap" }, gap })
  trail.entries.sort((a, b) => a.event.t - b.event.t)
  return trail
}

class Trail {
  /** Each has the `event`, and its `guest` with the `name` that the guest had then, and such `recipients`; or a `gap` of the manifest. */
  entries = []
  /** By key: the `names` that a guest gave, the `visits`, and whether they `arrived` with a link or an invitation and `agreed`. */
  guests = new Map()
  /** The notes of events that could not be observed. */
  unobserved = []
  /** By origin, an entry that sums up all its keys and clicks, with the `first` and the `last` time. */
  inputs = new Map()
  dropped = 0
  unreadable = 0
  unlisted = 0
  #input = null

  add(line) {
    if (!line.trim()) return // padding
    let event = null
    try {
      event = JSON.parse(line)
    } catch {} // counted below
    if (typeof event?.t !== "number" || typeof event.k !== "string") return void this.unreadable++
    if (event.k === "key" || event.k === "button") return this.#addInput(event)
    if (event.k === "gap" && "stream" in event) return
    if (event.k === "gap" && this.unobserved.length < EVENTS_MAX) this.unobserved.push(event)
    if (event.k === "dropped") this.dropped += Number(event.n) || 0
    if (!isReceipt(event)) this.#input = null
    const guest = typeof event.node === "string" && event.node !== "owner" ? this.#guestOf(event) : null
    const named = (one) => ({ guest: one, name: one?.names.at(-1) })
    const recipients = Array.isArray(event.nodes) ? event.nodes.map((node) => named(this.#guestOf({ node: String(node) }))) : undefined
    this.#list({ event, ...named(guest), recipients })
  }

  #list(entry) {
    if (this.entries.length < EVENTS_MAX) this.entries.push(entry)
    else this.unlisted++
  }

  #guestOf({ t, k, node, name, watches }) {
    if (!this.guests.has(node)) this.guests.set(node, { key: node, names: [], visits: [], connections: 0 })
    const guest = this.guests.get(node)
    if (k === "name" && name && name !== guest.names.at(-1)) guest.names.push(String(name))
    if (k === "arrive" || k === "reused") guest.arrived = true
    if (k === "wait" || k === "admit") guest.agreed = true
    if (k === "guest") {
      guest.visits.push({ joined: t, left: null, watches })
      guest.connections++
    }
    // Someone who leaves while waiting for admission does not extend an earlier visit.
    if (k === "left" && guest.connections) {
      guest.visits.at(-1).left = t
      guest.connections--
    }
    return guest
  }

  #addInput({ t, k, n, node, sent_through_lucid }) {
    let input = this.#input
    const hasSameOrigin = input && input.node === node && input.sent_through_lucid === sent_through_lucid
    if (!hasSameOrigin || t - input.until > INPUT_PAUSE_MS || t - input.t > INPUT_LENGTH_MS) {
      input = this.#input = { t, k: "input", until: t, keys: 0, clicks: 0, steps: 0, node, sent_through_lucid }
      const guest = typeof node === "string" ? this.#guestOf({ node }) : undefined
      this.#list({ event: input, guest, name: guest?.names.at(-1) })
      if (!this.inputs.has(node ?? sent_through_lucid)) this.inputs.set(node ?? sent_through_lucid, { event: { ...input }, guest, first: t, last: t })
    }
    input.until = Math.max(input.until, t)
    const total = this.inputs.get(node ?? sent_through_lucid)
    total.last = Math.max(total.last, t)
    for (const [which, count] of Object.entries(n ?? {}))
      for (const sum of [input, total.event]) sum[k === "key" ? "keys" : WHEEL.includes(which) ? "steps" : "clicks"] += Number(count) || 0
  }
}
