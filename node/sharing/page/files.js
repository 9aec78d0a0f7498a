// Files of the guest for the desktop, one after the other, and those that he may fetch from there.
"use strict"
const sending = [], folder = $("folder")
let current = null

const text_of = name => new TextDecoder().decode(new TextEncoder().encode(name))  // a half of a character becomes a whole one
const size_of = bytes => bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : bytes < 1e9 ? `${(bytes / 1e6).toFixed(1)} MB` : `${(bytes / 1e9).toFixed(2)} GB`

function line(list, ...parts) {
  const row = document.createElement("li")
  row.append(...parts)
  list.append(row)
  return row
}

function offer(files, right = "upload", more = () => ({}), crossed = () => {}) { // `more` tells of a file, `crossed` hears its new name
  for (const file of files) {
    const stop = document.createElement("button"), state = document.createElement("span")
    const one = {file, right, more, crossed, id: crypto.randomUUID(), state, stop, abort: new AbortController()}
    state.textContent = "waits"
    stop.textContent = "Cancel"
    stop.onclick = () => { one.abort.abort(); if (one !== current) end(one, "cancelled") }
    line($("sent"), text_of(file.name), state, stop)
    sending.push(one)
  }
  folder.hidden = false
  if (files.length && !allowed.includes(right)) ask(right)
  next()
}

function end(one, state) {
  one.state.textContent = state
  one.stop.remove()
  one.over = true
}

async function next() {
  const one = sending.find(one => !one.over && allowed.includes(one.right))
  if (current || !one) return
  current = one
  const more = Object.entries(one.more()).map(([key, value]) => `${key}=${encodeURIComponent(JSON.stringify(value))}`).join("&")
  try {
    const place = `files/${one.id}/${encodeURIComponent(text_of(one.file.name))}?${more}`
    const told = await (await fetch(place, {method: "PUT", body: one.file, signal: one.abort.signal})).json()
    became(told)
    if (told.name) one.crossed(told.name)
  } catch (error) {
    if (one.abort.signal.aborted) end(one, "cancelled")
    else if (!one.over) end(one, `cannot be read: ${error.message}`)
  }
  current = null
  next()
}

function became(told) { // how far a file is
  const one = sending.find(one => one.id === told.id)
  if (!one) { if (told.error) say(`${told.id}: ${told.error}`) }
  else if (one.over) return
  else if (told.error) end(one, told.error)
  else if (told.name) end(one, `is there as ${told.name}`)
  else one.state.textContent = `${size_of(told.at)} of ${size_of(one.file.size)}`
}

function list(files) {
  $("kept").replaceChildren()
  for (const {name, size, more} of files) {
    const link = document.createElement("a")
    link.href = `files/${encodeURIComponent(name)}`
    link.download = name
    link.textContent = name
    line($("kept"), link, size_of(size))
    if (more) line($("kept"), `${more} older files are not listed: ask the owner to move some out of the folder`, "")
  }
}

$("files").onclick = () => { folder.hidden = !folder.hidden }
$("choose").onchange = () => { offer([...$("choose").files]); $("choose").value = "" }
$("fetch").onclick = () => ask("download")
document.ondragover = event => event.preventDefault()
document.ondrop = event => { event.preventDefault(); offer([...event.dataTransfer.files]) }
