// Disconnecting, returning, and the warnings before the tab closes or the desktop's only application does.

import { create, onClick, setEnabled } from "../dom.ts"
import { sequence } from "../input/delivery.ts"
import { _ } from "../language/catalogue.ts"
import { dismissNote, isNoteShown, notify } from "../notices.ts"
import { closeConnection, connect, currentRoute, endVisit } from "./connection.ts"
import { awaitLastStatement, visitFile } from "./evidence.ts"
import { offers, on, visit } from "./state.ts"

/** A statement is due every 5 seconds. */
const LAST_STATEMENT_MS = 6000
const ON_ARRIVAL = _(
  "Save before you leave, in the application’s own menu: it is closed after your visit, and unsaved work is then lost.",
)
const WHILE_AWAY = _("The application is closed after two minutes without a connection, and unsaved work is then lost.")
const ON_LOSS = _("The connection is lost. {warning}", { warning: WHILE_AWAY })
const ON_CLOSING = _("Save before you close this tab, in the application’s own menu. {warning}", {
  warning: WHILE_AWAY,
})
const WHILE_FINISHING = _(
  "Disconnecting once your last input has arrived. To leave without it, press Disconnect again.",
)
const POLL_MS = 100

let connections = 0
let isFinishing = false

/** Wait for the input that is still on its way, such as a last Ctrl+S. Return whether the guest may leave now. */
async function finishInput(): Promise<boolean> {
  isFinishing = true
  notify(WHILE_FINISHING, true)
  while (sequence.waiting) await new Promise((resolve) => setTimeout(resolve, POLL_MS))
  isFinishing = false
  if (isNoteShown(WHILE_FINISHING)) dismissNote()
  return !sequence.loss && !visit.isOver
}

async function disconnect(): Promise<void> {
  if (sequence.waiting && !isFinishing && !(await finishInput())) return
  const current = connections
  endVisit(_("you have disconnected"), { title: _("Disconnected"), button: _("Reconnect in this tab") })
  if (visit.isAdmitted) await awaitLastStatement(LAST_STATEMENT_MS)
  if (visit.isOver && connections === current) closeConnection()
  currentRoute().signOut?.()
}

/** Whether this guest works in an application that does not wait for their return. */
const risksWork = (): boolean => offers("application") && !visit.isObserver && !visit.isOver

/** Return the function that asks before disconnecting. */
function createQuestion(): () => void {
  const title = _("Have you saved your work?")
  const text = create("p")
  const stay = create("button", { id: "stay", className: "primary" }, _("Stay"))
  const leave = create("button", { id: "leave", onclick: disconnect }, _("Disconnect"))
  const buttons = create("div", { className: "row end" }, stay, leave)
  const dialog = create("dialog", { ariaLabel: title }, create("h2", {}, title), text, buttons)
  document.body.append(dialog)
  for (const button of [stay, leave]) button.addEventListener("click", () => dialog.close())
  on("ended", () => dialog.close())
  return () => {
    text.textContent = currentRoute().signOut
      ? _("Disconnecting closes the application, and unsaved work is then lost.")
      : WHILE_AWAY
    dialog.showModal()
  }
}

function setUpWarnings(): void {
  let wasAdmitted = false
  let isConnected = false
  const withdraw = (): void => {
    if ([ON_ARRIVAL, ON_LOSS, ON_CLOSING].some(isNoteShown)) dismissNote()
  }
  on("admitted", () => {
    withdraw()
    if (risksWork() && !wasAdmitted) notify(ON_ARRIVAL)
    wasAdmitted = isConnected = true
  })
  on("closed", () => {
    if (risksWork() && isConnected) notify(ON_LOSS, true)
    isConnected = false
  })
  on("ended", withdraw)
  // The browser asks in its own words, so the reason has to be on the page.
  addEventListener("beforeunload", () => {
    if (risksWork()) notify(ON_CLOSING)
  })
}

export function setUpLeaving(): void {
  let wasWelcomed = false
  on("opened", () => connections++)
  on("changed", () => {
    wasWelcomed ||= visit.isAdmitted || visit.isWaiting
    setEnabled("disconnect", wasWelcomed && !visit.isOver)
  })
  setUpWarnings()
  const ask = createQuestion()
  onClick("disconnect", () => (risksWork() ? ask() : disconnect()))
  const askBeforeLeaving = (event: Event): void => {
    if ((wasWelcomed && !visit.isOver) || (visitFile.hasUnsaved && visitFile.hasVideo)) event.preventDefault()
  }
  addEventListener("beforeunload", askBeforeLeaving)
  onClick("here", () => {
    if (!currentRoute().signOut) return connect()
    removeEventListener("beforeunload", askBeforeLeaving) // the card says above this button that the video is lost
    location.reload()
  })
}
