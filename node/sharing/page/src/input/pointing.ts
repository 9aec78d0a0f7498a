// Shows the owner where a guest without the mouse points.

import { canvas } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { showHint } from "../notices.ts"
import { desktopPosition } from "../video/view.ts"
import { sendJson } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { may, offers, on, visit } from "../visit/state.ts"

const TICK_MS = 100
/** The pointer stays this long after it has left the picture, so that a tap can be seen. */
const LINGER_MS = 1000

let position: { x: number; y: number } | null = null
/** The position that the desktop has, as JSON. */
let sent = "null"
let lingering = 0
let hasExplained = false

const canPoint = (): boolean =>
  offers("point") && visit.isAdmitted && !visit.isOver && !visit.suspended && !may("mouse")

function onMove(event: PointerEvent): void {
  if (!canPoint()) return
  clearTimeout(lingering)
  const [x, y] = desktopPosition([event.clientX, event.clientY])
  position = { x, y }
  if (!hasExplained) showHint(_("you do not have the mouse, but the owner sees where you point"))
  hasExplained = true
}

function onLeave(): void {
  clearTimeout(lingering)
  lingering = setTimeout(() => {
    position = null
  }, LINGER_MS)
}

function sendPosition(): void {
  if (!canPoint()) position = null
  if (sent !== JSON.stringify(position)) sendJson(Kind.point, position)
  sent = JSON.stringify(position)
}

export function setUpPointing(): void {
  for (const type of ["pointerdown", "pointermove"] as const) canvas.addEventListener(type, onMove)
  canvas.addEventListener("pointerleave", onLeave)
  on("changed", () => canvas.classList.toggle("pointing", canPoint()))
  on("closed", () => {
    sent = "null"
  })
  setInterval(sendPosition, TICK_MS)
}
