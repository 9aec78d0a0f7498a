// Decodes and draws the desktop's recorded frames. All scripts of this page share one global namespace.
"use strict"
const $ = id => document.getElementById(id)
const canvas = $("screen"), paint = canvas.getContext("2d")
const PAINT_WAIT_MS = 250 // a hidden or covered tab gets no animation frames
const BACKLOG_MS = 500
const numbers = new Map() // the numbers of the frames in the decoder, by timestamp
let decoded = [], nextPaint = null
let decoder, monitors = [], selectedMonitor = 0 // monitors count from 1; 0 selects the whole desktop

function find(data, name) {
  const letters = [...name].map(letter => letter.charCodeAt(0))
  for (let at = 0; at < data.length - 4; at++) if (letters.every((letter, i) => data[at + i] === letter)) return at
  return -1
}

function startSegment(data) { // configures a new decoder from the segment header's `avcC` box
  const at = find(data, "avcC"), size = new DataView(data.buffer, data.byteOffset).getUint32(at - 4)
  const description = data.slice(at + 4, at - 4 + size)
  const codec = "avc1." + [...description.subarray(1, 4)].map(byte => byte.toString(16).padStart(2, "0")).join("")
  if (decoder?.state === "configured") decoder.close()
  numbers.clear()
  if (newest === null) awaitVideo()
  decoder = new VideoDecoder({error: onDecoderError, output: queueFrame})
  decoder.configure({codec, description, optimizeForLatency: true})
}

// Each video frame gets its own animation frame. A frame overdrawn within one animation frame would never be visible.
function queueFrame(frame) {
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
  if (performance.now() - decoded[0].at > BACKLOG_MS) while (decoded.length > 1) acknowledgeFrame(decoded.shift(), false)
  const next = decoded.shift()
  drawFrame(next.frame)
  acknowledgeFrame(next, isFullyVisible())
  schedulePaint()
}

function paintUnseen() {
  cancelPaint()
  drawFrame(decoded.at(-1).frame)
  for (const one of decoded.splice(0)) acknowledgeFrame(one, false)
}

function forgetFrames() { // frame numbers are not valid on another connection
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
  return !document.hidden && !selectedMonitor && canvas.style.visibility !== "hidden" && shown.width > 0 && isInside && !isCovered && (visualViewport?.scale ?? 1) <= 1
}

function acknowledgeFrame({frame, number}, wasVisible) {
  frame.close()
  const message = new Uint8Array(wasVisible ? 4 : 5)
  new DataView(message.buffer).setUint32(0, number)
  send("S", message)
}

function drawFrame(frame) {
  const {x, y, width, height} = monitors[selectedMonitor - 1] ?? {x: 0, y: 0, width: frame.displayWidth, height: frame.displayHeight}
  if (canvas.width !== width || canvas.height !== height) {
    [canvas.width, canvas.height] = [width, height]
    fit()
  }
  paint.drawImage(frame, -x, -y)
  noteFrame(frame.timestamp / 1000)
}

function fit() { // scales the canvas to the largest size that fits the window
  const {clientWidth, clientHeight} = canvas.parentElement
  canvas.style.width = `${canvas.width * Math.min(clientWidth / canvas.width, clientHeight / canvas.height)}px`
}
onresize = fit

function setMonitors(info) { // each monitor can also be shown alone
  monitors = info
  selectedMonitor = 0
  const names = monitors.length > 1 ? ["All monitors", ...monitors.map(one => one.name)] : []
  $("monitors").replaceChildren(...names.map(name => new Option(name)))
  $("monitors").hidden = !names.length
}
$("monitors").onchange = event => { selectedMonitor = event.target.selectedIndex }

function decode(data) { // u32 frame number, a 100-byte `moof` that ends with the flags, `mdat`
  const view = new DataView(data.buffer, data.byteOffset), isKey = !(view.getUint32(4 + 96) & 0x10000)
  const timestamp = Number(view.getBigUint64(4 + 60)) * 1000
  numbers.set(timestamp, view.getUint32(0))
  decoder.decode(new EncodedVideoChunk({type: isKey ? "key" : "delta", timestamp, data: data.subarray(4 + 108)}))
}

function onDecoderError(error) { // reconnects to get a new decoder and a keyframe
  setStatus(error.message)
  socket.close()
}
