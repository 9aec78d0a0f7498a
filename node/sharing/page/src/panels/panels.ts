// Opens one panel at a time. It takes room from the picture instead of covering it, so frames stay fully visible.
import { byId, keyboardField, setEnabled, setVisible } from "../dom.ts"
import { releaseLatched } from "../input/modifiers.ts"
import { isPossible, may, offers, on, visit } from "../visit/state.ts"

const canTransfer = (): boolean => !visit.isObserver && !visit.isOver && !visit.isWaiting

/** For each panel: its button in the toolbar, and whether it is of use now. */
const PANELS = {
  "keys-panel": { button: "keys", isAvailable: () => may("keyboard") },
  "clipboard-panel": {
    button: "clipboard-open",
    isAvailable: () => canTransfer() && (isPossible("paste") || isPossible("copy")),
  },
  folder: { button: "files", isAvailable: canTransfer },
  "chat-panel": { button: "chat", isAvailable: () => offers("chat") && !visit.isWaiting },
  "session-panel": { button: "session", isAvailable: () => true },
}
type Panel = keyof typeof PANELS

const names = Object.keys(PANELS) as Panel[]
let current: Panel | null = null

export const isOpen = (panel: Panel): boolean => current === panel

/** Open a panel in place of the current one, or close that. */
export function openPanel(panel: Panel | null): void {
  current = panel
  if (panel !== "keys-panel") releaseLatched()
  document.body.classList.toggle("with-keys", panel === "keys-panel")
  setVisible("panels", panel !== null)
  for (const name of names) {
    setVisible(name, name === panel)
    byId(PANELS[name].button).setAttribute("aria-expanded", String(name === panel))
  }
}

/** A button is disabled instead of hidden, so that the others stay in place. */
function enableButtons(): void {
  for (const name of names) setEnabled(PANELS[name].button, PANELS[name].isAvailable())
}

/** Close the panel when a key leads back to the desktop, if it covers the picture as it does in a low window. */
function uncoverOnReturn(event: KeyboardEvent): void {
  const hasReturned = event.target !== keyboardField && document.activeElement === keyboardField
  if (hasReturned && getComputedStyle(byId("panels")).position === "absolute") openPanel(null)
}

export function setUpPanels(): void {
  document.addEventListener("keydown", uncoverOnReturn) // after the listener that moves the focus
  for (const name of names)
    byId(PANELS[name].button).addEventListener("click", (event) => {
      openPanel(isOpen(name) ? null : name)
      if (isOpen(name) && !event.detail) byId(name).focus() // opened with a key
    })
  byId("panel-close").addEventListener("click", (event) => {
    if (current && !event.detail) byId(PANELS[current].button).focus()
    openPanel(null)
  })
  on("changed", enableButtons)
  on("ended", () => openPanel(null))
}
