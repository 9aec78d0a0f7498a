// The guest's rights and the recording indicator in the toolbar.

import { byId, canvas, onClick, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { setStatus, showHint } from "../notices.ts"
import { send } from "./connection.ts"
import { Kind, type Right, type Rights } from "./protocol.ts"
import { isPossible, may, on, update, visit } from "./state.ts"

/** The buttons that ask for a right, by their ids. */
const ASK_BUTTONS: Record<string, Right> = {
  keyboard: "keyboard",
  mouse: "mouse",
  fetch: "download",
  "ask-copy": "copy",
  "ask-sound": "sound",
}

let asked: Right[] = []
let refusals: NonNullable<Rights["refused"]> = {}
let described = ""

/** The catalogue has the name of every right. */
const namesOf = (rights: Right[]): string => rights.map((right) => _(right)).join(", ")

function describeRights(isOwnerActive: boolean): string {
  if (visit.suspended) return visit.suspended
  if (visit.isObserver) return _("view only: you are an observer")
  if (isOwnerActive) return _("the owner is using the desktop: your input waits")
  if (visit.allowed.length) return _("you may use: {rights}", { rights: namesOf(visit.allowed) })
  return isPossible("keyboard") || isPossible("mouse") ? _("view only; you can ask for more rights") : _("view only")
}

/** Say why the owner cannot grant a right in this session. */
export function describeRefusal(right: Right): string {
  const reason = refusals[right]
  if (reason) return _("{right} cannot be allowed, because {reason}", { right: _(right), reason: received(reason) })
  if (right === "paste") return _("the policy of this session never allows pasting")
  return _("the policy of this session never allows: {right}", { right: _(right) })
}

/** Ask the owner for a right, unless the policy or the desktop rules it out. */
export function requestRight(right: Right): void {
  if (visit.possible.includes(right)) {
    send(Kind.ask, right)
    showHint(_("asked the owner for: {right}", { right: _(right) }))
  } else showHint(describeRefusal(right))
}

function reportRefusals(unanswered: Right[]): void {
  // A right that the owner has allowed may still wait for the dialog of their desktop.
  const waiting = [...new Set([...unanswered, ...asked.filter((right) => refusals[right])])]
  const refused = asked.filter((right) => !waiting.includes(right) && !may(right))
  if (refused.length) showHint(_("the owner declined your request: {rights}", { rights: namesOf(refused) }))
  asked = waiting
}

function describeSuspension({ suspended, missing }: Rights): string {
  if (suspended !== undefined) return received(suspended)
  return missing ? _("there is no video: {reason}", { reason: received(missing) }) : ""
}

function onRights(rights: Rights): void {
  update({
    allowed: rights.allowed,
    possible: rights.possible ?? [],
    suspended: describeSuspension(rights),
    isGap: Boolean(rights.missing) && !rights.paused,
  })
  refusals = rights.refused ?? {}
  const description = describeRights(Boolean(rights.owner_active))
  if (description !== described) setStatus(description)
  described = description
  if (!visit.suspended) reportRefusals(rights.asked ?? [])
  canvas.style.visibility = rights.paused ? "hidden" : ""
  setText("recorded", rights.missing ? _("not recorded") : _("recorded"))
  byId("recorded").classList.toggle("off", Boolean(rights.missing))
}

function showButtons(): void {
  const canAsk = !visit.isOver && !visit.isObserver && !visit.suspended
  for (const [id, right] of Object.entries(ASK_BUTTONS))
    setVisible(id, canAsk && !may(right) && visit.possible.includes(right))
}

export function setUpRights(): void {
  on("rights", onRights)
  on("changed", showButtons)
  on("admitted", () => {
    described = ""
    setStatus(describeRights(false))
    setVisible("recorded", true)
  })
  on("ended", () => setVisible("recorded", false))
  for (const [id, right] of Object.entries(ASK_BUTTONS)) onClick(id, () => requestRight(right))
}
