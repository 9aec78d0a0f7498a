// Plays the desktop's recorded sound: stereo AAC at 48 kHz, with 1024 samples per frame.
"use strict"
const SOUND = {codec: "mp4a.40.2", sampleRate: 48000, numberOfChannels: 2, description: new Uint8Array([0x11, 0x90])}
const BUFFER_S = 0.1, LATE_S = 0.4  // the jitter buffer, and the largest acceptable lag behind the video
let audioContext, audioDecoder, playUntil = 0

function decodeSound(data) { // a whole fragment: the first frame's time, the frame sizes, and the frames
  if (typeof AudioDecoder === "undefined") return
  audioContext ??= new AudioContext({sampleRate: SOUND.sampleRate, latencyHint: "interactive"})
  if (audioDecoder?.state !== "configured") {
    audioDecoder = new AudioDecoder({output: play, error: error => setStatus(`no sound: ${error.message}`)})
    audioDecoder.configure(SOUND)
  }
  const view = new DataView(data.buffer, data.byteOffset), sizes = find(data, "trun") + 16
  const begun = Number(view.getBigUint64(find(data, "tfdt") + 8)), count = view.getUint32(sizes - 8)
  let at = find(data, "mdat") + 4
  for (let number = 0; number < count; number++) {
    const size = view.getUint32(sizes + 4 * number), timestamp = (begun + 1024 * number) * 1e6 / SOUND.sampleRate
    audioDecoder.decode(new EncodedAudioChunk({type: "key", timestamp, data: data.subarray(at, at += size)}))
  }
}

function samples(audio) { // interleaved, because WebKitGTK 2.50 crashes when asked for planar data
  const both = new Float32Array(audio.numberOfChannels * audio.numberOfFrames)
  audio.copyTo(both, {planeIndex: 0, format: "f32"})
  return both
}

function play(audio) { // drops sound that is too late to be in sync with the video
  const channels = audio.numberOfChannels, both = samples(audio), now = audioContext.currentTime
  const sound = audioContext.createBuffer(channels, audio.numberOfFrames, audio.sampleRate)
  for (let one = 0; one < channels; one++)
    sound.copyToChannel(both.filter((_, at) => at % channels === one), one)
  audio.close()
  if (playUntil < now) playUntil = now + BUFFER_S
  if (audioContext.state !== "running" || playUntil > now + LATE_S) return
  const source = audioContext.createBufferSource()
  source.buffer = sound
  source.playbackRate.value = playUntil > now + 2 * BUFFER_S ? 1.01 : 1  // catches up on a backlog
  source.connect(audioContext.destination)
  source.start(playUntil)
  playUntil += sound.duration / source.playbackRate.value
}

// Browsers allow audio playback only after a user gesture.
for (const done of ["pointerdown", "keydown"]) document.addEventListener(done, () => { audioContext?.resume() }, true)
