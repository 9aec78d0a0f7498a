// The modifier keys: those that the guest holds, and those latched in the Keys panel because Tor Browser hides Alt.
import { element, keyboardField, setVisible } from "../dom.ts"
import { recall, remember } from "../storage.ts"
import { usesTouch } from "./focus.ts"

const LETTERS = ["c", "a", "s", "m"]
export const IS_APPLE = /Mac|iPhone|iPad/.test(navigator.platform)

const commandToggle = element("command", HTMLInputElement)
const latchButtons = [...document.querySelectorAll<HTMLElement>("[data-modifier]")]
const latched = new Set<string>()

/** The modifier that is down, as long as nothing else has happened. Alt, Shift and Super do something on their own. */
export const tap = { key: "" }

export const isAnyLatched = (): boolean => latched.size > 0
export const isCommandCtrl = (): boolean => IS_APPLE && commandToggle.checked

/** Return the modifiers that are down during an event, as the protocol's letters. */
export function heldModifiers(event: MouseEvent | KeyboardEvent): string {
  const isCommand = event.metaKey && isCommandCtrl()
  const isDown = [event.ctrlKey || isCommand, event.altKey, event.shiftKey, event.metaKey && !isCommand]
  return LETTERS.filter((_, at) => isDown[at]).join("")
}

/** Add the latched modifiers to those that are held. */
export function withLatched(held: string): string {
  return LETTERS.filter((letter) => held.includes(letter) || latched.has(letter)).join("")
}

export function releaseLatched(): void {
  latched.clear()
  show()
}

function show(): void {
  // An input method does not know of the latch, and would compose the letter of a shortcut. It ignores a read-only
  // field, but so does a phone's keyboard.
  const awaitsShortcut = !usesTouch() && [...latched].some((letter) => letter !== "s")
  if (keyboardField.readOnly !== awaitsShortcut) keyboardField.readOnly = awaitsShortcut
  for (const button of latchButtons)
    button.setAttribute("aria-pressed", String(latched.has(button.dataset.modifier ?? "")))
}

export function setUpModifiers(): void {
  setVisible("command-choice", IS_APPLE)
  commandToggle.checked = recall("command") !== "super"
  commandToggle.addEventListener("change", () => remember("command", commandToggle.checked ? "ctrl" : "super"))
  for (const button of latchButtons)
    button.addEventListener("click", () => {
      const letter = button.dataset.modifier ?? ""
      if (!latched.delete(letter)) latched.add(letter)
      show()
    })
}
