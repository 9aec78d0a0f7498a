// The three places for messages: the status line, a note in its place, and a card in place of the picture.

import { byId, onClick, setText, setVisible } from "./dom.ts"
import { capitalised, unmarked } from "./language/english-parts.ts"

const NOTE_MS = 20_000
const HINT_MS = 10_000
let noteTimer = 0
let hintTimer = 0
let status = ""

function showInStatusLine(message: string, isHint = false): void {
  clearTimeout(hintTimer)
  byId("messages").classList.toggle("hinting", isHint)
  setText("state", message)
  byId("state").title = unmarked(message)
}

/** Show the state of the visit, which stays until the next one. */
export function setStatus(message: string): void {
  status = message
  showInStatusLine(message)
}

/** Show the outcome of an action in place of the status or a note, for a few seconds. */
export function showHint(message: string): void {
  showInStatusLine(message, true)
  hintTimer = setTimeout(() => showInStatusLine(status), HINT_MS)
}

/** Show a note. One that stays must be dismissed by the guest. */
export function notify(message: string, stays = false): void {
  byId("messages").classList.toggle("hinting", false)
  setText("note-text", message)
  setVisible("note", true)
  clearTimeout(noteTimer)
  if (!stays) noteTimer = setTimeout(dismissNote, NOTE_MS)
}

export const isNoteShown = (message: string): boolean =>
  !byId("note").hidden && byId("note-text").textContent === unmarked(message)

export function dismissNote(): void {
  setVisible("note", false)
}

/** Make a sentence of a message that is in lower case without a final period, as those of the desktop are. */
export function asSentence(message: string): string {
  return capitalised(message) + (/[^.]$/.test(unmarked(message)) ? "." : "")
}

export function showCard(title: string, message: string): void {
  setText("card-title", title)
  setText("card-text", asSentence(message))
  setVisible("card", true)
}

export function hideCard(): void {
  setVisible("card", false)
}

export function setUpNotices(): void {
  onClick("note", dismissNote)
}
