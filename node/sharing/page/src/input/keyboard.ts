// Sends the guest's keys. Characters arrive as `input` events, from any keyboard, dead key or input method. Other keys
// are sent as strokes.

import { finishPaste, startPaste } from "../clipboard/paste.ts"
import { noteShortcut } from "../clipboard/source.ts"
import { keyboardField } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { notify, showHint } from "../notices.ts"
import { act } from "./actions.ts"
import { sequence } from "./delivery.ts"
import { focusKeyboard, isForDesktop, usesTouch } from "./focus.ts"
import { divertKoreanText } from "./korean-in-firefox.ts"
import { heldModifiers, IS_APPLE, isAnyLatched, isCommandCtrl, releaseLatched, tap, withLatched } from "./modifiers.ts"
import type { TextChange } from "./typed-text.ts"
import { emptyField, hasUnsentText, postponeEmptying, settleText, showComposition, takeChange } from "./typed-text.ts"

/** Keys that only change what other keys type, and those that an input method has taken. */
const SILENT_KEYS = [
  ...["Dead", "Process", "Compose", "Shift", "Control", "Alt", "Meta", "OS", "Super", "Hyper", "Fn", "FnLock"],
  ...["AltGraph", "CapsLock", "NumLock", "ScrollLock", "Symbol", "SymbolLock", "ModeChange"],
  ...["GroupNext", "GroupPrevious", "GroupFirst", "GroupLast"],
]
/** Keys that the guest means for their own computer. The desktop stops the input at any other that it does not know. */
const LOCAL_KEY = /^(Audio|Brightness|Browser|Eject|Hibernate|Launch|LogOff|Media|Microphone|Power|Standby|WakeUp)/
/** The `keyCode` of a key that an input method or a phone's keyboard turns into text. */
const PROCESSED = 229
/** Firefox has no names for the Korean keys, but reports where they are. */
const UNNAMED_KEYS: Record<string, string> = { Lang1: "HangulMode", Lang2: "HanjaMode" }
/** The modifiers that do something on their own, with their letters. Shift switches Chinese input methods. */
const TAPS: Record<string, [key: string, letter: string]> = {
  Meta: ["Super_L", "m"],
  OS: ["Super_L", "m"],
  Super: ["Super_L", "m"],
  Alt: ["Alt_L", "a"],
  Shift: ["Shift_L", "s"],
}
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

const HIDDEN_ALT = _("That key was not sent. Tor Browser hides Alt from pages, so press Alt in the Keys panel first.")
const UNSHIFTED = _("Shift in the Keys panel does not act on your input method. Hold the Shift key instead.")
const UNNAMED = _("your browser did not say which key you pressed; look for it in the Keys panel")

/** The character whose key is down, until its text arrives. With Alt, Tor Browser reports the plain key and no text. */
let awaited = ""
let hasExplainedAlt = false

const isCharacter = (key: string): boolean => [...key].length === 1

/** Send the text that an input method is still composing, so that the guest's next action does not overtake it. */
export function commitComposition(): void {
  if (hasUnsentText()) {
    focusKeyboard() // an input method commits when its field loses the focus
    sendTyped()
  }
  settleText()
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
  if (key === " " && event.shiftKey) return false // it switches Korean input methods, and is a space elsewhere
  if (event.getModifierState("AltGraph") && ctrlKey === altKey) return true // Windows may report AltGr as Ctrl and Alt
  return !ctrlKey && (!altKey || IS_APPLE) // Apple's Option key is its AltGr
}

/** Name a shortcut's key. Programs know shortcuts by Latin letters, and Caps Lock is no part of them. */
function shortcutKey({ key, code, shiftKey }: KeyboardEvent): string {
  if (!isCharacter(key)) return (key === "Unidentified" && UNNAMED_KEYS[code]) || key
  const isForeign = /[\p{L}\p{M}]/u.test(key) && !/\p{Script=Latin}/u.test(key)
  const latin = isForeign ? (code.match(/^(?:Key|Digit)(.)$/)?.[1] ?? US_SYMBOLS[code]?.[Number(shiftKey)]) : key
  return [...(latin ?? key).toLowerCase()][0] ?? key
}

/** Return whether a key is a modifier that has been pressed on its own. */
function isAlone(event: KeyboardEvent, held: string): boolean {
  const letter = TAPS[event.key]?.[1]
  const isCommand = event.key === "Meta" && isCommandCtrl()
  return letter !== undefined && !isCommand && !event.isComposing && held.replace(letter, "") === ""
}

function onKeyDown(event: KeyboardEvent): void {
  const wasTapping = tap.key !== ""
  tap.key = ""
  if (!isForDesktop(event)) return
  const held = heldModifiers(event)
  const key = shortcutKey(event)
  finishPaste()
  postponeEmptying()
  if (isAlone(event, held) && (wasTapping || !event.repeat)) tap.key = event.key
  if (event.isComposing || SILENT_KEYS.includes(key)) return
  if (key === "Unidentified") {
    // It may be a modifier, such as the fifth level of a layout, so it stops the input only if nothing follows it.
    if (event.keyCode !== PROCESSED) tap.key = key
    return
  }
  if (LOCAL_KEY.test(key)) {
    showHint(_("The key {key} was not sent. It acts on your own computer.", { key }))
    return
  }
  awaited = typesText(event) && !isAnyLatched() ? event.key : ""
  if (awaited) return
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
  const tapped = event.key === tap.key ? tap.key : ""
  tap.key = ""
  if (tapped === "Unidentified") sequence.interrupt(UNNAMED)
  const [key] = TAPS[tapped] ?? []
  if (key) {
    event.preventDefault() // Alt would move the focus to the browser's menu
    act(["k", key, ""])
  }
}

function noteText(): void {
  awaited = ""
  tap.key = ""
  postponeEmptying()
}

function onText(event: Event): void {
  noteText()
  if (!(event instanceof InputEvent && event.isComposing)) sendTyped()
  else if (isAnyLatched() && usesTouch())
    setTimeout(commitComposition, 0) // a phone composes even the letter of a shortcut
  else {
    if (isAnyLatched()) notify(UNSHIFTED)
    releaseLatched()
    showComposition()
  }
}

/** Send text that has not entered the field, so what is in the field no longer precedes the desktop's cursor. */
function onDivertedText(typed: string): void {
  noteText()
  sendTyped()
  settleText()
  send({ erased: 0, typed })
}

function sendTyped(): void {
  send(takeChange())
}

function send({ erased, typed }: TextChange): void {
  if (isAnyLatched() && (erased ? !typed : isCharacter(typed))) {
    stroke(typed || "Backspace") // an on-screen keyboard reports no keys
    return
  }
  for (let count = 0; count < erased; count++) act(["k", "Backspace", ""])
  if (typed) act(["t", typed])
}

export function setUpKeyboard(): void {
  emptyField()
  document.addEventListener("keydown", onKeyDown, true)
  keyboardField.addEventListener("keyup", onKeyUp)
  for (const type of ["input", "compositionend"]) keyboardField.addEventListener(type, onText)
  divertKoreanText(onDivertedText)
  keyboardField.addEventListener("drop", (event) => event.preventDefault())
}
