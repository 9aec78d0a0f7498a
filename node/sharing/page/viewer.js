// The connection to the desktop, and the status bar. The messages are defined in node/sharing/protocol.py.
"use strict"
const ASKABLE = ["keyboard", "mouse"]
const REPLACED = 4000 // the close code when another tab has taken over
const NOTE_MS = 20000
let socket, noteTimer, allowed = [], asked = [], possible = [], watches = false, isOwnerActive = false, lostKeys = null, retries = 0, over = false

function send(kind, content) { if (!holdBack(kind, content)) transmit(kind, content) }

function transmit(kind, content) {
  if (kind === "I" || kind === "P") {
    if (!socket?.isAdmitted) return
    rememberInput(kind, content)
  }
  if (socket?.readyState !== 1) return
  const body = typeof content === "string" ? new TextEncoder().encode(content) : content
  const whole = new Uint8Array(1 + body.length)
  whole[0] = kind.charCodeAt(0)
  whole.set(body, 1)
  socket.send(whole)
}

function setStatus(message) { $("state").textContent = $("state").title = message }

function notify(message, stays = false) {
  $("note").textContent = message
  $("note").hidden = false
  clearTimeout(noteTimer)
  if (!stays) noteTimer = setTimeout(() => { $("note").hidden = true }, NOTE_MS)
}

// Until the desktop first responds, the screen is empty and the status bar is too short for the reason.
let hasResponded = false

function explainFailure(reason) {
  if (hasResponded || !reason) return
  notify(`Cannot connect: ${reason}. Check that the desktop is still being shared, and that your node has joined the same network as its owner's. Retrying.`, true)
}

function describeRights() {
  if (suspended) return suspended
  if (watches) return "view only: you are an observer"
  if (isOwnerActive) return "the owner is using the desktop: your keys wait, and your mouse is ignored"
  if (allowed.length) return `you may use: ${allowed.join(", ")}`
  return possible.length ? "view only; you can ask for more rights" : "view only"
}

function requestRight(right) {
  if (!possible.includes(right)) return setStatus(`the policy of this session never allows: ${right}`)
  send("A", right)
  setStatus(`asked the owner for: ${right}`)
}

function onWelcome(info) {
  [retries, watches, allowed] = [0, info.watches, []]
  recoverInput(info.received)
  socket.isNew = socket.isAdmitted = true
  setStatus(describeRights())
}

function applyStatus(info) {
  sent.since = info.since
  const before = describeRights(), isFirst = socket.isNew
  socket.isNew = false
  ;[allowed, possible] = [info.allowed, info.possible ?? []]
  suspended = info.suspended ?? (info.missing ? `there is no video: ${info.missing}` : "")
  isOwnerActive = Boolean(info.owner_active)
  noteCopies(info.copies)
  if (info.lost_keys) {
    const lost = info.lost_keys.total - (lostKeys ?? info.lost_keys.total)
    if (lost) notify(`${lost} of the keys that guests typed did not arrive: ${info.lost_keys.reason}.`)
    lostKeys = info.lost_keys.total
  }
  isGap = Boolean(info.missing) && !info.paused
  if (isFirst || describeRights() !== before) setStatus(describeRights())
  const waits = info.asked || [], refused = asked.filter(right => !waits.includes(right) && !allowed.includes(right))
  if (refused.length && !suspended) setStatus(`the owner declined your request: ${refused.join(", ")}`)
  if (!suspended) asked = waits
  canvas.style.visibility = info.paused ? "hidden" : ""
  $("recorded").textContent = info.missing ? "not recorded" : "recorded"
  $("recorded").classList.toggle("off", Boolean(info.missing))
  checkStaleness()
  $("line").textContent = [
    ...(info.guests > 1 ? [`${info.guests} guests`] : []),
    ...(info.ms ? [`${info.ms} ms`] : []),
    `since ${new Date(info.since).toLocaleTimeString()}`
  ].join(" · ")
  for (const right of ASKABLE) $(right).hidden = watches || Boolean(suspended) || allowed.includes(right) || !possible.includes(right)
  $("files").hidden = watches
  $("fetch").hidden = allowed.includes("download") || !possible.includes("download")
  $("kept").hidden = !allowed.includes("download")
  uploadNext()
}

function endVisit(why) {
  over = text.disabled = true
  allowed = []
  closePolicy()
  setStatus(why)
  for (const id of ["recorded", "line", "rename", "files", ...ASKABLE]) $(id).hidden = true
  checkStaleness()
}

function connect() {
  over = text.disabled = false
  $("here").hidden = true
  for (const id of ["recorded", "line", "rename"]) $(id).hidden = false
  socket = new WebSocket(`ws://${location.host}${location.pathname}desk`)
  socket.binaryType = "arraybuffer"
  socket.onmessage = event => {
    const data = new Uint8Array(event.data), kind = String.fromCharCode(data[0]), body = data.subarray(1)
    const parseBody = () => JSON.parse(new TextDecoder().decode(body))
    if (!hasResponded) hasResponded = $("note").hidden = true
    if (kind === "E") startSegment(body)
    else if (kind === "F") decode(body)
    else if (kind === "s") decodeSound(body)
    else if (kind === "W") onWelcome(parseBody())
    else if (kind === "R") applyStatus(parseBody())
    else if (kind === "M") setMonitors(parseBody())
    else if (kind === "X") take(parseBody())
    else if (kind === "T") showPolicy(parseBody())
    else if (kind === "G") notify(parseBody(), true)
    else if (kind === "x") onRemoteImage(parseBody())
    else if (kind === "l") listFiles(parseBody())
    else if (kind === "b") updateTransfer(parseBody())
    else if (kind === "N") endVisit(parseBody())
  }
  socket.onclose = event => {
    socket.isAdmitted = false
    forgetFrames()
    closePolicy()
    if (over) return
    if (newest !== null) awaitVideo()
    ;[suspended, isGap] = ["", false]
    if (event.code === REPLACED) {
      $("here").hidden = false
      return endVisit("this desktop is now shown in another tab")
    }
    setStatus(`${event.reason || "the connection was lost"}; reconnecting`)
    explainFailure(event.reason)
    setTimeout(connect, Math.min(1000, 100 * 2 ** retries++))
  }
}

$("note").onclick = () => { $("note").hidden = true }
for (const right of ASKABLE) $(right).onclick = () => requestRight(right)
$("here").onclick = connect
setInterval(checkStaleness, 200)

if (typeof VideoDecoder === "undefined") setStatus("this browser cannot decode the video: use a current Chromium, Firefox or Safari")
else connect()
text.focus()
