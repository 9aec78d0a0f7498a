// Decides who gets the keys. They belong to the desktop, unless a dialog is open, the guest is filling in a field of
// this page, or the guest has moved to the toolbar with Shift+F8.
import { byId, canvas, keyboardField, onClick, setVisible } from "../dom.ts"
import { may, on, visit } from "../visit/state.ts"

const FIELDS = "textarea:not(#text), input:not([type=file], [type=checkbox], [type=radio])"

let isTouched = matchMedia("(pointer: coarse)").matches
/** Whether the guest is operating this page with the keyboard. */
let isReleased = false

const isInField = (): boolean => Boolean(document.activeElement?.matches(FIELDS))
const isInDialog = (): boolean => Boolean(document.querySelector("dialog[open]"))

export const usesTouch = (): boolean => isTouched

/** Note whether the guest last used a finger. Taking the focus would then open the on-screen keyboard. */
export function setTouched(isTouch: boolean): void {
  isTouched = isTouch
  setVisible("type", isTouched && !keyboardField.disabled)
}

/** Give the keys to the desktop. */
export function focusKeyboard(): void {
  keyboardField.blur() // after a modal dialog, Chromium leaves the field focused but without a caret, and takes no text
  keyboardField.focus()
  keyboardField.setSelectionRange(keyboardField.value.length, keyboardField.value.length)
}

/** Leave a control of this page. On a touch screen, that must not open the on-screen keyboard. */
export function returnToDesktop(): void {
  isReleased = false
  if (!isTouched || document.activeElement === keyboardField) focusKeyboard()
}

function focusToolbar(): void {
  isReleased = true
  const controls = byId("toolbar").querySelectorAll<HTMLElement>("button:enabled, select")
  ;[...controls].find((control) => control.offsetParent)?.focus()
}

function reclaim(): void {
  if (!isReleased && !isInField() && !isInDialog()) focusKeyboard()
}

function reclaimSoon(): void {
  setTimeout(() => isTouched || reclaim(), 0)
}

/** Move the focus as a key demands, and return whether the key is to be sent to the desktop. */
export function isForDesktop(event: KeyboardEvent): boolean {
  if (isInDialog() || keyboardField.disabled) return false
  const isPlain = !event.ctrlKey && !event.altKey && !event.metaKey
  const isSwitch = isPlain && event.shiftKey && event.key === "F8"
  const isCaptured = event.target === keyboardField || !(isReleased || isInField())
  if (isCaptured && (isSwitch || (isPlain && event.key === "Tab" && !may("keyboard") && !visit.suspended))) {
    event.preventDefault()
    focusToolbar()
    if (isSwitch) byId("continue").focus() // if it is shown; no other key reaches it
    return false
  }
  if (isCaptured) {
    // The focus may still be elsewhere, for example on a list that was closed unchanged.
    if (event.target !== keyboardField) focusKeyboard()
    return true
  }
  if (isSwitch || (event.key === "Escape" && !event.isComposing)) {
    event.preventDefault()
    focusKeyboard()
  } else if (event.key === "Tab") isReleased = true
  return false
}

function onPageClick(event: MouseEvent): void {
  if (!(event.target instanceof Element) || event.target === canvas || event.target.closest("select")) return
  // A click that a key has caused has no count. Selected text stays selected, so that the guest can copy it.
  if (event.detail) isReleased = Boolean(event.target.closest("aside") && getSelection()?.toString())
  reclaimSoon()
}

export function setUpFocus(): void {
  document.addEventListener("click", onPageClick)
  // The keyboard field reports its typed text as a change just when another control takes the focus.
  for (const type of ["change", "close", "cancel"])
    document.addEventListener(type, (event) => event.target === keyboardField || reclaimSoon(), true)
  keyboardField.addEventListener("focus", () => {
    isReleased = false
  })
  keyboardField.addEventListener("blur", () =>
    setTimeout(() => {
      if (!isTouched && document.activeElement === document.body) reclaim()
    }, 0),
  )
  // A toolbar that scrolls would leave a control half out of view.
  byId("toolbar").addEventListener("focusin", ({ target }) => {
    if (isReleased && target instanceof Element) target.scrollIntoView({ block: "nearest", inline: "nearest" })
  })
  onClick("type", focusKeyboard) // opens a phone's on-screen keyboard
  on("admitted", () => {
    const isFirst = keyboardField.disabled
    keyboardField.disabled = false
    setTouched(isTouched)
    if (!isFirst) return
    isReleased = false
    reclaimSoon()
  })
  on("ended", () => {
    keyboardField.disabled = true
    setTouched(isTouched)
    byId("card").focus()
  })
}
