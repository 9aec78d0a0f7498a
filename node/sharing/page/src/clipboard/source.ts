// Tracks which clipboard Ctrl+V pastes: the one that was copied to last, on either side.
//
// The guest's clipboard is sent only when it is the one to be pasted and pasting is allowed; if in doubt, it is not
// sent. A button shows which clipboard is next, and switches to the other.
import { onClick, setText, setVisible } from "../dom.ts"
import { sequence } from "../input/delivery.ts"
import { isCommandCtrl } from "../input/modifiers.ts"
import { showHint } from "../notices.ts"
import { recall, remember } from "../storage.ts"
import { onJson, send } from "../visit/connection.ts"
import { type Applied, Kind } from "../visit/protocol.ts"
import { describeRefusal } from "../visit/rights.ts"
import { isPossible, may, offers, on, visit } from "../visit/state.ts"

/** A desktop that reports copies, but acknowledges no input, has reported one by then. */
const CONFIRM_MS = 15_000
const MIDDLE_CLICK_MS = 1000
const COPY_KEYS = ["c c", "x c", "c cs", "x cs", "Insert c", "Delete s", "Copy ", "Cut "]

/** What is known about the guest's clipboard since the desktop's last copy. */
export const sinceCopy = {
  /** The guest's clipboard as first seen, to notice a newer copy here. */
  baseline: null as string | null,
  /** Whether the guest has been in another window. */
  hasLeft: false,
}
let isDesktopNewer = recall(location.pathname) === "desktop"
/** When the guest last did something that may have copied on the desktop. */
let suspectedAt: number | null = null
/** The desktop's count of copies, or null if it does not report them. */
let copies: number | null = null
/** Whether the guest may have copied on the desktop since the last paste, which the desktop's reports will settle. */
let isCopyPossible = false
/** Grows whenever the desktop reports a copy. */
export let desktopVersion = 0
/** Whether the guest may have copied on the desktop since the last copy here. */
let isReportPossible = false
/** The number of copies here that are newer than any copy that the desktop can report at the moment. */
export let newerLocalCopies = 0
let middleClickAt = -Infinity

export function pastesDesktop(): boolean {
  return isDesktopNewer || (suspectedAt !== null && (copies === null || performance.now() - suspectedAt < CONFIRM_MS))
}

export function preferDesktop(isPreferred: boolean): void {
  isDesktopNewer = isPreferred
  suspectedAt = sinceCopy.baseline = null
  sinceCopy.hasLeft &&= !document.hasFocus() // a copy in another window is reported only on the guest's return
  remember(location.pathname, isPreferred ? "desktop" : "guest")
  showSource()
}

/** Return whether a paste has to wait for the report of a copy. Ctrl+C in a terminal, for one, copies nothing. */
export function takePossibleCopy(): boolean {
  const wasPossible = isCopyPossible
  isCopyPossible = false
  return wasPossible
}

function noteCopies(count: number | undefined): void {
  if (count === undefined) return
  if (copies !== null && count !== copies) {
    desktopVersion++
    preferDesktop(true)
  }
  copies = count
}

function suspectCopy(): void {
  isCopyPossible = isReportPossible = offers("sequence") && copies !== null
  sinceCopy.hasLeft = false
  if (isCopyPossible) return
  suspectedAt = performance.now()
  sinceCopy.baseline = null
  showSource()
}

/** Prefer the guest's clipboard, after the reports of earlier copies on the desktop, which a stall may hold up. */
function noteLocalCopy(): void {
  if (isReportPossible) {
    newerLocalCopies++
    sequence.afterSettling(() => {
      newerLocalCopies--
      preferDesktop(false)
    })
  } else if (!newerLocalCopies) preferDesktop(false) // or it would overtake a paste that waits for such a report
  isCopyPossible = isReportPossible = false
}

export function noteShortcut(key: string, modifiers: string): void {
  if (COPY_KEYS.includes(`${key} ${modifiers}`)) suspectCopy()
}

export function noteButton(button: number): void {
  if (button === 2) middleClickAt = performance.now()
  if (button === 3) suspectCopy() // a context menu has Copy and Cut
}

export const followsMiddleClick = (): boolean => performance.now() - middleClickAt < MIDDLE_CLICK_MS

/** Summarise a clipboard's content, in order to notice a change. */
export function fingerprint(text: string, files: File[] = []): string {
  return JSON.stringify([text.replaceAll("\r\n", "\n"), files.map((file) => [file.name, file.size])])
}

/** Ask the owner for the right to paste, and tell the guest what has happened meanwhile. */
export function askToPaste(outcome = "your clipboard was not sent"): void {
  if (visit.possible.includes("paste")) {
    send(Kind.ask, "paste")
    showHint(`${outcome}: the owner has to allow pasting first`)
  } else showHint(`${outcome}: ${describeRefusal("paste")}`)
}

function showSource(): void {
  const source = pastesDesktop() ? "remote desktop" : "this computer"
  setText("clipboard", may("paste") ? `Paste from: ${source}` : "Ask to paste")
  setVisible("clipboard", may("keyboard"))
  setVisible("clipboard-keys", isPossible("keyboard"))
}

function switchSource(): void {
  preferDesktop(!pastesDesktop())
  const shortcut = isCommandCtrl() ? "Cmd+V" : "Ctrl+V"
  showHint(`press ${shortcut} to paste the clipboard of ${pastesDesktop() ? "the remote desktop" : "this computer"}`)
}

export function setUpClipboardSource(): void {
  on("changed", showSource)
  setInterval(showSource, 500) // a suspected copy expires
  on("rights", (rights) => noteCopies(rights.copies))
  onJson<Applied>(Kind.applied, (report) => noteCopies(report.copies))
  addEventListener("blur", () => {
    sinceCopy.hasLeft = true
  })
  // Chromium reports a copy in another window. With other browsers it shows only as a difference from the baseline.
  navigator.clipboard?.addEventListener("clipboardchange", () => sinceCopy.hasLeft && noteLocalCopy())
  onClick("clipboard", () => (may("paste") ? switchSource() : askToPaste()))
}
