// The dialog in which the guest agrees to the recording and the policy before anything is signed.

import { byId, create, element, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { on, visit } from "./state.ts"

export interface ConsentRequest {
  terms: string
  /** The sentences of the owner's policy, if there is one. */
  policy: string[]
  /** The names of the archives that get a copy. The signature does not cover them, so they are shown apart. */
  archives: string[]
  /** The owner's key in hex. A guest by link has seen it nowhere else, and is also asked for a name. */
  owner?: string
  onAgree(name: string): void
  onDecline(): void
}

const dialog = element("policy", HTMLDialogElement)

function open(): void {
  if (!dialog.open) dialog.showModal()
  byId("terms").focus() // a key that was meant for another window must not press a button
}

function close(): void {
  dialog.onclose = null
  dialog.close()
}

/** Show the dialog until the guest presses one of its buttons or the connection ends. */
export function askConsent(request: ConsentRequest): void {
  setText("terms", request.terms)
  byId("rules").replaceChildren(...request.policy.map((sentence) => create("li", {}, sentence)))
  setVisible("rules", request.policy.length > 0)
  const copies = request.archives.map((name) => _("A copy of the recording goes to the archive “{name}”.", { name }))
  byId("archives").replaceChildren(...copies.map((sentence) => create("li", {}, sentence)))
  setVisible("unsigned", copies.length > 0)
  setText("consent-code", visit.code)
  setVisible("consent-check", Boolean(visit.code))
  setText("consent-owner", request.owner?.slice(0, 16) ?? "")
  setVisible("consent-link", Boolean(request.owner))
  byId("agree").onclick = () => {
    close()
    request.onAgree(element("consent-name", HTMLInputElement).value.trim())
  }
  byId("consent-name").onkeydown = (event) => {
    if (event.key !== "Enter") return
    event.preventDefault()
    byId("agree").focus()
  }
  byId("decline").onclick = () => {
    close()
    request.onDecline()
  }
  // Only a button counts as an answer. A browser always closes a dialog on a second Escape, so it is reopened.
  dialog.oncancel = (event) => event.preventDefault()
  dialog.onclose = open
  open()
}

export function setUpConsent(): void {
  on("closed", close)
  on("ended", close)
}
