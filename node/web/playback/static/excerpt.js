// Plays the preview of an excerpt with sharp text, and skips the withheld times, in which its video stands still.
{
  const video = document.getElementById("video")
  const playhead = document.getElementById("playhead")
  const length = Number(video.dataset.length)
  /** The disclosed spans, in ms of the whole recording. The video starts with the first. */
  const spans = JSON.parse(video.dataset.spans)
  const [[zero]] = spans
  /** A browser may round the position to which it was sent. */
  const ROUNDING_MS = 10
  const seek = (position) => { video.currentTime = Math.max(0, position - zero) / 1000 }

  function follow() {
    const position = zero + 1000 * video.currentTime
    const next = spans.find(([, end]) => position <= end)
    if (next && position < next[0] - ROUNDING_MS) seek(next[0] + 1)
    document.getElementById("position").textContent = clock(position / 1000)
    for (const end of ["x1", "x2"]) playhead.setAttribute(end, `${100 * Math.min(1, position / length)}%`)
  }

  lucidTiles.showRecorded(video, document.querySelector(".blurred"), video.dataset.tiles)
  video.addEventListener("timeupdate", follow)
  document.getElementById("timeline").addEventListener("click", (event) => {
    const { left, width } = playhead.parentElement.getBoundingClientRect()
    seek((length * (event.clientX - left)) / width)
  })
  document.getElementById("events").addEventListener("click", (event) => {
    const link = event.target.closest("[data-second]")
    if (!link) return
    event.preventDefault()
    seek(1000 * link.dataset.second)
    video.scrollIntoView({ block: "nearest" })
  })
  follow()
}
