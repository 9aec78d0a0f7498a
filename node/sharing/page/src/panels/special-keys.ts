// The Keys panel: keys that a phone lacks, and shortcuts that the guest's own browser or desktop would intercept.

import { byId, create, keyboardField } from "../dom.ts"
import { commitComposition, stroke } from "../input/keyboard.ts"
import { _ } from "../language/catalogue.ts"

/** A button's label, the key that it sends, and the modifiers. */
type Key = [label: string, key: string, modifiers?: string]

const GROUPS: Record<string, Key[]> = {
  "plain-keys": [
    ["Esc", "Escape"],
    ["Tab", "Tab"],
    [_("Insert"), "Insert"],
    [_("Delete"), "Delete"],
    [_("Home"), "Home"],
    [_("End"), "End"],
    [_("PgUp"), "PageUp"],
    [_("PgDn"), "PageDown"],
    ["←", "ArrowLeft"],
    ["↑", "ArrowUp"],
    ["↓", "ArrowDown"],
    ["→", "ArrowRight"],
  ],
  "function-keys": Array.from({ length: 12 }, (_, at) => [`F${at + 1}`, `F${at + 1}`]),
  shortcuts: [
    [_("Ctrl+T"), "t", "c"],
    [_("Ctrl+W"), "w", "c"],
    [_("Ctrl+N"), "n", "c"],
    [_("Ctrl+Q"), "q", "c"],
    [_("Ctrl+Shift+T"), "t", "cs"],
    [_("Ctrl+Tab"), "Tab", "c"],
    ["Alt+Tab", "Tab", "a"],
    ["Alt+F4", "F4", "a"],
    ["Super", "Super_L"],
    [_("Menu"), "ContextMenu"],
    [_("Print Screen"), "Print"],
    [_("Ctrl+Alt+Delete"), "Delete", "ca"],
  ],
  "method-keys": [
    [_("Shift alone"), "Shift_L"],
    [_("Shift+Space"), " ", "s"],
    [_("Ctrl+Space"), " ", "c"],
    [_("Super+Space"), " ", "m"],
    ["Hangul", "HangulMode"],
    ["Hanja", "HanjaMode"],
    ["Zenkaku/Hankaku", "ZenkakuHankaku"],
    ["Henkan", "Convert"],
    ["Muhenkan", "NonConvert"],
  ],
}

/** Leave the focus in the typing field, without which a phone closes its keyboard. */
function keepKeyboard(event: MouseEvent): void {
  if (document.activeElement !== keyboardField) return
  event.preventDefault()
  commitComposition()
}

export function setUpSpecialKeys(): void {
  for (const id of ["keys", "keys-panel", "panel-close", "continue"])
    byId(id).addEventListener("mousedown", keepKeyboard)
  for (const [id, keys] of Object.entries(GROUPS))
    byId(id).append(...keys.map(([label, key, held]) => create("button", { onclick: () => stroke(key, held) }, label)))
}
