// Decodes the desktop's recorded sound: stereo AAC at 48 kHz, with 1024 samples per frame.
import { type Bytes, join } from "../bytes.ts"
import { messageOf } from "../dom.ts"

export const SAMPLE_RATE = 48_000
const FRAME_SAMPLES = 1024
const CONFIG = {
  codec: "mp4a.40.2",
  sampleRate: SAMPLE_RATE,
  numberOfChannels: 2,
  description: Uint8Array.of(0x11, 0x90),
}
/** An AAC frame overlaps the one before it, and browsers also trim up to 2,112 samples from the start of a file. */
const LEAD_IN_FRAMES = 4

/** The samples of each channel. */
export type Samples = Float32Array<ArrayBuffer>[]

export interface SoundOutput {
  play(samples: Samples): void
  failed(reason: string): void
}

/** Decodes consecutive frames. `start` counts samples. */
export type SoundDecoder = (start: number, frames: Bytes[]) => void

function samplesOf(audio: AudioData): Samples {
  const channels = audio.numberOfChannels
  const interleaved = new Float32Array(channels * audio.numberOfFrames)
  audio.copyTo(interleaved, { planeIndex: 0, format: "f32" }) // WebKitGTK 2.50 crashes when asked for planar data
  audio.close()
  return Array.from({ length: channels }, (_, channel) => interleaved.filter((_, at) => at % channels === channel))
}

/** Decode with WebCodecs. */
export function streamDecoder(output: SoundOutput): SoundDecoder {
  let decoder: AudioDecoder | null = null
  return (start, frames) => {
    if (decoder?.state !== "configured") {
      decoder = new AudioDecoder({
        output: (audio) => output.play(samplesOf(audio)),
        error: (error) => output.failed(error.message),
      })
      decoder.configure(CONFIG)
    }
    for (const [number, data] of frames.entries()) {
      const timestamp = ((start + FRAME_SAMPLES * number) * 1e6) / SAMPLE_RATE
      decoder.decode(new EncodedAudioChunk({ type: "key", timestamp, data }))
    }
  }
}

/** Prefix a frame with an ADTS header for AAC-LC, 48 kHz and two channels. Source: ISO/IEC 14496-3 §1.A.2. */
function withAdtsHeader(frame: Bytes): Bytes {
  const size = 7 + frame.length
  return join([0xff, 0xf1, 0x4c, 0x80 | (size >> 11), (size >> 3) & 0xff, ((size & 7) << 5) | 0x1f, 0xfc], frame)
}

/** Decode with Web Audio, which takes only whole files. Each fragment becomes one, led in by the frames before it. */
export function fileDecoder(context: AudioContext, output: SoundOutput): SoundDecoder {
  let leadIn: Bytes[] = []
  let previous = Promise.resolve()
  return (_start, frames) => {
    const all = [...leadIn, ...frames.map(withAdtsHeader)]
    leadIn = all.slice(-LEAD_IN_FRAMES)
    if (all.length <= LEAD_IN_FRAMES) return
    previous = previous
      .then(() => context.decodeAudioData(join(...all).buffer))
      .then((sound) => {
        const channels = Array.from({ length: sound.numberOfChannels }, (_, channel) => sound.getChannelData(channel))
        output.play(channels.map((samples) => samples.slice(-FRAME_SAMPLES * frames.length)))
      })
      .catch((error) => output.failed(messageOf(error)))
  }
}
