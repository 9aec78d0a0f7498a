// Plays the desktop's sound with a small jitter buffer.

import type { Bytes } from "../bytes.ts"
import { element, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { parseSound } from "../mp4.ts"
import { showHint } from "../notices.ts"
import { onMessage } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { may, on, visit } from "../visit/state.ts"
import { fileDecoder, SAMPLE_RATE, type Samples, type SoundDecoder, streamDecoder } from "./decoders.ts"

const BUFFER_S = 0.1
/** The largest acceptable lag behind the video. Later sound is dropped. */
const LATE_S = 0.4

const toggle = element("sound", HTMLInputElement)
let context: AudioContext | null = null
let decode: SoundDecoder | null = null
let playUntil = 0

function play(speaker: AudioContext, samples: Samples): void {
  const length = samples[0]?.length
  if (!length) return
  const sound = speaker.createBuffer(samples.length, length, SAMPLE_RATE)
  for (const [channel, values] of samples.entries()) sound.copyToChannel(values, channel)
  const now = speaker.currentTime
  if (playUntil < now) playUntil = now + BUFFER_S
  if (speaker.state !== "running" || playUntil > now + LATE_S) return
  const source = speaker.createBufferSource()
  source.buffer = sound
  source.playbackRate.value = playUntil > now + 2 * BUFFER_S ? 1.01 : 1 // catches up on a backlog
  source.connect(speaker.destination)
  source.start(playUntil)
  playUntil += sound.duration / source.playbackRate.value
}

function createDecoder(): SoundDecoder {
  if (typeof AudioContext === "undefined") {
    showHint(_("no sound: this browser has Web Audio turned off"))
    return () => {}
  }
  const speaker = new AudioContext({ sampleRate: SAMPLE_RATE, latencyHint: "interactive" })
  context = speaker
  let hasReported = false
  const withFiles = fileDecoder(speaker, {
    play: (samples) => play(speaker, samples),
    failed(reason) {
      if (!hasReported) showHint(_("no sound: {reason}", { reason: received(reason) }))
      hasReported = true
    },
  })
  if (typeof AudioDecoder === "undefined") return withFiles
  return streamDecoder({
    play: (samples) => play(speaker, samples),
    failed() {
      decode = withFiles
    },
  })
}

function onSound(fragment: Bytes): void {
  if (!toggle.checked || visit.isOver) return
  const { start, frames } = parseSound(fragment)
  decode ??= createDecoder()
  decode(start, frames)
}

export function setUpSound(): void {
  onMessage(Kind.sound, onSound)
  on("changed", () => setVisible("sounding", may("sound")))
  // Browsers allow playback only after a user gesture.
  for (const type of ["pointerdown", "keydown"]) document.addEventListener(type, () => context?.resume(), true)
}
