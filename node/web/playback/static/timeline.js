// Makes the timeline follow the video, seek on a click or a drag, and show a thumbnail under the pointer.
{
  const timeline = byId("timeline")
  const tracks = timeline.querySelector(".over")
  const preview = byId("preview")
  const [picture, caption] = preview.children
  const seconds = Number(player.dataset.seconds)
  const steps = Number(timeline.dataset.steps)
  /** The addresses of the thumbnails that were requested, by step; null for one that failed. */
  const thumbnails = new Map()
  let wanted = 0
  let isLoading = false

  function movePlayhead() {
    const x = `${100 * Math.min(1, video.currentTime / seconds)}%`
    for (const end of ["x1", "x2"]) byId("playhead").setAttribute(end, x)
  }

  /** Return where the pointer is, from 0 at the start to 1 at the end, or null if it is on the lanes' names. */
  function shareOf(event) {
    const { left, width } = tracks.getBoundingClientRect()
    return event.clientX < left - 4 ? null : Math.min(1, Math.max(0, (event.clientX - left) / width))
  }

  /** Show the wanted thumbnail. Only one is requested at a time, so that a sweep of the pointer queues nothing. */
  async function showThumbnail() {
    const known = thumbnails.get(wanted)
    if (known) picture.src = known
    picture.style.visibility = known ? "" : "hidden"
    if (isLoading || thumbnails.has(wanted) || preview.hidden) return
    isLoading = true
    const step = wanted
    try {
      const answer = await fetch(addressOf("thumbnails.jpg", { step }), { redirect: "error" })
      thumbnails.set(step, answer.ok ? URL.createObjectURL(await answer.blob()) : null)
    } catch {
      return // the next movement tries again
    } finally {
      isLoading = false
    }
    showThumbnail()
  }

  function showPreview(event) {
    const share = shareOf(event)
    preview.hidden = share === null
    if (share === null) return
    const room = tracks.clientWidth - preview.offsetWidth
    preview.style.left = `${Math.max(0, Math.min(room, share * tracks.clientWidth - preview.offsetWidth / 2))}px`
    const gap = gapAt(share * seconds)?.getCueAsHTML().textContent
    caption.textContent = event.target.closest("a")?.textContent || `${clock(share * seconds)} ${gap ?? ""}`.trim()
    preview.classList.toggle("in-gap", Boolean(gap))
    wanted = Math.min(steps - 1, Math.floor(share * steps))
    showThumbnail()
  }

  function seek(event) {
    const mark = event.type === "click" && event.target.closest("a")
    const share = shareOf(event)
    if (mark) video.currentTime = Number(new URLSearchParams(mark.getAttribute("href")).get("t"))
    else if (share !== null) video.currentTime = share * seconds
  }

  for (const kind of ["timeupdate", "seeking"]) video.addEventListener(kind, movePlayhead)
  timeline.addEventListener("click", (event) => {
    event.preventDefault()
    seek(event)
  })
  timeline.addEventListener("pointermove", (event) => {
    showPreview(event)
    if (event.buttons === 1 && !video.seeking) seek(event)
  })
  timeline.addEventListener("pointerleave", () => { preview.hidden = true })
}
