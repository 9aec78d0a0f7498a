// Plays the desktop's sound, as it is recorded: AAC of 1024 samples a frame, 48,000 a second, stereo.
"use strict"
const SOUND = {codec: "mp4a.40.2", sampleRate: 48000, numberOfChannels: 2, description: new Uint8Array([0x11, 0x90])}
const SPARE_S = 0.1, LATE_S = 0.4  // held against a line that is uneven; more than that would leave the picture behind
let speaker, ear, played = 0

function hear(data) { // whole fragments: when the first frame was heard, how long each is, and the frames
  if (typeof AudioDecoder === "undefined") return
  speaker ??= new AudioContext({sampleRate: SOUND.sampleRate, latencyHint: "interactive"})
  if (ear?.state !== "configured") {
    ear = new AudioDecoder({output: play, error: error => say(`no sound: ${error.message}`)})
    ear.configure(SOUND)
  }
  const view = new DataView(data.buffer, data.byteOffset), sizes = find(data, "trun") + 16
  const begun = Number(view.getBigUint64(find(data, "tfdt") + 8)), count = view.getUint32(sizes - 8)
  let at = find(data, "mdat") + 4
  for (let number = 0; number < count; number++) {
    const size = view.getUint32(sizes + 4 * number), timestamp = (begun + 1024 * number) * 1e6 / SOUND.sampleRate
    ear.decode(new EncodedAudioChunk({type: "key", timestamp, data: data.subarray(at, at += size)}))
  }
}

function samples(heard) { // both channels in turn: WebKitGTK 2.50 crashes when asked for them apart
  const both = new Float32Array(heard.numberOfChannels * heard.numberOfFrames)
  heard.copyTo(both, {planeIndex: 0, format: "f32"})
  return both
}

function play(heard) { // what comes too late to be beside the picture is left out
  const channels = heard.numberOfChannels, both = samples(heard), now = speaker.currentTime
  const sound = speaker.createBuffer(channels, heard.numberOfFrames, heard.sampleRate)
  for (let one = 0; one < channels; one++)
    sound.copyToChannel(both.filter((_, at) => at % channels === one), one)
  heard.close()
  if (played < now) played = now + SPARE_S
  if (speaker.state !== "running" || played > now + LATE_S) return
  const source = speaker.createBufferSource()
  source.buffer = sound
  source.playbackRate.value = played > now + 2 * SPARE_S ? 1.01 : 1  // what piled up while the line was slow is made good
  source.connect(speaker.destination)
  source.start(played)
  played += sound.duration / source.playbackRate.value
}

// Browsers let a page sound once its user has done something there.
for (const done of ["pointerdown", "keydown"]) document.addEventListener(done, () => { speaker?.resume() }, true)
