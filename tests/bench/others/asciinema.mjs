// asciinema's player for terminal recordings, as the standalone bundle that its manual recommends.
export async function open(screen, url) {
  const script = document.createElement("script")
  script.src = "/node_modules/asciinema-player/dist/bundle/asciinema-player.min.js"
  const ready = new Promise(done => { script.onload = done })
  document.head.append(script)
  await ready
  const player = AsciinemaPlayer.create(url, screen, { preload: true })
  const shown = second => player.seek(second).then(() => new Promise(requestAnimationFrame))
  await shown(0)
  return shown
}
