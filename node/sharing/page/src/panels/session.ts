// The Session panel and the connection quality in the toolbar.

import { byId, element, onClick, onSubmit, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { formatTimeOfDay } from "../language/formats.ts"
import { isStale } from "../video/staleness.ts"
import { currentRoute } from "../visit/connection.ts"
import type { Rights } from "../visit/protocol.ts"
import { on, visit } from "../visit/state.ts"

const SAMPLE_MS = 2000
/** Round trips through an onion service usually take several hundred milliseconds. */
const GOOD_MS = 500
const FAIR_MS = 1200
/** The desktop reports the round trip every 5 seconds. */
const OUTDATED_MS = 15_000

const QUALITIES = {
  waiting: _("waiting"),
  none: _("none"),
  stalled: _("stalled"),
  good: _("good"),
  fair: _("fair"),
  poor: _("poor"),
}

let roundTripMs = 0
let measuredAt = 0
let guestCount = 0
let circuitCount = 1
let sample = { since: performance.now(), frames: 0, bytes: 0 }

function quality(): keyof typeof QUALITIES {
  if (visit.isWaiting) return "waiting"
  if (!visit.isAdmitted) return "none"
  if (isStale() && !visit.suspended) return "stalled"
  return roundTripMs < GOOD_MS ? "good" : roundTripMs < FAIR_MS ? "fair" : "poor"
}

function showQuality(): void {
  byId("session").dataset.quality = quality()
  byId("session").title = _("Session details. Connection: {quality}", { quality: QUALITIES[quality()] })
  const ms = performance.now() - measuredAt < OUTDATED_MS ? roundTripMs : 0
  const details = [QUALITIES[quality()]]
  if (visit.isAdmitted && ms) {
    details.push(_("{ms} ms round trip", { ms }))
    if (circuitCount > 1) details.push(_("best of {count} circuits", { count: circuitCount }))
  }
  setText("quality", details.join(", "))
  const guests = guestCount > 1 ? [_("{count} guests", { count: guestCount })] : []
  setText("line", [...guests, ...(ms ? [`${ms} ms`] : [])].join(" · "))
}

function showRates(): void {
  const seconds = (performance.now() - sample.since) / 1000
  setText(
    "rates",
    _("{frames} frames/s, {kilobytes} kB/s", {
      frames: Math.round(sample.frames / seconds),
      kilobytes: Math.round(sample.bytes / seconds / 1000),
    }),
  )
  sample = { since: performance.now(), frames: 0, bytes: 0 }
  showQuality()
}

function onRights({ guests, ms, since, circuits }: Rights): void {
  roundTripMs = ms ?? 0
  measuredAt = performance.now()
  guestCount = guests
  circuitCount = circuits ?? 1
  setText("since", formatTimeOfDay(since))
  showQuality()
}

function setUpNaming(): void {
  const dialog = element("naming", HTMLDialogElement)
  onClick("rename", () => dialog.showModal())
  onClick("naming-cancel", () => dialog.close())
  onSubmit("naming-form", () => {
    dialog.close()
    currentRoute().setName(element("name", HTMLInputElement).value)
  })
}

export function setUpSession(): void {
  setUpNaming()
  on("rights", onRights)
  on("welcome", (welcome) => setText("owner", welcome.owner?.slice(0, 16) ?? _("not stated")))
  on("frame", (frame) => {
    sample.frames++
    sample.bytes += frame.fragment.length
  })
  on("changed", () => {
    for (const id of ["code", "card-code"]) setText(id, visit.code)
    setVisible("card-check", Boolean(visit.code) && visit.isWaiting && !visit.isOver)
    setVisible("code-check", Boolean(visit.code))
    setVisible("line", visit.isAdmitted && !visit.isOver)
    setVisible("rename", (visit.isAdmitted || visit.isWaiting) && !visit.isOver)
    showQuality()
  })
  setInterval(showRates, SAMPLE_MS)
}
