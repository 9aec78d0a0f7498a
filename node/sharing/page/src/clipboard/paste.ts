// Sends the guest's clipboard to the desktop: text, an image or files.
import { formatSize, utf8 } from "../bytes.ts"
import { element, keyboardField, onClick } from "../dom.ts"
import type { Progress } from "../files/transfer-row.ts"
import { uploadFiles } from "../files/uploads.ts"
import { act } from "../input/actions.ts"
import { sendInput } from "../input/staleness.ts"
import { showHint } from "../notices.ts"
import { may } from "../visit/state.ts"
import { askToPaste, fingerprint, followsMiddleClick, pastesDesktop, preferDesktop, sinceCopy } from "./source.ts"

const TEXT_BYTES_MAX = 200_000
const IMAGE_PROGRESS: Progress = {
  showProgress: (at, size) => showHint(`pasting the image: ${formatSize(at)} of ${formatSize(size)}`),
  showLost: () => {}, // the status line already says so
  finish: (result, hasFailed) => showHint(hasFailed ? `the image was not pasted: ${result}` : "pasted the image"),
}

/** The guest's clipboard at the last paste. */
let lastSeen: string | null = null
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

function onPaste(event: ClipboardEvent): void {
  event.preventDefault()
  const held = pasteKeys
  pasteKeys = null
  if (!held && followsMiddleClick()) return // on Linux that pastes the guest's selection
  const pressPaste = () => act(["k", "v", held ?? "c"])
  const text = event.clipboardData?.getData("text/plain") ?? ""
  const files = [...(event.clipboardData?.files ?? [])]
  const content = fingerprint(text, files)
  const isNewCopy = (lastSeen ?? content) !== content
  lastSeen = content
  if (!text && !files.length) pressPaste()
  else if (held && pastesDesktop() && (sinceCopy.baseline ?? content) === content) {
    if (sinceCopy.baseline === null && sinceCopy.hasLeft && may("paste"))
      showHint("pasted what was copied on the remote desktop; to paste your own clipboard, click “Paste from”")
    sinceCopy.baseline = content
    pressPaste()
  } else if (may("paste")) {
    preferDesktop(false)
    if (!text) pasteFiles(files, pressPaste)
    else if (sendText(text)) pressPaste()
  } else if (held && !isNewCopy) {
    askToPaste("pasted the remote desktop's clipboard, not yours")
    pressPaste()
  } else askToPaste() // a guest who has just copied here does not mean the desktop's clipboard
}

/** Put text on the desktop's clipboard, and return whether it is short enough. */
function sendText(text: string): boolean {
  const fits = utf8(text).length <= TEXT_BYTES_MAX
  if (fits) sendInput(text)
  else showHint("the clipboard accepts up to 200 kB of text: send it as a file")
  return fits
}

function pasteFiles(files: File[], pressPaste: () => void): void {
  // Browsers give this name to a copied image.
  if (files.length === 1 && files[0]?.type === "image/png" && files[0].name === "image.png") {
    const fields = () => ({ as: "image/png" })
    uploadFiles(files, { right: "paste", progress: IMAGE_PROGRESS, fields, onUploaded: pressPaste })
    return
  }
  // The last upload names the others, so that all of them are put on the remote clipboard.
  const beside: string[] = []
  uploadFiles(files, {
    fields: () => (beside.length === files.length - 1 ? { beside } : {}),
    onUploaded(name) {
      if (beside.push(name) === files.length) pressPaste()
    },
  })
}

function sendFromPanel(): void {
  const text = element("clipboard-out", HTMLTextAreaElement).value
  if (!text) showHint("there is nothing to send: type or paste text into the box first")
  else if (!may("paste")) askToPaste("the text was not sent")
  else if (sendText(text)) {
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
