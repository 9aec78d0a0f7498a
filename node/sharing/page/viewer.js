// The line to the desktop, and what the guest is told. The messages are those of node/sharing/protocol.py.
"use strict"
const ASKABLE = ["keyboard", "mouse"]
const REPLACED = 4000 // the close code when another tab has taken over
const NOTE_MS = 20000
let socket, noteTimer, allowed = [], asked = [], possible = [], watches = false, isOwnerActive = false, lostKeys = null, tries = 0, over = false

function send(kind, content) { if (!holdBack(kind, content)) transmit(kind, content) }

function transmit(kind, content) {
  if (kind === "I" || kind === "P") {
    if (!socket?.isAdmitted) return
    remember(kind, content)
  }
  if (socket?.readyState !== 1) return
  const body = typeof content === "string" ? new TextEncoder().encode(content) : content
  const whole = new Uint8Array(1 + body.length)
  whole[0] = kind.charCodeAt(0)
  whole.set(body, 1)
  socket.send(whole)
}

function say(sentence) { $("state").textContent = $("state").title = sentence }

function notify(sentence, stays = false) {
  $("note").textContent = sentence
  $("note").hidden = false
  clearTimeout(noteTimer)
  if (!stays) noteTimer = setTimeout(() => { $("note").hidden = true }, NOTE_MS)
}

function describeRights() {
  if (suspended) return suspended
  if (watches) return "you watch"
  if (isOwnerActive) return "the owner is using the desktop: your keys wait, and your mouse is ignored"
  if (allowed.length) return `you may use: ${allowed.join(", ")}`
  return possible.length ? "you may look; ask for more" : "you may look"
}

function ask(right) {
  if (!possible.includes(right)) return say(`the policy of this session never allows: ${right}`)
  send("A", right)
  say(`the owner is asked for: ${right}`)
}

function welcome(told) {
  [tries, watches, allowed] = [0, told.watches, []]
  recoverInput(told.received)
  socket.isNew = socket.isAdmitted = true
  say(describeRights())
}

function tell(told) {
  sent.since = told.since
  const before = describeRights(), isFirst = socket.isNew
  socket.isNew = false
  ;[allowed, possible] = [told.allowed, told.possible ?? []]
  suspended = told.suspended ?? (told.missing ? `there is no picture: ${told.missing}` : "")
  isOwnerActive = Boolean(told.owner_active)
  noteCopies(told.copies)
  if (told.lost_keys) {
    const lost = told.lost_keys.total - (lostKeys ?? told.lost_keys.total)
    if (lost) notify(`${lost} of the keys that guests typed did not arrive: ${told.lost_keys.reason}.`)
    lostKeys = told.lost_keys.total
  }
  isGap = Boolean(told.missing) && !told.paused
  if (isFirst || describeRights() !== before) say(describeRights())
  const waits = told.asked || [], refused = asked.filter(right => !waits.includes(right) && !allowed.includes(right))
  if (refused.length && !suspended) say(`the owner does not allow it now: ${refused.join(", ")}`)
  if (!suspended) asked = waits
  canvas.style.visibility = told.paused ? "hidden" : ""
  $("recorded").textContent = told.missing ? "not recorded" : "recorded"
  $("recorded").classList.toggle("off", Boolean(told.missing))
  checkPicture()
  $("line").textContent = [
    ...(told.guests > 1 ? [`${told.guests} are here`] : []),
    ...(told.ms ? [`${told.ms} ms`] : []),
    `since ${new Date(told.since).toLocaleTimeString()}`
  ].join(" · ")
  for (const right of ASKABLE) $(right).hidden = watches || Boolean(suspended) || allowed.includes(right) || !possible.includes(right)
  $("files").hidden = watches
  $("fetch").hidden = allowed.includes("download") || !possible.includes("download")
  $("kept").hidden = !allowed.includes("download")
  next()
}

function endVisit(why) {
  over = text.disabled = true
  allowed = []
  withdrawPolicy()
  say(why)
  for (const id of ["recorded", "line", "rename", "files", ...ASKABLE]) $(id).hidden = true
  checkPicture()
}

function connect() {
  over = text.disabled = false
  $("here").hidden = true
  for (const id of ["recorded", "line", "rename"]) $(id).hidden = false
  socket = new WebSocket(`ws://${location.host}${location.pathname}desk`)
  socket.binaryType = "arraybuffer"
  socket.onmessage = event => {
    const data = new Uint8Array(event.data), kind = String.fromCharCode(data[0]), body = data.subarray(1)
    const facts = () => JSON.parse(new TextDecoder().decode(body))
    if (kind === "E") begin(body)
    else if (kind === "F") decode(body)
    else if (kind === "s") hear(body)
    else if (kind === "W") welcome(facts())
    else if (kind === "R") tell(facts())
    else if (kind === "M") choose(facts())
    else if (kind === "X") take(facts())
    else if (kind === "T") agree(facts())
    else if (kind === "G") notify(facts(), true)
    else if (kind === "x") takePicture(facts())
    else if (kind === "l") list(facts())
    else if (kind === "b") became(facts())
    else if (kind === "N") endVisit(facts())
  }
  socket.onclose = event => {
    socket.isAdmitted = false
    forgetFrames()
    withdrawPolicy()
    if (over) return
    if (newest !== null) awaitPicture()
    ;[suspended, isGap] = ["", false]
    if (event.code === REPLACED) {
      $("here").hidden = false
      return endVisit("this desktop is now shown in another tab")
    }
    say(`${event.reason || "the line is broken"}; trying again`)
    setTimeout(connect, Math.min(1000, 100 * 2 ** tries++))
  }
}

$("note").onclick = () => { $("note").hidden = true }
for (const right of ASKABLE) $(right).onclick = () => ask(right)
$("here").onclick = connect
setInterval(checkPicture, 200)

if (typeof VideoDecoder === "undefined") say("this browser cannot show it: take a Chromium, Firefox or Safari of today")
else connect()
text.focus()
