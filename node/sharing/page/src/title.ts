// The tab's title. Browsers keep titles in their history, so it names neither the desktop nor the device.
import { on, visit } from "./visit/state.ts"

let unread = 0
let wasAdmitted = false

function stateName(): string {
  if (visit.isOver) return "Ended · "
  if (visit.isAdmitted) return "Live · "
  if (visit.isWaiting) return "Waiting · "
  return wasAdmitted ? "Reconnecting · " : ""
}

/** Show the visit's state, and the number of unread chat messages. */
export function showTitle(count = unread): void {
  unread = count
  wasAdmitted ||= visit.isAdmitted
  document.title = `${unread ? `(${unread}) ` : ""}${stateName()}Lucid desktop`
}

export const setUpTitle = (): void => on("changed", showTitle)
