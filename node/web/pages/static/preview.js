// Live preview of a shared desktop, without the browser's usual seconds of buffering. It streams only while it is open.
"use strict"
{
  const STILL_S = 0.5, KEPT_S = 30  // the declared duration of a frame; the seconds kept in memory
  const shown = new Map()

  async function show(film, address, signal) {
    const source = new MediaSource()
    film.src = URL.createObjectURL(source)
    await new Promise(done => source.addEventListener("sourceopen", done, { once: true }))
    const track = source.addSourceBuffer('video/mp4; codecs="avc1.64002a"')
    const settled = () => new Promise(done => track.addEventListener("updateend", done, { once: true }))
    const findTiles = lucidTiles.showLive(film, film.closest("details").querySelector(".blurred"), signal)
    const reader = (await fetch(address, { signal })).body.getReader()
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      findTiles(next.value)
      track.appendBuffer(next.value)
      await settled()
      if (!track.buffered.length) continue
      const newest = track.buffered.end(track.buffered.length - 1) - STILL_S
      const late = newest - film.currentTime
      if (late > 2) film.currentTime = newest  // seek only when far behind: decoding from a keyframe is slow
      film.playbackRate = late > 0.4 ? 1.5 : late < 0.1 ? 0.7 : 1
      if (film.paused && !film.ended) film.play().catch(() => {})
      if (newest - track.buffered.start(0) > 2 * KEPT_S) { track.remove(0, newest - KEPT_S); await settled() }
    }
  }

  if (window.MediaSource) document.addEventListener("toggle", event => {
    const film = event.target.querySelector("video.film")
    if (!film) return
    const address = shown.get(film)?.address || film.src
    shown.get(film)?.stop.abort()
    const stop = new AbortController()
    shown.set(film, { address, stop })
    if (event.target.open) show(film, address, stop.signal).catch(() => {
      if (stop.signal.aborted) return
      stop.abort()  // the tiles do not belong to the stream that the element now loads itself
      film.src = address
    })
  }, true)
}
