// Connects the input sequence to the desktop.

import { hex, randomBytes } from "../bytes.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { recall, remember } from "../storage.ts"
import { onJson, sendJson, sendPromptly } from "../visit/connection.ts"
import { type Applied, type InputMessage, Kind } from "../visit/protocol.ts"
import { offers, on, visit } from "../visit/state.ts"
import { sendToOlderDesktop, setUpOlderDesktop } from "./older-desktop.ts"
import { InputSequence } from "./sequence.ts"

const LOSS_KEY = `loss ${location.pathname}`

function send(message: InputMessage): void {
  if (!offers("sequence")) sendToOlderDesktop(message, sequence)
  else if ("do" in message && message.do.some(([type]) => type !== "m")) sendPromptly(Kind.input, message)
  else sendJson(Kind.input, message)
}

export const sequence: InputSequence = new InputSequence({
  send,
  now: () => performance.now(),
  randomId: () => hex(randomBytes(8)),
})

export function setUpDelivery(): void {
  let session: string | undefined
  on("welcome", (welcome) => {
    if (!session) sequence.loss ??= JSON.parse(recall(LOSS_KEY) ?? "null")
    if (session !== welcome.session) sequence.restart(_("the desktop has started a new session"))
    session = welcome.session
  })
  // A paste that has waited needs the rights, which follow the admission.
  on("rights", () => offers("sequence") && !visit.isObserver && !sequence.isConnected && sequence.connect())
  on("closed", () => sequence.disconnect())
  on("ended", () => {
    sequence.disconnect()
    sequence.restart(_("the visit ended"))
  })
  addEventListener("pagehide", () => {
    if (!session) return
    sequence.restart(_("the page was reloaded"))
    remember(LOSS_KEY, JSON.stringify(visit.isOver ? null : sequence.loss))
  })
  on("drawn", (number, lateMs) => sequence.noteFrame(number, lateMs))
  onJson<Applied>(Kind.applied, (report) =>
    sequence.onApplied({ ...report, lost: report.lost && received(report.lost) }),
  )
  setUpOlderDesktop(sequence)
}
