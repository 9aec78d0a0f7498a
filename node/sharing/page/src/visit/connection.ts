// The connection to the desktop: sends and dispatches messages, and reconnects until the visit ends.

import { type Bytes, fromUtf8, join, utf8 } from "../bytes.ts"
import { Bundle, type CircuitUrl } from "../circuits/bundle.ts"
import { setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { dismissNote, hideCard, setStatus, showCard } from "../notices.ts"
import { Kind, type Rights, type Welcome } from "./protocol.ts"
import { emit, offers, update, visit } from "./state.ts"

/** The close code with which the guest's node says that another tab has taken over. */
const REPLACED = 4000
/** PROMPT_BYTES and UNCONFIRMED_S in node/sharing/connections/guests.py. */
const PROMPT_BYTES = 1100
const UNCONFIRMED_MS = 100

/** The way to the desktop: through the guest's own node, or straight to the owner's gateway. */
export interface Route {
  readonly socketUrl: string
  /** Set if the page itself reaches the desktop through Tor, and so can use several circuits. */
  readonly circuitUrl?: CircuitUrl
  /** The prefix of the URLs of uploads and downloads. */
  readonly filesUrl: string
  /** Whether these URLs are on this computer. The guest's node then resumes transfers itself. */
  readonly isLocal: boolean
  /** Return whether a message may be handled at this stage of the connection. */
  accepts(kind: string): boolean
  /** Send the first message as a request, and return the reply. The page's own connection is open already. */
  greetAhead?(): Promise<Bytes>
  /** Tell the guest about a failed connection, and return the milliseconds until the next attempt. */
  retry(failure: Failure): number
  /** Find out whether another WebSocket is worth opening, after several have failed. */
  isWorthTrying?(): Promise<boolean>
  setName(name: string): void
  /** End a device's visit for good. A route that has this is resumed by signing in again. */
  readonly signOut?: () => void
}

export interface Failure {
  reason: string
  /** The number of earlier failures since the guest was last admitted, and the time since the first of them. */
  attempts: number
  elapsedMs: number
  /** Whether the desktop has ever answered this page. */
  hasResponded: boolean
}

const handlers = new Map<string, ((content: Bytes) => void)[]>()
let route: Route
let bundle: Bundle | null = null
/** The messages for a WebSocket that is still opening, if the handshake has begun without it. */
let unsent: Bytes[] | null = null
let attempts = 0
let failingSince = 0
let hasResponded = false
let wasAdmitted = false
let hasExpired = false
let retryTimer = 0
let sentAt = -Infinity
let sentPromptlyAt = -Infinity

export const currentRoute = (): Route => route
export const circuits = (): string[] => bundle?.circuits ?? []

export function onMessage(kind: Kind, handler: (content: Bytes) => void): void {
  handlers.set(kind, [...(handlers.get(kind) ?? []), handler])
}

export function onJson<Content>(kind: Kind, handler: (content: Content) => void): void {
  onMessage(kind, (content) => handler(JSON.parse(fromUtf8(content))))
}

/** Send a message, or drop it if there is no connection. */
export function send(kind: Kind, content: Bytes | string): void {
  const message = join(utf8(kind), typeof content === "string" ? utf8(content) : content)
  if (unsent) unsent.push(message)
  else bundle?.send(message)
  sentAt = performance.now()
}

export function sendJson(kind: Kind, content: unknown): void {
  send(kind, JSON.stringify(content))
}

/** Send a message that the guest waits for. Padding keeps TCP from holding it back behind one that has just left. */
export function sendPromptly(kind: Kind, content: unknown): void {
  const recently = performance.now() - UNCONFIRMED_MS
  const isPadded = sentAt > recently && sentPromptlyAt <= recently // continuous input is padded only once
  send(kind, JSON.stringify(content).padEnd(isPadded ? PROMPT_BYTES : 0))
  sentPromptlyAt = sentAt
}

/** Close the connection without waiting for the other side. Unless the visit is over, a new one follows. */
export function closeConnection(): void {
  bundle?.close()
}

/** End the visit. The connection stays open for the owner's last statement. `button` labels a way back, if any. */
export function endVisit(reason: string, { title = _("The visit has ended"), button = "" } = {}): void {
  if (visit.isOver) return
  clearTimeout(retryTimer)
  update({ isOver: true, allowed: [] })
  emit("ended")
  setStatus(reason)
  showCard(title, reason)
  const label = route.signOut ? _("Sign in again") : button
  setVisible("card-sign-in", Boolean(route.signOut))
  setText("here", label)
  setVisible("here", Boolean(label))
}

/** Open a new connection, in place of the current one if there is any. */
export function connect(): void {
  closeConnection()
  clearTimeout(retryTimer)
  if (visit.isOver) showCard(_("Connecting…"), "")
  setVisible("here", false)
  hasExpired = false
  update({ isOver: false })
  const early = takeEarlySocket()
  bundle = new Bundle(early ?? new WebSocket(route.socketUrl), { onOpened, onMessage: dispatch, onClosed })
  if (early?.readyState === WebSocket.CONNECTING && route.greetAhead) void awaitReply(bundle, route.greetAhead())
}

/** Return the WebSocket that link/early.ts has opened, once and if it is still usable. */
function takeEarlySocket(): WebSocket | undefined {
  const holder = globalThis as { earlySocket?: WebSocket }
  const early = holder.earlySocket
  delete holder.earlySocket
  return early?.url === route.socketUrl && early.readyState <= WebSocket.OPEN ? early : undefined
}

async function awaitReply(opening: Bundle, reply: Promise<Bytes>): Promise<void> {
  unsent = []
  const message = await reply.catch(() => null)
  if (bundle !== opening) return
  if (message) dispatch(message)
  else closeConnection() // the next WebSocket carries the whole handshake
}

function onOpened(): void {
  const messages = unsent
  unsent = null
  if (!messages) emit("opened")
  for (const message of messages ?? []) bundle?.send(message)
}

function dispatch(message: Bytes): void {
  const kind = String.fromCharCode(message[0] ?? 0)
  if (!route.accepts(kind)) return
  if (!hasResponded) dismissNote()
  hasResponded = true
  emit("received", kind)
  for (const handler of handlers.get(kind) ?? []) handler(message.subarray(1))
  if (kind === Kind.frame && route.circuitUrl && offers("circuits")) bundle?.spread(route.circuitUrl)
}

function onClosed(code: number, reason: string): void {
  bundle = unsent = null
  update({ isAdmitted: false, isWaiting: false, suspended: "", isGap: false })
  emit("closed")
  if (visit.isOver) return
  if (code === REPLACED) {
    endVisit(_("this desktop is now shown in another tab"), {
      title: _("Moved to another tab"),
      button: _("Reconnect in this tab"),
    })
    return
  }
  scheduleRetry(received(reason))
}

function scheduleRetry(reason: string): void {
  if (!attempts) failingSince = performance.now()
  setStatus(_("{reason}; reconnecting", { reason: reason || _("the connection was lost") }))
  const failure = { reason, attempts: attempts++, elapsedMs: performance.now() - failingSince, hasResponded }
  retryTimer = setTimeout(retry, route.retry(failure))
}

async function retry(): Promise<void> {
  const timer = retryTimer
  const isWorthTrying = attempts < 2 || !route.isWorthTrying || (await route.isWorthTrying())
  if (timer !== retryTimer || bundle || visit.isOver) return // the guest has acted meanwhile
  if (isWorthTrying) connect()
  else scheduleRetry("")
}

function onWelcome(welcome: Welcome): void {
  if (visit.isOver) return
  attempts = 0
  if (welcome.features) sendJson(Kind.options, ["delivery", "chat", "device"])
  update({
    isObserver: welcome.watches,
    allowed: [],
    features: welcome.features ?? [],
    guestKey: welcome.guest ?? "",
  })
  emit("welcome", welcome)
  setWaiting(Boolean(welcome.waiting))
}

function setWaiting(isWaiting: boolean): void {
  if (visit.isOver || (isWaiting ? visit.isWaiting : visit.isAdmitted)) return
  update({ isWaiting, isAdmitted: !isWaiting })
  if (isWaiting) {
    setStatus(_("waiting for the owner to admit you"))
    showCard(_("Waiting for the owner to admit you"), _("The desktop appears here once they have. Keep this tab open"))
  } else {
    hideCard()
    emit("admitted")
  }
}

function onRights(rights: Rights): void {
  hasExpired = Boolean(rights.expired)
  if (hasExpired) return
  setWaiting(Boolean(rights.waiting))
  wasAdmitted ||= visit.isAdmitted
  if (visit.isAdmitted && !visit.isOver) emit("rights", rights)
}

function onRefusal(reason: string): void {
  if (hasExpired) endVisit(reason, { title: _("No answer in time"), button: _("Retry") })
  else endVisit(reason, wasAdmitted ? {} : { title: _("Cannot open the desktop") })
  // The desktop's last statement has come before this, and the last receipt has just left. The recording can end only
  // when the connection does.
  if (!route.isLocal) closeConnection()
}

/** Connect by this route, and keep reconnecting. */
export function startVisit(chosen: Route): void {
  route = chosen
  onJson(Kind.welcome, onWelcome)
  onJson(Kind.rights, onRights)
  onJson(Kind.no, (reason: string) => onRefusal(received(reason)))
  connect()
}
