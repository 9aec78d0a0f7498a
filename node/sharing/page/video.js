// Decodes the desktop's frames, as they are recorded, and draws them. The page's scripts share their names.
"use strict"
const $ = id => document.getElementById(id)
const canvas = $("screen"), paint = canvas.getContext("2d")
const PAINT_WAIT_MS = 250 // a hidden or covered tab gets no animation frames
const BACKLOG_MS = 500
const numbers = new Map() // of the frames in the decoder, by timestamp
let decoded = [], nextPaint = null
let decoder, monitors = [], looked = 0 // which monitor is looked at; 0 is all of the desktop

function find(data, name) {
  const letters = [...name].map(letter => letter.charCodeAt(0))
  for (let at = 0; at < data.length - 4; at++) if (letters.every((letter, i) => data[at + i] === letter)) return at
  return -1
}

function begin(data) { // an epoch: its decoder is set up by what stands in `avcC`
  const at = find(data, "avcC"), size = new DataView(data.buffer, data.byteOffset).getUint32(at - 4)
  const description = data.slice(at + 4, at - 4 + size)
  const codec = "avc1." + [...description.subarray(1, 4)].map(byte => byte.toString(16).padStart(2, "0")).join("")
  if (decoder?.state === "configured") decoder.close()
  numbers.clear()
  if (newest === null) awaitPicture()
  decoder = new VideoDecoder({error: again, output: queue})
  decoder.configure({codec, description, optimizeForLatency: true})
}

// Each frame gets an animation frame of its own. One that is drawn over before the next was never on the screen.
function queue(frame) {
  decoded.push({frame, number: numbers.get(frame.timestamp), at: performance.now()})
  for (const timestamp of numbers.keys()) if (timestamp <= frame.timestamp) numbers.delete(timestamp)
  if (document.hidden) paintUnseen()
  else schedulePaint()
}

function schedulePaint() {
  if (decoded.length) nextPaint ??= [requestAnimationFrame(paintNext), setTimeout(paintUnseen, PAINT_WAIT_MS)]
}

function cancelPaint() {
  if (nextPaint) { cancelAnimationFrame(nextPaint[0]); clearTimeout(nextPaint[1]) }
  nextPaint = null
}

function paintNext() {
  cancelPaint()
  if (performance.now() - decoded[0].at > BACKLOG_MS) while (decoded.length > 1) finish(decoded.shift(), false)
  const next = decoded.shift()
  show(next.frame)
  finish(next, isFullyVisible())
  schedulePaint()
}

function paintUnseen() {
  cancelPaint()
  show(decoded.at(-1).frame)
  for (const one of decoded.splice(0)) finish(one, false)
}

function forgetFrames() { // their numbers mean nothing on another connection
  cancelPaint()
  for (const {frame} of decoded.splice(0)) frame.close()
  if (decoder?.state === "configured") decoder.close()
}

function isFullyVisible() { // the guest's node signs only for such frames
  const shown = canvas.getBoundingClientRect(), room = canvas.parentElement.getBoundingClientRect()
  const isInside = shown.left > room.left - 2 && shown.top > room.top - 2 && shown.right < room.right + 2 && shown.bottom < room.bottom + 2
  const isCovered = [...document.querySelectorAll("dialog, #folder, #note, #banner")].some(one => {
    const cover = one.getBoundingClientRect()
    return cover.width && cover.left < shown.right && cover.right > shown.left && cover.top < shown.bottom && cover.bottom > shown.top
  })
  return !document.hidden && !looked && canvas.style.visibility !== "hidden" && shown.width > 0 && isInside && !isCovered && (visualViewport?.scale ?? 1) <= 1
}

function finish({frame, number}, wasVisible) {
  frame.close()
  const message = new Uint8Array(wasVisible ? 4 : 5)
  new DataView(message.buffer).setUint32(0, number)
  send("S", message)
}

function show(frame) {
  const {x, y, width, height} = monitors[looked - 1] ?? {x: 0, y: 0, width: frame.displayWidth, height: frame.displayHeight}
  if (canvas.width !== width || canvas.height !== height) {
    [canvas.width, canvas.height] = [width, height]
    fit()
  }
  paint.drawImage(frame, -x, -y)
  sawFrame(frame.timestamp / 1000)
}

function fit() { // as large as the window shows it whole
  const {clientWidth, clientHeight} = canvas.parentElement
  canvas.style.width = `${canvas.width * Math.min(clientWidth / canvas.width, clientHeight / canvas.height)}px`
}
onresize = fit

function choose(told) { // the desktop has these monitors; each can be looked at alone
  monitors = told
  looked = 0
  const names = monitors.length > 1 ? ["All monitors", ...monitors.map(one => one.name)] : []
  $("monitors").replaceChildren(...names.map(name => new Option(name)))
  $("monitors").hidden = !names.length
}
$("monitors").onchange = event => { looked = event.target.selectedIndex }

function decode(data) { // a frame: number u32, `moof` of 100 bytes with its flags last, `mdat`
  const view = new DataView(data.buffer, data.byteOffset), isKey = !(view.getUint32(4 + 96) & 0x10000)
  const timestamp = Number(view.getBigUint64(4 + 60)) * 1000
  numbers.set(timestamp, view.getUint32(0))
  decoder.decode(new EncodedVideoChunk({type: isKey ? "key" : "delta", timestamp, data: data.subarray(4 + 108)}))
}

function again(error) { // with a new decoder and a new keyframe
  say(error.message)
  socket.close()
}
