// Uploads the guest's files one at a time, and lists the files that the guest may download.
"use strict"
const uploads = [], folder = $("folder")
let current = null

const wellFormed = name => new TextDecoder().decode(new TextEncoder().encode(name))  // replaces lone surrogates
const formatSize = bytes => bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : bytes < 1e9 ? `${(bytes / 1e6).toFixed(1)} MB` : `${(bytes / 1e9).toFixed(2)} GB`

function addRow(list, ...parts) {
  const row = document.createElement("li")
  row.append(...parts)
  list.append(row)
  return row
}

// Queues uploads. `more` returns a file's extra fields, and `onUploaded` is called with its name on the desktop.
function offer(files, right = "upload", more = () => ({}), onUploaded = () => {}) {
  for (const file of files) {
    const stop = document.createElement("button"), state = document.createElement("span")
    const upload = {file, right, more, onUploaded, id: crypto.randomUUID(), state, stop, abort: new AbortController()}
    state.textContent = "waiting"
    stop.textContent = "Cancel"
    stop.onclick = () => { upload.abort.abort(); if (upload !== current) endUpload(upload, "cancelled") }
    addRow($("sent"), wellFormed(file.name), state, stop)
    uploads.push(upload)
  }
  folder.hidden = false
  if (files.length && !allowed.includes(right)) requestRight(right)
  uploadNext()
}

function endUpload(upload, state) {
  upload.state.textContent = state
  upload.stop.remove()
  upload.isDone = true
}

async function uploadNext() {
  const upload = uploads.find(upload => !upload.isDone && allowed.includes(upload.right))
  if (current || !upload) return
  current = upload
  const more = Object.entries(upload.more()).map(([key, value]) => `${key}=${encodeURIComponent(JSON.stringify(value))}`).join("&")
  try {
    const url = `files/${upload.id}/${encodeURIComponent(wellFormed(upload.file.name))}?${more}`
    const info = await (await fetch(url, {method: "PUT", body: upload.file, signal: upload.abort.signal})).json()
    updateTransfer(info)
    if (info.name) upload.onUploaded(info.name)
  } catch (error) {
    if (upload.abort.signal.aborted) endUpload(upload, "cancelled")
    else if (!upload.isDone) endUpload(upload, `cannot be read: ${error.message}`)
  }
  current = null
  uploadNext()
}

function updateTransfer(info) { // shows a transfer's progress or result
  const upload = uploads.find(upload => upload.id === info.id)
  if (!upload) { if (info.error) setStatus(`${info.id}: ${info.error}`) }
  else if (upload.isDone) return
  else if (info.error) endUpload(upload, info.error)
  else if (info.name) endUpload(upload, `uploaded as ${info.name}`)
  else upload.state.textContent = `${formatSize(info.at)} of ${formatSize(upload.file.size)}`
}

function listFiles(files) {
  $("kept").replaceChildren()
  for (const {name, size, more} of files) {
    const link = document.createElement("a")
    link.href = `files/${encodeURIComponent(name)}`
    link.download = name
    link.textContent = name
    addRow($("kept"), link, formatSize(size))
    if (more) addRow($("kept"), `${more} older files are not listed: ask the owner to move some out of the shared directory`, "")
  }
}

$("files").onclick = () => { folder.hidden = !folder.hidden }
$("choose").onchange = () => { offer([...$("choose").files]); $("choose").value = "" }
$("fetch").onclick = () => requestRight("download")
document.ondragover = event => event.preventDefault()
document.ondrop = event => { event.preventDefault(); offer([...event.dataTransfer.files]) }
