// The clipboards of the guest and of the desktop: text, images and files.
//
// Ctrl+V pastes what was copied last, on either side. The guest's clipboard is sent only when it is the one to be pasted
// and pasting is allowed; if in doubt, it is not sent. A button shows which clipboard is next, and switches to the other.
"use strict"
const TEXT_BYTES_MAX = 200000
const CONFIRM_MS = 15000 // a desktop that reports copies has done so by then, even over a stalled connection
const MIDDLE_CLICK_MS = 1000
const COPY_KEYS = ["c c", "x c", "c cs", "x cs", "Insert c", "Delete s", "Copy ", "Cut "]
const source = Object.assign(document.createElement("button"), {id: "clipboard", hidden: true})
$("files").before(source)

let isDesktopNewer = sessionStorage.getItem(location.pathname) === "desktop"
let suspectedAt = null // when the guest last did something that may have copied on the desktop
let copies = null // the desktop's count of copies; null if it does not report them
let baseline = null // the guest's clipboard as first seen after the desktop's copy, to notice a newer copy here
let lastSeen = null // the guest's clipboard at the last paste
let hasLeft = false // whether the guest has been in another window since the desktop's copy
let pasteKeys = null // the modifiers of a paste shortcut whose `paste` event is still to come
let middleClickAt = -Infinity

function pastesDesktop() {
  return isDesktopNewer || (suspectedAt !== null && (copies === null || performance.now() - suspectedAt < CONFIRM_MS))
}

function preferDesktop(isPreferred) {
  isDesktopNewer = isPreferred
  suspectedAt = baseline = null
  hasLeft = false
  sessionStorage.setItem(location.pathname, isPreferred ? "desktop" : "guest")
}

function suspectCopy() {
  suspectedAt = performance.now()
  baseline = null
  hasLeft = false
}

function noteCopies(count) { // from the desktop's status; the content is not part of it
  if (count === undefined) return
  if (copies !== null && count !== copies) preferDesktop(true)
  copies = count
}

function noteShortcut(key, held) { if (COPY_KEYS.includes(`${key} ${held}`)) suspectCopy() }

function noteButton(number) {
  if (number === 2) middleClickAt = performance.now()
  if (number === 3) suspectCopy() // a context menu has Copy and Cut
}

addEventListener("blur", () => {
  hasLeft = true
  pasteKeys = null
})
// Chromium reports a copy in another window. With other browsers it shows only as a difference from `baseline`.
navigator.clipboard?.addEventListener("clipboardchange", () => { if (hasLeft) preferDesktop(false) })
addEventListener("load", () => setInterval(() => {
  const label = allowed.includes("paste") ? `Paste from: ${pastesDesktop() ? "remote desktop" : "this computer"}` : "Ask to paste"
  source.hidden = !allowed.includes("keyboard")
  if (source.textContent !== label) source.textContent = label
}, TICK_MS))
source.title = "Choose which clipboard Ctrl+V pastes"
source.onclick = () => {
  if (!allowed.includes("paste")) return askToPaste()
  preferDesktop(!pastesDesktop())
  setStatus(`press Ctrl+V to paste the clipboard of ${pastesDesktop() ? "the remote desktop" : "this computer"}`)
}

function askToPaste(outcome = "your clipboard was not sent") {
  if (!possible.includes("paste")) return setStatus(`${outcome}: the policy of this session never allows pasting`)
  send("A", "paste")
  setStatus(`${outcome}: the owner has to allow pasting first`)
}

// ---------------------------------------------------------------- to the desktop

function startPaste(key, held) { // returns whether this is a paste shortcut
  if (key !== "v" || !["c", "cs"].includes(held)) return false
  pasteKeys = held
  return true
}

function finishPaste() { // at the next key event: a browser may fire no `paste` event when its clipboard is empty
  if (pasteKeys) act("k", "v", pasteKeys)
  pasteKeys = null
}

text.onpaste = event => {
  event.preventDefault()
  const held = pasteKeys, pressPaste = () => act("k", "v", held ?? "c")
  pasteKeys = null
  if (!held && performance.now() - middleClickAt < MIDDLE_CLICK_MS) return // on Linux that pastes the guest's selection
  const pastedText = event.clipboardData.getData("text/plain"), files = [...event.clipboardData.files ?? []]
  const content = fingerprint(pastedText, files)
  const isNewCopy = (lastSeen ?? content) !== content
  lastSeen = content
  if (!pastedText && !files.length) return pressPaste()
  if (held && pastesDesktop() && (baseline ?? content) === content) {
    if (baseline === null && hasLeft && allowed.includes("paste"))
      setStatus("pasted what was copied on the remote desktop; to paste your own clipboard, click “Paste from”")
    baseline = content
    return pressPaste()
  }
  if (!allowed.includes("paste")) {
    const pastesAnyway = held && !isNewCopy // a guest who has just copied here does not mean the desktop's clipboard
    askToPaste(pastesAnyway ? "pasted the remote desktop's clipboard, not yours" : "your clipboard was not sent")
    return pastesAnyway && pressPaste()
  }
  preferDesktop(false)
  if (pastedText) pasteText(pastedText, pressPaste)
  else pasteFiles(files, pressPaste)
}

const fingerprint = (pastedText, files = []) => JSON.stringify([pastedText.replaceAll("\r\n", "\n"), files.map(file => [file.name, file.size])])

function pasteText(pastedText, pressPaste) {
  if (new TextEncoder().encode(pastedText).length > TEXT_BYTES_MAX) return setStatus("the clipboard accepts up to 200 kB of text: send it as a file")
  send("P", pastedText)
  pressPaste()
}

function pasteFiles(files, pressPaste) {
  if (files.length === 1 && files[0].type === "image/png" && files[0].name === "image.png") // the name that browsers give to a copied image
    return offer(files, "paste", () => ({as: "image/png"}), pressPaste)
  const beside = [] // the last upload names the others, so that all of them are put on the remote clipboard
  offer(files, "upload", () => beside.length === files.length - 1 ? {beside} : {}, name => {
    if (beside.push(name) === files.length) pressPaste()
  })
}

// ---------------------------------------------------------------- from the desktop

function take(copied) {
  preferDesktop(true)
  keep(() => navigator.clipboard.writeText(copied).then(() => { baseline = fingerprint(copied) }))
}

async function onRemoteImage(info) {
  preferDesktop(true)
  if (info.most) return setStatus(`the content copied on the remote desktop is larger than ${formatSize(info.most)} and was not transferred`)
  const found = await fetch(`files/picture.png?as=${encodeURIComponent('"image/png"')}`)
  if (!found.ok) return
  const picture = await found.blob()
  keep(() => navigator.clipboard.write([new ClipboardItem({"image/png": picture.slice(0, picture.size, "image/png")})])
    .then(() => { baseline = null }))
}

async function keep(write) { // a browser may require a click before it lets a page write to the clipboard
  const done = () => { $("take").hidden = true }
  $("take").onclick = () => write().then(done)
  // Without a recent key or click, Chromium opens a permission prompt that takes the keyboard.
  const isGranted = () => navigator.permissions.query({name: "clipboard-read"}).then(({state}) => state === "granted", () => false)
  if (navigator.userActivation?.isActive === false && !await isGranted()) $("take").hidden = false
  else write().then(done, () => { $("take").hidden = false })
}
