// The guest's rights and the recording indicator in the toolbar.
import { byId, canvas, onClick, setText, setVisible } from "../dom.ts"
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

function describeRights(isOwnerActive: boolean): string {
  if (visit.suspended) return visit.suspended
  if (visit.isObserver) return "view only: you are an observer"
  if (isOwnerActive) return "the owner is using the desktop: your input waits"
  if (visit.allowed.length) return `you may use: ${visit.allowed.join(", ")}`
  return isPossible("keyboard") || isPossible("mouse") ? "view only; you can ask for more rights" : "view only"
}

/** Say why the owner cannot grant a right in this session. */
export function describeRefusal(right: Right): string {
  if (refusals[right]) return `${right} cannot be allowed, because ${refusals[right]}`
  return `the policy of this session never allows${right === "paste" ? " pasting" : `: ${right}`}`
}

/** Ask the owner for a right, unless the policy or the desktop rules it out. */
export function requestRight(right: Right): void {
  if (visit.possible.includes(right)) {
    send(Kind.ask, right)
    showHint(`asked the owner for: ${right}`)
  } else showHint(describeRefusal(right))
}

function reportRefusals(unanswered: Right[]): void {
  // A right that the owner has allowed may still wait for the dialog of their desktop.
  const waiting = [...new Set([...unanswered, ...asked.filter((right) => refusals[right])])]
  const refused = asked.filter((right) => !waiting.includes(right) && !may(right))
  if (refused.length) showHint(`the owner declined your request: ${refused.join(", ")}`)
  asked = waiting
}

function onRights(rights: Rights): void {
  update({
    allowed: rights.allowed,
    possible: rights.possible ?? [],
    suspended: rights.suspended ?? (rights.missing ? `there is no video: ${rights.missing}` : ""),
    isGap: Boolean(rights.missing) && !rights.paused,
  })
  refusals = rights.refused ?? {}
  const description = describeRights(Boolean(rights.owner_active))
  if (description !== described) setStatus(description)
  described = description
  if (!visit.suspended) reportRefusals(rights.asked ?? [])
  canvas.style.visibility = rights.paused ? "hidden" : ""
  setText("recorded", rights.missing ? "not recorded" : "recorded")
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
