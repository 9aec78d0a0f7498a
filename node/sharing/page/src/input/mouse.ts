// Sends the guest's mouse buttons, movements and wheel.

import { noteButton } from "../clipboard/source.ts"
import { canvas } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { desktopPosition } from "../video/view.ts"
import { may, visit } from "../visit/state.ts"
import { act, movePointer, position, turnWheel } from "./actions.ts"
import { sequence } from "./delivery.ts"
import { focusKeyboard } from "./focus.ts"
import { heldModifiers, releaseLatched, tap, withLatched } from "./modifiers.ts"

/** For a browser's left, middle, right, back and forward buttons: X's number, and the bit in `event.buttons`. */
const BUTTONS = [
  { number: 1, bit: 1 },
  { number: 2, bit: 4 },
  { number: 3, bit: 2 },
  { number: 8, bit: 8 },
  { number: 9, bit: 16 },
]
/** One step of the wheel in pixels, lines and pages. */
const STEP_SIZES = [100, 3, 1]
const DRAG_PX = 5
const HISTORY_GUARD = "lucid"

/** The buttons that are down, and where they were pressed. */
const pressed = new Map<number, [number, number]>()

export const isAnyPressed = (): boolean => pressed.size > 0

/** Press or release a button by its X number. */
export function press(button: number, isDown: boolean, held = "", at?: number): void {
  if (!isDown && !pressed.delete(button)) return
  if (isDown) pressed.set(button, position)
  tap.key = ""
  noteButton(button)
  act(["b", button, isDown, withLatched(held)], at)
  if (!isDown) releaseLatched()
}

export function releaseButtons(): void {
  for (const button of pressed.keys()) press(button, false)
}

/** Release the buttons. If the pointer has moved since, the desktop cancels the drag instead of dropping it halfway. */
export function cancelDrag(): void {
  const hasMoved = [...pressed.values()].some(([x, y]) => Math.hypot(x - position[0], y - position[1]) > DRAG_PX)
  if (hasMoved && may("mouse")) sequence.interrupt(_("your drag was interrupted"))
  releaseButtons()
}

/** Handle any pointer event of a mouse or pen. A second button press arrives as a `pointermove` event. */
export function onMouse(event: PointerEvent): void {
  if (event.type === "pointercancel") {
    cancelDrag()
    return
  }
  movePointer(desktopPosition([event.clientX, event.clientY]))
  const button = BUTTONS[event.button]
  const isDown = Boolean(event.buttons & (button?.bit ?? 0))
  if (button && isDown !== pressed.has(button.number))
    press(button.number, isDown, heldModifiers(event), event.timeStamp)
  if (event.type === "pointerdown") focusKeyboard()
}

function onWheel(event: WheelEvent): void {
  const step = STEP_SIZES[event.deltaMode] ?? 1
  tap.key = ""
  movePointer(desktopPosition([event.clientX, event.clientY]))
  turnWheel(event.deltaX / step, event.deltaY / step, withLatched(heldModifiers(event)))
  event.preventDefault()
}

/** Firefox lets no page cancel the mouse's Back button, so it gets an entry of this page to go back from. */
function guardHistory(): void {
  if (visit.isAdmitted && history.state !== HISTORY_GUARD && canvas.matches(":hover"))
    history.pushState(HISTORY_GUARD, "") // this also leaves nothing for the Forward button
}

export function setUpMouse(): void {
  canvas.addEventListener("mousemove", guardHistory)
  addEventListener("popstate", guardHistory)
  canvas.addEventListener("wheel", onWheel, { passive: false })
  for (const type of ["contextmenu", "auxclick"]) canvas.addEventListener(type, (event) => event.preventDefault())
  addEventListener("blur", () => {
    tap.key = ""
    cancelDrag()
  })
}
