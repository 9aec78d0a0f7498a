// The tab's title. Browsers keep titles in their history, so it names neither the desktop nor the device.
import { _ } from "./language/catalogue.ts"
import { on, visit } from "./visit/state.ts"

let unread = 0
let wasAdmitted = false

function stateName(): string {
  if (visit.isOver) return _("Ended")
  if (visit.isAdmitted) return _("Live")
  if (visit.isWaiting) return _("Waiting")
  return wasAdmitted ? _("Reconnecting") : ""
}

/** Show the visit's state, and the number of unread chat messages. */
export function showTitle(count = unread): void {
  unread = count
  wasAdmitted ||= visit.isAdmitted
  const title = [stateName(), _("Lucid desktop")].filter(Boolean).join(" · ")
  document.title = unread ? `(${unread}) ${title}` : title
}

export const setUpTitle = (): void => on("changed", showTitle)
