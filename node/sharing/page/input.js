// Sends the guest's mouse, touch and keyboard input to the desktop.
"use strict"
const text = $("text"), TICK_MS = 33, STEP_PX = 100, HOLD_MS = 500, STILL_PX = 10, FINGER_PX = 30, ZOOM_MAX = 6, STEPS_MAX = 20
const BUTTONS = [1, 2, 3, 8, 9] // X's numbers for a browser's left, middle, right, back and forward
let waiting = [], moved = null, wheel = [0, 0], wheelModifiers = "", pressed = new Set()

function flush() { // sends one message per tick, with mouse moves coalesced
  if (moved) waiting.unshift(moved)
  const steps = wheel.map(Math.trunc)
  if (steps.some(Boolean)) waiting.push(...wheelModifiers ? wheelButtons(steps) : [["w", ...steps]])
  if (waiting.length) send("I", JSON.stringify(waiting))
  waiting = []; moved = null; wheel = wheel.map((one, i) => one - steps[i])
}
function wheelButtons(steps) { // "w" has no modifiers, but every release of Lucid accepts the wheel as buttons 4 to 7
  const numbers = steps.flatMap((count, axis) => Array(Math.min(Math.abs(count), STEPS_MAX)).fill(4 + 2 * axis + (count > 0)))
  return numbers.flatMap(number => [true, false].map(isDown => ["b", number, isDown, wheelModifiers]))
}
function act(...done) { flush(); waiting.push(done); flush() }

function pointerPosition({clientX, clientY}) {
  const shown = canvas.getBoundingClientRect(), {x, y} = monitors[selectedMonitor - 1] ?? {x: 0, y: 0}
  const on = (at, from, size, pixels) => Math.max(0, Math.min(pixels - 1, Math.floor((at - from) * pixels / size)))
  return [
    "m",
    x + on(clientX, shown.left, shown.width, canvas.width),
    y + on(clientY, shown.top, shown.height, canvas.height)
  ]
}
const modifiers = event =>
  (event.ctrlKey ? "c" : "") + (event.altKey ? "a" : "") + (event.shiftKey ? "s" : "") + (event.metaKey ? "m" : "")

// ---------------------------------------------------------------- mouse

function press(number, isDown, event) {
  if (!isDown && !pressed.delete(number)) return
  if (isDown) pressed.add(number)
  tapped = ""
  noteButton(number)
  act("b", number, isDown, event ? modifiers(event) : "")
}
function releaseButtons() { for (const number of pressed) press(number, false) }

function onMouse(event) { // a second button press arrives as a pointermove event
  moved = pointerPosition(event)
  const number = BUTTONS[event.button], isDown = Boolean(event.buttons & [1, 4, 2, 8, 16][event.button])
  if (number && isDown !== pressed.has(number)) press(number, isDown, event)
}

function scrollWheel(x, y, held = "") {
  if (held !== wheelModifiers) {
    flush()
    wheel = [0, 0]
  }
  wheelModifiers = held
  wheel = [wheel[0] + y, wheel[1] + x]
}
canvas.onwheel = event => { // a touchpad reports many fractions of a step
  const step = [STEP_PX, 3, 1][event.deltaMode]
  tapped = ""
  scrollWheel(event.deltaX / step, event.deltaY / step, modifiers(event))
  event.preventDefault()
}
canvas.oncontextmenu = canvas.onauxclick = event => event.preventDefault()
addEventListener("blur", () => {
  tapped = ""
  releaseButtons()
})
setInterval(flush, TICK_MS)

// ---------------------------------------------------------------- touch
// One finger: a tap clicks, a long press right-clicks, and a drag holds the left button. Two fingers scroll or zoom.

const fingers = new Map() // the start and current position of each finger
let first = null, hold = 0, zoom = 1, shift = [0, 0], isTouched = false, gesture = ""

const at = event => [event.clientX, event.clientY]
const minus = ([x, y], [a, b]) => [x - a, y - b]
const middle = ([a, b]) => [(a[0] + b[0]) / 2, (a[1] + b[1]) / 2]

function detectGesture() { // two fingers move in the same direction or apart; one of them may be still
  const [a, b] = [...fingers.values()].map(one => minus(one.now, one.from))
  const [shorter, longer] = [Math.hypot(...a), Math.hypot(...b)].sort((one, other) => one - other)
  if (shorter > STILL_PX) return a[0] * b[0] + a[1] * b[1] > 0 ? "scroll" : "zoom"
  return longer > 4 * STILL_PX ? "zoom" : ""
}

function zoomBy(by, [x, y]) { // keeps the point under the fingers in place
  const next = Math.max(1, Math.min(ZOOM_MAX, zoom * by)), {left, top, width, height} = canvas.getBoundingClientRect()
  const centre = [left + width / 2, top + height / 2], grown = next / zoom, before = zoom
  shift = next === 1 ? [0, 0] : [shift[0] + (x - centre[0]) * (1 - grown), shift[1] + (y - centre[1]) * (1 - grown)]
  zoom = next
  const room = [width / before, height / before].map(side => side * (zoom - 1) / 2)
  shift = shift.map((one, i) => Math.max(-room[i], Math.min(room[i], one)))
  canvas.style.transform = `translate(${shift[0]}px, ${shift[1]}px) scale(${zoom})`
}

function onTwoFingers(before, now) {
  gesture ||= detectGesture()
  const [x, y] = minus(middle(now), middle(before))
  if (gesture === "zoom") zoomBy(Math.hypot(...minus(...now)) / Math.hypot(...minus(...before)), middle(now))
  else if (gesture && zoom === 1) scrollWheel(-x / FINGER_PX, -y / FINGER_PX)
  else if (gesture) {
    shift = [shift[0] + x, shift[1] + y]
    zoomBy(1, middle(now))
  }
}

function onOneFinger(event) {
  const isDrag = Math.hypot(...minus(at(event), at(first))) > STILL_PX
  if (!pressed.size && (isDrag || event.type === "pointerup")) {
    clearTimeout(hold)
    moved = pointerPosition(first)
    press(1, true)
  }
  if (pressed.size) moved = pointerPosition(event)
}

function onTouch(event) {
  const places = () => [...fingers.values()].slice(0, 2).map(finger => finger.now), before = places()
  if (event.type === "pointerdown") {
    fingers.set(event.pointerId, {from: at(event), now: at(event)})
    clearTimeout(hold)
    releaseButtons()
    first = fingers.size === 1 ? event : null
    gesture = ""
    if (first) hold = setTimeout(() => { moved = pointerPosition(first); press(3, true); releaseButtons(); first = null }, HOLD_MS)
    return
  }
  if (!fingers.has(event.pointerId)) return
  fingers.get(event.pointerId).now = at(event)
  if (fingers.size > 1) onTwoFingers(before, places())
  else if (first) onOneFinger(event)
  if (event.type === "pointermove") return
  clearTimeout(hold)
  releaseButtons()
  fingers.delete(event.pointerId)
}

for (const type of ["pointerdown", "pointermove", "pointerup", "pointercancel"])
  canvas.addEventListener(type, event => {
    if (type === "pointerdown") canvas.setPointerCapture(event.pointerId)
    event.preventDefault()
    isTouched = event.pointerType === "touch"
    $("type").hidden = !isTouched
    if (isTouched) onTouch(event)
    else {
      onMouse(event)
      if (type === "pointerdown") focusKeyboard()
    }
  })

// ---------------------------------------------------------------- keyboard
// Characters arrive as `input` events, from any keyboard, dead key or input method. Other keys are sent as strokes.

const PLACEHOLDER = "\u200b" // phone keyboards report no Backspace key, so they need something to delete
const IGNORED_KEYS = [
  "Dead", "Process", "Unidentified", "Compose", "Shift", "Control", "Alt", "Meta", "OS", "Super", "Hyper", "AltGraph",
  "CapsLock", "NumLock", "ScrollLock", "GroupNext", "GroupPrevious", "GroupFirst", "GroupLast", "ModeChange"
]
const TAPS = {Meta: "Super_L", OS: "Super_L", Super: "Super_L", Alt: "Alt_L"} // modifiers that do something on their own
const US_SYMBOLS = {
  Backquote: "`~", Minus: "-_", Equal: "=+", BracketLeft: "[{", BracketRight: "]}", Backslash: "\\|", Semicolon: ";:",
  Quote: "'\"", Comma: ",<", Period: ".>", Slash: "/?"
}
const IS_APPLE = /Mac|iPhone|iPad/.test(navigator.platform)
let tapped = "" // the modifier that is down, as long as nothing else has happened

function typesText({ctrlKey, altKey, metaKey}, hasAltGraph) {
  if (metaKey) return false
  if (hasAltGraph && ctrlKey === altKey) return true // Windows may report AltGr as Ctrl and Alt
  return !ctrlKey && (!altKey || IS_APPLE) // Apple's Option key is its AltGr
}

function shortcutKey({key, code, shiftKey}) { // programs know shortcuts by Latin letters, and Caps Lock is no part of them
  if ([...key].length !== 1) return key
  if (/[\p{L}\p{M}]/u.test(key) && !/\p{Script=Latin}/u.test(key))
    key = code.match(/^(?:Key|Digit)(.)$/)?.[1] ?? US_SYMBOLS[code]?.[Number(shiftKey)] ?? key
  return [...key.toLowerCase()][0]
}

text.onkeydown = event => {
  const held = modifiers(event)
  finishPaste()
  tapped = event.key in TAPS && held.replace(event.key === "Alt" ? "a" : "m", "") === "" && (tapped || !event.repeat) ? event.key : ""
  if (event.isComposing || IGNORED_KEYS.includes(event.key)) return
  if ([...event.key].length === 1 && typesText(event, event.getModifierState("AltGraph"))) return
  const key = shortcutKey(event)
  if (startPaste(key, held)) return // the browser's `paste` event follows
  event.preventDefault()
  noteShortcut(key, held)
  act("k", key, held)
}
text.onkeyup = event => {
  finishPaste()
  if (tapped && event.key === tapped) {
    event.preventDefault() // Alt would move the focus to the browser's menu
    act("k", TAPS[tapped], "")
  }
  tapped = ""
}
text.value = PLACEHOLDER
for (const name of ["input", "compositionend"])
  text.addEventListener(name, event => {
    if (event.isComposing) return
    const typed = text.value.replaceAll(PLACEHOLDER, "")
    if (typed) act("t", typed)
    else if (!text.value) act("k", "Backspace", "")
    text.value = PLACEHOLDER
  })
text.ondrop = event => event.preventDefault()

// ---------------------------------------------------------------- focus
// Keys belong to the desktop, unless a dialog is open or the guest is filling in a field of this page.

function focusKeyboard() {
  text.blur() // after a modal dialog, Chromium leaves the field focused but without a caret, and then it takes no text
  text.focus()
  text.setSelectionRange(text.value.length, text.value.length)
}

function reclaimFocus() {
  const isField = document.activeElement?.matches("textarea:not(#text), input:not([type=file], [type=checkbox], [type=radio])")
  if (!isField && !document.querySelector("dialog[open]")) focusKeyboard()
}
const reclaimSoon = () => setTimeout(() => { if (!isTouched) reclaimFocus() }, 0) // on a touch screen it would show the keyboard

document.addEventListener("click", event => { if (event.target !== canvas && !event.target.closest("select")) reclaimSoon() })
for (const name of ["change", "close", "cancel"]) document.addEventListener(name, reclaimSoon, true)
document.addEventListener("keydown", event => { // the focus is still elsewhere, for example on a list that was closed unchanged
  if (event.target === text) return
  reclaimFocus()
  if (document.activeElement === text) text.onkeydown(event)
}, true)
text.onblur = () => setTimeout(() => { if (!isTouched && document.activeElement === document.body) reclaimFocus() }, 0)
$("type").onclick = focusKeyboard // opens a phone's on-screen keyboard

// ---------------------------------------------------------------- shortcuts that the guest's browser or desktop intercepts

const RESERVED = {
  "Ctrl+T": ["t", "c"], "Ctrl+W": ["w", "c"], "Ctrl+N": ["n", "c"], "Ctrl+Q": ["q", "c"], "Ctrl+Shift+T": ["t", "cs"],
  "Ctrl+Tab": ["Tab", "c"], "Alt+Tab": ["Tab", "a"], "Alt+F4": ["F4", "a"], "Super": ["Super_L", ""],
  "Print Screen": ["Print", ""], "Ctrl+Alt+Delete": ["Delete", "ca"]
}
const reserved = Object.assign(document.createElement("select"), {id: "shortcuts", hidden: true})
reserved.title = reserved.ariaLabel = "Send a shortcut that your own browser or desktop would intercept"
reserved.append(...["Send keys", ...Object.keys(RESERVED)].map(name => new Option(name)))
reserved.onchange = () => {
  if (reserved.selectedIndex) act("k", ...RESERVED[reserved.value])
  reserved.selectedIndex = 0
}
$("files").before(reserved)
addEventListener("load", () => setInterval(() => { reserved.hidden = !allowed.includes("keyboard") }, TICK_MS))
