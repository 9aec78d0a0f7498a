// Routes the pointer events on the canvas to the mouse or the touch gestures.

import { finishPaste } from "../clipboard/paste.ts"
import { canvas } from "../dom.ts"
import { setTouched } from "./focus.ts"
import { commitComposition } from "./keyboard.ts"
import { onMouse } from "./mouse.ts"
import { onTouch } from "./touch.ts"

function onPointer(event: PointerEvent): void {
  if (event.type === "pointerdown") {
    canvas.setPointerCapture(event.pointerId)
    finishPaste()
    commitComposition()
  }
  event.preventDefault()
  const isTouch = event.pointerType === "touch"
  setTouched(isTouch)
  if (isTouch) onTouch(event)
  else onMouse(event)
}

/**
 * Firefox misses the release of a button in a minimised window, and would give the canvas the next click anywhere.
 * A capture can only be released while its pointer is in the window, so this waits for the pointer's return.
 */
function endStaleCapture({ buttons, pointerId }: PointerEvent): void {
  if (!buttons && canvas.hasPointerCapture(pointerId)) canvas.releasePointerCapture(pointerId)
}

export function setUpPointer(): void {
  for (const type of ["pointerdown", "pointermove", "pointerup", "pointercancel"] as const)
    canvas.addEventListener(type, onPointer)
  for (const type of ["pointerover", "pointermove"] as const) addEventListener(type, endStaleCapture)
}
