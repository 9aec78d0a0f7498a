// The three places for messages: the status line, a note in its place, and a card in place of the picture.
import { byId, onClick, setText, setVisible } from "./dom.ts"

const NOTE_MS = 20_000
const HINT_MS = 10_000
let noteTimer = 0
let hintTimer = 0
let status = ""

function showInStatusLine(message: string, isHint = false): void {
  clearTimeout(hintTimer)
  byId("messages").classList.toggle("hinting", isHint)
  setText("state", message)
  byId("state").title = message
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
  !byId("note").hidden && byId("note-text").textContent === message

export function dismissNote(): void {
  setVisible("note", false)
}

/** Show a card. Messages from the desktop are in lower case without a final period, so they are made a sentence. */
export function showCard(title: string, message: string): void {
  setText("card-title", title)
  setText("card-text", message.charAt(0).toUpperCase() + message.slice(1) + (/[^.]$/.test(message) ? "." : ""))
  setVisible("card", true)
}

export function hideCard(): void {
  setVisible("card", false)
}

export function setUpNotices(): void {
  onClick("note", dismissNote)
}
