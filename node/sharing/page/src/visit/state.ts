// What the desktop has told the viewer about this visit, and the events by which modules learn of changes.
import type { Frame, Segment } from "../mp4.ts"
import type { Feature, Right, Rights, Welcome } from "./protocol.ts"

export const visit = {
  allowed: [] as Right[],
  /** The rights that the session's policy lets the owner grant. */
  possible: [] as Right[],
  features: [] as Feature[],
  isObserver: false,
  /** Whether the desktop has welcomed the current connection, and the guest does not wait. */
  isAdmitted: false,
  /** Whether the desktop has welcomed the current connection, but the owner has yet to admit the guest. */
  isWaiting: false,
  /** Whether the viewer has stopped connecting. */
  isOver: false,
  /** The reason why the desktop applies no input, if it does. */
  suspended: "",
  /** Whether the desktop records no video although it is not paused. */
  isGap: false,
  guestKey: "",
  /** The verification code of a link. */
  code: "",
}

export const may = (right: Right): boolean => visit.allowed.includes(right)
export const isPossible = (right: Right): boolean => may(right) || visit.possible.includes(right)
export const offers = (feature: Feature): boolean => visit.features.includes(feature)

/** What the viewer can state about a frame. A video element does not report which frames it shows. */
export type Outcome = "shown" | "unseen" | "received"

interface Events {
  opened: []
  closed: []
  /** A message has arrived, and is about to be handled. */
  received: [kind: string]
  welcome: [Welcome]
  /** The current connection is no longer waiting, or never had to. */
  admitted: []
  rights: [Rights]
  /** The visit is ending, and the connection may still be open. */
  ended: []
  /** A field of `visit` has changed. */
  changed: []
  segment: [Segment]
  frame: [Frame]
  /** A frame is on the canvas, this much later than frames usually are. */
  drawn: [number: number, lateMs: number]
  /** The video has become stale or live. */
  staleness: []
  frameDone: [number: number, outcome: Outcome]
}

type Listener<Name extends keyof Events> = (...values: Events[Name]) => void
const listeners = new Map<keyof Events, unknown[]>()

export function on<Name extends keyof Events>(name: Name, listener: Listener<Name>): void {
  listeners.set(name, [...(listeners.get(name) ?? []), listener])
}

export function emit<Name extends keyof Events>(name: Name, ...values: Events[Name]): void {
  for (const listener of (listeners.get(name) ?? []) as Listener<Name>[]) listener(...values)
}

export function update(changes: Partial<typeof visit>): void {
  Object.assign(visit, changes)
  emit("changed")
}
