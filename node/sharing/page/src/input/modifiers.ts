// The modifier keys: those that the guest holds, and those latched in the Keys panel because Tor Browser hides Alt.

const LETTERS = ["c", "a", "s", "m"]

const latchButtons = [...document.querySelectorAll<HTMLElement>("[data-modifier]")]
const latched = new Set<string>()

/** The modifier that is down, as long as nothing else has happened. Alt and Super do something on their own. */
export const tap = { key: "" }

export const isAnyLatched = (): boolean => latched.size > 0

/** Return the modifiers that are down during an event, as the protocol's letters. */
export function heldModifiers(event: MouseEvent | KeyboardEvent): string {
  const isDown = [event.ctrlKey, event.altKey, event.shiftKey, event.metaKey]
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
  for (const button of latchButtons)
    button.setAttribute("aria-pressed", String(latched.has(button.dataset.modifier ?? "")))
}

export function setUpModifiers(): void {
  for (const button of latchButtons)
    button.addEventListener("click", () => {
      const letter = button.dataset.modifier ?? ""
      if (!latched.delete(letter)) latched.add(letter)
      show()
    })
}
