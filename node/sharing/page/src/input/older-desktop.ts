// Acknowledges and refuses input in place of a desktop of release 0.4.0 or earlier, which does neither.
//
// Such a desktop applies input however late it arrives, so nothing is sent into a known stall.
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { isStale } from "../video/staleness.ts"
import { send, sendJson } from "../visit/connection.ts"
import { type InputAction, type InputEntry, type InputMessage, Kind, type Rights } from "../visit/protocol.ts"
import { may, offers, on, visit } from "../visit/state.ts"
import type { InputSequence } from "./sequence.ts"

/** As on a current desktop. */
const AGE_MAX_MS = 20_000

let rights: Rights | null = null
/** The number of messages on this connection: in all, and up to the last that was more than a movement. */
let counts = { sent: 0, needed: 0 }
let pasted = ""
let uploadedAt = 0
let position: InputAction = ["m", 0, 0]
/** Where each button that is down was pressed. */
const origins = new Map<number, InputAction>()

const isMovement = (actions: InputAction[]): boolean => !origins.size && actions.every(([type]) => type === "m")

function refusalOf({ at, do: actions }: InputEntry): string {
  const has = (types: string) => actions.some(([type]) => types.includes(type))
  if (isMovement(actions)) return ""
  if (visit.suspended) return visit.suspended
  if (actions.some((action) => action[0] === "u" && !action[1])) return _("a paste failed")
  if (has("kt") && !may("keyboard")) return _("you may not use the keyboard")
  if (has("b") && may("mouse") && rights?.owner_active) return _("the owner was using the desktop")
  return performance.now() - Math.max(at, uploadedAt) > AGE_MAX_MS ? _("the connection was stalled for too long") : ""
}

function forward(actions: InputAction[]): void {
  for (const action of actions) {
    if (action[0] === "m") position = action
    else if (action[0] === "b" && action[2]) origins.set(action[1], position)
    else if (action[0] === "b") origins.delete(action[1])
    else if (action[0] === "p") {
      pasted += action[1]
      if (action[2]) continue
      send(Kind.paste, pasted)
      counts.sent++
      pasted = ""
    }
  }
  const plain = actions.filter(([type]) => type !== "p" && type !== "u")
  sendJson(Kind.input, plain)
  counts.sent++
  if (!isMovement(actions)) counts.needed = counts.sent
}

function cancelDrag(): void {
  for (const [button, origin] of origins) forward([origin, ["b", button, false, ""]])
}

export function sendToOlderDesktop(message: InputMessage, sequence: InputSequence): void {
  if (!("do" in message)) return
  if (message.do[0]?.[0] === "u") uploadedAt = performance.now()
  const lost = refusalOf(message)
  if (lost) cancelDrag()
  else forward(message.do)
  sequence.onApplied({ ...message, applied: lost ? message.n - 1 : message.n, lost })
}

export function setUpOlderDesktop(sequence: InputSequence): void {
  const followVideo = () => {
    if (offers("sequence")) return
    if (visit.isAdmitted && !visit.isOver && (visit.suspended || !isStale())) sequence.connect()
    else sequence.disconnect()
  }
  on("staleness", followVideo)
  on("welcome", ({ received }) => {
    const count = received && received.since === rights?.since ? received.count : 0
    if (count < counts.needed || origins.size) sequence.restart(_("the connection was lost"), true)
    counts = { sent: 0, needed: 0 }
    origins.clear()
  })
  on("rights", (current) => {
    const lost = current.lost_keys
    if (counts.needed && lost && lost.total > (rights?.lost_keys?.total ?? 0)) {
      cancelDrag()
      sequence.restart(received(lost.reason), true)
    }
    rights = current
    followVideo()
  })
}
