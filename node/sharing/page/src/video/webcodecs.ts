// Decodes with the browser's own VideoDecoder, which Tor Browser hides.
import { pictureOf, type Segment } from "../mp4.ts"
import { type Decoder, type DecoderKind, type DecoderOutput, PROBE_CODEC } from "./decoder.ts"

function open({ codec, description }: Segment, output: DecoderOutput): Decoder {
  /** The numbers of the frames in the decoder, by timestamp. */
  const numbers = new Map<number, number>()
  const decoder = new VideoDecoder({
    error: (error) => output.failed(error.message),
    output(frame) {
      const number = numbers.get(frame.timestamp) ?? 0
      for (const timestamp of numbers.keys()) if (timestamp <= frame.timestamp) numbers.delete(timestamp)
      output.decoded(number, {
        width: frame.displayWidth,
        height: frame.displayHeight,
        time: frame.timestamp / 1000,
        draw: (context, x, y) => context.drawImage(frame, x, y),
        close: () => frame.close(),
      })
    },
  })
  decoder.configure({ codec, description, optimizeForLatency: true })
  return {
    decode(frame) {
      const timestamp = frame.time * 1000
      numbers.set(timestamp, frame.number)
      decoder.decode(new EncodedVideoChunk({ type: frame.isKey ? "key" : "delta", timestamp, data: pictureOf(frame) }))
    },
    close() {
      if (decoder.state !== "closed") decoder.close()
    },
  }
}

/** Return this decoder if the browser has it. */
export async function probeWebCodecs(): Promise<DecoderKind | null> {
  if (typeof VideoDecoder === "undefined") return null
  const { supported } = await VideoDecoder.isConfigSupported({ codec: PROBE_CODEC })
  return supported ? { name: "WebCodecs", supports: () => true, open } : null
}
