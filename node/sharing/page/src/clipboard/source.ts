// Tracks which clipboard Ctrl+V pastes: the one that was copied to last, on either side.
//
// Chromium reports a copy in another window. Other browsers show the guest's clipboard only at a paste, so its age is
// inferred from the guest's absences: the times that they left the window. A button shows which clipboard is next, and
// switches to the other.

import { onClick, setText, setVisible } from "../dom.ts"
import { sequence } from "../input/delivery.ts"
import { isCommandCtrl } from "../input/modifiers.ts"
import type { EarlierInput } from "../input/sequence.ts"
import { _ } from "../language/catalogue.ts"
import { showHint } from "../notices.ts"
import { recall, remember } from "../storage.ts"
import { isStale } from "../video/staleness.ts"
import { onJson, send } from "../visit/connection.ts"
import { type Applied, Kind } from "../visit/protocol.ts"
import { describeRefusal } from "../visit/rights.ts"
import { isPossible, may, offers, on, visit } from "../visit/state.ts"

/** A desktop that reports copies, but acknowledges no input, has reported one by then. */
const CONFIRM_MS = 15_000
const MIDDLE_CLICK_MS = 1000
const COPY_KEYS = ["c c", "x c", "c cs", "x cs", "Insert c", "Delete s", "Copy ", "Cut "]

const REPORTS_COPIES = "onclipboardchange" in (navigator.clipboard ?? {})

/** How often the guest may have copied unnoticed. The time before this page counts as the first. */
let absences = 1
/** The number of absences before the oldest input whose copy may still be reported. */
let absencesAtInput = 1
let leftAt = -Infinity
/** The number of copies here that the browser has reported. */
let localCopies = 0
/** The desktop's last copy: the least and the most absences before it, and whether a paste has followed it. */
let desktopCopy = { earliest: 0, latest: 1, isPasted: false }
/** The guest's clipboard at the last paste, and the counts at that time. */
let lastPaste = { content: fingerprint(""), absences: 0, localCopies: 0 }
/** What the viewer last wrote to the guest's clipboard, and for which of the desktop's copies. */
let mirror: { content: string; of: typeof desktopCopy } | null = null
/** Whether a change that Chromium reports is the guest's, and not the viewer's own. */
let hasLeft = false
let isDesktopNewer = recall(location.pathname) === "desktop"
/** When the guest last did something that may have copied on the desktop. */
let suspectedAt: number | null = null
/** The desktop's count of copies, or null if it does not report them. */
let copies: number | null = null
/** Whether the guest may have copied on the desktop since the last paste, which the desktop's reports will settle. */
let isCopyPossible = false
/** Whether the guest may have copied on the desktop since the last copy here. */
let isReportPossible = false
/** The number of copies here that are newer than any copy that the desktop can report at the moment. */
let newerLocalCopies = 0
let middleClickAt = -Infinity

export function pastesDesktop(): boolean {
  return isDesktopNewer || (suspectedAt !== null && (copies === null || performance.now() - suspectedAt < CONFIRM_MS))
}

export function preferDesktop(isPreferred: boolean): void {
  isDesktopNewer = isPreferred
  suspectedAt = null
  desktopCopy = { earliest: absences, latest: absences, isPasted: false }
  hasLeft &&= !document.hasFocus() // a copy in another window is reported only on the guest's return
  remember(location.pathname, isPreferred ? "desktop" : "guest")
  showSource()
}

/** Note the report of a copy, which a stall may have held up. Return whether the guest's clipboard is surely older. */
export function noteDesktopCopy(): boolean {
  preferDesktop(true)
  desktopCopy.earliest = absencesAtInput
  // A guest who copies and switches windows at once has left before the report arrives.
  if (sequence.isCopyFromBefore(leftAt)) desktopCopy.latest = Math.max(absencesAtInput, absences - 1)
  return !newerLocalCopies && absencesAtInput === absences
}

/** Note that the viewer has written the desktop's last copy to the guest's clipboard. Browsers alter an image: null. */
export function noteMirror(content: string | null): void {
  mirror = content === null ? null : { content, of: desktopCopy }
  if (mirror) return
  desktopCopy.isPasted = false
  lastPaste.absences = 0
}

/** The clipboard that a paste means. `isNew` if the guest has copied here since the last paste. */
export interface Meaning {
  source: "guest" | "desktop" | "unclear"
  isNew: boolean
}

/** Note what a paste has found on the guest's clipboard. Return a function for its turn, which is null until it is known. */
export function notePaste(content: string): (earlier: EarlierInput) => Meaning | null {
  const awaitsCopy = isCopyPossible
  const paste = { content, absences, localCopies }
  const isMirror = content === mirror?.content
  const replaced = isMirror ? undefined : mirror?.of
  isCopyPossible = false
  return ({ isApplied, isSettled }) => {
    const hasLeftSince = paste.absences > desktopCopy.earliest
    const isSurelyDesktop = pastesDesktop() && !desktopCopy.isPasted && !hasLeftSince // whatever is still reported
    if (awaitsCopy && !(isSurelyDesktop ? isApplied : isSettled)) return null
    const isNew = !isMirror && (content !== lastPaste.content || replaced === desktopCopy)
    const mayBeNewer = !isMirror && hasLeftSince
    // The change must have followed the desktop's copy if the guest had no opportunity for it before.
    const wasKnown = desktopCopy.isPasted || replaced === desktopCopy
    const isNewer = isNew && (wasKnown || (mayBeNewer && lastPaste.absences >= desktopCopy.latest))
    const isReported = paste.localCopies > lastPaste.localCopies
    lastPaste = paste
    if (mirror?.of === replaced) mirror = null
    desktopCopy.isPasted = true
    absencesAtInput = Math.max(absencesAtInput, paste.absences)
    const source = isNewer || !pastesDesktop() ? "guest" : mayBeNewer ? "unclear" : "desktop"
    return { source, isNew: isNew || isReported }
  }
}

function noteCopies(count: number | undefined): void {
  if (count === undefined) return
  if (copies !== null && count !== copies) noteDesktopCopy()
  copies = count
}

/** Note input that may copy, as a selection in xterm does. `isLikely` matters if the desktop reports nothing in order. */
function suspectCopy(isLikely: boolean): void {
  if (sequence.waitedMs < performance.now() - leftAt && !isStale()) absencesAtInput = absences
  isCopyPossible = isReportPossible = offers("sequence") && copies !== null
  if (isCopyPossible || !isLikely) return
  suspectedAt = performance.now()
  desktopCopy = { earliest: absences, latest: absences, isPasted: false }
  hasLeft = false
  showSource()
}

/** Prefer the guest's clipboard, after the reports of earlier copies on the desktop, which a stall may hold up. */
function noteLocalCopy(): void {
  localCopies++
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
  const isCopyKey = COPY_KEYS.includes(`${key} ${modifiers}`)
  if (isCopyKey || modifiers || key === "Enter") suspectCopy(isCopyKey)
}

export function noteButton(button: number): void {
  if (button === 2) middleClickAt = performance.now()
  suspectCopy(button === 3) // a context menu has Copy and Cut
}

export const followsMiddleClick = (): boolean => performance.now() - middleClickAt < MIDDLE_CLICK_MS

/** Summarise a clipboard's content, in order to notice a change. */
export function fingerprint(text: string, files: File[] = []): string {
  return JSON.stringify([text.replaceAll("\r\n", "\n"), files.map((file) => [file.name, file.size])])
}

/** Ask the owner for the right to paste, and tell the guest what has happened meanwhile. */
export function askToPaste(outcome = _("your clipboard was not sent")): void {
  if (visit.possible.includes("paste")) {
    send(Kind.ask, "paste")
    showHint(_("{outcome}: the owner has been asked to allow pasting", { outcome }))
  } else showHint(`${outcome}: ${describeRefusal("paste")}`)
}

function showSource(): void {
  const source = pastesDesktop() ? _("Paste from: remote desktop") : _("Paste from: this computer")
  setText("clipboard", may("paste") ? source : _("Ask to paste"))
  setVisible("clipboard", may("keyboard"))
  setVisible("clipboard-keys", isPossible("keyboard"))
}

function switchSource(): void {
  preferDesktop(!pastesDesktop())
  const shortcut = isCommandCtrl() ? "Cmd+V" : _("Ctrl+V")
  showHint(
    pastesDesktop()
      ? _("press {shortcut} to paste the clipboard of the remote desktop", { shortcut })
      : _("press {shortcut} to paste the clipboard of this computer", { shortcut }),
  )
}

export function setUpClipboardSource(): void {
  on("changed", showSource)
  setInterval(showSource, 500) // a suspected copy expires
  on("rights", (rights) => noteCopies(rights.copies))
  onJson<Applied>(Kind.applied, (report) => noteCopies(report.copies))
  let session: string | undefined
  on("welcome", (welcome) => {
    if (session && session !== welcome.session) {
      copies = mirror = null // another session counts afresh, and may have another desktop
      absences++
      lastPaste.absences = 0
    }
    session = welcome.session
  })
  addEventListener("blur", () => {
    hasLeft = true
    leftAt = performance.now()
    if (!REPORTS_COPIES) absences++
  })
  navigator.clipboard?.addEventListener("clipboardchange", () => hasLeft && noteLocalCopy())
  for (const type of ["copy", "cut"]) document.addEventListener(type, noteLocalCopy) // from the chat, for example
  onClick("clipboard", () => (may("paste") ? switchSource() : askToPaste()))
}
