// Sends the guest's clipboard to the desktop: text, an image or files.
import { formatSize, utf8 } from "../bytes.ts"
import { element, keyboardField, onClick } from "../dom.ts"
import type { Progress } from "../files/transfer-row.ts"
import { type UploadOptions, uploadFiles } from "../files/uploads.ts"
import { act, addPaste } from "../input/actions.ts"
import type { PasteOutcome, PendingPaste } from "../input/sequence.ts"
import { showHint } from "../notices.ts"
import type { InputAction } from "../visit/protocol.ts"
import { may, visit } from "../visit/state.ts"
import {
  askToPaste,
  desktopVersion,
  fingerprint,
  followsMiddleClick,
  pastesDesktop,
  preferDesktop,
  sinceCopy,
  takePossibleCopy,
} from "./source.ts"

const TEXT_BYTES_MAX = 200_000
const TOO_LONG = "the clipboard accepts up to 200 kB of text: send it as a file"
const IMAGE_PROGRESS: Progress = {
  showProgress: (at, size) => showHint(`pasting the image: ${formatSize(at)} of ${formatSize(size)}`),
  showLost: () => {}, // the status line already says so
  finish: (result, hasFailed) => showHint(hasFailed ? `the image was not pasted: ${result}` : "pasted the image"),
}

/** The guest's clipboard at the last paste. */
let lastSeen: string | null = null
/** The version of the desktop's clipboard when the last paste had its turn. */
let pastedVersion = 0
/** The modifiers of a paste shortcut whose `paste` event is still to come. */
let pasteKeys: string | null = null

/** Return whether a key is a paste shortcut, and if so, expect its `paste` event. */
export function startPaste(key: string, held: string): boolean {
  if (key !== "v" || !["c", "cs"].includes(held)) return false
  pasteKeys = held
  return true
}

/** Send a paste shortcut that had no `paste` event, which a browser may omit when its clipboard is empty. */
export function finishPaste(): void {
  if (pasteKeys) act(["k", "v", pasteKeys])
  pasteKeys = null
}

/** A paste as the guest made it. Which clipboard it means is decided when its turn comes. */
interface Paste {
  text: string
  files: File[]
  /** The modifiers of the shortcut, or null if the browser's menu was used. */
  held: string | null
  /** Whether the guest's clipboard differs from that at the last paste. */
  isNewCopy: boolean
}

const fits = (text: string): boolean => utf8(text).length <= TEXT_BYTES_MAX

function onPaste(event: ClipboardEvent): void {
  event.preventDefault()
  const held = pasteKeys
  pasteKeys = null
  if (!held && followsMiddleClick()) return // on Linux that pastes the guest's selection
  const text = event.clipboardData?.getData("text/plain") ?? ""
  const files = [...(event.clipboardData?.files ?? [])]
  const content = fingerprint(text, files)
  addPaste(pendingPaste({ text, files, held, isNewCopy: lastSeen !== content }))
  lastSeen = content
}

function pendingPaste(paste: Paste): PendingPaste {
  const awaitsCopy = takePossibleCopy()
  const version = desktopVersion
  let chosen: PasteOutcome | PendingPaste | undefined
  return (earlier) => {
    if (!chosen) {
      if (visit.isGap) return null // a gap hides the rights
      const isCopied = desktopVersion > version
      // A late report may be of a copy before the last paste, which a change of the guest's clipboard has followed.
      const isCopyNewer = isCopied && desktopVersion > pastedVersion
      if (awaitsCopy && !(isCopyNewer && pastesDesktop() ? earlier.isApplied : earlier.isSettled)) return null
      if (isCopied && !isCopyNewer && paste.isNewCopy) preferDesktop(false)
      pastedVersion = desktopVersion
      // The desktop's copy may have replaced the guest's clipboard since, which is no sign of a newer copy here.
      const meansCopy = isCopied && pastesDesktop()
      chosen = meansCopy && paste.held ? [["k", "v", paste.held]] : choosePaste(paste)
      sinceCopy.baseline ??= fingerprint(paste.text, paste.files)
    }
    return typeof chosen === "function" ? chosen(earlier) : chosen
  }
}

function choosePaste({ text, files, held, isNewCopy }: Paste): PasteOutcome | PendingPaste {
  const shortcut: InputAction = ["k", "v", held ?? "c"]
  const content = fingerprint(text, files)
  if (visit.suspended) return { failure: visit.suspended }
  if (!text && !files.length) return [shortcut]
  if (held && pastesDesktop() && (sinceCopy.baseline ?? content) === content) {
    if (sinceCopy.baseline === null && sinceCopy.hasLeft && may("paste"))
      showHint("pasted what was copied on the remote desktop; to paste your own clipboard, click “Paste from”")
    return [shortcut]
  }
  if (may("paste")) {
    preferDesktop(false)
    if (!text) return pendingUpload(files, shortcut)
    return fits(text) ? [["p", text], shortcut] : { failure: TOO_LONG }
  }
  if (held && !isNewCopy) {
    askToPaste("pasted the remote desktop's clipboard, not yours")
    return [shortcut]
  }
  askToPaste() // a guest who has just copied here does not mean the desktop's clipboard
  return { failure: "you may not paste your own clipboard" }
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
      failure = `a paste failed (${reason})`
    },
  }
  return ({ isApplied }) => {
    if (isApplied && !isStarted) {
      isStarted = true
      uploadFiles(files, options)
      if (!isImage && !may("upload")) failure = "the owner has to allow uploads before you can paste files"
    }
    if (failure) return { failure }
    return beside.length === files.length ? [["u", true], shortcut] : null
  }
}

function sendFromPanel(): void {
  const text = element("clipboard-out", HTMLTextAreaElement).value
  if (!text) showHint("there is nothing to send: type or paste text into the box first")
  else if (!may("paste")) askToPaste("the text was not sent")
  else if (!fits(text)) showHint(TOO_LONG)
  else {
    addPaste(() => [["p", text]])
    preferDesktop(true)
    showHint("sent the text to the desktop's clipboard: paste it there")
  }
}

export function setUpPaste(): void {
  keyboardField.addEventListener("paste", onPaste)
  addEventListener("blur", () => {
    pasteKeys = null
  })
  onClick("clipboard-send", sendFromPanel)
}
