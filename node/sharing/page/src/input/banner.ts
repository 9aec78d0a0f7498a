// The two banners: one in the toolbar says why input waits, and one above the picture reports a loss.

import { byId, onClick, setText, setVisible } from "../dom.ts"
import { _, ngettext } from "../language/catalogue.ts"
import { formatList } from "../language/formats.ts"
import { isStale, newest } from "../video/staleness.ts"
import { on, visit } from "../visit/state.ts"
import { sequence } from "./delivery.ts"
import { returnToDesktop } from "./focus.ts"
import type { Loss } from "./sequence.ts"

const CHECK_MS = 100
const SLOW_MS = 3000
/** A click that comes sooner was meant for the desktop under the button. */
const READING_MS = 700
/** The button stays this long after it was pressed, so that a double click does not reach the desktop. */
const LINGER_MS = 400
const UNITS = {
  keys: (count: number) => ngettext("{count} key", "{count} keys", count),
  clicks: (count: number) => ngettext("{count} click", "{count} clicks", count),
  drags: (count: number) => ngettext("{count} drag", "{count} drags", count),
  scrolls: (count: number) => ngettext("{count} scroll step", "{count} scroll steps", count),
  pastes: (count: number) => ngettext("{count} paste", "{count} pastes", count),
}

let shown: { loss: Loss; since: number } | null = null
let continuedAt = -Infinity

const canContinue = (): boolean => shown?.loss === sequence.loss && performance.now() - shown.since >= READING_MS

function describeAmount(loss: Loss): string {
  const amounts = Object.entries(UNITS).flatMap(([field, describe]) => {
    const count = loss[field as keyof typeof UNITS]
    return count ? [describe(count)] : []
  })
  const amount = formatList(amounts) || _("Some of it")
  return loss.isCertain ? _("{amount} did not arrive.", { amount }) : _("{amount} may not have arrived.", { amount })
}

function warning(): string {
  if (visit.isOver) return ""
  const reason = visit.suspended
  if (reason && visit.isGap && !shown) return _("Your input waits: {reason}.", { reason })
  if (reason) return _("Your input is blocked: {reason}.", { reason })
  if (!isStale()) return sequence.waitedMs > SLOW_MS ? _("Your input is waiting for the desktop.") : ""
  const cause =
    newest === -Infinity ? _("Waiting for the video.") : _("The connection is stalled, so the video is stale.")
  return visit.isObserver || shown ? cause : _("{cause} Input that waits for more than 20 seconds is lost.", { cause })
}

function show(): void {
  const { loss } = sequence
  if (loss && loss !== shown?.loss) shown = { loss, since: performance.now() }
  if (!loss && performance.now() - continuedAt > LINGER_MS) shown = null
  const message = warning()
  setVisible("banner", Boolean(message))
  setVisible("loss", Boolean(shown))
  // The picture makes room only while input is stopped. It returns before the guest can aim the next click.
  byId("loss").classList.toggle("overlay", !loss)
  setText("banner", message)
  setText(
    "loss-reason",
    shown ? _("Your input was stopped. The cause at that time: {reason}.", { reason: shown.loss.reason }) : "",
  )
  setText("loss-amount", shown ? describeAmount(shown.loss) : "")
  for (const id of ["continue", "loss-advice"]) setVisible(id, Boolean(shown) && !visit.isOver)
  byId("continue").setAttribute("aria-disabled", String(!canContinue()))
}

function resume(): void {
  if (!canContinue()) return
  returnToDesktop() // first, because it commits text that was composed during the loss
  sequence.resume()
  continuedAt = performance.now()
  show()
}

export function setUpBanner(): void {
  onClick("continue", resume)
  // A button reacts to Enter going down, and the key's repeats would then submit the incomplete line.
  byId("continue").addEventListener("keydown", (event) => event.key === "Enter" && event.preventDefault())
  byId("continue").addEventListener("keyup", (event) => event.key === "Enter" && resume())
  for (const event of ["changed", "staleness"] as const) on(event, show)
  setInterval(show, CHECK_MS)
}
