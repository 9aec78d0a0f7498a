// Adds sharp text, the tools below the video and keyboard shortcuts. The page also works without scripts.
// timeline.js and review.js use the constants and functions at the top of this file.
const byId = (id) => document.getElementById(id)
const player = document.querySelector(".player")
const video = byId("video")
const lost = byId("lost")
const notice = byId("notice")

/** Return the address of a part of this page. */
function addressOf(name, query = {}) {
  const parameters = new URLSearchParams(query)
  if (player.dataset.part) parameters.set("part", player.dataset.part)
  return `${player.dataset.address}/${name}?${parameters}`
}

const parsePage = (text) => new DOMParser().parseFromString(text, "text/html")
const isSignedOut = (answer) => answer.status === 401 || new URL(answer.url).pathname === "/login"

/** Return why the node refused a request. */
async function refusalOf(answer) {
  if (isSignedOut(answer)) return lost.dataset.out
  const text = await answer.text()
  return parsePage(text).querySelector(".refusal p")?.textContent ?? text
}

/** Fetch from the node. If that fails, show the reason in an element and return null. */
async function request(address, options = {}, complaint = lost) {
  const answer = await fetch(address, options).catch(() => null)
  if (answer?.ok && !isSignedOut(answer)) {
    complaint.textContent = ""
    return answer
  }
  complaint.textContent = answer ? await refusalOf(answer) : lost.dataset.failed
  return null
}

const hasTiles = lucidTiles.showRecorded(video, document.querySelector(".blurred"), video.dataset.tiles)
for (const hidden of document.querySelectorAll(".tools, #keys")) hidden.hidden = false

document.addEventListener("click", (event) => {
  const link = event.target.closest("[data-second]")
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  video.currentTime = Number(link.dataset.second)
  video.scrollIntoView({ block: "nearest" })
})
const linked = location.hash.match(/^#t=(\d+(?:\.\d+)?)$/)
if (linked) video.currentTime = Number(linked[1])

byId("speed").addEventListener("change", ({ target }) => { video.playbackRate = Number(target.value) })
video.addEventListener("ratechange", () => { byId("speed").value = video.playbackRate })

function changeSpeed(steps) {
  const speeds = [...byId("speed").options].map((option) => Number(option.value))
  const now = speeds.findLastIndex((speed) => speed <= video.playbackRate)
  video.playbackRate = speeds[now + steps] ?? video.playbackRate
}

byId("actual").addEventListener("click", ({ target }) => {
  target.setAttribute("aria-pressed", player.classList.toggle("actual"))
})

// A gap covers the picture. In full screen only the video is visible, so the browser shows the gap as a caption.
const gaps = video.querySelector("track")
const gapAt = (second) => [...(gaps?.track.cues ?? [])].find((cue) => cue.startTime <= second && second < cue.endTime)

function showGap() {
  gaps.track.mode = document.fullscreenElement ? "showing" : "hidden"
  const gap = gapAt(video.currentTime + 0.001) // a browser may round a position down
  byId("gap").hidden = !gap
  byId("gap").firstElementChild.textContent = gap?.getCueAsHTML().textContent ?? ""
}

if (gaps) {
  for (const kind of ["load", "cuechange"]) gaps.addEventListener(kind, showGap)
  video.addEventListener("seeked", showGap)
  document.addEventListener("fullscreenchange", showGap)
  showGap()
}

let idle = null
let isSkipping = false

async function toggleSkipping() {
  isSkipping = !isSkipping
  byId("skip").setAttribute("aria-pressed", isSkipping)
  if (!isSkipping || idle) return
  idle = await (await request(addressOf("idle.json")))?.json()
  if (!idle && isSkipping) toggleSkipping()
}

byId("skip").addEventListener("click", toggleSkipping)
video.addEventListener("timeupdate", () => {
  if (!isSkipping || video.paused || video.seeking) return
  const now = video.currentTime
  const until = idle?.find(([first, last]) => first <= now && now < last - 1)?.[1]
  if (!until) return
  video.currentTime = until
  notice.textContent = `${byId("skip").dataset.skipped} ${clock(now)}–${clock(until)}`
})

async function copyLink() {
  const link = new URL(`${player.dataset.address}?t=${Number(video.currentTime.toFixed(3))}`, location.href).href
  const { copied, uncopied } = byId("link").dataset
  try {
    await navigator.clipboard.writeText(link)
    notice.textContent = `${copied} ${link}`
  } catch {
    notice.textContent = `${uncopied} ${link}`
  }
}

byId("link").addEventListener("click", copyLink)

/** How long a paused video takes to get the tiles that it hides while it plays. */
const SETTLE_MS = 400
const SAVE_ATTEMPTS = 75

/** Wait until the current frame and its tiles have been there for a moment. Return whether that happened. */
async function frameSettles() {
  const isReady = () => !video.seeking && video.readyState >= video.HAVE_CURRENT_DATA && hasTiles()
  for (let attempt = 0; attempt < SAVE_ATTEMPTS; attempt++) {
    const wasReady = isReady()
    await new Promise((resolve) => setTimeout(resolve, SETTLE_MS))
    if (wasReady && isReady()) return true
  }
  return false
}

async function saveFrame() {
  video.pause()
  const { gap, loading, name } = byId("save").dataset
  const isLoaded = await frameSettles()
  notice.textContent = isLoaded ? (byId("gap").hidden ? "" : gap) : loading
  if (notice.textContent) return
  let canvas = document.querySelector(".sharp.tiled canvas")
  if (!canvas) {
    canvas = Object.assign(document.createElement("canvas"), { width: video.videoWidth, height: video.videoHeight })
    canvas.getContext("2d").drawImage(video, 0, 0)
  }
  const download = `${name} ${video.currentTime.toFixed(3)}s.png`
  const href = URL.createObjectURL(await new Promise((resolve) => canvas.toBlob(resolve)))
  Object.assign(document.createElement("a"), { href, download }).click()
  setTimeout(() => URL.revokeObjectURL(href), 60_000)
}

byId("save").addEventListener("click", saveFrame)
video.addEventListener("timeupdate", () => {
  if (notice.textContent === byId("save").dataset.gap && !gapAt(video.currentTime + 0.001)) notice.textContent = ""
})

const togglePlaying = () => (video.paused ? video.play().catch(() => {}) : video.pause())
const seekBy = (seconds) => { video.currentTime += seconds }
/** The action of each key. review.js adds its own. */
const shortcuts = {
  " ": togglePlaying,
  k: togglePlaying,
  arrowleft: () => seekBy(-5),
  arrowright: () => seekBy(5),
  j: () => seekBy(-60),
  l: () => seekBy(60),
  "<": () => changeSpeed(-1),
  ">": () => changeSpeed(1),
  i: toggleSkipping,
  c: copyLink,
  s: saveFrame,
  f: () => (document.fullscreenElement ? document.exitFullscreen() : video.requestFullscreen()),
  "?": () => {
    byId("keys").open = !byId("keys").open
    byId("keys").scrollIntoView({ block: "nearest" })
  },
}

document.addEventListener("keydown", (event) => {
  const { target, key } = event
  if (key === "Escape") target.blur()
  // A layout with another alphabet has the letters where a US keyboard has them.
  const letter = /^(?!\p{Script=Latin})[\p{L}\p{M}]$/u.test(key) && event.code.match(/^Key(.)$/)?.[1]
  const action = shortcuts[(letter || key)?.toLowerCase()]
  if (!action || event.ctrlKey || event.metaKey || event.altKey || target.matches("input:not([type=checkbox]), textarea")) return
  const isNative = key === " " ? "button, summary, select, input, video" : "select, video"
  if (/^( |Arrow)/.test(key) && target.matches(isNative)) return
  event.preventDefault()
  action()
})

// After a lost connection, resume at the same position as soon as the node responds.
const RETRY_MS = 2000
let left = Number(new URLSearchParams(location.search).get("t"))
video.addEventListener("timeupdate", () => { if (!video.error) left = video.currentTime })
video.addEventListener("error", async function again() {
  let answer = null
  try { answer = await fetch(video.src, { headers: { range: "bytes=0-0" } }) } catch { /* no response */ }
  if (answer?.status === 206) {
    const plays = !video.paused
    lost.textContent = ""
    video.load()
    video.currentTime = left
    if (plays) video.play().catch(() => {})
  } else if (!answer || answer.status === 503) {
    lost.textContent = lost.dataset.says
    setTimeout(again, RETRY_MS)
  } else lost.textContent = await refusalOf(answer)
})
