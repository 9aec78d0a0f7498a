// The text in the keyboard field. An input method works on that field from another process, so any change to its value
// or its style can hit a composition that the page has not heard of yet, and lose letters. The page therefore only
// reads the field, sends the difference from what it has sent, and empties it after a long rest.

import { keyboardField, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { sequence } from "./delivery.ts"
import { usesTouch } from "./focus.ts"

/** Phone keyboards report no Backspace key, so they need something to delete. */
const PLACEHOLDER = "\u200b"
const REST_MS = 15_000

/** A number of Backspace keys, followed by text. */
export interface TextChange {
  erased: number
  typed: string
}

/** The field's characters that the desktop has been sent. */
let sent: string[] = []
/** How many of them precede a key or a click, and so may no longer be before the desktop's cursor. */
let settled = 0
let restTimer = 0

const characters = (): string[] => [...keyboardField.value.replaceAll(PLACEHOLDER, "")]

function pendingChange(): TextChange {
  const now = characters()
  const different = sent.findIndex((character, at) => character !== now[at])
  const kept = different < 0 ? sent.length : different
  return { erased: sent.length - kept, typed: now.slice(kept).join("") }
}

export const hasUnsentText = (): boolean => pendingChange().typed !== ""

/** Show the unfinished text in a box of its own. The field lies behind it, so candidates appear next to it. */
export function showComposition(): void {
  setText("composition", pendingChange().typed)
  setVisible("composition", hasUnsentText())
}

export function emptyField(): void {
  keyboardField.value = PLACEHOLDER
  sent = []
  settled = 0
}

/** Note that the guest is typing, which puts off emptying the field. */
export function postponeEmptying(): void {
  clearTimeout(restTimer)
  restTimer = setTimeout(() => sent.length && !hasUnsentText() && emptyField(), REST_MS)
}

/** Note that a key or a click follows the text so far. */
export function settleText(): void {
  settled = sent.length
}

/** Return what the guest has typed since the last call. Call it only between compositions. */
export function takeChange(): TextChange {
  const isPlaceholderDeleted = !keyboardField.value && !sent.length
  const change = pendingChange()
  const isMisplaced = sent.length - change.erased < settled
  sent = characters()
  // A phone's keyboard would compose earlier words again.
  if (usesTouch() || !keyboardField.value) emptyField()
  showComposition()
  if (!isMisplaced) return isPlaceholderDeleted ? { erased: 1, typed: "" } : change
  settleText()
  sequence.interrupt(_("your input method changed text that may no longer be before the cursor"))
  return { erased: 0, typed: "" }
}
