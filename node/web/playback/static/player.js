// Adds sharp text, seeking from events, audit trail search and speed controls. The video also plays without this script.
const video = document.getElementById("video")
const events = [...document.querySelectorAll("#events li")]
const moments = events.map((row) => Number(row.firstElementChild.dataset.second))

lucidTiles.showRecorded(video, document.querySelector(".blurred"), video.dataset.tiles)
document.getElementById("actual").addEventListener("click", ({ target }) => {
  target.setAttribute("aria-pressed", document.querySelector(".player").classList.toggle("actual"))
})

for (const hidden of document.querySelectorAll(".speeds, .search")) hidden.hidden = false
document.addEventListener("click", (event) => {
  const { second, speed } = event.target.closest("[data-second], [data-speed]")?.dataset ?? {}
  if (speed) video.playbackRate = Number(speed)
  if (second === undefined) return
  event.preventDefault()
  video.currentTime = Number(second)
})
const linked = location.hash.match(/^#t=(\d+(?:\.\d+)?)$/)
if (linked) video.currentTime = Number(linked[1])
document.getElementById("search")?.addEventListener("input", (event) => {
  const wanted = event.target.value.toLowerCase()
  for (const row of events) row.hidden = !row.textContent.toLowerCase().includes(wanted)
})

// After a lost connection, resume at the same position as soon as the node responds.
const RETRY_MS = 2000
const lost = document.getElementById("lost")
let left = 0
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
  } else lost.textContent = answer.redirected || answer.status === 401 ? lost.dataset.out : new DOMParser().parseFromString(await answer.text(), "text/html").querySelector("main p")?.textContent
})

let shown = -1
video.addEventListener("timeupdate", () => {
  const now = moments.findLastIndex((moment) => moment <= video.currentTime)
  if (now === shown) return
  events[shown]?.classList.remove("now")
  events[now]?.classList.add("now")
  shown = now
  const list = document.getElementById("events")
  if (now >= 0 && !video.paused) list.scrollTop = events[now].offsetTop - list.offsetTop - list.clientHeight / 2
})
document.addEventListener("keydown", (event) => {
  if (event.target.matches("input, button, video")) return
  const by = { ArrowLeft: -5, ArrowRight: 5 }[event.key]
  if (by) video.currentTime += by
  else if (event.key === " ") video.paused ? video.play() : video.pause()
  else return
  event.preventDefault()
})
