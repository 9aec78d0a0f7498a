// Sends the guest's keys. Characters arrive as `input` events, from any keyboard, dead key or input method. Other keys
// are sent as strokes.
import { finishPaste, startPaste } from "../clipboard/paste.ts"
import { noteShortcut } from "../clipboard/source.ts"
import { keyboardField } from "../dom.ts"
import { notify } from "../notices.ts"
import { act } from "./actions.ts"
import { focusKeyboard, isForDesktop } from "./focus.ts"
import { heldModifiers, IS_APPLE, isAnyLatched, isCommandCtrl, releaseLatched, tap, withLatched } from "./modifiers.ts"

/** Phone keyboards report no Backspace key, so they need something to delete. */
const PLACEHOLDER = "\u200b"
const IGNORED_KEYS = [
  ...["Dead", "Process", "Unidentified", "Compose", "Shift", "Control", "Alt", "Meta", "OS", "Super", "Hyper"],
  ...["AltGraph", "CapsLock", "NumLock", "ScrollLock", "GroupNext", "GroupPrevious", "GroupFirst", "GroupLast"],
  "ModeChange",
]
/** The modifiers that do something on their own. */
const TAPS: Record<string, string> = { Meta: "Super_L", OS: "Super_L", Super: "Super_L", Alt: "Alt_L" }
const US_SYMBOLS: Record<string, string> = {
  Backquote: "`~",
  Minus: "-_",
  Equal: "=+",
  BracketLeft: "[{",
  BracketRight: "]}",
  Backslash: "\\|",
  Semicolon: ";:",
  Quote: "'\"",
  Comma: ",<",
  Period: ".>",
  Slash: "/?",
}

const HIDDEN_ALT = "That key was not sent. Tor Browser hides Alt from pages, so press Alt in the Keys panel first."

/** The character whose key is down, until its text arrives. With Alt, Tor Browser reports the plain key and no text. */
let awaited = ""
let hasExplainedAlt = false

const typedText = (): string => keyboardField.value.replaceAll(PLACEHOLDER, "")
const isCharacter = (key: string): boolean => [...key].length === 1

/** Send the text that an input method is still composing, so that the guest's next action does not overtake it. */
export function commitComposition(): void {
  if (!typedText()) return
  focusKeyboard() // an input method commits when its field loses the focus
  sendTyped()
}

/** Send a key with the given and the latched modifiers. */
export function stroke(key: string, held = ""): void {
  const modifiers = withLatched(held)
  releaseLatched()
  commitComposition()
  noteShortcut(key, modifiers)
  act(["k", key, modifiers])
}

function typesText(event: KeyboardEvent): boolean {
  const { key, ctrlKey, altKey, metaKey } = event
  if (!isCharacter(key) || metaKey) return false
  if (event.getModifierState("AltGraph") && ctrlKey === altKey) return true // Windows may report AltGr as Ctrl and Alt
  return !ctrlKey && (!altKey || IS_APPLE) // Apple's Option key is its AltGr
}

/** Name a shortcut's key. Programs know shortcuts by Latin letters, and Caps Lock is no part of them. */
function shortcutKey({ key, code, shiftKey }: KeyboardEvent): string {
  if (!isCharacter(key)) return key
  const isForeign = /[\p{L}\p{M}]/u.test(key) && !/\p{Script=Latin}/u.test(key)
  const latin = isForeign ? (code.match(/^(?:Key|Digit)(.)$/)?.[1] ?? US_SYMBOLS[code]?.[Number(shiftKey)]) : key
  return [...(latin ?? key).toLowerCase()][0] ?? key
}

function onKeyDown(event: KeyboardEvent): void {
  if (!isForDesktop(event)) return
  const held = heldModifiers(event)
  finishPaste()
  const isCommand = event.key === "Meta" && isCommandCtrl()
  const isAlone = event.key in TAPS && !isCommand && held.replace(event.key === "Alt" ? "a" : "m", "") === ""
  tap.key = isAlone && (tap.key || !event.repeat) ? event.key : ""
  if (event.isComposing || IGNORED_KEYS.includes(event.key)) return
  awaited = typesText(event) && !isAnyLatched() ? event.key : ""
  if (awaited) return
  const key = shortcutKey(event)
  if (!isAnyLatched() && startPaste(key, held)) return // the browser's `paste` event follows
  event.preventDefault()
  // Cmd+C only ever means "copy". So does Ctrl+Insert, whereas Ctrl+C would interrupt the program in a terminal.
  const isCommandCopy = key === "c" && withLatched(held) === "c" && event.metaKey && !event.ctrlKey
  stroke(isCommandCopy ? "Insert" : key, held)
}

function onKeyUp(event: KeyboardEvent): void {
  finishPaste()
  if (event.key === awaited && !hasExplainedAlt) {
    hasExplainedAlt = true
    notify(HIDDEN_ALT)
  }
  const tapped = event.key === tap.key && TAPS[tap.key]
  if (tapped) {
    event.preventDefault() // Alt would move the focus to the browser's menu
    act(["k", tapped, ""])
  }
  tap.key = ""
}

function onText(event: Event): void {
  awaited = ""
  if (!(event instanceof InputEvent && event.isComposing)) sendTyped()
  else if (isAnyLatched())
    setTimeout(commitComposition, 0) // a phone composes even the letter of a shortcut
  else showComposition()
}

/** Show the field while it holds unfinished text. An input method puts its candidates next to it. */
function showComposition(): void {
  keyboardField.className = typedText() ? "composition overlay" : "offstage"
}

function sendTyped(): void {
  const typed = typedText()
  const isDeleted = !keyboardField.value
  keyboardField.value = PLACEHOLDER
  showComposition()
  if (isCharacter(typed) && isAnyLatched())
    stroke(typed) // an on-screen keyboard reports no keys
  else if (typed) act(["t", typed])
  else if (isDeleted) stroke("Backspace")
}

export function setUpKeyboard(): void {
  keyboardField.value = PLACEHOLDER
  document.addEventListener("keydown", onKeyDown, true)
  keyboardField.addEventListener("keyup", onKeyUp)
  for (const type of ["input", "compositionend"]) keyboardField.addEventListener(type, onText)
  keyboardField.addEventListener("drop", (event) => event.preventDefault())
}
