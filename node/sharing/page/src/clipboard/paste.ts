// Sends the guest's clipboard to the desktop: text, an image or files.

import { utf8 } from "../bytes.ts"
import { element, keyboardField, onClick } from "../dom.ts"
import type { Progress } from "../files/transfer-row.ts"
import { type UploadOptions, uploadFiles } from "../files/uploads.ts"
import { addPaste } from "../input/actions.ts"
import { sequence } from "../input/delivery.ts"
import type { PasteOutcome, PendingPaste } from "../input/sequence.ts"
import { _ } from "../language/catalogue.ts"
import { formatSize } from "../language/formats.ts"
import { showHint } from "../notices.ts"
import type { InputAction } from "../visit/protocol.ts"
import { may, visit } from "../visit/state.ts"
import { askToPaste, fingerprint, followsMiddleClick, type Meaning, notePaste, preferDesktop } from "./source.ts"

const TEXT_BYTES_MAX = 200_000
const TOO_LONG = _("the clipboard accepts up to 200 kB of text: send it as a file")
const UNCLEAR = _(
  "it is unclear which clipboard you meant; paste again for this computer's, or click “Paste from” first for the desktop's",
)
const OTHERWISE = _("another paste will use the desktop's clipboard")
const IMAGE_PROGRESS: Progress = {
  showProgress: (at, size) =>
    showHint(_("pasting the image: {done} of {size}", { done: formatSize(at), size: formatSize(size) })),
  showLost: () => {}, // the status line already says so
  finish: (result, hasFailed) =>
    showHint(hasFailed ? _("the image was not pasted: {reason}", { reason: result }) : _("pasted the image")),
}

type Shortcut = Extract<InputAction, ["k", ...unknown[]]>

/** A paste shortcut whose `paste` event is still to come. */
let pasteKeys: Shortcut | null = null

/** Return whether a key is a paste shortcut, and if so, expect its `paste` event. */
export function startPaste(key: string, held: string): boolean {
  if (!["v c", "v cs", "Insert s"].includes(`${key} ${held}`)) return false
  pasteKeys = ["k", key, held]
  return true
}

/** Send a paste shortcut that had no `paste` event, which a browser may omit when its clipboard is empty. */
export function finishPaste(): void {
  const keys = pasteKeys
  pasteKeys = null
  if (keys) addPaste(pendingPaste({ text: "", files: [], keys }))
}

/** A paste as the guest made it. Which clipboard it means is decided when its turn comes. */
interface Paste {
  text: string
  files: File[]
  /** Null if the browser's menu was used. */
  keys: Shortcut | null
}

const fits = (text: string): boolean => utf8(text).length <= TEXT_BYTES_MAX

function onPaste(event: ClipboardEvent): void {
  event.preventDefault()
  const keys = pasteKeys
  pasteKeys = null
  if (!keys && followsMiddleClick()) return // on Linux that pastes the guest's selection
  const text = event.clipboardData?.getData("text/plain") ?? ""
  addPaste(pendingPaste({ text, files: [...(event.clipboardData?.files ?? [])], keys }))
}

function pendingPaste(paste: Paste): PendingPaste {
  const findMeaning = notePaste(fingerprint(paste.text, paste.files))
  let chosen: PasteOutcome | PendingPaste | undefined
  return (earlier) => {
    if (!chosen) {
      if (visit.isGap) return null // a gap hides the rights
      if (visit.suspended) return { failure: visit.suspended }
      const meaning = findMeaning(earlier)
      if (!meaning) return null
      chosen = choosePaste(paste, meaning)
    }
    return typeof chosen === "function" ? chosen(earlier) : chosen
  }
}

/** The guest's clipboard is sent only if it is surely meant. The desktop checks that its own is still the guest's copy. */
function choosePaste({ text, files, keys }: Paste, { source, isNew }: Meaning): PasteOutcome | PendingPaste {
  const shortcut: InputAction = keys ?? ["k", "v", "c"]
  if (keys && source === "desktop") return [shortcut]
  if (!text && !files.length)
    return isNew
      ? { failure: _("this computer's clipboard is empty or unreadable; {advice}", { advice: OTHERWISE }) }
      : [shortcut]
  if (may("paste")) {
    preferDesktop(false)
    if (keys && source === "unclear") return { failure: UNCLEAR }
    if (!text) return pendingUpload(files, shortcut)
    return fits(text) ? [["p", text], shortcut] : { failure: TOO_LONG }
  }
  if (keys && !isNew) {
    if (source === "guest") askToPaste(_("pasted the remote desktop's clipboard, not yours"))
    return [shortcut]
  }
  askToPaste() // a guest who has just copied here does not mean the desktop's clipboard
  return { failure: _("you may not paste your own clipboard; {advice}", { advice: OTHERWISE }) }
}

/** An upload replaces the desktop's clipboard, so it starts only when earlier pastes are done. */
function pendingUpload(files: File[], shortcut: InputAction): PendingPaste {
  const beside: string[] = []
  let failure = ""
  let isStarted = false
  // Browsers give this name to a copied image.
  const isImage = files.length === 1 && files[0]?.type === "image/png" && files[0].name === "image.png"
  const options: UploadOptions = {
    // The last upload names the others, so that all of them are put on the remote clipboard.
    fields: () => (beside.length === files.length - 1 ? { beside } : {}),
    ...(isImage ? { right: "paste", progress: IMAGE_PROGRESS, fields: () => ({ as: "image/png" }) } : {}),
    onUploaded: (name) => beside.push(name),
    onFailed(reason) {
      failure = _("a paste failed ({reason})", { reason })
    },
  }
  return ({ isApplied }) => {
    if (isApplied && !isStarted) {
      isStarted = true
      uploadFiles(files, options)
      if (!isImage && !may("upload")) failure = _("the owner has to allow uploads before you can paste files")
    }
    if (failure) return { failure }
    return beside.length === files.length ? [["u", true], shortcut] : null
  }
}

function sendFromPanel(): void {
  const text = element("clipboard-out", HTMLTextAreaElement).value
  if (!text) showHint(_("there is nothing to send: type or paste text into the box first"))
  else if (!may("paste")) askToPaste(_("the text was not sent"))
  else if (!fits(text)) showHint(TOO_LONG)
  else if (sequence.loss) showHint(_("the text was not sent: press Continue first"))
  else {
    addPaste(() => {
      preferDesktop(true)
      return [["p", text]]
    })
    showHint(_("sent the text to the desktop's clipboard: paste it there"))
  }
}

export function setUpPaste(): void {
  keyboardField.addEventListener("paste", onPaste)
  addEventListener("blur", () => {
    pasteKeys = null
  })
  onClick("clipboard-send", sendFromPanel)
}
