// Apache Guacamole's player for session recordings. Data becomes playable in blocks of 256 kB.
import Guacamole from "/node_modules/guacamole-common-js/dist/esm/guacamole-common.js"

const BLOCK = 262_144

export async function open(screen, url) {
  const recording = new Guacamole.SessionRecording(new Guacamole.StaticHTTPTunnel(url))
  const display = recording.getDisplay()
  const shown = ms => new Promise(done => recording.seek(ms, () => display.flush(done)))
  screen.append(display.getElement())
  const loaded = new Promise(done => { recording.onload = done })
  const begun = new Promise(done => { recording.onprogress = (_, size) => { if (size > 2 * BLOCK) done() } })
  recording.connect("")
  await Promise.race([begun, loaded])
  await shown(0)
  return async second => { await loaded; await shown(1000 * second) }
}
