// Routes the pointer events on the canvas to the mouse or the touch gestures.

import { finishPaste } from "../clipboard/paste.ts"
import { canvas } from "../dom.ts"
import { setTouched } from "./focus.ts"
import { commitComposition } from "./keyboard.ts"
import { onMouse } from "./mouse.ts"
import { onTouch } from "./touch.ts"

let capturedId = 0

function onPointer(event: PointerEvent): void {
  if (event.type === "pointerdown") {
    capturedId = event.pointerId
    canvas.setPointerCapture(capturedId)
    finishPaste()
    commitComposition()
  }
  event.preventDefault()
  const isTouch = event.pointerType === "touch"
  setTouched(isTouch)
  if (isTouch) onTouch(event)
  else onMouse(event)
}

export function setUpPointer(): void {
  for (const type of ["pointerdown", "pointermove", "pointerup", "pointercancel"] as const)
    canvas.addEventListener(type, onPointer)
  // Firefox misses the release of a button in a minimised window, and would give the canvas the next click anywhere.
  addEventListener("blur", () => canvas.hasPointerCapture(capturedId) && canvas.releasePointerCapture(capturedId))
}
