// Sends the guest's mouse buttons, movements and wheel.
import { noteButton } from "../clipboard/source.ts"
import { canvas } from "../dom.ts"
import { desktopPosition } from "../video/view.ts"
import { act, movePointer, turnWheel } from "./actions.ts"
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

const pressed = new Set<number>()

export const isAnyPressed = (): boolean => pressed.size > 0

/** Press or release a button by its X number. */
export function press(button: number, isDown: boolean, held = ""): void {
  if (!isDown && !pressed.delete(button)) return
  if (isDown) pressed.add(button)
  tap.key = ""
  noteButton(button)
  act(["b", button, isDown, withLatched(held)])
  if (!isDown) releaseLatched()
}

export function releaseButtons(): void {
  for (const button of pressed) press(button, false)
}

/** Handle any pointer event of a mouse or pen. A second button press arrives as a `pointermove` event. */
export function onMouse(event: PointerEvent): void {
  movePointer(desktopPosition([event.clientX, event.clientY]))
  const button = BUTTONS[event.button]
  const isDown = Boolean(event.buttons & (button?.bit ?? 0))
  if (button && isDown !== pressed.has(button.number)) press(button.number, isDown, heldModifiers(event))
  if (event.type === "pointerdown") focusKeyboard()
}

function onWheel(event: WheelEvent): void {
  const step = STEP_SIZES[event.deltaMode] ?? 1
  tap.key = ""
  turnWheel(event.deltaX / step, event.deltaY / step, withLatched(heldModifiers(event)))
  event.preventDefault()
}

export function setUpMouse(): void {
  canvas.addEventListener("wheel", onWheel, { passive: false })
  for (const type of ["contextmenu", "auxclick"]) canvas.addEventListener(type, (event) => event.preventDefault())
  addEventListener("blur", () => {
    tap.key = ""
    releaseButtons()
  })
}
